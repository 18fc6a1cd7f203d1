//! The log: each entry is one look of the guest at what lies outside it.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Function, Inbound};

/// An entry, or a message, takes no more inputs or outputs once it has this size.
pub(crate) const BATCH_BYTES: usize = 1 << 20;

/// Everything nondeterministic that a call learns.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The low half of the rolling hash after each call since the entry before, four bytes a call.
    pub checks: Bytes,
    /// What the clocks show.
    pub time: Time,
    /// What has arrived since the entry before.
    pub inputs: Vec<Inbound>,
    /// Random bytes, if the call asks for some.
    pub random: Bytes,
}

impl Entry {
    /// About what it takes on the wire.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        const TIME_AND_LENGTHS: usize = 18;
        let inputs: usize = self.inputs.iter().map(Inbound::size_bytes).sum();
        TIME_AND_LENGTHS + self.checks.len() + inputs + self.random.len()
    }
}

/// A reading of both clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Time {
    /// Since 1970.
    pub wall_ns: u64,
    /// Since some moment before the guest began.
    pub monotonic_ns: u64,
}

/// Why a call cannot go on without an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// It wants to know how things are now.
    Now,
    /// It wants so many random bytes.
    Random(u32),
    /// It waits for an input.
    Input {
        /// But no longer than until the guest's monotonic clock shows this.
        until_ns: Option<u64>,
    },
}

/// How far a guest has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Position {
    /// Entries that it has taken in.
    pub entries: u64,
    /// Inputs in these entries.
    pub inputs: u64,
    /// Outputs that it has made.
    pub outputs: u64,
}

/// A guest that is replayed did something else than the one that was logged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Divergence {
    /// The first call that differs, counted from 1.
    pub call: u64,
    /// What the replayed guest called; `None` if it ended there, or the logged guest made more calls.
    pub function: Option<Function>,
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the replay diverges from the log at call {}", self.call)?;
        self.function.map_or(Ok(()), |function| write!(f, " ({})", function.name()))
    }
}

impl core::error::Error for Divergence {}
