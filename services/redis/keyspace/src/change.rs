//! The meaning of each effect. Primaries and replicas change their data through this code.
//!
//! During a slot copy, an effect can arrive before its key does. Every operation therefore accepts
//! a missing key and a key of another type. The dump overwrites the result later, also if a
//! rename has carried it to another key.

use crate::effect::{Effect, MalformedEffects, Op, positions, removed_count};
use crate::entry::Entry;
use crate::journal::{Undo, inverse};
use crate::keyspace::{Keyspace, Now};
use crate::list::{End, List};
use crate::packed::{self, Packed};
use crate::store::Key;
use crate::table::Hasher;
use crate::value::{Object, Shape, Value};

/// Room for the new fields of a usual command, while a packed value is changed.
const PACKED_GROWTH_BYTES: usize = 128;

impl Keyspace {
    /// Applies effects and dump chunks of another copy. Read `now` after receiving them.
    pub fn apply(&mut self, mut effects: &[u8], now: Now) -> Result<(), MalformedEffects> {
        let mut items = Vec::new();
        while !effects.is_empty() {
            let Effect { op, slot, key, number } =
                Effect::read(&mut effects, &mut items).ok_or(MalformedEffects)?;
            if op == Op::Patch && number > self.config.max_value_bytes as u64 {
                return Err(MalformedEffects);
            }
            self.change(op, self.store.key_in(slot, key), number, &items, now.monotonic_ms);
        }
        Ok(())
    }

    /// Applies effects that this process has written.
    pub(crate) fn replay(&mut self, effects: &[u8], now_ms: u64) {
        let now = Now { monotonic_ms: now_ms, unix_ms: 0 };
        self.apply(effects, now).expect("a keyspace writes whole effects");
    }

    /// Changes the data, and appends the change to `effects`.
    #[inline]
    pub(crate) fn commit(
        &mut self,
        (op, key, number): (Op, Key<'_>, u64),
        items: &[&[u8]],
        now_ms: u64,
        effects: &mut Vec<u8>,
    ) {
        let effect = Effect { op, slot: key.slot, key: key.name, number };
        effect.write(items.len(), items.iter().copied(), effects);
        self.change(op, key, number, items, now_ms);
    }

    fn change(&mut self, op: Op, key: Key<'_>, number: u64, items: &[&[u8]], now_ms: u64) {
        match op {
            Op::DropSlot => return self.remove_slot(key.slot),
            Op::Rename => {
                return self.rename(key, self.store.key_in(number as u16, items[0]), now_ms);
            }
            _ => self.before_change(op, key, items),
        }
        // Writes free garbage faster than they can create it.
        if !self.store.garbage.is_empty() {
            self.store.garbage.free(4 * (1 + items.len()));
        }
        let (usage, journal) = (&self.usage, self.journal.as_mut());
        self.store.update(key, |entry, hasher, garbage| {
            let old_usage = entry.as_ref().map(Entry::usage);
            let is_replaced =
                entry.is_some() && matches!(op, Op::Set | Op::Replace | Op::Delete | Op::Blank);
            let undo = (journal.is_some() && !is_replaced)
                .then(|| Undo::Effects(inverse((op, key, number), items, entry.as_ref(), hasher)));

            let mut place = Place { entry, key: key.name, replaced: None };
            place.change(op, number, items, now_ms, hasher);
            match (journal, undo, place.replaced) {
                (Some(journal), Some(undo), _) => journal.steps.push_back(undo),
                (Some(journal), None, Some(old)) => {
                    journal.steps.push_back(Undo::Entry(key.slot, old));
                }
                (None, _, Some(old)) => _ = garbage.add(old),
                (_, _, None) => {}
            }
            if let Some(entry) = entry {
                entry.set_usage(usage.after_use(old_usage, now_ms));
            }
        });
    }

    #[inline]
    fn before_change(&mut self, op: Op, key: Key<'_>, items: &[&[u8]]) {
        // A watch notices a deletion by itself.
        if op != Op::Delete {
            self.watches.notify(key.name);
        }
        self.waiters.before_change(&self.store, key, op, items);
        if let Some(journal) = &mut self.journal {
            journal.note_change(key.slot);
        }
        if let Some(digest) = &mut self.digest {
            digest.before_change(&self.store, key);
        }
    }

    /// Replaces the whole entry of `key`, and returns the old one. The journal does not record this.
    pub(crate) fn exchange(&mut self, key: Key<'_>, mut other: Option<Entry>) -> Option<Entry> {
        self.before_change(if other.is_some() { Op::Set } else { Op::Delete }, key, &[]);
        self.store.update(key, |entry, _, _| std::mem::swap(entry, &mut other));
        other
    }

    fn rename(&mut self, from: Key<'_>, to: Key<'_>, now_ms: u64) {
        // The journal keeps the old value of the target. A copy in progress that lacks the source
        // must lose the target too.
        self.change(Op::Delete, to, 0, &[], now_ms);
        let Some(mut old) = self.exchange(from, None) else { return };
        let new = old.rebuild(to.name, old.deadline_ms());
        new.set_usage(old.usage());
        self.exchange(to, Some(new));

        if let Some(journal) = &mut self.journal {
            let mut undo = Vec::new();
            Effect { op: Op::Rename, slot: to.slot, key: to.name, number: from.slot.into() }.write(
                1,
                [from.name],
                &mut undo,
            );
            journal.steps.push_back(Undo::Effects(undo));
        }
    }

    fn remove_slot(&mut self, slot: u16) {
        self.waiters.notify_all();
        self.digest.take_if(|digest| !digest.before_removal(&self.store, slot));
        match (self.store.take_slot(slot), &mut self.journal) {
            (Some(keys), Some(journal)) => {
                journal.note_change(slot);
                journal.steps.push_back(Undo::Slot(slot, keys));
            }
            (Some(keys), None) => self.store.garbage.add_table(keys.table),
            (None, _) => {}
        }
    }

    /// Moves `key` to `target` in constant time, and replaces the key of that name there.
    ///
    /// This has no effects, and the journals do not record it. The caller repeats it on other copies,
    /// reports it to [dumps](crate::Dump::observe_move), and takes it back by the opposite move.
    pub fn move_key(&mut self, key: &[u8], target: &mut Self) {
        let entry = self.exchange(self.store.key(key), None);
        if let Some(old) = target.exchange(target.store.key(key), entry) {
            target.store.garbage.add(old);
        }
    }

    /// Exchanges all keys with `other` in constant time, and abandons the digests. Watches, waiters
    /// and journals stay. As with [`Self::move_key`], the caller replicates and undoes this.
    pub fn swap_keys(&mut self, other: &mut Self) {
        std::mem::swap(&mut self.store, &mut other.store);
        std::mem::swap(&mut self.sweep, &mut other.sweep);
        for keyspace in [self, other] {
            keyspace.digest = None;
            keyspace.notify_all();
        }
    }

    /// Notifies watches and waiters that any key may have changed.
    pub(crate) fn notify_all(&mut self) {
        self.watches.notify_existing(&self.store);
        self.waiters.notify_all();
    }
}

/// The entry of one key, present or not.
struct Place<'a> {
    entry: &'a mut Option<Entry>,
    key: &'a [u8],
    /// The first entry that the change has replaced or deleted.
    replaced: Option<Entry>,
}

impl Place<'_> {
    fn change(&mut self, op: Op, number: u64, items: &[&[u8]], now_ms: u64, hasher: &Hasher) {
        let deadline_ms = number.checked_sub(1).map(|ms| now_ms.saturating_add(ms));
        let count = usize::try_from(number).unwrap_or(usize::MAX);
        match op {
            Op::Set => self.put(Some(Entry::text(self.key, items[0], deadline_ms))),
            Op::Replace => self.put(Some(Entry::text(self.key, items[0], self.deadline_ms()))),
            Op::Patch => self.patch(count, items[0]),
            Op::Delete => self.put(None),
            Op::DropSlot | Op::Rename => unreachable!("these effects concern several keys"),
            Op::Expire => {
                *self.entry = self.entry.as_mut().map(|entry| entry.rebuild(self.key, deadline_ms));
            }
            Op::SetFields => {
                let shape = Shape::of(number).expect("reading an effect checks its shape");
                if self.entry.as_ref().and_then(|entry| entry.value().shape()) != Some(shape) {
                    match Packed::empty(shape) {
                        Some(empty) => {
                            self.put(Some(Entry::packed(self.key, empty, self.deadline_ms())));
                        }
                        None => self.put_object(shape.empty()),
                    }
                }
                let pairs = items.as_chunks().0.iter();
                self.put_fields(pairs.map(|[name, value]| (*name, Some(*value))), hasher);
            }
            Op::DeleteFields => self.put_fields(items.iter().map(|name| (*name, None)), hasher),
            Op::Splice => {
                self.change_list(|list| list.splice(count, removed_count(items), &items[1..]));
            }
            Op::RemoveAt => self.change_list(|list| {
                list.remove_at(positions(items[0]));
                list.shrink();
            }),
            Op::InsertAt => self.change_list(|list| list.insert_at(positions(items[0]), items[1])),
            Op::Blank => self.put_object(Object::List(List::blank(count))),
            Op::Truncate => {
                self.patch(0, &[]);
                if let Some(Object::Text(text)) = self.object() {
                    text.truncate(count);
                }
            }
            Op::PushFront | Op::PushBack => self.change_list(|list| {
                for item in items {
                    list.push(if op == Op::PushFront { End::Front } else { End::Back }, item);
                }
            }),
            Op::PopFront | Op::PopBack => self.change_list(|list| {
                list.pop(if op == Op::PopFront { End::Front } else { End::Back }, count);
                list.shrink();
            }),
        }
    }

    fn deadline_ms(&self) -> Option<u64> {
        self.entry.as_ref()?.deadline_ms()
    }

    fn object(&mut self) -> Option<&mut Object> {
        self.entry.as_mut()?.object_mut()
    }

    fn put(&mut self, entry: Option<Entry>) {
        let old = std::mem::replace(self.entry, entry);
        self.replaced = self.replaced.take().or(old);
    }

    fn put_object(&mut self, object: Object) {
        self.put(Some(Entry::object(self.key, object, self.deadline_ms())));
    }

    fn patch(&mut self, offset: usize, bytes: &[u8]) {
        if !matches!(self.object(), Some(Object::Text(_))) {
            let text = match self.entry.as_ref().map(Entry::value) {
                Some(Value::Text(text)) => text.to_vec(),
                _ => Vec::new(),
            };
            self.put_object(Object::Text(text));
        }
        if let Some(Object::Text(text)) = self.object() {
            let end = offset + bytes.len();
            if end > text.capacity() {
                // Growth by a quarter keeps repeated appends linear, and wastes little memory.
                text.reserve_exact((end - text.len()).max(text.len() / 4));
            }
            text.resize(text.len().max(end), 0);
            text[offset..end].copy_from_slice(bytes);
        }
    }

    fn put_fields<'f>(
        &mut self,
        fields: impl Iterator<Item = (&'f [u8], Option<&'f [u8]>)>,
        hasher: &Hasher,
    ) {
        let mut fields = fields.peekable();
        if let Some(old) = self.entry.as_ref().and_then(Entry::as_packed) {
            let mut bytes = Vec::with_capacity(old.0.len() + PACKED_GROWTH_BYTES);
            bytes.extend_from_slice(old.0);
            while fields
                .next_if(|(name, value)| packed::put_field(&mut bytes, name, *value))
                .is_some()
            {}

            let (new, deadline_ms) = (Packed(&bytes), self.deadline_ms());
            *self.entry = Some(if fields.peek().is_none() {
                Entry::packed(self.key, new, deadline_ms)
            } else {
                // A table is never packed again, so that a size near the limit costs no conversions.
                let mut object = if new.is_hash() { Shape::Hash } else { Shape::Set }.empty();
                new.iter().for_each(|(name, value)| object.put_field(hasher, &name, Some(value)));
                Entry::object(self.key, object, deadline_ms)
            });
        }

        if let Some(object) = self.object() {
            fields.for_each(|(name, value)| object.put_field(hasher, name, value));
        }
        if self.entry.as_ref().is_some_and(|entry| entry.value().len() == 0) {
            self.put(None);
        }
    }

    fn change_list(&mut self, change: impl FnOnce(&mut List)) {
        if !matches!(self.object(), Some(Object::List(_))) {
            self.put_object(Object::List(List::default()));
        }
        if let Some(Object::List(list)) = self.object() {
            change(list);
            if list.len() == 0 {
                self.put(None);
            }
        }
    }
}
