//! A node's configuration and startup errors.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::ValueEnum;
use synod_engine::{ClusterId, ConfigError, NodeId};
use synod_paxos::basic::{self, Learning};
use synod_runtime::StartError;
use synod_runtime::solo::{BadPeers, Peers};

#[derive(Clone, Debug)]
pub struct Config {
    /// This node's id in `peers`.
    pub id: u64,
    /// All nodes.
    pub peers: Peers,
    /// The directory for durable state. Created if it is missing.
    pub dir: PathBuf,
    /// The strategy by which nodes learn the chosen value. Must be the same on all nodes.
    pub learning: Way,
}

/// The way in which nodes learn the chosen value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub enum Way {
    /// Every node sends its accepted proposal to every node
    #[default]
    Everyone,
    /// All nodes notify the first node, which notifies the others
    One,
    /// All nodes notify the first two nodes, which notify the others
    Few,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Peers(#[from] BadPeers),
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The console address could not be bound.
    #[error("cannot listen on {address} for commands: {error}; nothing was changed")]
    Listen { address: SocketAddr, error: std::io::Error },
    /// The node could not join the group.
    #[error(transparent)]
    Start(#[from] StartError),
}

impl Config {
    /// The defaults: the node sends its accepted proposals to all nodes.
    pub fn new(id: u64, peers: Peers, dir: impl Into<PathBuf>) -> Self {
        Self { id, peers, dir: dir.into(), learning: Way::default() }
    }

    pub(crate) fn engine(&self) -> basic::Config {
        let nodes = || self.peers.addresses.keys().copied();
        let mut config = basic::Config::new(NodeId(self.id), nodes());
        config.learning = match self.learning {
            Way::Everyone => Learning::Everyone,
            Way::One => nodes().next().map_or(Learning::Everyone, Learning::One),
            Way::Few => Learning::Few(nodes().take(2).collect()),
        };
        config
    }
}

/// Derives the cluster id from the learners and the learning mode. Nodes that disagree on these
/// refuse each other.
pub(crate) fn group(config: &basic::Config) -> ClusterId {
    let roles = format!("{:?} {:?}", config.learners, config.learning);
    ClusterId(synod_codec::hash(roles.as_bytes()))
}
