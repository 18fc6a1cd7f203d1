//! The durable records, which survive a crash.

use alloc::sync::Arc;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::{Batch, Epoch, Index, LogRecord, Membership, Snapshot};
use synod_engine::{Blob, NodeId};

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Epochs {
    /// The newest accepted epoch (`acceptedEpoch`, f.p in the paper). The node accepts nothing from
    /// leaders of earlier epochs.
    pub accepted: Epoch,
    /// The leader from which that epoch was accepted.
    pub leader: Option<NodeId>,
    /// The epoch of the last leader whose history the node adopted (`currentEpoch`, f.a in the
    /// paper).
    pub current: Epoch,
    /// The last index before the current epoch's entries. Zxid counters start there.
    pub began: Index,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Record {
    /// The accepted or the current epoch changed.
    Epochs(Epochs),
    /// Entries that replace the history from their first index on.
    Entries(Batch),
    /// The history ends with this index (TRUNC).
    Truncated(Index),
    /// The whole state, together with the records that it keeps. A founding member's first record
    /// is a checkpoint. A joining node writes its first one when it takes or installs a snapshot.
    Checkpoint(Checkpoint),
}

/// The whole durable state, except for the entries in the kept records.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Checkpoint {
    pub epochs: Epochs,
    /// The membership as of the snapshot.
    pub members: Arc<Membership>,
    /// The state machine up to an index; `None` while that index is 0.
    pub snapshot: Option<Snapshot>,
    /// The index just before the first entry of the snapshot's last epoch. Zxid counters start
    /// there.
    pub began: Index,
    /// The number of records directly before this one that are kept. They hold the entries after
    /// the snapshot, and some before it for lagging followers. If 0, the history is empty after the
    /// snapshot.
    pub keeps: u64,
}

impl synod_engine::Record for Record {
    fn checkpoint(&self) -> Option<u64> {
        match self {
            Self::Checkpoint(checkpoint) => Some(checkpoint.keeps),
            Self::Epochs(_) | Self::Entries(_) | Self::Truncated(_) => None,
        }
    }

    fn blob(&self) -> Option<Blob> {
        match self {
            Self::Checkpoint(checkpoint) => checkpoint.snapshot.map(|snapshot| snapshot.blob),
            Self::Epochs(_) | Self::Entries(_) | Self::Truncated(_) => None,
        }
    }
}

impl LogRecord for Record {
    fn entries(&self) -> Option<&Batch> {
        match self {
            Self::Entries(batch) => Some(batch),
            Self::Epochs(_) | Self::Truncated(_) | Self::Checkpoint(_) => None,
        }
    }
}

impl fmt::Display for Epochs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "accepted {}", self.accepted)?;
        if let Some(leader) = self.leader {
            write!(f, " of {leader}")?;
        }
        write!(f, " current {}", self.current)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Epochs(epochs) => write!(f, "{epochs}"),
            Self::Entries(batch) => write!(f, "entries {batch}"),
            Self::Truncated(last) => write!(f, "truncated behind {last}"),
            Self::Checkpoint(Checkpoint { epochs, members, snapshot, keeps, .. }) => {
                write!(f, "checkpoint {epochs} members {members}")?;
                if let Some(snapshot) = snapshot {
                    write!(f, " {snapshot}")?;
                }
                if *keeps > 0 { write!(f, " keeps {keeps}") } else { Ok(()) }
            }
        }
    }
}
