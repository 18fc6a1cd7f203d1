//! The tables of all slots, and the totals of their keys and memory.

use std::collections::HashMap;

use crate::entry::{Entry, allocated};
use crate::garbage::Garbage;
use crate::slot::{SLOTS, SlotSet, key_slot};
use crate::table::{Hasher, Table};

/// Limits on the remembered results of `PFCOUNT`. Their memory is not counted as that of the keys.
const MAX_COUNTS: usize = 4096;
const MAX_COUNTED_KEY_BYTES: usize = 256;

/// A key with the numbers that locate it.
#[derive(Clone, Copy)]
pub(crate) struct Key<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) slot: u16,
    pub(crate) hash: u32,
}

/// A slot that has keys.
pub(crate) struct Slot {
    pub(crate) table: Table,
    expiring_keys: usize,
    /// Lower bound of the slot's deadlines.
    pub(crate) earliest_ms: u64,
    /// Lower bound of the deadlines that were seen or set since the latest sweep began.
    pub(crate) swept_earliest_ms: u64,
}

impl Slot {
    fn bytes(&self) -> usize {
        allocated(size_of::<Self>()) + self.table.bytes()
    }
}

pub(crate) struct Store {
    slots: Vec<Option<Box<Slot>>>,
    pub(crate) hasher: Hasher,
    pub(crate) garbage: Garbage,
    /// Slots that have keys.
    pub(crate) occupied: SlotSet,
    /// Slots that have keys with a deadline.
    pub(crate) expiring: SlotSet,
    /// Slots that are being imported.
    pub(crate) hidden: SlotSet,
    pub(crate) keys: usize,
    pub(crate) expiring_keys: usize,
    /// Memory of all slots, without the garbage.
    pub(crate) bytes: usize,
    /// The results of `PFCOUNT` for keys that have not changed since. Redis stores the count in the
    /// value, which would make each replica's value depend on the reads that it has served.
    counts: HashMap<Box<[u8]>, u64>,
}

impl Store {
    pub(crate) fn new(seed: [u64; 4]) -> Self {
        Self {
            slots: std::iter::repeat_with(|| None).take(SLOTS).collect(),
            hasher: Hasher::new(seed),
            garbage: Garbage::default(),
            occupied: SlotSet::default(),
            expiring: SlotSet::default(),
            hidden: SlotSet::default(),
            keys: 0,
            expiring_keys: 0,
            bytes: 0,
            counts: HashMap::new(),
        }
    }

    pub(crate) fn key<'a>(&self, name: &'a [u8]) -> Key<'a> {
        self.key_in(key_slot(name), name)
    }

    pub(crate) fn key_in<'a>(&self, slot: u16, name: &'a [u8]) -> Key<'a> {
        Key { name, slot, hash: self.hasher.hash(name) }
    }

    pub(crate) fn slot(&self, slot: u16) -> Option<&Slot> {
        self.slots[usize::from(slot)].as_deref()
    }

    pub(crate) fn slot_mut(&mut self, slot: u16) -> Option<&mut Slot> {
        self.slots[usize::from(slot)].as_deref_mut()
    }

    /// The first slot from `from` on that has keys and is not hidden.
    pub(crate) fn next_visible(&self, from: u16) -> Option<u16> {
        self.occupied.next(from, Some(&self.hidden))
    }

    /// The entry of `key`, even if it has expired.
    #[inline]
    pub(crate) fn get(&self, key: Key<'_>) -> Option<&Entry> {
        self.slot(key.slot)?.table.get(key.hash, key.name)
    }

    /// The result of the last `PFCOUNT` of `key`, if it is still valid.
    pub(crate) fn count(&self, key: Key<'_>) -> Option<u64> {
        self.counts.get(key.name).copied()
    }

    pub(crate) fn keep_count(&mut self, key: Key<'_>, count: u64) {
        if self.counts.len() == MAX_COUNTS {
            self.counts.clear();
        }
        if key.name.len() <= MAX_COUNTED_KEY_BYTES {
            self.counts.insert(key.name.into(), count);
        }
    }

    /// Lets `change` insert, modify, replace or remove the entry of `key`.
    #[inline]
    pub(crate) fn update(
        &mut self,
        key: Key<'_>,
        change: impl FnOnce(&mut Option<Entry>, &Hasher, &mut Garbage),
    ) {
        if !self.counts.is_empty() {
            self.counts.remove(key.name);
        }

        let place = &mut self.slots[usize::from(key.slot)];
        let bytes_before = place.as_deref().map_or(0, Slot::bytes);
        let slot = place.get_or_insert_with(|| {
            self.occupied.set(key.slot, true);
            let (table, never) = (Table::default(), u64::MAX);
            Box::new(Slot { table, expiring_keys: 0, earliest_ms: never, swept_earliest_ms: never })
        });
        let keys_before = slot.table.len();
        let (before, after) = slot.table.update(&self.hasher, (key.hash, key.name), 0, |entry| {
            let before = entry.as_ref().and_then(Entry::deadline_ms);
            change(entry, &self.hasher, &mut self.garbage);
            (before, entry.as_ref().and_then(Entry::deadline_ms))
        });
        if let Some(deadline_ms) = after {
            slot.earliest_ms = slot.earliest_ms.min(deadline_ms);
            slot.swept_earliest_ms = slot.swept_earliest_ms.min(deadline_ms);
        }
        if before.is_some() != after.is_some() {
            for count in [&mut slot.expiring_keys, &mut self.expiring_keys] {
                *count = if after.is_some() { *count + 1 } else { *count - 1 };
            }
            self.expiring.set(key.slot, slot.expiring_keys > 0);
            if slot.expiring_keys == 0 {
                slot.earliest_ms = u64::MAX;
            }
        }
        self.keys = self.keys + slot.table.len() - keys_before;
        self.bytes -= bytes_before;
        if slot.table.len() == 0 {
            *place = None;
            self.occupied.set(key.slot, false);
        } else {
            self.bytes += slot.bytes();
        }
    }

    pub(crate) fn take_slot(&mut self, number: u16) -> Option<Box<Slot>> {
        let slot = self.slots[usize::from(number)].take()?;
        self.counts.clear();
        self.keys -= slot.table.len();
        self.expiring_keys -= slot.expiring_keys;
        self.bytes -= slot.bytes();
        self.occupied.set(number, false);
        self.expiring.set(number, false);
        Some(slot)
    }

    /// The inverse of [`Self::take_slot`].
    pub(crate) fn put_slot(&mut self, number: u16, mut slot: Box<Slot>) {
        // A sweep may be halfway through this slot's number, without having seen these keys.
        slot.swept_earliest_ms = slot.earliest_ms;
        self.keys += slot.table.len();
        self.expiring_keys += slot.expiring_keys;
        self.bytes += slot.bytes();
        self.occupied.set(number, true);
        self.expiring.set(number, slot.expiring_keys > 0);
        let later = self.slots[usize::from(number)].replace(slot);
        assert!(later.is_none(), "the later changes of the slot were undone first");
    }
}
