//! What a replica shows of itself.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::Position;

/// The picture of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// What it is.
    pub standing: Standing,
    /// How far its guest has come.
    pub position: Position,
    /// Whether its guest has ended.
    pub has_ended: bool,
    /// Whether it waits for the arbiter.
    pub is_claiming: bool,
}

/// What a node is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Standing {
    /// The relay.
    Relay,
    /// A replica that waits for a part.
    #[default]
    Spare,
    /// It starts its guest, or catches up with the primary. It cannot go live.
    Joining,
    /// It can go live.
    Backup,
    /// It is live.
    Primary {
        /// How many test-and-sets there have been.
        epoch: u64,
        /// Who gets its log.
        follower: Option<NodeId>,
        /// How that goes.
        metrics: Metrics,
    },
    /// It does nothing any more.
    Halted,
}

/// How the logging channel does.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Metrics {
    /// The age of the oldest entry that was sent and is not known to be replayed.
    pub lag_us: u64,
    /// From sending an entry to its acknowledgement, smoothed: what the output rule costs an answer.
    pub ack_us: u64,
    /// All entries that this replica's guest took in.
    pub log_bytes: u64,
    /// The same, in the last second.
    pub log_bytes_per_second: u64,
    /// How long the guest has waited for backups in all.
    pub slowed_us: u64,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at entry {}", self.standing, self.position.entries)
    }
}

/// Why a replica wants to go on without its peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Suspicion {
    /// The logging channel was closed.
    Closed,
    /// Neither heartbeats nor the log were heard for a timeout.
    Silent,
    /// Heartbeats come, but the logging channel has been silent for four timeouts.
    LogSilent,
    /// The guest has waited for the backup for twenty timeouts on end.
    TooSlow,
    /// The user asked for it.
    Moved,
}

impl fmt::Display for Suspicion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "the logging channel is closed",
            Self::Silent => "it is silent",
            Self::LogSilent => "its heartbeats come, but the logging channel is silent",
            Self::TooSlow => "it is too slow to follow",
            Self::Moved => "the guest is to move",
        })
    }
}

/// What a replica tells the user. It reads as a sentence after the replica's name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Notice {
    /// It has become able to go live.
    Protects,
    /// It gives up its peer.
    Suspects(NodeId, Suspicion),
    /// The first attempt at a test-and-set got no answer.
    NoArbiter(String),
    /// It has won, and runs the guest alone.
    Live,
    /// Its guest has had to wait for this backup for a while.
    Slowed(NodeId),
    /// Its last word.
    Halts(String),
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protects => write!(f, "is the backup"),
            Self::Suspects(peer, why) => write!(f, "gives up replica {}: {why}", peer.0),
            Self::NoArbiter(why) => write!(
                f,
                "cannot reach the arbiter ({why}); it keeps trying, and nobody goes on alone until it answers"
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
