//! The server's founding, in the handshake.
//!
//! The layouts of [`Hello`] and `Welcome` are fixed. A client therefore asks with a flag in the
//! `group` field of the hello's frame. The server answers with one more frame before its welcome.

use alloc::vec::Vec;

use bytes::BytesMut;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, encode, frame};
use synod_engine::FoundingId;

use super::{FromClient, FromServer, Garbled, Hello, ID_BYTES, MAX_REPLY_BYTES, kind};

const ASKS_FOUNDING: u32 = 1;

/// The founding that a node belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub enum Affiliation {
    /// The node's cluster has no founding id yet, or the node joins and has met no peer.
    #[default]
    Unknown,
    /// The node is empty, and has neither founded nor joined a cluster.
    Pending,
    /// The node belongs to this founding.
    Of(FoundingId),
}

impl Affiliation {
    /// The founding's id, if the node has one.
    #[must_use]
    pub fn id(self) -> Option<FoundingId> {
        match self {
            Self::Of(id) => Some(id),
            Self::Unknown | Self::Pending => None,
        }
    }

    /// Whether the node may serve a caller that belongs to the founding `caller`. The members of an
    /// upgraded cluster learn their id one after another, so an unknown founding is no obstacle.
    #[must_use]
    pub fn serves(self, caller: FoundingId) -> bool {
        self == Self::Unknown || self == Self::Of(caller)
    }

    /// Appends the encoded message to `out`.
    pub fn write(self, out: &mut Vec<u8>) {
        frame::write(kind::FOUNDING, 0, out, |out| encode(&self, out));
    }
}

/// Appends a hello that asks for the server's founding.
pub fn write_hello(hello: Hello, out: &mut Vec<u8>) {
    frame::write(kind::HELLO, ASKS_FOUNDING, out, |out| encode(&hello, out));
}

/// Like [`FromClient::read`], and returns whether the client asks for the founding.
///
/// # Errors
/// [`Garbled`]; the connection must be closed.
pub fn read_hello(
    buffer: &mut BytesMut,
    max_request_bytes: usize,
) -> Result<Option<(FromClient, bool)>, Garbled> {
    let Some(frame) = frame::read(buffer, max_request_bytes + ID_BYTES)? else { return Ok(None) };
    let asks = frame.group & ASKS_FOUNDING != 0;
    Ok(Some((FromClient::parse(frame)?, asks)))
}

/// Like [`FromServer::read`], and stores a founding that precedes the message in `affiliation`.
///
/// # Errors
/// [`Garbled`]; the connection must be closed.
pub fn read_welcome(
    buffer: &mut BytesMut,
    affiliation: &mut Affiliation,
) -> Result<Option<FromServer>, Garbled> {
    while let Some(frame) = frame::read(buffer, MAX_REPLY_BYTES)? {
        if frame.kind != kind::FOUNDING {
            return FromServer::parse(frame).map(Some);
        }
        *affiliation = decode(&frame.payload)?;
    }
    Ok(None)
}
