//! Counts the memory of a connection, and reserves that of its large answers before they are built.

use futures_util::future::BoxFuture;
use synod_http::{BufferCharge, Buffers};

/// The size beyond which an answer waits for room.
pub(crate) const LARGE_ANSWER_BYTES: usize = 128 << 10;

pub(crate) struct Room<'a> {
    buffers: &'a Buffers,
    unreserved: BufferCharge,
    /// The reservation keeps its place in the queue while the connection does other work.
    waiting: Option<BoxFuture<'a, (BufferCharge, usize)>>,
    reserved: Option<(BufferCharge, usize)>,
}

impl<'a> Room<'a> {
    pub(crate) fn new(buffers: &'a Buffers) -> Self {
        Self { buffers, unreserved: buffers.charge(0), waiting: None, reserved: None }
    }

    /// Counts the `held_bytes` of the connection, and asks for the `wanted_bytes` of its next answer.
    pub(crate) fn update(&mut self, held_bytes: usize, wanted_bytes: Option<usize>, output: &[u8]) {
        // A connection has one reservation at a time, and needs it no longer once it holds less.
        self.reserved.take_if(|(_, bytes)| output.is_empty() || held_bytes < *bytes);
        let reserved_bytes = self.reserved.as_ref().map_or(0, |(_, bytes)| *bytes);
        self.unreserved.set(held_bytes - reserved_bytes);

        if let (Some(bytes), None, []) = (wanted_bytes, &self.waiting, output) {
            let buffers = self.buffers;
            self.waiting = Some(Box::pin(async move { (buffers.reserve(bytes).await, bytes) }));
        }
    }

    /// Waits until the wanted bytes are reserved. Cancel safe.
    pub(crate) async fn granted(&mut self) {
        let Some(waiting) = &mut self.waiting else { return std::future::pending().await };
        self.reserved = Some(waiting.await);
        self.waiting = None;
    }
}
