//! The format of records in a file: a mark, a length, a checksum and the bytes.
//!
//! A record never spans two chunks. If the next record does not fit, zeros fill the rest of the
//! chunk.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use synod_codec::hash;

use crate::chunks::MAX_PIECE_BYTES;

/// ASCII's record separator.
const MARK: u8 = 0x1e;

/// Size of a record's header.
pub const OVERHEAD_BYTES: usize = 9;

/// The bytes were not written by record append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NoRecord;

/// Adds `record` to `out`.
pub fn encode(record: &[u8], out: &mut BytesMut) {
    out.put_u8(MARK);
    out.put_u32_le(record.len() as u32);
    out.put_u32_le(hash(record) as u32);
    out.put_slice(record);
}

/// Takes the next record from the front of `buffer`; `None` if more bytes are needed.
pub fn decode(buffer: &mut BytesMut) -> Result<Option<Bytes>, NoRecord> {
    let padding = buffer.iter().take_while(|byte| **byte == 0).count();
    buffer.advance(padding);
    let Some((mut head, rest)) = buffer.split_at_checked(OVERHEAD_BYTES) else { return Ok(None) };
    let (mark, length, checksum) = (head.get_u8(), head.get_u32_le(), head.get_u32_le());
    if mark != MARK || length > MAX_PIECE_BYTES {
        return Err(NoRecord);
    }
    let Some(record) = rest.get(..length as usize) else { return Ok(None) };
    if hash(record) as u32 != checksum {
        return Err(NoRecord);
    }
    buffer.advance(OVERHEAD_BYTES);
    Ok(Some(buffer.split_to(length as usize).freeze()))
}
