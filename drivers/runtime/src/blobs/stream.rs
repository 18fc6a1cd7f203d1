//! Frames over a blocking socket, used by both ends of a transfer.

use std::io;

use bytes::BytesMut;
use synod_codec::frame::{self, Frame};
use synod_engine::GroupId;
use synod_net::Framed;
use synod_tls::Blocking;

/// Bytes of a blob in one frame.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// A connection whose handshake is done.
pub(crate) struct Stream {
    pub(crate) framed: Framed<Blocking>,
    pub(crate) out: Vec<u8>,
    /// The group whose blob this is.
    pub(crate) group: GroupId,
}

impl Stream {
    pub(crate) fn new(socket: Blocking, buffer: BytesMut, group: GroupId) -> Self {
        Self { framed: Framed::with_buffer(socket, buffer), out: Vec::new(), group }
    }

    /// Sends one frame.
    pub(crate) fn send(&mut self, kind: u8, write: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        self.out.clear();
        frame::write(kind, self.group.0, &mut self.out, write);
        self.framed.stream_mut().send(&self.out)
    }

    /// Waits for one frame, as long as the socket's timeout allows.
    pub(crate) fn next(&mut self, max_payload_bytes: usize) -> io::Result<Frame> {
        self.framed.receive_blocking(|buffer| frame::read(buffer, max_payload_bytes))
    }
}
