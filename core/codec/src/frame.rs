//! The framing that splits a byte stream into messages.
//!
//! ```text
//!  0        4             12       13     14       18
//!  ├────────┼─────────────┼────────┼──────┼────────┼─────────┤
//!  │ length │ checksum    │ format │ kind │ group  │ payload │   little endian
//!  └────────┴─────────────┴────────┴──────┴────────┴─────────┘
//!     u32        u64          u8      u8     u32
//! ```
//!
//! `length` and `checksum` each cover everything after themselves. The protocol on top defines
//! `kind`. `group` identifies one of the groups that two nodes share (0 if there is only one).

use alloc::vec::Vec;

use bytes::{Buf, Bytes, BytesMut};

use crate::hash;

/// The frame format version. No other version is read or written.
pub const FORMAT: u8 = 1;

const LENGTH_BYTES: usize = 4;
const HEADER_BYTES: usize = 8 + 1 + 1 + 4;

/// Bytes that a frame adds to its payload.
pub const OVERHEAD_BYTES: usize = LENGTH_BYTES + HEADER_BYTES;

/// A message whose payload is not yet decoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Frame {
    /// The message kind, as numbered by the protocol on top.
    pub kind: u8,
    pub group: u32,
    /// The encoded message. Shares memory with the buffer that it was read into.
    pub payload: Bytes,
}

/// Appends a frame to `out`, with whatever `payload` appends as its payload.
///
/// # Panics
/// If the payload exceeds 4 GiB: writers bound what they write.
pub fn write(kind: u8, group: u32, out: &mut Vec<u8>, payload: impl FnOnce(&mut Vec<u8>)) {
    let start = begin(kind, group, out);
    payload(out);
    end(start, out);
}

/// Appends the header of a frame whose payload is written in pieces. Returns the offset to pass to
/// [`end`].
pub fn begin(kind: u8, group: u32, out: &mut Vec<u8>) -> usize {
    let start = out.len();

    // The length and the checksum depend on the payload, so `end` fills them in.
    out.extend_from_slice(&[0; LENGTH_BYTES + 8]);
    out.push(FORMAT);
    out.push(kind);
    out.extend_from_slice(&group.to_le_bytes());
    start
}

/// Ends the frame that [`begin`] began at `start`: everything since is its payload.
///
/// # Panics
/// If the payload exceeds 4 GiB: writers bound what they write.
pub fn end(start: usize, out: &mut [u8]) {
    let length =
        u32::try_from(out.len() - start - LENGTH_BYTES).expect("a frame is smaller than 4 GiB");
    let checksum = hash(&out[start + LENGTH_BYTES + 8..]);
    out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
    out[start + LENGTH_BYTES..start + LENGTH_BYTES + 8].copy_from_slice(&checksum.to_le_bytes());
}

/// Takes the next frame out of `buffer`; `None` if it is not complete yet.
/// Fails with [`FrameError`]; the stream cannot be read any further and must be closed.
pub fn read(buffer: &mut BytesMut, max_payload_bytes: usize) -> Result<Option<Frame>, FrameError> {
    let Some(length) = buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;

    // The length comes from the peer, and is checked before memory is reserved for it.
    if length < HEADER_BYTES || length - HEADER_BYTES > max_payload_bytes {
        return Err(FrameError::Size { length, max_payload_bytes });
    }
    if buffer.len() < LENGTH_BYTES + length {
        buffer.reserve(LENGTH_BYTES + length - buffer.len());
        return Ok(None);
    }

    // The checksum comes first, so that a damaged byte is not reported as an unknown format.
    buffer.advance(LENGTH_BYTES);
    let mut body = buffer.split_to(length).freeze();
    let checksum = body.get_u64_le();
    if checksum != hash(&body) {
        return Err(FrameError::Checksum);
    }
    let format = body.get_u8();
    if format != FORMAT {
        return Err(FrameError::Format(format));
    }

    let kind = body.get_u8();
    let group = body.get_u32_le();
    Ok(Some(Frame { kind, group, payload: body }))
}

/// Parses bytes that hold exactly one frame, such as a datagram, without copying. Returns the kind,
/// group and payload, or `None` for any other bytes.
pub fn exactly(bytes: &[u8]) -> Option<(u8, u32, &[u8])> {
    let (length, body) = bytes.split_first_chunk()?;
    let (checksum, rest) = body.split_first_chunk()?;
    let is_whole = u32::from_le_bytes(*length) as usize == body.len()
        && u64::from_le_bytes(*checksum) == hash(rest);

    let ([format, kind], rest) = rest.split_first_chunk()?;
    let (group, payload) = rest.split_first_chunk()?;
    (is_whole && *format == FORMAT).then_some((*kind, u32::from_le_bytes(*group), payload))
}

/// A stream that is not, or no longer, made of frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    /// The length is impossible or beyond the bound.
    #[error("the frame has {length} bytes, but at most {max_payload_bytes} are allowed")]
    Size {
        /// The length in the header, in bytes.
        length: usize,
        /// The bound on the payload, in bytes.
        max_payload_bytes: usize,
    },
    #[error("the frame's checksum does not match")]
    Checksum,
    #[error("the frame has format {0}; this version reads format {FORMAT}")]
    Format(u8),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(payload: &[u8]) -> BytesMut {
        let mut out = Vec::new();
        write(3, 5, &mut out, |out| out.extend_from_slice(payload));
        BytesMut::from(&out[..])
    }

    #[test]
    fn frames_decode_from_any_split_of_the_input() {
        let whole = [framed(b"one"), framed(b"")].concat();
        let mut buffer = BytesMut::new();
        let mut frames = Vec::new();
        for byte in whole {
            buffer.extend_from_slice(&[byte]);
            frames.extend(read(&mut buffer, 10).unwrap());
        }
        let frame = |payload| Frame { kind: 3, group: 5, payload };
        assert_eq!(frames, [frame(Bytes::from_static(b"one")), frame(Bytes::new())]);
        assert!(buffer.is_empty());
    }

    #[test]
    fn a_datagram_holds_exactly_one_frame() {
        let good = framed(b"payload");
        assert_eq!(exactly(&good), Some((3, 5, &b"payload"[..])));
        assert_eq!(exactly(&good[..good.len() - 1]), None);
        assert_eq!(exactly(&[&good[..], b"!"].concat()), None);
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(exactly(&bad), None, "bit {bit} went unnoticed");
        }
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let good = framed(b"payload");
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(!matches!(read(&mut bad, 100), Ok(Some(_))), "bit {bit} went unnoticed");
        }
    }

    #[test]
    fn an_oversized_frame_is_refused_by_its_header_alone() {
        let mut buffer = BytesMut::from(&u32::MAX.to_le_bytes()[..]);
        assert!(matches!(read(&mut buffer, 1 << 20), Err(FrameError::Size { .. })));
    }
}
