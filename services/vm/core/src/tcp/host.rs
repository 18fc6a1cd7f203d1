//! The operations that an endpoint needs from its machine.

use bytes::Bytes;

use super::Handshake;
use crate::StreamId;

/// The scale of the receive window in the kernel's segments. Clients never see that window.
pub const KERNEL_SCALE: u8 = 7;

/// The state in which a kernel socket is created: established, with empty queues, a send window of
/// zero and a receive window of [`WINDOW_BYTES`](crate::WINDOW_BYTES).
#[derive(Clone, Copy, Debug)]
pub struct Socket {
    /// The addresses and the client's options.
    pub handshake: Handshake,
    /// The sequence number of the next byte to send.
    pub send_next: u32,
    /// The sequence number of the next byte to receive.
    pub receive_next: u32,
}

/// A kernel socket cannot be used any longer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Broken;

/// The network and the kernel of the primary's machine. No method blocks.
pub trait Host {
    /// Sends a frame to the network. The frame may be lost.
    fn transmit(&mut self, frame: &[u8]);

    /// Gives a frame to the kernel. The frame may be lost.
    fn inject(&mut self, frame: &[u8]);

    fn random(&mut self) -> u32;

    /// Creates the socket of a connection without sending a segment.
    fn open(&mut self, id: StreamId, socket: &Socket) -> Result<(), Broken>;

    /// Reads from a socket. Returns `None` if nothing has arrived, and no bytes after a FIN.
    fn read(&mut self, id: StreamId) -> Result<Option<Bytes>, Broken>;

    /// Writes to a socket. Returns the number of bytes that had room.
    fn write(&mut self, id: StreamId, data: &[u8]) -> Result<usize, Broken>;

    /// Sends a FIN after the written bytes.
    fn shutdown(&mut self, id: StreamId);

    /// Whether the kernel has given up a socket, for example after its last retransmission.
    fn has_failed(&mut self, id: StreamId) -> bool;

    /// Discards a socket, if there is one, together with its queues.
    fn close(&mut self, id: StreamId);
}
