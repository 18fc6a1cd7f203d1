//! The durable records, which survive a crash.
//!
//! The chosen index needs no record of its own, because a node can find it out again. That would
//! mean proposing everything again, so each acceptance also stores the current chosen index, at no
//! cost. The index gets its own record at a membership change, because a different quorum decides
//! from there on (`role/leader/membership.rs`).

use alloc::sync::Arc;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::{Batch, Index, LogRecord, Membership, Snapshot};
use synod_engine::Blob;

use super::message::InBallot;
use crate::Ballot;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Record {
    /// The acceptor has promised this ballot (*Paxos Made Simple* §2.2, phase 1b). A proposer that
    /// promised its own ballot may lead in it, but never after a restart (§2.5).
    Promise(Ballot),
    /// The acceptor has accepted these values, in the ballot that is their epoch (§2.2, phase 2b). That
    /// implies the promise.
    Accept {
        /// The values, with their instances.
        batch: Batch,
        /// The last instance whose stored value was known to be chosen.
        chosen: Index,
    },
    /// The acceptor knows that its values up to this instance are chosen.
    Chosen(Index),
    /// The whole state, together with the records that it keeps. A founding member's first record
    /// is a checkpoint. A joining node writes its first one when it takes or installs a snapshot.
    Checkpoint(Checkpoint),
}

/// The whole durable state, except for the values in the kept records.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The highest ballot promised.
    pub promised: Ballot,
    /// The membership as of the snapshot.
    pub members: Arc<Membership>,
    /// The state machine up to an instance; `None` while that is 0.
    pub snapshot: Option<Snapshot>,
    /// The kept records hold the chosen values after this instance, up to the snapshot.
    pub base: Index,
    /// The number of records directly before this one that are kept. They hold the values after the
    /// snapshot, and some before it for lagging nodes.
    pub keeps: u64,
}

impl synod_engine::Record for Record {
    fn checkpoint(&self) -> Option<u64> {
        match self {
            Self::Checkpoint(checkpoint) => Some(checkpoint.keeps),
            Self::Promise(_) | Self::Accept { .. } | Self::Chosen(_) => None,
        }
    }

    fn blob(&self) -> Option<Blob> {
        match self {
            Self::Checkpoint(checkpoint) => checkpoint.snapshot.map(|snapshot| snapshot.blob),
            Self::Promise(_) | Self::Accept { .. } | Self::Chosen(_) => None,
        }
    }
}

impl LogRecord for Record {
    fn entries(&self) -> Option<&Batch> {
        match self {
            Self::Accept { batch, .. } => Some(batch),
            Self::Promise(_) | Self::Chosen(_) | Self::Checkpoint(_) => None,
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Promise(ballot) => write!(f, "promise {ballot}"),
            Self::Accept { batch, chosen } => {
                write!(f, "accept {}, chosen to {chosen}", InBallot(batch))
            }
            Self::Chosen(index) => write!(f, "chosen to {index}"),
            Self::Checkpoint(Checkpoint { promised, members, snapshot, base, keeps }) => {
                write!(f, "checkpoint promised {promised} members {members}")?;
                if let Some(snapshot) = snapshot {
                    write!(f, " {snapshot}")?;
                }
                if *keeps > 0 { write!(f, " keeps {keeps} from {base}") } else { Ok(()) }
            }
        }
    }
}
