//! The log. Each entry records one observation of the outside world by the guest.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Function, Inbound};

/// The size at which an entry accepts no more inputs.
pub(crate) const BATCH_BYTES: usize = 1 << 20;

/// A log entry: all nondeterministic input to one call.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The low half of the rolling hash after each call since the previous entry, four bytes per
    /// call.
    pub checks: Bytes,
    pub time: Time,
    /// The inputs that arrived since the previous entry.
    pub inputs: Vec<Inbound>,
    /// Random bytes, if the call asks for some.
    pub random: Bytes,
}

impl Entry {
    /// The approximate encoded size.
    pub fn size_bytes(&self) -> usize {
        const TIME_AND_LENGTHS: usize = 18;
        let inputs: usize = self.inputs.iter().map(Inbound::size_bytes).sum();
        TIME_AND_LENGTHS + self.checks.len() + inputs + self.random.len()
    }
}

/// A reading of both clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Time {
    /// Nanoseconds since 1970.
    pub wall_ns: u64,
    /// Nanoseconds since an arbitrary moment before the guest began.
    pub monotonic_ns: u64,
}

/// The reason why a call needs a new entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// The call needs the current time and inputs.
    Now,
    /// The call needs this many random bytes.
    Random(u32),
    /// The call waits for an input.
    Input {
        /// The deadline of the wait on the guest's monotonic clock, if any.
        until_ns: Option<u64>,
    },
}

/// A guest's position in its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Position {
    /// Number of entries consumed.
    pub entries: u64,
    /// Number of inputs in these entries.
    pub inputs: u64,
    /// Number of outputs produced for relays.
    pub outputs: u64,
    /// The id of the relay that the guest is attached to.
    pub relay: u64,
    /// Number of inputs from that relay.
    pub relayed: u64,
}

/// The reason why a replica has stopped storing its log. Its guest runs on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LogStop {
    /// The log has reached its size limit, in MiB.
    Limit(u64),
    /// The log's disk has too little free space.
    DiskFull,
    WriteFailed,
}

impl fmt::Display for LogStop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Limit(mib) => write!(f, "the log has reached its limit of {mib} MiB (--log-mib)"),
            Self::DiskFull => write!(f, "the log's disk is nearly full"),
            Self::WriteFailed => write!(f, "the log could not be written"),
        }
    }
}

/// A replayed guest behaved differently from the logged one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Divergence {
    /// The first call that differs, counted from 1.
    pub call: u64,
    /// The function that the replayed guest called. `None` if it ended there, or the logged guest
    /// made more calls.
    pub function: Option<Function>,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the replay diverges from the log at call {}", self.call)?;
        self.function.map_or(Ok(()), |function| write!(f, " ({})", function.name()))
    }
}

impl core::error::Error for Divergence {}
