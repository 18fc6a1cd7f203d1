//! The framing of messages: a compression flag, a length of 32 bits, and the message.

use std::io::Read;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;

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
    /// The limit on a message, both as it is sent and after decompression.
    max_bytes: usize,
    pub(crate) takes_gzip: bool,
    /// The start of a message that spans several chunks.
    partial: BytesMut,
    /// The unread part of the latest chunk.
    chunk: Bytes,
}

impl Deframer {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, takes_gzip: false, partial: BytesMut::new(), chunk: Bytes::new() }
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
        let Some(mut frame) = self.next_frame()? else { return Ok(None) };
        let is_compressed = frame[0] != 0;
        frame.advance(PREFIX_BYTES);
        if is_compressed { self.inflate(&frame).map(Some) } else { Ok(Some(frame)) }
    }

    fn inflate(&self, compressed: &[u8]) -> Result<Bytes, Status> {
        // A kilobyte can stand for a megabyte, so the output ends one byte beyond the limit.
        let max = self.max_bytes;
        let mut message = Vec::new();
        let mut decoder = MultiGzDecoder::new(compressed).take((max as u64).saturating_add(1));
        decoder.read_to_end(&mut message).map_err(|why| {
            let message = format!("grpc: failed to decompress the received message: {why}");
            Status::new(Code::Internal, message)
        })?;
        if message.len() > max {
            let message =
                format!("grpc: received message after decompression larger than max ({max})");
            return Err(Status::new(Code::ResourceExhausted, message));
        }
        // The buffers of a connection count a message by its length.
        message.shrink_to_fit();
        Ok(message.into())
    }

    /// Returns the next complete message, with its prefix.
    fn next_frame(&mut self) -> Result<Option<Bytes>, Status> {
        if self.partial.is_empty()
            && let Some(end) = self.frame_bytes(&self.chunk)?
            && end <= self.chunk.len()
        {
            return Ok(Some(self.chunk.split_to(end)));
        }
        self.fill(PREFIX_BYTES);
        let Some(end) = self.frame_bytes(&self.partial)? else { return Ok(None) };
        self.fill(end);
        let is_complete = self.partial.len() == end;
        Ok(is_complete.then(|| std::mem::take(&mut self.partial).freeze()))
    }

    fn fill(&mut self, length: usize) {
        let count = length.saturating_sub(self.partial.len()).min(self.chunk.len());
        self.partial.extend_from_slice(&self.chunk.split_to(count));
    }

    /// The size of the frame that starts with `bytes`, once its prefix is complete.
    fn frame_bytes(&self, bytes: &[u8]) -> Result<Option<usize>, Status> {
        let Some(&[flag, a, b, c, d]) = bytes.first_chunk() else { return Ok(None) };
        let (length, max) = (u32::from_be_bytes([a, b, c, d]) as usize, self.max_bytes);
        if flag > u8::from(self.takes_gzip) {
            let message = "grpc: the flag for compression does not match the call's grpc-encoding";
            return Err(Status::new(Code::Internal, message));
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
    fn a_compressed_message_has_the_same_limit_when_it_is_inflated() {
        let inflated = |length: usize, cut_bytes: usize| {
            let mut encoder = flate2::read::GzEncoder::new(
                std::io::repeat(7).take(length as u64),
                flate2::Compression::fast(),
            );
            let mut compressed = Vec::new();
            encoder.read_to_end(&mut compressed).unwrap();
            compressed.truncate(compressed.len() - cut_bytes);
            let prefix = (compressed.len() as u32).to_be_bytes();
            let mut deframer = Deframer { takes_gzip: true, ..Deframer::new(10_000) };
            deframer.push([&[1], &prefix[..], &compressed].concat().into());
            deframer.next().map_err(|status| status.code)
        };
        assert_eq!(inflated(10_000, 0), Ok(Some(vec![7; 10_000].into())));
        assert_eq!(inflated(10_001, 0), Err(Code::ResourceExhausted));
        assert_eq!(inflated(100, 1), Err(Code::Internal));
    }

    #[test]
    fn a_large_or_unexpectedly_compressed_message_is_refused_by_its_prefix() {
        for (prefix, code) in
            [(b"\0\0\0\0\x04", Code::ResourceExhausted), (b"\x01\0\0\0\0", Code::Internal)]
        {
            let mut deframer = Deframer::new(3);
            deframer.push(Bytes::from_static(prefix));
            assert_eq!(deframer.next().unwrap_err().code, code);
        }
    }
}
