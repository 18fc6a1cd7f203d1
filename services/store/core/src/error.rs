//! Errors of calls, and refusals of jobs by replicas.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::MAX_SIBLINGS;
use crate::config::MAX_ROW_BYTES;

const DISK_LOW: &str = "has a disk that is nearly full";

/// The reason why a call failed.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Error {
    /// The call is invalid and would fail again. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Invalid(String),
    /// The call may succeed later or at another node. Nothing was changed.
    #[error("{0}; nothing was changed")]
    Unavailable(String),
    /// The write may be on fewer than W nodes, from where it spreads.
    #[error("{0}; the write may or may not take effect")]
    Unknown(String),
}

/// The reason why a node does not run a job.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// The node is not connected.
    Down,
    /// The node's ring has another epoch.
    OtherEpoch,
    /// The node's ring contradicts the requester's.
    OtherRing,
    /// The node's incarnation differs from the one in the ring.
    OtherLife,
    /// The node is still indexing or removing rows on its disk.
    NotReady,
    /// The node has too many queued jobs or hints.
    Busy,
    DiskLow,
    /// The node's disk failed. Unlike after other refusals, the job may have been done.
    DiskFailed,
    /// The row has too many siblings.
    Crowded,
}

impl Error {
    /// Whether a node refused with [`Refusal::DiskLow`]. The wire and the SDK have the refusals
    /// of the replicas only as text.
    #[must_use]
    pub fn is_disk_low(&self) -> bool {
        matches!(self, Self::Unavailable(why) | Self::Unknown(why) if why.contains(DISK_LOW))
    }
}

/// Formats a phrase to follow the node's name, such as "is down".
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Down => "is down",
            Self::OtherEpoch => "has an older or newer ring",
            Self::OtherRing => "has a conflicting ring: its rows are of another store",
            Self::OtherLife => "has lost its rows, which are being rebuilt",
            Self::NotReady => "is not ready yet",
            Self::Busy => "is overloaded",
            Self::DiskLow => DISK_LOW,
            Self::DiskFailed => "has a disk that stands still or cannot be used: see its log",
            Self::Crowded => {
                return write!(
                    f,
                    "would have more than {MAX_SIBLINGS} siblings of this key, or {MAX_ROW_BYTES} bytes of them: \
                     read it, and write with that context"
                );
            }
        })
    }
}
