//! Why a call failed, and why a node did not do its part of one.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::MAX_SIBLINGS;
use crate::config::MAX_ROW_BYTES;

/// Why a call failed.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Error {
    /// Nothing was changed, and the same call would fail again.
    Invalid(String),
    /// Nothing was changed; it may succeed later, or at another node.
    Unavailable(String),
    /// The write may be on fewer than W nodes, from where it spreads.
    Unknown(String),
}

/// Why a node does not do a job.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// There is no link to it.
    Down,
    /// Its ring is of another epoch.
    OtherEpoch,
    /// Its ring contradicts ours.
    OtherRing,
    /// It is not the life that the ring names.
    OtherLife,
    /// It is still reading or removing what is on its disk.
    NotReady,
    /// Too much waits for its disk, or to be handed off.
    Busy,
    /// Its disk is nearly full.
    DiskLow,
    /// Its disk failed. Unlike with all others, the job may have been done.
    DiskFailed,
    /// The row has too many siblings.
    Crowded,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(why) | Self::Unavailable(why) => write!(f, "{why}; nothing was changed"),
            Self::Unknown(why) => write!(f, "{why}; the write may or may not take effect"),
        }
    }
}

impl core::error::Error for Error {}

/// Follows the name of a node.
impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Down => "is down",
            Self::OtherEpoch => "has an older or newer ring",
            Self::OtherRing => "has another idea of the ring: its rows are of another store",
            Self::OtherLife => "has lost its rows, and gets them anew",
            Self::NotReady => "is not ready yet",
            Self::Busy => "is overloaded",
            Self::DiskLow => "has a disk that is nearly full",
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
