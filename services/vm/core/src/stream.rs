//! The inputs and outputs between relay and guest: stream data and flow-control credit.
//!
//! Each direction of each stream has a window, as in TCP. The sender may be [`WINDOW_BYTES`] ahead
//! of what the receiver has passed on, so every queue between a client and the guest is bounded,
//! and one slow client holds up no other.

use alloc::boxed::Box;
use alloc::string::String;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::tcp;

/// Maximum number of bytes that a stream's sender may be ahead of its receiver.
pub const WINDOW_BYTES: u32 = 256 << 10;

/// A standard stream or a client's connection. No number is used twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct StreamId(pub u64);

impl StreamId {
    /// Standard input. Its window opens on the guest's first read, so a guest that never reads
    /// leaves the terminal alone.
    pub const STDIN: Self = Self(0);
    pub const STDOUT: Self = Self(1);
    pub const STDERR: Self = Self(2);
    /// The write-back of the guest's folders. Each output is an encoded [`Piece`](crate::Piece),
    /// and each input a [`WriterReply`](crate::WriterReply).
    pub const CHANGES: Self = Self(3);
    pub const FIRST_CONNECTION: Self = Self(4);
    /// The first connection that a replica holds itself, without a relay.
    pub const FIRST_DIRECT: Self = Self(1 << 63);

    /// The first connection of a relay. Each relay has its own range of 2^40 numbers.
    pub fn first_of(relay: NodeId) -> Self {
        Self((relay.0 << 40) % Self::FIRST_DIRECT.0 + Self::FIRST_CONNECTION.0)
    }
}

/// An input of the guest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Inbound {
    /// A client has connected to the listener with this index.
    Connected(StreamId, u32),
    Data(StreamId, Bytes),
    /// The client will send no more.
    End(StreamId),
    /// The stream can no longer be written to.
    Broken(StreamId),
    /// The relay wrote this many more bytes to the client.
    Credit(StreamId, u32),
    /// The machine is switched off.
    Stop,
    /// This relay replaces the previous one, whose connections end.
    Attached(NodeId),
    /// Like [`RelayLost`](Self::RelayLost), but the guest reads a normal end. Only the logs of
    /// earlier releases have this input.
    HangUp,
    /// Whether standard output and error are dropped when their window is full.
    Unattended(bool),
    /// An observation at the guest's own address.
    Tcp(tcp::Input),
    /// The connection broke before the client had finished sending.
    Reset(StreamId),
    /// All connections through the relay are broken, because it was replaced or is silent.
    RelayLost,
    /// All connections are broken, because the guest starts again from a stored log.
    Restarted,
}

/// An output of the guest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Outbound {
    Data(StreamId, Bytes),
    /// The guest will write no more to the stream.
    End(StreamId),
    /// The guest closed the stream in both directions.
    Close(StreamId),
    /// The guest has read this many more bytes.
    Credit(StreamId, u32),
    /// The guest has ended. This is the last output.
    Exit(Outcome),
    /// The guest has switched to this relay. Earlier credit was meant for its predecessors.
    Attached(NodeId),
    /// The connections at the guest's own address, for a new primary.
    Journal(Box<tcp::Journal>),
}

/// The estimated size of an input or output without its data.
const OVERHEAD_BYTES: usize = 8;

impl Inbound {
    /// Whether the input comes from a relay, which numbers it and sends it again after a failover.
    pub fn is_relayed(&self) -> bool {
        match self {
            Self::Connected(id, _)
            | Self::Data(id, _)
            | Self::End(id)
            | Self::Broken(id)
            | Self::Reset(id)
            | Self::Credit(id, _) => *id < StreamId::FIRST_DIRECT,
            Self::Stop => true,
            Self::Attached(_)
            | Self::HangUp
            | Self::Unattended(_)
            | Self::Tcp(_)
            | Self::RelayLost
            | Self::Restarted => false,
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Data(_, data) | Self::Tcp(tcp::Input::Data(_, data)) => {
                OVERHEAD_BYTES + data.len()
            }
            _ => OVERHEAD_BYTES,
        }
    }
}

impl Outbound {
    /// Whether the output goes to a relay. Only these outputs are numbered, and kept until delivery.
    pub fn is_relayed(&self) -> bool {
        match self {
            Self::Data(id, _) | Self::End(id) | Self::Close(id) | Self::Credit(id, _) => {
                *id < StreamId::FIRST_DIRECT
            }
            Self::Exit(_) | Self::Attached(_) => true,
            Self::Journal(_) => false,
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        OVERHEAD_BYTES + if let Self::Data(_, data) = self { data.len() } else { 0 }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Outcome {
    pub ending: Ending,
    /// Number of calls that the guest made.
    pub calls: u64,
    /// The rolling hash of all calls and the final memory.
    pub hash: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Ending {
    Exited(u32),
    /// The guest trapped, with the WebAssembly engine's description.
    Trapped(String),
    /// The machine was switched off.
    Stopped,
}

impl Ending {
    /// Whether the guest has trapped, or has exited with a code other than 0.
    pub fn is_failure(&self) -> bool {
        !matches!(self, Self::Exited(0) | Self::Stopped)
    }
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
