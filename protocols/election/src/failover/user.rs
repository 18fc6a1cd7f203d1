//! The local user's requests and events, and the node's timers.

use core::fmt;

use synod_engine::NodeId;

use super::Progress;
use crate::Leadership;

/// A request from the local user. Requests get no direct answer, so their tokens are ignored.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Reports this node's position in the data. A primary reports after each write or
    /// periodically. A replica reports on every contact with its primary; without reports, its data
    /// counts as stale.
    Reached(Progress),
    /// The answer to [`Event::Stop`]: writes have stopped at this position.
    Stopped(Progress),
    /// An operator's request that this replica take over without losing writes (`CLUSTER
    /// FAILOVER`).
    TakeOver,
    /// An operator's request that this replica take over, regardless of its primary (`CLUSTER
    /// FAILOVER FORCE`).
    Force,
}

/// An event for the local user. Each event supersedes the previous one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// The shard's leader as far as this node knows, possibly the node itself. The epoch is durable
    /// here, and no lower than any epoch reported before.
    Led(Leadership),
    /// A replica is to take over. Stop writing, then confirm with [`Request::Stopped`].
    Stop,
    /// This node knows no leader of the shard. If it was the leader, it no longer is.
    Leaderless,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    Heartbeat,
    /// No heartbeat arrived from this peer within the timeout.
    Silence(NodeId),
    /// A returning primary has been in contact with a majority for long enough to resume.
    Return,
    /// A replica without a primary stands for election; or, if it does already, gives up this attempt.
    Stand,
    /// The data that this node has is too old.
    Age,
    /// An operator's failover request expires.
    Mandate,
    /// After a vote, this node may again vote for another replica of the shard with this index.
    Truce(usize),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Led(leadership) => write!(f, "led by {leadership}"),
            Self::Stop => write!(f, "stop"),
            Self::Leaderless => write!(f, "leaderless"),
        }
    }
}
