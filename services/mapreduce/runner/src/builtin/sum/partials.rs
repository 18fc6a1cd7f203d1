//! The totals of one map task, by key.
//!
//! With many keys, the wait for memory is the largest cost. A key and its totals therefore share one
//! cache line, the index of the keys is small, and the lines of a batch of numbers are loaded together.

use std::hint::black_box;

use hashbrown::HashTable;
use synod_codec::hash;

use super::fixed::Fixed;
use super::{Decimal, FIXED, NUMBER};
use crate::builtin::table::{Packed, SHORT};
use crate::functions::Emit;

/// With more keys than this, the totals exceed the processor's cache.
const CACHED_KEYS: usize = 4_096;
/// Number of additions whose cache misses overlap.
const BATCH: usize = 64;

/// The powers of ten that fit into an `i64`.
static POWERS: [i64; 19] = {
    let mut powers = [1; 19];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

#[derive(Default)]
pub(crate) struct Partials {
    /// The position in `groups` of each key.
    index: HashTable<u32>,
    groups: Vec<Group>,
    /// The keys that do not fit into their group, one after the other.
    long_keys: Vec<u8>,
    /// The totals of the numbers that do not fit into their group.
    wide: Vec<Fixed>,
    /// The numbers that are not added yet: key, units and scale.
    pending: Vec<(Packed, i64, u32)>,
}

#[derive(Clone, Copy)]
enum Key {
    Short(Packed),
    /// A range of `long_keys`.
    Long {
        start: usize,
        end: usize,
    },
}

/// A key and its totals, in units of `10^-scale`.
#[repr(align(64))]
struct Group {
    key: Key,
    count: u64,
    sum: i64,
    min: i64,
    max: i64,
    scale: u32,
    /// The position in `wide` of further totals, from 1. Zero if there are none.
    wide: u32,
}

const _: () = assert!(size_of::<Group>() == 64, "a group fills one cache line");

impl Partials {
    /// The position of a key's group. The key appears in the result even if it gets no numbers.
    #[inline]
    pub(crate) fn add_key(&mut self, key: &[u8]) -> usize {
        if key.len() > SHORT {
            self.add_long_key(key)
        } else {
            self.add_short_key(Packed::new(key))
        }
    }

    #[inline(always)]
    fn add_short_key(&mut self, key: Packed) -> usize {
        let is_same =
            |at: &u32| matches!(self.groups[*at as usize].key, Key::Short(other) if other == key);
        match self.index.find(key.hash(), is_same) {
            Some(at) => *at as usize,
            None => self.insert(key.hash(), Key::Short(key)),
        }
    }

    fn add_long_key(&mut self, key: &[u8]) -> usize {
        let is_same = |at: &u32| match self.groups[*at as usize].key {
            Key::Short(_) => false,
            Key::Long { start, end } => self.long_keys[start..end] == *key,
        };
        let hash = hash(key);
        if let Some(at) = self.index.find(hash, is_same) {
            return *at as usize;
        }
        let start = self.long_keys.len();
        self.long_keys.extend_from_slice(key);
        self.insert(hash, Key::Long { start, end: self.long_keys.len() })
    }

    #[inline(never)]
    fn insert(&mut self, key_hash: u64, key: Key) -> usize {
        if self.index.len() == self.index.capacity() {
            self.grow_index();
        }
        let at = self.groups.len();
        let position = u32::try_from(at).expect("a task holds fewer than 2^32 keys");
        self.index.insert_unique(key_hash, position, |_| unreachable!("the index has room"));
        let (min, max) = (i64::MAX, i64::MIN);
        self.groups.push(Group { key, count: 0, sum: 0, min, max, scale: 0, wide: 0 });
        at
    }

    /// Builds a larger index from the groups in their order. The table's own growth would read them
    /// at random.
    #[cold]
    fn grow_index(&mut self) {
        self.index = HashTable::with_capacity((self.groups.len() * 2).max(CACHED_KEYS));
        for (group, position) in self.groups.iter().zip(0..) {
            let key_hash = match group.key {
                Key::Short(key) => key.hash(),
                Key::Long { start, end } => hash(&self.long_keys[start..end]),
            };
            self.index.insert_unique(key_hash, position, |_| unreachable!("the index has room"));
        }
    }

    /// Adds the number `units / 10^scale`.
    #[inline]
    pub(crate) fn add(&mut self, key: &[u8], units: i64, scale: u32, out: &mut Emit<'_>) {
        if self.groups.len() < CACHED_KEYS || key.len() > SHORT {
            let at = self.add_key(key);
            return self.add_to(at, units, scale, out);
        }
        self.pending.push((Packed::new(key), units, scale));
        if self.pending.len() == BATCH {
            self.add_pending(out);
        }
    }

    fn add_pending(&mut self, out: &mut Emit<'_>) {
        // No branch of this pass depends on a group, so the processor loads many at once. The first
        // candidate of the index is nearly always the right one.
        for (key, ..) in &self.pending {
            if let Some(at) = self.index.find(key.hash(), |_| true) {
                black_box(self.groups[*at as usize].count);
            }
        }

        let mut pending = std::mem::take(&mut self.pending);
        for &(key, units, scale) in &pending {
            let at = self.add_short_key(key);
            self.add_to(at, units, scale, out);
        }
        pending.clear();
        self.pending = pending;
    }

    #[inline(always)]
    fn add_to(&mut self, at: usize, units: i64, scale: u32, out: &mut Emit<'_>) {
        if self.groups[at].add(units, scale).is_none() {
            self.add_wide(at, units.into(), scale, out);
        }
    }

    /// Adds a number of any size.
    pub(crate) fn add_long(&mut self, key: &[u8], number: &Decimal, out: &mut Emit<'_>) {
        let Some((units, scale)) = number.to_fixed() else { return emit_number(key, number, out) };
        let at = self.add_key(key);
        self.add_wide(at, units, scale, out);
    }

    #[inline(never)]
    fn add_wide(&mut self, at: usize, units: i128, scale: u32, out: &mut Emit<'_>) {
        let group = &mut self.groups[at];
        if group.wide == 0 {
            self.wide.push(Fixed::default());
            group.wide = self.wide.len() as u32;
        }
        if self.wide[group.wide as usize - 1].add(units, scale).is_none() {
            let number = Decimal::new(units, scale);
            group.key.with_bytes(&self.long_keys, |key| emit_number(key, &number, out));
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        let totals = size_of_val(self.groups.as_slice()) + size_of_val(self.wide.as_slice());
        self.index.allocation_size() + totals + self.long_keys.len()
    }

    /// Emits all totals and forgets them.
    pub(crate) fn empty(&mut self, out: &mut Emit<'_>) {
        self.add_pending(out);
        let mut value = vec![FIXED];
        for group in self.groups.drain(..) {
            let mut emit = |totals: &Fixed| {
                value.truncate(1);
                totals.encode(&mut value);
                group.key.with_bytes(&self.long_keys, |key| out.emit(key, &value));
            };
            if group.wide > 0 {
                emit(&self.wide[group.wide as usize - 1]);
            }
            if group.wide == 0 || group.count > 0 {
                emit(&group.totals());
            }
        }
        self.index = HashTable::new();
        self.long_keys.clear();
        self.wide.clear();
    }
}

impl Key {
    fn with_bytes(self, long_keys: &[u8], take: impl FnOnce(&[u8])) {
        match self {
            Self::Short(key) => {
                let (bytes, length) = key.unpacked();
                take(&bytes[..length]);
            }
            Self::Long { start, end } => take(&long_keys[start..end]),
        }
    }
}

impl Group {
    /// Adds the number `units / 10^scale`. Returns `None` if a total would overflow; the values of
    /// the totals are then unchanged.
    #[inline(always)]
    fn add(&mut self, units: i64, scale: u32) -> Option<()> {
        if scale > self.scale {
            self.raise_scale(scale)?;
        }
        let units = scaled(units, self.scale - scale)?;
        self.sum = self.sum.checked_add(units)?;
        self.count += 1;
        self.min = self.min.min(units);
        self.max = self.max.max(units);
        Some(())
    }

    fn raise_scale(&mut self, scale: u32) -> Option<()> {
        if self.count > 0 {
            let up = |units| scaled(units, scale - self.scale);
            (self.sum, self.min, self.max) = (up(self.sum)?, up(self.min)?, up(self.max)?);
        }
        self.scale = scale;
        Some(())
    }

    fn totals(&self) -> Fixed {
        let Self { count, scale, sum, min, max, .. } = *self;
        if count == 0 {
            return Fixed::default();
        }
        Fixed { count, scale, sum: sum.into(), min: min.into(), max: max.into() }
    }
}

/// Multiplies by `10^places`.
#[inline(always)]
fn scaled(units: i64, places: u32) -> Option<i64> {
    units.checked_mul(*POWERS.get(places as usize)?)
}

#[cold]
fn emit_number(key: &[u8], number: &Decimal, out: &mut Emit<'_>) {
    out.emit(key, [&[NUMBER], number.text().as_slice()].concat());
}
