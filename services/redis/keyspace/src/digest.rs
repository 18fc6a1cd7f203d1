//! A digest of the keys as they were at one moment, computed in steps while writes go on.
//!
//! The digest is the sum of a hash of each key, so the order of the tables does not matter. A scan adds
//! the keys one by one. A write to a key that the scan has not reached adds the old value first, and
//! makes the scan skip that key.

use std::collections::{BTreeMap, BTreeSet};

use synod_codec::hash_chained;

use crate::copy::write_entry;
use crate::effect::{Effect, Op};
use crate::entry::Entry;
use crate::journal::Undo;
use crate::keyspace::Keyspace;
use crate::slot::SLOTS;
use crate::store::{Key, Store};
use crate::value::Value;

/// Maximum number of keys that are hashed because their slots are removed. `FLUSHALL` must not wait for
/// the rest of a large scan, so the digest is abandoned beyond this.
const MAX_REMOVED_KEYS: usize = 20_000;
/// Hashing this many bytes takes about as long as reaching a key.
const BYTES_PER_KEY: usize = 512;

/// The place of a key in the scan: its slot, and its bit-reversed hash. See [`Table::scan`](crate::table::Table::scan).
type Position = (u16, u32);

fn position(key: Key<'_>) -> Position {
    (key.slot, key.hash.reverse_bits())
}

/// A digest in progress.
#[derive(Default)]
pub(crate) struct Digest {
    sum: u64,
    /// The keys before this position are in the sum.
    next: Position,
    /// Keys from `next` on whose original values are in the sum, or that did not exist.
    counted: BTreeSet<Box<[u8]>>,
    removed_keys: usize,
}

impl Digest {
    fn add(&mut self, entry: &Entry) {
        self.add_as(entry.key(), entry);
    }

    fn add_as(&mut self, key: &[u8], entry: &Entry) {
        self.sum = self.sum.wrapping_add(hash_entry(key, entry));
    }

    /// Call this before `key` changes.
    pub(crate) fn before_change(&mut self, store: &Store, key: Key<'_>) {
        if position(key) >= self.next && !self.counted.contains(key.name) {
            self.counted.insert(key.name.into());
            store.get(key).into_iter().for_each(|entry| self.add(entry));
        }
    }

    /// Call this before a slot is removed. Returns false if the digest must be abandoned.
    pub(crate) fn before_removal(&mut self, store: &Store, slot: u16) -> bool {
        let Some(keys) = store.slot(slot).filter(|_| slot >= self.next.0) else { return true };
        self.removed_keys += keys.table.len();
        if self.removed_keys > MAX_REMOVED_KEYS {
            return false;
        }
        for entry in keys.table.iter() {
            self.before_change(store, store.key_in(slot, entry.key()));
        }
        true
    }

    /// Adds the next bucket. Returns the work in keys, or `None` after the last bucket.
    fn scan_bucket(&mut self, store: &Store) -> Option<usize> {
        let Some(slot) = store.occupied.next(self.next.0, None) else {
            self.next = (SLOTS as u16, 0);
            return None;
        };
        self.next = self.next.max((slot, 0));
        let (entries, cursor) = store.slot(slot)?.table.scan(self.next.1.reverse_bits());

        let mut work = 1;
        for entry in entries {
            // A table that has shrunk shows some keys again.
            let is_new = position(store.key_in(slot, entry.key())) >= self.next;
            if is_new && !self.counted.remove(entry.key()) {
                self.add(entry);
                work += entry.bytes() / BYTES_PER_KEY;
            }
        }
        self.next = (slot + u16::from(cursor == 0), cursor.reverse_bits());
        Some(work)
    }
}

/// The hash of a key with its deadline and value. It does not depend on the seed of the tables.
fn hash_entry(key: &[u8], entry: &Entry) -> u64 {
    let value = entry.value();
    let deadline = entry.deadline_ms().map_or(0, |ms| ms.saturating_add(1));
    let head = hash_chained(hash_chained(deadline, key), value.type_name().as_bytes());
    match value {
        Value::Text(text) => hash_chained(head, text),
        Value::List(list) => list.range(0..list.len()).fold(head, hash_chained),
        Value::Hash(_) | Value::Set(_) | Value::Sorted(_) | Value::Stream(_) => {
            let mut sum = 0u64;
            value.for_each_field(|name, value| {
                sum = sum.wrapping_add(hash_chained(hash_chained(head, name), value));
            });
            sum
        }
    }
}

/// A key as it was before the changes in the journal: a later entry, which may have another name, and
/// the effects that take back the changes within it.
#[derive(Default)]
struct Original<'a> {
    entry: Option<&'a Entry>,
    undo: Vec<(Effect<'a>, Vec<&'a [u8]>)>,
}

impl Keyspace {
    /// The keys that the journal concerns.
    fn originals(&self) -> BTreeMap<&[u8], Original<'_>> {
        let whole = |entry| Original { entry, undo: Vec::new() };
        let (mut originals, mut items) = (BTreeMap::new(), Vec::new());
        for step in self.journal.iter().flat_map(|journal| journal.steps.iter().rev()) {
            let mut effects = &[][..];
            match step {
                Undo::Effects(all) => effects = all,
                Undo::Entry(_, entry) => _ = originals.insert(entry.key(), whole(Some(entry))),
                Undo::Slot(_, slot) => {
                    originals
                        .extend(slot.table.iter().map(|entry| (entry.key(), whole(Some(entry)))));
                }
            }
            while let Some(effect) = Effect::read(&mut effects, &mut items) {
                let current = || whole(self.store.get(self.store.key_in(effect.slot, effect.key)));
                let original = originals.entry(effect.key).or_insert_with(current);
                match effect.op {
                    Op::Delete => *original = Original::default(),
                    Op::Rename => {
                        let moved = std::mem::take(original);
                        originals.insert(items[0], moved);
                    }
                    _ => original.undo.push((effect, items.clone())),
                }
            }
        }
        originals
    }

    /// Begins a digest of the keys as they are without the changes in the journal. Ends an earlier one.
    pub fn begin_digest(&mut self) {
        let (mut digest, mut changes) = (Digest::default(), Vec::new());
        for (key, Original { entry, undo }) in self.originals() {
            digest.counted.insert(key.into());
            match entry {
                Some(entry) if undo.is_empty() => digest.add_as(key, entry),
                Some(entry) => write_entry(entry, (0, key), None, &mut changes),
                None => {}
            }
            for (effect, items) in undo {
                Effect { slot: 0, key, ..effect }.write(items.len(), items, &mut changes);
            }
        }

        // Changes within a value must stay, so they are taken back in a copy of it.
        if !changes.is_empty() {
            let mut copy = Self::new(self.config.clone());
            copy.replay(&changes, 0);
            let entries = copy.store.slot(0).into_iter().flat_map(|slot| slot.table.iter());
            entries.for_each(|entry| digest.add(entry));
        }
        self.digest = Some(Box::new(digest));
    }

    /// Hashes about `max_keys` keys. A value is hashed whole. Returns `None` if there is no digest or it
    /// was abandoned, and otherwise the result once it is complete. An empty keyspace gives 0.
    pub fn step_digest(&mut self, max_keys: usize) -> Option<Option<u64>> {
        let digest = self.digest.as_mut()?;
        let mut work = 0;
        while work < max_keys {
            let Some(keys) = digest.scan_bucket(&self.store) else { return Some(Some(digest.sum)) };
            work += keys;
        }
        Some(None)
    }

    /// Ends the digest, whether it is complete or not.
    pub fn end_digest(&mut self) {
        self.digest = None;
    }
}
