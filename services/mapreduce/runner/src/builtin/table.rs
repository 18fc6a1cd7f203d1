//! An in-memory hash table of counts by item.
//!
//! Most items are words of up to 15 bytes. These are stored inline as two numbers beside their
//! count, so that a lookup takes one memory access. A table of hundreds of thousands of words
//! exceeds the caches, so memory latency dominates.

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use synod_codec::hash;

use crate::functions::Emit;

/// Maximum length of an item that is stored inline, in bytes.
pub(super) const SHORT: usize = 15;
const FIRST_SLOTS: usize = 1 << 12;

#[derive(Default)]
pub(super) struct Table {
    /// The open-addressing table of short items. Its length is a power of two.
    slots: Vec<Slot>,
    taken: usize,
    long: HashTable<Long>,
    /// Long items, one after the other.
    bytes: Vec<u8>,
}

/// A short item and its count. A count of 0 marks a free slot.
#[derive(Clone, Copy, Default)]
struct Slot {
    item: Packed,
    count: u64,
}

/// The bytes of a short item, and its length in the last byte.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Packed(u64, u64);

struct Long {
    hash: u64,
    begin: usize,
    length: usize,
    count: u64,
}

impl Table {
    #[inline]
    pub(super) fn add(&mut self, item: &[u8]) {
        *self.entry(item) += 1;
    }

    /// The count of an item. That of a new item is 0, and the caller must raise it.
    #[inline]
    fn entry(&mut self, item: &[u8]) -> &mut u64 {
        if item.len() > SHORT {
            return self.long_entry(item);
        }
        if self.taken * 2 >= self.slots.len() {
            self.grow();
        }
        let item = Packed::new(item);
        let slot = find(&mut self.slots, item);
        self.taken += usize::from(slot.count == 0);
        slot.item = item;
        &mut slot.count
    }

    #[cold]
    fn grow(&mut self) {
        let more = vec![Slot::default(); (self.slots.len() * 2).max(FIRST_SLOTS)];
        for old in std::mem::replace(&mut self.slots, more) {
            if old.count > 0 {
                *find(&mut self.slots, old.item) = old;
            }
        }
    }

    fn long_entry(&mut self, item: &[u8]) -> &mut u64 {
        let hash = hash(item);
        let bytes = &self.bytes;
        let is_same =
            |long: &Long| long.hash == hash && bytes[long.begin..long.begin + long.length] == *item;
        match self.long.entry(hash, is_same, |long| long.hash) {
            Entry::Occupied(long) => &mut long.into_mut().count,
            Entry::Vacant(vacant) => {
                let long = Long { hash, begin: bytes.len(), length: item.len(), count: 0 };
                self.bytes.extend_from_slice(item);
                &mut vacant.insert(long).into_mut().count
            }
        }
    }

    pub(super) fn size_bytes(&self) -> usize {
        let long = self.bytes.len() + self.long.len() * 2 * size_of::<Long>();
        self.slots.len() * size_of::<Slot>() + long
    }

    /// Emits all counts and empties the table.
    pub(super) fn empty(&mut self, out: &mut Emit<'_>) {
        let mut digits = String::new();
        self.drain(|item, count| {
            digits.clear();
            std::fmt::Write::write_fmt(&mut digits, format_args!("{count}")).ok();
            out.emit(item, &digits);
        });
    }

    /// Calls `put` for each item and its count, and empties the table.
    fn drain(&mut self, mut put: impl FnMut(&[u8], u64)) {
        for slot in std::mem::take(&mut self.slots).iter().filter(|slot| slot.count > 0) {
            let (bytes, length) = slot.item.unpacked();
            put(&bytes[..length], slot.count);
        }
        for long in self.long.drain() {
            put(&self.bytes[long.begin..long.begin + long.length], long.count);
        }
        self.bytes.clear();
        self.taken = 0;
    }
}

/// Finds an item's slot, or the free slot for it. At least half of the slots are free.
#[inline]
fn find(slots: &mut [Slot], item: Packed) -> &mut Slot {
    let last = slots.len() - 1;
    let mut at = item.hash() as usize & last;
    while slots[at].count > 0 && slots[at].item != item {
        at = (at + 1) & last;
    }
    &mut slots[at]
}

impl Packed {
    #[inline(always)]
    pub(super) fn new(item: &[u8]) -> Self {
        let length = item.len();
        let eight = |bytes: Option<&[u8; 8]>| bytes.map_or(0, |chunk| u64::from_le_bytes(*chunk));
        let four =
            |bytes: Option<&[u8; 4]>| bytes.map_or(0, |chunk| u32::from_le_bytes(*chunk).into());
        // The last bytes are read together with some of the first, which are shifted out.
        let (first, last) = match length {
            9.. => (eight(item.first_chunk()), eight(item.last_chunk()) >> (8 * (16 - length))),
            8 => (eight(item.first_chunk()), 0),
            5.. => {
                let last: u64 = four(item.last_chunk());
                (four(item.first_chunk()) | last >> (8 * (8 - length)) << 32, 0)
            }
            _ => (item.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte)), 0),
        };
        Self(first, last | (length as u64) << 56)
    }

    pub(super) fn unpacked(self) -> ([u8; 16], usize) {
        let bytes = u128::from(self.0) | u128::from(self.1) << 64;
        (bytes.to_le_bytes(), (self.1 >> 56) as usize)
    }

    #[inline]
    pub(super) fn hash(self) -> u64 {
        // Arbitrary constants: the digits of pi.
        let one = self.0 ^ 0x243f_6a88_85a3_08d3;
        let other = self.1 ^ 0x1319_8a2e_0370_7345;
        let product = u128::from(one) * u128::from(other);
        product as u64 ^ (product >> 64) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_of_every_length_come_back() {
        let text: Vec<u8> = (1..=SHORT as u8).collect();
        for length in 0..=SHORT {
            let item = &text[text.len() - length..];
            let (bytes, unpacked) = Packed::new(item).unpacked();
            assert_eq!(&bytes[..unpacked], item);
        }
        assert!(Packed::new(b"a") != Packed::new(b"a\0"));
    }
}
