//! The inputs and outputs between relay and guest: stream data and flow-control credit.
//!
//! Each direction of each stream has a window, as in TCP. The sender may be [`WINDOW_BYTES`] ahead
//! of what the receiver has passed on, so every queue between a client and the guest is bounded,
//! and one slow client holds up no other.

use alloc::string::String;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum number of bytes that a stream's sender may be ahead of its receiver.
pub const WINDOW_BYTES: u32 = 256 << 10;

/// A standard stream or a client's connection. The relay numbers connections, and never uses a number twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct StreamId(pub u64);

impl StreamId {
    /// Standard input. Its window opens on the guest's first read, so a guest that never reads
    /// leaves the terminal alone.
    pub const STDIN: Self = Self(0);
    /// Standard output.
    pub const STDOUT: Self = Self(1);
    /// Standard error.
    pub const STDERR: Self = Self(2);
    /// The guest's folder changes, sent after it has ended: an encoded list of
    /// [`Change`](crate::Change)s.
    pub const CHANGES: Self = Self(3);
    /// The first connection.
    pub const FIRST_CONNECTION: Self = Self(4);
}

/// An input of the guest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Inbound {
    /// A client has connected to the listener with this index.
    Connected(StreamId, u32),
    /// The client sent these bytes.
    Data(StreamId, Bytes),
    /// The client will send no more.
    End(StreamId),
    /// The stream can no longer be written to.
    Broken(StreamId),
    /// The relay wrote this many more bytes to the client.
    Credit(StreamId, u32),
    /// The machine is switched off.
    Stop,
}

/// An output of the guest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outbound {
    /// The guest wrote these bytes.
    Data(StreamId, Bytes),
    /// The guest will write no more to the stream.
    End(StreamId),
    /// The guest closed the stream in both directions.
    Close(StreamId),
    /// The guest has read this many more bytes.
    Credit(StreamId, u32),
    /// The guest has ended. This is the last output.
    Exit(Outcome),
}

/// The estimated size of an input or output without its data.
const OVERHEAD_BYTES: usize = 8;

impl Inbound {
    pub(crate) fn size_bytes(&self) -> usize {
        OVERHEAD_BYTES + if let Self::Data(_, data) = self { data.len() } else { 0 }
    }
}

impl Outbound {
    pub(crate) fn size_bytes(&self) -> usize {
        OVERHEAD_BYTES + if let Self::Data(_, data) = self { data.len() } else { 0 }
    }
}

/// The result of a guest's run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// The way the guest ended.
    pub ending: Ending,
    /// Number of calls that the guest made.
    pub calls: u64,
    /// The rolling hash of all calls, the final memory and the disk changes.
    pub hash: u64,
}

/// The way a guest ends.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Ending {
    /// The guest exited with this code.
    Exited(u32),
    /// The guest trapped, with the WebAssembly engine's description.
    Trapped(String),
    /// The machine was switched off.
    Stopped,
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(code) => write!(f, "exited with code {code}"),
            Self::Trapped(why) => write!(f, "trapped: {why}"),
            Self::Stopped => write!(f, "was stopped"),
        }
    }
}
