//! Small hashes and sets, as one string inside their key's entry.
//!
//! ```text
//! form (1 byte) | count (2 bytes, little-endian) | fields
//! ```
//!
//! A hash has names and values in turn, and a set has only names, each after its length and in the
//! order of insertion. A set of integers has them in ascending order, all of one width, which is its
//! form. The forms exist only in memory.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use crate::effect::{read_bytes, write_bytes};
use crate::entry::MAX_INLINE_BYTES;
use crate::number::{Digits, parse_i64};
use crate::value::{Field, Shape};

const HASH: u8 = 0;
/// The forms from 1 to 8 are sets of integers.
const WORDS: u8 = 9;
const HEADER_BYTES: usize = 3;
const _: () = assert!(MAX_INLINE_BYTES < 1 << 14, "`string_at` reads two bytes of a length");

/// Lookups are linear, so the number of fields is limited. These are the defaults of Valkey.
const MAX_FIELDS: usize = 512;
/// This limit is lower, because an intersection looks up each member of one set in the other.
const MAX_WORDS: usize = 128;

#[derive(Clone, Copy)]
pub(crate) struct Packed<'a>(pub(crate) &'a [u8]);

/// The number of bytes that `number` needs, with its sign.
fn width_of(number: i64) -> usize {
    let magnitude = if number < 0 { !number } else { number };
    (u64::BITS - magnitude.leading_zeros()) as usize / 8 + 1
}

fn read_integer(bytes: &[u8]) -> i64 {
    // The shift extends the sign.
    let mut all = [0; 8];
    all[8 - bytes.len()..].copy_from_slice(bytes);
    i64::from_le_bytes(all) >> (64 - 8 * bytes.len())
}

/// The bytes of the string whose length is at `start`. No length in an entry needs three bytes.
#[inline]
fn string_at(bytes: &[u8], start: usize) -> Range<usize> {
    match bytes[start] as usize {
        length @ ..0x80 => start + 1..start + 1 + length,
        low => start + 2..start + 2 + (low & 0x7f | (bytes[start + 1] as usize) << 7),
    }
}

impl<'a> Packed<'a> {
    /// An empty hash or set. `None` for the shapes that are never packed.
    pub(crate) fn empty(shape: Shape) -> Option<Self> {
        match shape {
            Shape::Hash => Some(Self(&[HASH, 0, 0])),
            Shape::Set => Some(Self(&[1, 0, 0])),
            Shape::Sorted | Shape::Stream => None,
        }
    }

    pub(crate) fn is_hash(self) -> bool {
        self.0[0] == HASH
    }

    /// The size of each member, if this is a set of integers.
    fn width(self) -> Option<usize> {
        (1..WORDS).contains(&self.0[0]).then_some(self.0[0].into())
    }

    pub(crate) fn len(self) -> usize {
        u16::from_le_bytes([self.0[1], self.0[2]]).into()
    }

    /// Takes the next field from `rest`, in its stored form.
    #[inline]
    fn take(self, rest: &mut &'a [u8]) -> Option<[&'a [u8]; 2]> {
        Some(match self.0[0] {
            HASH => [read_bytes(rest)?, read_bytes(rest)?],
            WORDS => [read_bytes(rest)?, &[]],
            width => [rest.split_off(..width.into())?, &[]],
        })
    }

    /// The fields in their stored form, for [`Self::decode`].
    pub(crate) fn stored(self) -> impl Iterator<Item = [&'a [u8]; 2]> {
        let mut rest = &self.0[HEADER_BYTES..];
        std::iter::from_fn(move || self.take(&mut rest))
    }

    pub(crate) fn decode(self, [name, value]: [&'a [u8]; 2]) -> Field<'a> {
        match self.width() {
            Some(_) => (Cow::Owned(Digits::new(read_integer(name)).as_bytes().into()), value),
            None => (Cow::Borrowed(name), value),
        }
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Field<'a>> {
        self.stored().map(move |field| self.decode(field))
    }

    /// The bytes of a field, and its value. Without the field, the empty range where it belongs.
    fn find(self, name: &[u8]) -> (Range<usize>, Option<&'a [u8]>) {
        let end = self.0.len();
        let Some(width) = self.width() else {
            let (bytes, is_hash, mut start) = (self.0, self.is_hash(), HEADER_BYTES);
            while start < end {
                let other = string_at(bytes, start);
                let value =
                    if is_hash { string_at(bytes, other.end) } else { other.end..other.end };
                // Names often share a prefix, so the last byte saves most calls of `memcmp`.
                if other.end - other.start == name.len()
                    && (name.is_empty() || bytes[other.end - 1] == name[name.len() - 1])
                    && bytes[other] == *name
                {
                    return (start..value.end, Some(&bytes[value]));
                }
                start = value.end;
            }
            return (end..end, None);
        };

        let Some(number) = parse_i64(name) else { return (end..end, None) };
        let offset = |index: usize| HEADER_BYTES + index * width;
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            let span = offset(middle)..offset(middle + 1);
            match read_integer(&self.0[span.clone()]).cmp(&number) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return (span, Some(&[])),
                Ordering::Greater => high = middle,
            }
        }
        (offset(low)..offset(low), None)
    }

    pub(crate) fn get(self, name: &[u8]) -> Option<&'a [u8]> {
        self.find(name).1
    }

    /// This set of integers in a more general form.
    fn converted(self, form: u8) -> Vec<u8> {
        let mut bytes = vec![form, self.0[1], self.0[2]];
        for number in self.stored().map(|[member, _]| read_integer(member)) {
            match form {
                WORDS => write_bytes(Digits::new(number).as_bytes(), &mut bytes),
                width => bytes.extend_from_slice(&number.to_le_bytes()[..width.into()]),
            }
        }
        bytes
    }
}

/// Writes or deletes a field of a packed value. Returns false, and leaves the fields as they are, if
/// the result needs a table.
pub(crate) fn put_field(bytes: &mut Vec<u8>, name: &[u8], value: Option<&[u8]>) -> bool {
    let mut field = Vec::new();
    if let Some(value) = value {
        let packed = Packed(bytes);
        if name.len() + value.len() > MAX_INLINE_BYTES || !(packed.is_hash() || value.is_empty()) {
            return false;
        }
        if let Some((width, number)) = packed.width().zip(parse_i64(name)) {
            field.extend_from_slice(&number.to_le_bytes()[..width.max(width_of(number))]);
            if field.len() > width {
                *bytes = packed.converted(field.len() as u8);
            }
        } else {
            write_bytes(name, &mut field);
            if packed.is_hash() {
                write_bytes(value, &mut field);
            } else if packed.width().is_some() {
                *bytes = packed.converted(WORDS);
            }
        }
    }

    let (span, old) = Packed(bytes).find(name);
    let count = Packed(bytes).len() + usize::from(value.is_some()) - usize::from(old.is_some());
    let max_count = if bytes[0] == WORDS { MAX_WORDS } else { MAX_FIELDS };
    if count > max_count || bytes.len() - span.len() + field.len() > MAX_INLINE_BYTES {
        return false;
    }
    bytes.splice(span, field);
    bytes[1..HEADER_BYTES].copy_from_slice(&(count as u16).to_le_bytes());
    true
}
