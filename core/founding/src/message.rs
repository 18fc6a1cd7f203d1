//! The durable state of a node, and the requests and answers of the agreement.

use serde::{Deserialize, Serialize};
use synod_engine::FoundingId;

/// A node's relation to a founding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Stage {
    /// The node is a founder with a new directory, and has never had a link.
    Pending,
    /// The node's cluster is from an earlier release, or the node waits to be added to one.
    Unnamed,
    /// The node belongs to this founding, for good.
    Founded(FoundingId),
}

impl Stage {
    pub fn id(self) -> Option<FoundingId> {
        match self {
            Self::Founded(id) => Some(id),
            Self::Pending | Self::Unnamed => None,
        }
    }
}

/// The number of a proposal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Ballot {
    pub(crate) round: u64,
    /// Makes the ballot unique, also across restarts of its proposer.
    pub(crate) random: u64,
}

/// The state that must be durable before a node answers or opens a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct State {
    pub stage: Stage,
    pub(crate) promised: Ballot,
    pub(crate) accepted: Option<(Ballot, FoundingId)>,
}

impl State {
    /// The state of a node that has promised nothing.
    pub fn new(stage: Stage) -> Self {
        Self { stage, promised: Ballot::default(), accepted: None }
    }
}

/// A request of a proposer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Asks for the state, and changes nothing.
    Survey,
    /// Asks for a promise to refuse lower ballots.
    Prepare(Ballot),
    /// Proposes an id.
    Accept(Ballot, FoundingId),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// The node's state after the request.
    State(State),
    /// The node belongs to no cluster, and does not vote now.
    Abstains,
    /// The node belongs to a cluster with another configured id.
    OtherCluster,
    /// The state after the request, of a pending node whose directory was restored from a backup.
    Restored(State),
}
