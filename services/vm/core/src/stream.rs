//! What passes between the relay and the guest: bytes of streams, and credit for more.
//!
//! Each direction of each stream has a window, as in TCP. The sender may be [`WINDOW_BYTES`] ahead of what the receiver
//! has passed on, so every queue between a client and the guest is bounded, and one slow client holds up no other.

use alloc::string::String;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// How far the sender of a stream may be ahead of its receiver.
pub const WINDOW_BYTES: u32 = 256 << 10;

/// A standard stream or a client's connection. The relay numbers connections, and never uses a number twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct StreamId(pub u64);

impl StreamId {
    /// Standard input. Its window opens when the guest first asks for it: a server leaves the terminal alone.
    pub const STDIN: Self = Self(0);
    /// Standard output.
    pub const STDOUT: Self = Self(1);
    /// Standard error.
    pub const STDERR: Self = Self(2);
    /// When the guest has ended: what it changed in its folders, an encoded list of [`Change`](crate::Change)s.
    pub const CHANGES: Self = Self(3);
    /// The first connection.
    pub const FIRST_CONNECTION: Self = Self(4);
}

/// An input of the guest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Inbound {
    /// A client has connected to the listener with this index.
    Connected(StreamId, u32),
    /// It sent these bytes.
    Data(StreamId, Bytes),
    /// It will send no more.
    End(StreamId),
    /// Nothing can be written to it any more.
    Broken(StreamId),
    /// So many more bytes were written to it.
    Credit(StreamId, u32),
    /// The machine is switched off.
    Stop,
}

/// An output of the guest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outbound {
    /// It wrote these bytes.
    Data(StreamId, Bytes),
    /// It will write no more.
    End(StreamId),
    /// It will neither read nor write any more.
    Close(StreamId),
    /// It has read so many more bytes.
    Credit(StreamId, u32),
    /// It has ended. The last output.
    Exit(Outcome),
}

/// What an input or output is reckoned to take besides its bytes.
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

/// What a run came to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// How it ended.
    pub ending: Ending,
    /// How many calls the guest made.
    pub calls: u64,
    /// The rolling hash of all its calls, its last memory and what it changed on its disk.
    pub hash: u64,
}

/// How a guest ends.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Ending {
    /// By itself, with this code.
    Exited(u32),
    /// By a trap, as the WebAssembly engine tells it.
    Trapped(String),
    /// It was switched off.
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
