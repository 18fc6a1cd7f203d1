//! Copying keys in steps, while writes go on.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::effect::{Effect, Op, write_bytes};
use crate::entry::Entry;
use crate::keyspace::{Keyspace, Now};
use crate::list::List;
use crate::slot::key_slot;
use crate::table::Hasher;
use crate::value::{Shape, Value};

/// A value with more fields or items is copied in pieces.
const MAX_WHOLE_ITEMS: usize = 256;

/// The progress of a copy of some slots.
///
/// The receiver starts without keys in these slots. It applies the chunks, and all effects on the
/// slots since the first chunk, in the order in which the source produced them. After the last
/// chunk its copy is exact.
///
/// A scan copies the small keys, and defers the large ones. The receiver's copy of a key is exact if
/// the scan has passed it and it is not deferred. A rename carries that property to the new name, so
/// the dump must [observe](Self::observe) it. After the scan, the number of deferred keys only falls.
#[derive(Debug)]
pub struct Dump {
    /// The slots that are still to be read.
    slots: Range<u16>,
    /// The cursor in the first of the slots.
    cursor: u32,
    /// The hash function by which the cursor is ordered. `None` before the first step.
    hasher: Option<Hasher>,
    /// Keys before the cursor that are still to be copied, with their slots.
    deferred: BTreeMap<(u16, Vec<u8>), Progress>,
}

/// The position within a large value.
#[derive(Debug)]
enum Progress {
    NotBegun,
    Table {
        cursor: u32,
    },
    /// `changes` is the list's count of them when it had `copied` items behind it.
    List {
        copied: usize,
        changes: usize,
    },
    Stream {
        last_path: Option<Vec<u8>>,
    },
}

impl Dump {
    /// A copy that has not begun.
    pub fn new(slots: Range<u16>) -> Self {
        Self { slots, cursor: 0, hasher: None, deferred: BTreeMap::new() }
    }

    /// Appends about `max_bytes` of effects to `out`, and returns whether they were the last.
    /// Without `now`, they have exact deadlines, and must be applied at the time 0.
    pub fn step(
        &mut self,
        keyspace: &Keyspace,
        max_bytes: usize,
        now: Option<Now>,
        out: &mut Vec<u8>,
    ) -> bool {
        let (mut limit, now_ms) =
            (out.len().saturating_add(max_bytes), now.map(|now| now.monotonic_ms));
        self.hasher.get_or_insert_with(|| keyspace.store.hasher.clone());
        while out.len() < limit {
            let length = out.len();
            if !self.write_bucket(keyspace, now_ms, out) {
                let Some(((slot, name), progress)) = self.deferred.pop_first() else { return true };
                let entry = keyspace.store.get(keyspace.store.key_in(slot, &name));
                let progress = entry
                    .and_then(|entry| Piece { entry, slot, now_ms, limit, out }.write(progress));
                self.deferred.extend(progress.map(|progress| ((slot, name), progress)));
            }
            // Buckets and keys that yield nothing take time too.
            limit = limit.saturating_sub(usize::from(out.len() == length));
        }
        false
    }

    /// Follows the renames among `effects`. Pass all effects that the receiver gets, in their order.
    pub fn observe(&mut self, mut effects: &[u8]) {
        let mut items = Vec::new();
        while let Some(Effect { op, slot, key, number }) = Effect::read(&mut effects, &mut items) {
            if op == Op::Rename {
                let progress = self.take_progress(slot, key);
                self.put_progress(number as u16, items[0], progress);
            }
        }
    }

    /// Follows a [move](Keyspace::move_key) from this dump's keyspace to that of `target`.
    pub fn observe_move(&mut self, key: &[u8], target: &mut Self) {
        let slot = key_slot(key);
        target.put_progress(slot, key, self.take_progress(slot, key));
    }

    /// Whether the receiver's copy is exact. An observed move can end that.
    pub fn is_complete(&self) -> bool {
        self.slots.is_empty() && self.deferred.is_empty()
    }

    /// Whether the scan has still to reach a key. See [`Table::scan`](crate::table::Table::scan).
    fn is_ahead(&self, slot: u16, key: &[u8]) -> bool {
        let hash = self.hasher.as_ref().map_or(0, |hasher| hasher.hash(key));
        (slot, hash.reverse_bits()) >= (self.slots.start, self.cursor.reverse_bits())
    }

    /// The progress of a key whose value leaves. `None` if the receiver has all of it.
    fn take_progress(&mut self, slot: u16, key: &[u8]) -> Option<Progress> {
        let deferred = self.deferred.remove(&(slot, key.into()));
        deferred.or_else(|| self.is_ahead(slot, key).then_some(Progress::NotBegun))
    }

    /// The receiver moves its part of the value too, so the copy goes on under the new name.
    fn put_progress(&mut self, slot: u16, key: &[u8], progress: Option<Progress>) {
        match progress.filter(|_| !self.is_ahead(slot, key)) {
            Some(progress) => self.deferred.insert((slot, key.into()), progress),
            None => self.deferred.remove(&(slot, key.into())),
        };
    }

    /// Returns false if no bucket is left.
    fn write_bucket(
        &mut self,
        keyspace: &Keyspace,
        now_ms: Option<u64>,
        out: &mut Vec<u8>,
    ) -> bool {
        let next = keyspace.next_slot(self.slots.start).filter(|slot| self.slots.contains(slot));
        let Some((slot, keys)) = next.and_then(|slot| Some((slot, keyspace.store.slot(slot)?)))
        else {
            (self.slots.start, self.cursor) = (self.slots.end, 0);
            return false;
        };
        let (entries, cursor) =
            keys.table.scan(if slot == self.slots.start { self.cursor } else { 0 });
        for entry in entries {
            if entry.value().len() > MAX_WHOLE_ITEMS {
                self.deferred.entry((slot, entry.key().into())).or_insert(Progress::NotBegun);
            } else {
                write_entry(entry, (slot, entry.key()), now_ms, out);
            }
        }
        (self.slots.start, self.cursor) = (slot + u16::from(cursor == 0), cursor);
        true
    }
}

/// The writer of the next part of a large value.
struct Piece<'a> {
    entry: &'a Entry,
    slot: u16,
    now_ms: Option<u64>,
    /// The length of `out` at which the piece ends.
    limit: usize,
    out: &'a mut Vec<u8>,
}

impl Piece<'_> {
    fn effect(&mut self, op: Op, number: u64, items: &[&[u8]]) {
        let effect = Effect { op, slot: self.slot, key: self.entry.key(), number };
        effect.write(items.len(), items.iter().copied(), self.out);
    }

    /// Returns `None` after the last piece.
    fn write(&mut self, progress: Progress) -> Option<Progress> {
        let value = self.entry.value();
        let progress = match (progress, value) {
            (Progress::NotBegun, _) if value.len() <= MAX_WHOLE_ITEMS => {
                write_entry(self.entry, (self.slot, self.entry.key()), self.now_ms, self.out);
                return None;
            }
            // Effects name the items of a list by position, so the receiver needs its length at once.
            (Progress::NotBegun, Value::List(list)) => {
                self.effect(Op::Blank, list.len() as u64, &[]);
                Progress::List { copied: 0, changes: list.changes() }
            }
            (Progress::NotBegun, _) => {
                self.effect(Op::Delete, 0, &[]);
                match value {
                    Value::Stream(_) => Progress::Stream { last_path: None },
                    _ => Progress::Table { cursor: 0 },
                }
            }
            (progress, _) => progress,
        };
        let next = match (progress, value) {
            (Progress::List { copied, changes }, Value::List(list)) => {
                self.write_items(list, copied, changes)
            }
            (Progress::Stream { last_path }, Value::Stream(stream)) => {
                let mut last = None;
                stream.visit_records(last_path.as_deref(), |path, value| {
                    self.effect(Op::SetFields, Shape::Stream as u64, &[path, value]);
                    last = (self.out.len() >= self.limit).then(|| path.to_vec());
                    last.is_none()
                });
                last.map(|path| Progress::Stream { last_path: Some(path) })
            }
            (Progress::Table { cursor }, _) => self.write_fields(value, cursor),
            // The key has a new value, all of which was in the effects.
            _ => None,
        };

        // The receiver's part may have become empty in between, and lost its deadline then.
        if next.is_none() {
            self.effect(Op::Expire, lifetime(self.entry, self.now_ms), &[]);
        }
        next
    }

    fn write_fields(&mut self, value: Value<'_>, mut cursor: u32) -> Option<Progress> {
        let (mut fields, mut length) = (Vec::new(), self.out.len());
        loop {
            let (bucket, next) = value.fields()?.scan(cursor);
            for (name, value) in bucket {
                length += 2 + name.len() + value.len();
                fields.push((name, value));
            }
            cursor = next;
            if cursor == 0 || length >= self.limit {
                let items =
                    Vec::from_iter(fields.iter().flat_map(|(name, value)| [&**name, *value]));
                self.effect(Op::SetFields, value.shape()? as u64, &items);
                return (cursor != 0).then_some(Progress::Table { cursor });
            }
        }
    }

    fn write_items(&mut self, list: &List, copied: usize, changes: usize) -> Option<Progress> {
        // Each change has moved the first missing item by at most one position. The piece covers
        // that range in addition, so that the copy advances however busy the list is.
        let moved = list.changes().abs_diff(changes);
        let start = copied.saturating_sub(moved).min(list.len());
        let mut end = list.len().min(copied + moved);
        let mut length = self.out.len();
        for item in list.range(end..list.len()) {
            (end, length) = (end + 1, length + 1 + item.len());
            if length >= self.limit {
                break;
            }
        }
        let count = ((end - start) as u64).to_le_bytes();
        let items = Vec::from_iter([&count[..]].into_iter().chain(list.range(start..end)));
        self.effect(Op::Splice, start as u64, &items);
        (end < list.len()).then(|| Progress::List { copied: end, changes: list.changes() })
    }
}

impl Keyspace {
    /// Appends effects that create a copy of `key` with the name `target`, for
    /// [`adopt`](Self::adopt). Returns false if the key does not exist.
    pub fn export(&self, key: &[u8], target: &[u8], now: Now, out: &mut Vec<u8>) -> bool {
        let entry = self.store.get(self.store.key(key));
        let Some(entry) = entry.filter(|entry| !entry.is_expired(now.monotonic_ms)) else {
            return false;
        };
        // The copy is on the same clock, and needs no allowance for rounding.
        let (slot, now_ms) = (self.store.key(target).slot, now.monotonic_ms + 1);
        write_entry(entry, (slot, target), Some(now_ms), out);

        // The copy would otherwise report longer idle times than the original.
        if let Value::Stream(stream) = entry.value() {
            let effect =
                Effect { op: Op::SetFields, slot, key: target, number: Shape::Stream as u64 };
            for (path, consumer) in stream.polled_consumers() {
                effect.write(2, [path, &consumer], out);
            }
        }
        true
    }

    /// Deletes a key that has moved to another keyspace.
    pub fn take_away(&mut self, key: &[u8], now: Now, effects: &mut Vec<u8>) {
        self.commit((Op::Delete, self.store.key(key), 0), &[], now.monotonic_ms, effects);
        self.notify(b'g', "move_from", key);
    }

    /// Makes the changes that a keyspace on the same clock has described, and appends them to
    /// `effects`.
    ///
    /// # Panics
    /// If `changes` are no effects.
    pub fn adopt(&mut self, changes: &[u8], now: Now, effects: &mut Vec<u8>) {
        self.replay(changes, now.monotonic_ms);
        effects.extend(changes);
    }
}

/// The number for an effect that sets the entry's deadline.
fn lifetime(entry: &Entry, now_ms: Option<u64>) -> u64 {
    // An extra millisecond makes up for the rounding of two clocks.
    let number = |ms: u64| match now_ms {
        Some(now_ms) => ms.saturating_add(2).saturating_sub(now_ms).max(1),
        None => ms.saturating_add(1),
    };
    entry.deadline_ms().map_or(0, number)
}

/// Appends effects that recreate `entry` under `key`, whatever the receiver holds there.
pub(crate) fn write_entry(
    entry: &Entry,
    (slot, key): (u16, &[u8]),
    now_ms: Option<u64>,
    out: &mut Vec<u8>,
) {
    let (value, lifetime) = (entry.value(), lifetime(entry, now_ms));
    let effect = |op, number| Effect { op, slot, key, number };
    if let Value::Text(text) = value {
        return effect(Op::Set, lifetime).write(1, [text], out);
    }
    effect(Op::Delete, 0).write(0, [], out);
    if let Value::List(list) = value {
        effect(Op::PushBack, 0).write(list.len(), list.range(0..list.len()), out);
    } else if let Some(shape) = value.shape() {
        effect(Op::SetFields, shape as u64).write(2 * value.len(), [], out);
        value.for_each_field(|name, value| {
            write_bytes(name, out);
            write_bytes(value, out);
        });
    }
    if lifetime != 0 {
        effect(Op::Expire, lifetime).write(0, [], out);
    }
}
