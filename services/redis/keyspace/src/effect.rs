//! The format in which changes reach other copies, and in which the durable mode stores them.
//!
//! An effect is an operation (1 byte), a slot (2 bytes, little-endian), a number, the count of
//! items, the key, and the items. The key and each item start with their length. The number, the
//! count and the lengths are LEB128.

use crate::entry::MAX_KEY_BYTES;
use crate::slot::SLOTS;
use crate::sorted::decode_score;
use crate::value::Shape;

/// The operation of an effect. The values are sent between nodes and must not change.
///
/// A lifetime is 0 for no expiry, or else the remaining milliseconds plus 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Stores the item as a string. The number is its lifetime.
    Set = 0,
    /// Stores the item as a string, and keeps the deadline.
    Replace = 1,
    /// Writes the item into a string. The number is the offset.
    Patch = 2,
    Delete = 3,
    /// Sets the lifetime to the number.
    Expire = 4,
    /// The items are pairs of a field and its value. The number is the [`Shape`].
    SetFields = 5,
    DeleteFields = 6,
    PushFront = 7,
    PushBack = 8,
    /// The number is the count of items to remove.
    PopFront = 9,
    /// The number is the count of items to remove.
    PopBack = 10,
    /// Deletes all keys of the slot. The key is empty.
    DropSlot = 11,
    /// Replaces items of a list, from the number on. The first item is their count, in 8 bytes,
    /// little-endian. The others take their place.
    Splice = 12,
    /// Stores a list of empty items. The number is its length.
    Blank = 13,
    /// Cuts a string. The number is its length.
    Truncate = 14,
    /// Gives the value and the deadline to the key that the item names. The number is that key's
    /// slot.
    Rename = 15,
    /// Removes items of a list. The item holds their [`positions`].
    RemoveAt = 16,
    /// Inserts the second item into a list, so that it has each of the [`positions`] in the first.
    InsertAt = 17,
}

const OPS: [Op; 18] = [
    Op::Set,
    Op::Replace,
    Op::Patch,
    Op::Delete,
    Op::Expire,
    Op::SetFields,
    Op::DeleteFields,
    Op::PushFront,
    Op::PushBack,
    Op::PopFront,
    Op::PopBack,
    Op::DropSlot,
    Op::Splice,
    Op::Blank,
    Op::Truncate,
    Op::Rename,
    Op::RemoveAt,
    Op::InsertAt,
];

/// The number of items that an [`Op::Splice`] removes.
pub(crate) fn removed_count(items: &[&[u8]]) -> usize {
    items[0].try_into().map_or(0, u64::from_le_bytes).try_into().unwrap_or(usize::MAX)
}

/// Positions in a list: ascending, each in 4 bytes, little-endian.
pub(crate) fn positions(item: &[u8]) -> impl Iterator<Item = usize> {
    item.as_chunks().0.iter().map(|bytes| u32::from_le_bytes(*bytes) as usize)
}

/// Bytes that are not a sequence of whole effects. The effects before the fault were applied, so
/// the copy must be loaded again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replication stream contains a malformed effect")]
pub struct MalformedEffects;

/// An effect without its items.
#[derive(Clone, Copy)]
pub(crate) struct Effect<'a> {
    pub(crate) op: Op,
    pub(crate) slot: u16,
    pub(crate) key: &'a [u8],
    pub(crate) number: u64,
}

impl<'a> Effect<'a> {
    /// Appends the effect with its `count` items.
    #[inline]
    pub(crate) fn write<'b>(
        self,
        count: usize,
        items: impl IntoIterator<Item = &'b [u8]>,
        out: &mut Vec<u8>,
    ) {
        let [low, high] = self.slot.to_le_bytes();
        out.extend_from_slice(&[self.op as u8, low, high]);
        write_number(self.number, out);
        write_number(count as u64, out);
        write_bytes(self.key, out);
        for item in items {
            write_bytes(item, out);
        }
    }

    /// Takes one effect from the start of `input`, and replaces `items` with its items.
    pub(crate) fn read(input: &mut &'a [u8], items: &mut Vec<&'a [u8]>) -> Option<Self> {
        let (&[op, low, high], rest) = input.split_first_chunk()?;
        *input = rest;
        let (op, slot) = (*OPS.get(usize::from(op))?, u16::from_le_bytes([low, high]));
        let (number, count, key) = (read_number(input)?, read_number(input)?, read_bytes(input)?);
        items.clear();
        for _ in 0..count {
            items.push(read_bytes(input)?);
        }
        let has_valid_items = match op {
            Op::Set | Op::Replace | Op::Patch => count == 1,
            Op::SetFields => {
                let (shape, (pairs, rest)) = (Shape::of(number)?, items.as_chunks());
                rest.is_empty()
                    && pairs.iter().all(|[field, value]| {
                        field.len() <= MAX_KEY_BYTES
                            && !(shape == Shape::Sorted && decode_score(value).is_nan())
                    })
            }
            Op::Splice => count > 0,
            Op::Rename => {
                matches!(items[..], [target] if target != key && target.len() <= MAX_KEY_BYTES)
                    && number < SLOTS as u64
            }
            Op::RemoveAt | Op::InsertAt => {
                count == 1 + u64::from(op == Op::InsertAt)
                    && items[0].len().is_multiple_of(4)
                    && positions(items[0]).is_sorted_by(|left, right| left < right)
            }
            Op::Blank => count == 0 && number <= u32::MAX.into(),
            Op::DeleteFields | Op::PushFront | Op::PushBack => true,
            Op::Delete | Op::Expire | Op::PopFront | Op::PopBack | Op::DropSlot | Op::Truncate => {
                count == 0
            }
        };
        let is_valid = has_valid_items && usize::from(slot) < SLOTS && key.len() <= MAX_KEY_BYTES;
        is_valid.then_some(Self { op, slot, key, number })
    }
}

/// Appends to `out` the effects whose slot `keep` accepts.
///
/// Malformed bytes are passed on, so that the receiver's `apply` reports them.
pub fn filter_effects(mut effects: &[u8], mut keep: impl FnMut(u16) -> bool, out: &mut Vec<u8>) {
    let mut items = Vec::new();
    while !effects.is_empty() {
        let start = effects;
        let Some(effect) = Effect::read(&mut effects, &mut items) else {
            return out.extend_from_slice(start);
        };
        if keep(effect.slot) {
            out.extend_from_slice(&start[..start.len() - effects.len()]);
        }
    }
}

pub(crate) fn write_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(crate) fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_number(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

#[inline]
pub(crate) fn read_number(input: &mut &[u8]) -> Option<u64> {
    // Most numbers have one byte, and a lookup in a stream reads about a hundred.
    if let [byte @ ..0x80, rest @ ..] = *input {
        *input = rest;
        return Some(u64::from(*byte));
    }
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *input.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[inline]
pub(crate) fn read_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(read_number(input)?).ok()?;
    input.split_off(..length)
}
