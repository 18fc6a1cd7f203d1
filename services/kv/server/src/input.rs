//! The bytes that a connection has received, counted in the buffers of the node.

use bytes::BytesMut;
use synod_http::{BufferCharge, Buffers};

/// Free space before each read. This much of each connection is not counted.
const READ_BYTES: usize = 64 << 10;

pub(crate) struct Input {
    pub(crate) bytes: BytesMut,
    /// The size of the allocation. The capacity of `bytes` omits the part that is consumed.
    allocated_bytes: usize,
    charge: BufferCharge,
}

impl Input {
    pub(crate) fn new(buffers: &Buffers) -> Self {
        Self { bytes: BytesMut::new(), allocated_bytes: 0, charge: buffers.charge(0) }
    }

    /// Returns the buffer for the next read. Counts it, and the `kept_bytes` of earlier requests.
    pub(crate) fn prepare(&mut self, kept_bytes: usize) -> &mut BytesMut {
        // A connection must not keep the room of its largest request.
        if self.bytes.is_empty() && self.allocated_bytes > 4 * READ_BYTES {
            self.bytes = BytesMut::new();
            self.allocated_bytes = 0;
        }

        // The parser reserves exactly the rest of a large request. More would double the buffer.
        if self.bytes.len() < READ_BYTES || self.bytes.len() == self.bytes.capacity() {
            self.bytes.reserve(READ_BYTES);
        }
        self.allocated_bytes = self.allocated_bytes.max(self.bytes.capacity());
        self.charge.set(self.allocated_bytes - READ_BYTES + kept_bytes);
        &mut self.bytes
    }
}
