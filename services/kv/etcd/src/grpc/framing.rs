//! The framing of messages: a compression flag, a length of 32 bits, and the message.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{Code, Status};

/// Size of the flag and the length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Appends the prefix of a message of `length` bytes.
pub(crate) fn put_prefix(length: usize, out: &mut Vec<u8>) {
    out.put_u8(0);
    out.put_u32(u32::try_from(length).expect("responses are limited to 2 GiB"));
}

/// Appends a message with its prefix.
pub(crate) fn put_frame(message: &impl prost::Message, out: &mut Vec<u8>) {
    let length = message.encoded_len();
    out.reserve(PREFIX_BYTES + length);
    put_prefix(length, out);
    message.encode_raw(out);
}

/// Encodes a message with its prefix.
pub(crate) fn frame(message: &impl prost::Message) -> Bytes {
    let mut out = Vec::new();
    put_frame(message, &mut out);
    out.into()
}

/// Decodes a message that has no prefix.
pub(crate) fn decode<M: prost::Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| {
        Status::new(Code::Internal, format!("grpc: error unmarshalling request: {error}"))
    })
}

/// Splits a stream of bytes into messages.
#[derive(Debug)]
pub(crate) struct Deframer {
    max_bytes: usize,
    /// The start of a message that spans several chunks.
    partial: BytesMut,
    /// The unread part of the latest chunk.
    chunk: Bytes,
}

impl Deframer {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, partial: BytesMut::new(), chunk: Bytes::new() }
    }

    /// Adds received bytes. Call this only after [`next`](Self::next) has returned `None`.
    pub(crate) fn push(&mut self, chunk: Bytes) {
        assert!(self.chunk.is_empty(), "the previous chunk has been consumed");
        self.chunk = chunk;
    }

    /// The memory of an incomplete message.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.partial.capacity()
    }

    /// The size that the incomplete message will have, once its prefix has arrived.
    pub(crate) fn expected_bytes(&self) -> Option<usize> {
        self.frame_bytes(&self.partial).ok().flatten()
    }

    /// Allocates the rest of the incomplete message. Only for a sender that is trusted.
    pub(crate) fn allocate(&mut self) {
        self.partial.reserve(self.expected_bytes().unwrap_or(0).saturating_sub(self.partial.len()));
    }

    /// Returns the next complete message.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if self.partial.is_empty()
            && let Some(end) = self.frame_bytes(&self.chunk)?
            && end <= self.chunk.len()
        {
            self.chunk.advance(PREFIX_BYTES);
            return Ok(Some(self.chunk.split_to(end - PREFIX_BYTES)));
        }
        self.fill(PREFIX_BYTES);
        let Some(end) = self.frame_bytes(&self.partial)? else { return Ok(None) };
        self.fill(end);
        let is_complete = self.partial.len() == end;
        Ok(is_complete.then(|| std::mem::take(&mut self.partial).freeze().slice(PREFIX_BYTES..)))
    }

    fn fill(&mut self, length: usize) {
        let count = length.saturating_sub(self.partial.len()).min(self.chunk.len());
        self.partial.extend_from_slice(&self.chunk.split_to(count));
    }

    /// The size of the frame that starts with `bytes`, once its prefix is complete.
    fn frame_bytes(&self, bytes: &[u8]) -> Result<Option<usize>, Status> {
        let Some(&[flag, a, b, c, d]) = bytes.first_chunk() else { return Ok(None) };
        let (length, max) = (u32::from_be_bytes([a, b, c, d]) as usize, self.max_bytes);
        if flag != 0 {
            return Err(Status::new(Code::Unimplemented, "grpc: compression is not supported"));
        }
        if length > max {
            let message = format!("grpc: received message larger than max ({length} vs. {max})");
            return Err(Status::new(Code::ResourceExhausted, message));
        }
        Ok(Some(PREFIX_BYTES + length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_found_however_the_stream_is_cut() {
        let stream = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x01z";
        for size in 1..=stream.len() {
            let (mut deframer, mut found) = (Deframer::new(3), Vec::new());
            for chunk in stream.chunks(size) {
                deframer.push(Bytes::from_static(chunk));
                found.extend(std::iter::from_fn(|| deframer.next().unwrap()));
            }
            assert_eq!(found, ["abc", "", "z"], "chunks of {size}");
            assert_eq!(deframer.buffered_bytes(), 0);
        }
    }

    #[test]
    fn a_large_or_compressed_message_is_refused_by_its_prefix() {
        for (prefix, code) in
            [(b"\0\0\0\0\x04", Code::ResourceExhausted), (b"\x01\0\0\0\0", Code::Unimplemented)]
        {
            let mut deframer = Deframer::new(3);
            deframer.push(Bytes::from_static(prefix));
            assert_eq!(deframer.next().unwrap_err().code, code);
        }
    }
}
