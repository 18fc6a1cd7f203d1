//! What a node is told when it starts, and why it may not.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::ValueEnum;
use synod_engine::{ClusterId, ConfigError, NodeId};
use synod_paxos::basic::{self, Learning};
use synod_runtime::StartError;
use synod_runtime::solo::{BadPeers, Peers};

/// One of the nodes that decide together.
#[derive(Clone, Debug)]
pub struct Config {
    /// Which of the peers it is.
    pub id: u64,
    /// All nodes.
    pub peers: Peers,
    /// Where it keeps what it must not forget; made if it is missing.
    pub dir: PathBuf,
    /// How nodes learn what is chosen; the same for all.
    pub learning: Way,
}

/// How nodes learn what is chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub enum Way {
    /// Every node tells every node what it has accepted
    #[default]
    Everyone,
    /// All tell the first node, which tells the others
    One,
    /// All tell the first two nodes, which tell the others
    Few,
}

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The peers make no sense.
    #[error(transparent)]
    Peers(#[from] BadPeers),
    /// So many nodes cannot decide together.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Commands cannot reach it.
    #[error("cannot listen on {address} for commands: {error}; nothing was changed")]
    Listen {
        /// Where they would.
        address: SocketAddr,
        /// What the system says.
        error: std::io::Error,
    },
    /// It cannot take part.
    #[error(transparent)]
    Start(#[from] StartError),
}

impl Config {
    /// A node that tells everyone what it has accepted.
    pub fn new(id: u64, peers: Peers, dir: impl Into<PathBuf>) -> Self {
        Self { id, peers, dir: dir.into(), learning: Way::default() }
    }

    /// How its engine behaves.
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

/// What tells this group from others: who plays which role. Nodes that disagree on that do not hear
/// each other.
pub(crate) fn group(config: &basic::Config) -> ClusterId {
    let roles = format!("{:?} {:?}", config.learners, config.learning);
    ClusterId(synod_codec::hash(roles.as_bytes()))
}
