//! The description shared by all models.

use synod_engine::Without;
use synod_explore::{Budget, Exploration, Network};

use super::lab::Built;
use super::{basic_paxos, elections, fle, logs};

/// A protocol to be explored.
#[derive(Clone, Copy, Debug)]
pub struct Model {
    /// The model's name on the command line.
    pub name: &'static str,
    /// The names of the protocol's safety rules.
    pub rules: &'static [&'static str],
    /// Sizes that are explored in half a minute each, at most.
    pub sizes: &'static [Size],
    pub(crate) scope: fn(Size, Without) -> Built,
}

/// The size of a cluster, and its limits on requests and faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Size {
    pub nodes: u8,
    /// Number of user requests.
    pub requests: u8,
    pub network: Network,
    pub budget: Budget,
    /// Whether the cluster starts with a leader that all nodes follow.
    pub is_settled: bool,
}

impl Size {
    /// Three nodes, the fewest that can outvote one, connected by links.
    pub(crate) const fn links(requests: u8, budget: Budget) -> Self {
        Self { nodes: 3, requests, network: Network::Links, budget, is_settled: false }
    }

    /// Three nodes that communicate by datagrams.
    pub(crate) const fn datagrams(requests: u8, budget: Budget) -> Self {
        Self { nodes: 3, requests, network: Network::Datagrams, budget, is_settled: false }
    }

    /// Lets messages in different lanes overtake each other.
    pub(crate) const fn in_lanes(self) -> Self {
        Self { network: Network::Lanes, ..self }
    }

    /// Starts with an established leader.
    pub(crate) const fn settled(self) -> Self {
        Self { is_settled: true, ..self }
    }
}

pub static MODELS: [Model; 9] = [
    logs::RAFT,
    logs::PAXOS,
    logs::ZAB,
    basic_paxos::MODEL,
    elections::BULLY,
    elections::FAILOVER,
    fle::MODEL,
    elections::MAXIMUM,
    elections::RING,
];

impl Model {
    pub fn named(name: &str) -> Option<Self> {
        MODELS.into_iter().find(|model| model.name == name)
    }

    /// A cluster of this size; with [`Without::default`] one that keeps all rules.
    pub fn cluster(&self, size: Size, rules: Without) -> Exploration {
        (self.scope)(size, rules).exploration
    }
}
