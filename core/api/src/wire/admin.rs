//! Admin messages: requests of operator commands and their replies, beside the client's messages.
//!
//! The payload is an `AdminRequest` or an `AdminReply` of `synod-lifecycle`, as JSON. Messages have
//! no ids, so a client waits for each reply before it sends the next request.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use synod_codec::frame::{self, Frame};

use super::{FromClient, FromServer, Garbled, ID_BYTES, MAX_REPLY_BYTES, kind};

/// A message on a connection that may carry admin messages.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message<T> {
    /// The payload of an admin message.
    Admin(Bytes),
    /// Any other message.
    KvClient(T),
}

/// Appends an admin message to `out`.
pub fn write(payload: &[u8], out: &mut Vec<u8>) {
    frame::write(kind::ADMIN, 0, out, |out| out.extend_from_slice(payload));
}

/// Like [`FromClient::read`], but accepts admin messages.
///
/// # Errors
/// [`Garbled`]; the connection must be closed.
pub fn read_from_client(
    buffer: &mut BytesMut,
    max_request_bytes: usize,
) -> Result<Option<Message<FromClient>>, Garbled> {
    read(buffer, max_request_bytes + ID_BYTES, FromClient::parse)
}

/// Like [`FromServer::read`], but accepts admin messages.
///
/// # Errors
/// [`Garbled`]; the connection must be closed.
pub fn read_from_server(buffer: &mut BytesMut) -> Result<Option<Message<FromServer>>, Garbled> {
    read(buffer, MAX_REPLY_BYTES, FromServer::parse)
}

fn read<T>(
    buffer: &mut BytesMut,
    max_bytes: usize,
    parse: fn(Frame) -> Result<T, Garbled>,
) -> Result<Option<Message<T>>, Garbled> {
    let message = frame::read(buffer, max_bytes)?.map(|frame| match frame.kind {
        kind::ADMIN => Ok(Message::Admin(frame.payload)),
        _ => parse(frame).map(Message::KvClient),
    });
    message.transpose()
}
