//! Small collections that Redis packs into one string: ziplists, listpacks and intsets.

use super::Error;
use super::input::{Cursor, require};

/// The last byte of a ziplist or listpack.
const END: u8 = 0xff;
/// The count in the header of a ziplist or listpack with too many items for 16 bits.
const UNKNOWN_COUNT: u16 = u16::MAX;
const LISTPACK_HEADER_BYTES: usize = 6;

#[derive(Clone, Copy)]
pub(super) enum Packing {
    /// Used before Redis 7.
    Ziplist,
    Listpack,
    Intset,
}

#[derive(Clone, Copy)]
pub(super) enum Item<'a> {
    Integer(i64),
    Text(&'a [u8]),
}

/// The unread items of a packed collection.
pub(super) struct Items<'a> {
    packing: Packing,
    cursor: Cursor<'a>,
    /// The number of unread items, if the header has a count.
    left: Option<u32>,
    /// Bytes per item of an intset.
    width: usize,
}

impl<'a> Items<'a> {
    pub(super) fn new(packing: Packing, bytes: &'a [u8]) -> Result<Self, Error> {
        let mut cursor = Cursor(bytes);
        let size = u32::from_le_bytes(cursor.array()?) as usize;
        if let Packing::Intset = packing {
            require(matches!(size, 2 | 4 | 8))?;
            let left = Some(u32::from_le_bytes(cursor.array()?));
            return Ok(Self { packing, cursor, left, width: size });
        }

        require(size == bytes.len() && cursor.0.split_off_last() == Some(&END))?;
        if let Packing::Ziplist = packing {
            // The offset of the last item serves only for reading backward.
            cursor.take(4)?;
        }
        let count = u16::from_le_bytes(cursor.array()?);
        let left = (count != UNKNOWN_COUNT).then_some(count.into());
        Ok(Self { packing, cursor, left, width: 0 })
    }

    /// Whether items remain. Fails if the data ends before the header's count is reached.
    pub(super) fn has_more(&self) -> Result<bool, Error> {
        require(!self.cursor.0.is_empty() || self.left.unwrap_or(0) == 0)?;
        Ok(!self.cursor.0.is_empty())
    }

    pub(super) fn item(&mut self) -> Result<Item<'a>, Error> {
        if let Some(left) = &mut self.left {
            *left = left.checked_sub(1).ok_or(Error::BadFormat)?;
        }
        match self.packing {
            Packing::Ziplist => ziplist_item(&mut self.cursor),
            Packing::Listpack => listpack_item(&mut self.cursor),
            Packing::Intset => self.cursor.signed(self.width).map(Item::Integer),
        }
    }

    pub(super) fn integer(&mut self) -> Result<i64, Error> {
        match self.item()? {
            Item::Integer(number) => Ok(number),
            Item::Text(_) => Err(Error::BadFormat),
        }
    }
}

fn ziplist_item<'a>(cursor: &mut Cursor<'a>) -> Result<Item<'a>, Error> {
    // An item starts with the length of the previous item, in 1 or 5 bytes.
    if cursor.byte()? == 0xfe {
        cursor.take(4)?;
    }

    let length = match cursor.byte()? {
        first @ ..0x40 => first.into(),
        first @ 0x40..0x80 => u16::from_be_bytes([first & 0x3f, cursor.byte()?]).into(),
        0x80 => u32::from_be_bytes(cursor.array()?) as usize,
        first @ 0xf1..=0xfd => return Ok(Item::Integer((first - 0xf1).into())),
        0xfe => return cursor.signed(1).map(Item::Integer),
        0xc0 => return cursor.signed(2).map(Item::Integer),
        0xf0 => return cursor.signed(3).map(Item::Integer),
        0xd0 => return cursor.signed(4).map(Item::Integer),
        0xe0 => return cursor.signed(8).map(Item::Integer),
        _ => return Err(Error::BadFormat),
    };
    cursor.take(length).map(Item::Text)
}

fn listpack_item<'a>(cursor: &mut Cursor<'a>) -> Result<Item<'a>, Error> {
    let unread = cursor.0.len();
    let item = match cursor.byte()? {
        first @ ..0x80 => Item::Integer(first.into()),
        first @ 0x80..0xc0 => Item::Text(cursor.take((first & 0x3f).into())?),
        first @ 0xc0..0xe0 => {
            // The shifts extend the sign of a 13-bit integer.
            Item::Integer((i16::from_be_bytes([first, cursor.byte()?]) << 3 >> 3).into())
        }
        first @ 0xe0..0xf0 => {
            let length = u16::from_be_bytes([first & 0x0f, cursor.byte()?]);
            Item::Text(cursor.take(length.into())?)
        }
        0xf0 => {
            let length = u32::from_le_bytes(cursor.array()?);
            Item::Text(cursor.take(length as usize)?)
        }
        first @ 0xf1..=0xf3 => Item::Integer(cursor.signed((first - 0xef).into())?),
        0xf4 => Item::Integer(cursor.signed(8)?),
        _ => return Err(Error::BadFormat),
    };

    let length = unread - cursor.0.len();
    let groups =
        if cursor.0.starts_with(&[0]) { padded_groups(length) } else { min_groups(length) };
    for expected in back_length(length, groups) {
        require(cursor.byte()? == expected)?;
    }
    Ok(item)
}

fn min_groups(length: usize) -> u32 {
    length.max(1).ilog2() / 7 + 1
}

/// Valkey 8.0 starts three lengths with a group of zeros, and Valkey 9.1 does not. Both forms are
/// read. The padded form is written, because it belongs to the RDB version that payloads declare.
fn padded_groups(length: usize) -> u32 {
    min_groups(length) + u32::from(matches!(length, 0x3fff | 0x1f_ffff | 0xfff_ffff))
}

/// The bytes after a listpack item of `length` bytes: that length in groups of 7 bits.
fn back_length(length: usize, groups: u32) -> impl Iterator<Item = u8> {
    (0..groups).rev().map(move |group| {
        let bits = (length >> (7 * group)) as u8 & 0x7f;
        if group + 1 == groups { bits } else { bits | 0x80 }
    })
}

/// A listpack under construction.
pub(super) struct Listpack {
    bytes: Vec<u8>,
    count: u16,
}

impl Listpack {
    pub(super) fn new() -> Self {
        Self { bytes: vec![0; LISTPACK_HEADER_BYTES], count: 0 }
    }

    pub(super) fn integer(&mut self, number: i64) {
        if let Ok(small @ ..0x80) = u8::try_from(number) {
            self.push(&[small], &[]);
        } else if let Ok(medium) = i16::try_from(number) {
            self.push(&[0xf1], &medium.to_le_bytes());
        } else {
            self.push(&[0xf4], &number.to_le_bytes());
        }
    }

    pub(super) fn text(&mut self, text: &[u8]) {
        let length = (text.len() as u32).to_le_bytes();
        match text.len() {
            ..64 => self.push(&[0x80 | length[0]], text),
            64..4096 => self.push(&[0xe0 | length[1], length[0]], text),
            _ => self.push(&[0xf0, length[0], length[1], length[2], length[3]], text),
        }
    }

    fn push(&mut self, header: &[u8], data: &[u8]) {
        self.bytes.extend_from_slice(header);
        self.bytes.extend_from_slice(data);
        let length = header.len() + data.len();
        self.bytes.extend(back_length(length, padded_groups(length)));
        // The count stops at `UNKNOWN_COUNT`.
        self.count = self.count.saturating_add(1);
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.bytes.push(END);
        let size = self.bytes.len() as u32;
        self.bytes[..4].copy_from_slice(&size.to_le_bytes());
        self.bytes[4..LISTPACK_HEADER_BYTES].copy_from_slice(&self.count.to_le_bytes());
        self.bytes
    }
}
