//! The status, metrics and notices of a replica.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::{Health, LogStop, Position};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// The node's role.
    pub standing: Standing,
    /// The position in the log up to which the guest program has executed.
    pub position: Position,
    pub has_ended: bool,
    /// Whether the node waits for the arbiter.
    pub is_claiming: bool,
    /// Set while the replica's stored log has stopped, so that it cannot bring up a new backup.
    pub log_stop: Option<LogStop>,
    /// The faults that would keep the replica from taking over.
    pub health: Health,
}

/// The role of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Standing {
    /// A node that holds clients' connections and the standard streams.
    Relay,
    /// A replica that waits for a role.
    #[default]
    Spare,
    /// A replica that starts its guest or catches up with the primary. It cannot go live.
    Joining,
    /// A replica that can go live.
    Backup,
    /// The live replica.
    Primary {
        /// Number of test-and-sets won so far.
        epoch: u64,
        /// The replica that receives the log.
        follower: Option<NodeId>,
        metrics: Metrics,
    },
    /// A replica that has stopped permanently.
    Halted,
}

/// Metrics of the logging channel.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Metrics {
    /// The age of the oldest entry that was sent and is not known to be replayed.
    pub lag_us: u64,
    /// The smoothed time from sending an entry to its acknowledgement: the latency that the output
    /// rule adds.
    pub ack_us: u64,
    /// Total size of the entries that this replica's guest consumed.
    pub log_bytes: u64,
    /// The growth of `log_bytes` in the last second.
    pub log_bytes_per_second: u64,
    /// Total time that the guest has waited for backups.
    pub slowed_us: u64,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at entry {}", self.standing, self.position.entries)
    }
}

/// The reason why a replica wants to continue without its peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Suspicion {
    /// The logging channel was closed.
    Closed,
    /// Neither heartbeats nor log messages arrived for a timeout.
    Silent,
    /// Heartbeats come, but the logging channel has been silent for four timeouts.
    LogSilent,
    /// The guest has waited for the backup for twenty consecutive timeouts.
    TooSlow,
    /// The user asked for it.
    Moved,
    /// The relay reaches the backup, but not the primary.
    Unreachable,
    /// The peer has been unable to serve the guest's own address for a timeout.
    NoInterface,
}

impl fmt::Display for Suspicion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "the logging channel is closed",
            Self::Silent => "it is silent",
            Self::LogSilent => "its heartbeats come, but the logging channel is silent",
            Self::TooSlow => "it is too slow to follow",
            Self::Moved => "the user asked to move the guest",
            Self::Unreachable => "the relay cannot reach it",
            Self::NoInterface => "its interface cannot carry the guest's address",
        })
    }
}

/// A replica's notice for the user. It displays as a sentence that follows the replica's name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Notice {
    /// The replica has caught up and can go live.
    Protects,
    /// The replica suspects that its peer has failed.
    Suspects(NodeId, Suspicion),
    /// The first attempt at a test-and-set got no answer.
    NoArbiter(String),
    /// The replica has won the test-and-set, and runs the guest alone.
    Live,
    /// The guest has had to wait for this backup for a while.
    Slowed(NodeId),
    /// The replica halts, for this reason.
    Halts(String),
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protects => write!(f, "is the backup"),
            Self::Suspects(peer, why) => write!(f, "gives up replica {}: {why}", peer.0),
            Self::NoArbiter(why) => write!(
                f,
                "cannot reach the arbiter ({why}); it keeps trying, and no replica continues alone until the arbiter answers"
            ),
            Self::Live => write!(f, "is the primary, so far without a backup"),
            Self::Slowed(backup) => write!(
                f,
                "slows the guest down for replica {}; a backup needs a machine as fast as the primary's",
                backup.0
            ),
            Self::Halts(why) => write!(f, "halts: {why}"),
        }
    }
}
