//! The common interface of the standalone elections: the leader and its epoch.
//!
//! Epochs increase from one leadership to the next, and no two leaders share one. An epoch is
//! therefore a fencing token: a receiver that refuses epochs below the highest it has seen ignores
//! deposed leaders. `candidates.rs` allocates epochs, and `past.rs` persists them.

use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::Epoch;
use synod_engine::{Engine, NodeId};

/// A period of leadership: a leader and its epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Leadership {
    /// The epoch. Compared first.
    pub epoch: Epoch,
    pub leader: NodeId,
}

/// An event for the local user. Each event supersedes the previous one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// The leader as far as this node knows, possibly the node itself. The epoch is durable here,
    /// and higher than that of any other leadership reported before.
    Led(Leadership),
    /// The node knows of no leader any more. If it led itself, it no longer does.
    Leaderless,
}

/// A request from the local user. Requests get no direct answer, so their tokens are ignored.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Hold an election, because the user suspects the leader or wants another one.
    Elect,
}

/// An engine that elects one of several nodes.
pub trait Elects: Engine {
    /// The leader and its epoch, as far as this node knows. The node's own leadership may not be
    /// durable yet, so wait for the [event](Event::Led) before acting on it.
    fn leadership(&self) -> Option<Leadership>;
}

impl fmt::Display for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in epoch {}", self.leader, self.epoch)
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Led(leadership) => write!(f, "led by {leadership}"),
            Self::Leaderless => write!(f, "leaderless"),
        }
    }
}
