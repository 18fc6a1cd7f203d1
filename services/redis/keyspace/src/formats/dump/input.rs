//! The lengths and strings of a payload, and the limit on decoded data.

use std::borrow::Cow;

use super::packed::Item;
use super::{Error, lzf};

/// Memory that an element takes beside its bytes.
const ELEMENT_BYTES: usize = 32;

/// The unread part of a byte string.
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], Error> {
        self.0.split_off(..length).ok_or(Error::BadFormat)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.take(N)?.try_into().or(Err(Error::BadFormat))
    }

    pub(super) fn byte(&mut self) -> Result<u8, Error> {
        self.0.split_off_first().copied().ok_or(Error::BadFormat)
    }

    /// Reads a signed little-endian integer of 1 to 8 bytes.
    pub(super) fn signed(&mut self, width: usize) -> Result<i64, Error> {
        let mut bytes = [0; 8];
        bytes[8 - width..].copy_from_slice(self.take(width)?);
        Ok(i64::from_le_bytes(bytes) >> (64 - 8 * width))
    }
}

/// Fails unless a rule of the format holds.
pub(super) fn require(holds: bool) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(Error::BadFormat) }
}

fn spend(left_bytes: &mut usize, bytes: usize) -> Result<(), Error> {
    *left_bytes = left_bytes.checked_sub(bytes).ok_or(Error::TooLarge)?;
    Ok(())
}

/// The unread part of a payload. No memory is reserved for a count that the payload only claims.
pub(super) struct Input<'a> {
    pub(super) cursor: Cursor<'a>,
    /// Remaining limit on the decoded value.
    value_bytes: usize,
    /// Remaining limit on the output of decompression, most of which is temporary.
    decompressed_bytes: usize,
}

impl<'a> Input<'a> {
    pub(super) fn new(body: &'a [u8], max_bytes: usize) -> Self {
        Self { cursor: Cursor(body), value_bytes: max_bytes, decompressed_bytes: max_bytes }
    }

    /// Reads an unsigned integer in the encoding of lengths.
    pub(super) fn number(&mut self) -> Result<u64, Error> {
        Ok(match self.cursor.byte()? {
            first @ ..0x40 => first.into(),
            first @ 0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.cursor.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.cursor.array()?).into(),
            0x81 => u64::from_be_bytes(self.cursor.array()?),
            _ => return Err(Error::BadFormat),
        })
    }

    fn length(&mut self) -> Result<usize, Error> {
        self.number()?.try_into().or(Err(Error::BadFormat))
    }

    /// Reads a string that does not become part of the value.
    pub(super) fn string(&mut self) -> Result<Cow<'a, [u8]>, Error> {
        let Some(&marker @ 0xc0..=0xc3) = self.cursor.0.first() else {
            let length = self.length()?;
            return self.cursor.take(length).map(Cow::Borrowed);
        };
        self.cursor.byte()?;
        if marker < 0xc3 {
            let number = self.cursor.signed(1 << (marker & 3))?;
            return Ok(number.to_string().into_bytes().into());
        }

        let compressed_length = self.length()?;
        let length = self.length()?;
        let compressed = self.cursor.take(compressed_length)?;
        spend(&mut self.decompressed_bytes, length)?;
        lzf::decompress(compressed, length).map(Cow::Owned)
    }

    /// Reads a value of the type string, which has no overhead for elements.
    pub(super) fn text(&mut self) -> Result<Vec<u8>, Error> {
        let text = self.string()?;
        spend(&mut self.value_bytes, text.len())?;
        Ok(text.into_owned())
    }

    /// Reads a string that becomes an element of the value.
    pub(super) fn element(&mut self) -> Result<Vec<u8>, Error> {
        self.count_element(0)?;
        self.text()
    }

    /// Copies an item of a packed collection into the value.
    pub(super) fn keep(&mut self, item: Item<'_>) -> Result<Vec<u8>, Error> {
        let bytes = match item {
            Item::Text(text) => Cow::Borrowed(text),
            Item::Integer(number) => number.to_string().into_bytes().into(),
        };
        self.count_element(bytes.len())?;
        Ok(bytes.into_owned())
    }

    /// Counts an element of `bytes` against the limit.
    pub(super) fn count_element(&mut self, bytes: usize) -> Result<(), Error> {
        spend(&mut self.value_bytes, bytes.saturating_add(ELEMENT_BYTES))
    }

    /// Reads a count, and then that many items.
    pub(super) fn repeat<T>(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        (0..self.number()?).map(|_| read(self)).collect()
    }
}
