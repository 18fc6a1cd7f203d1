//! The meaning of each effect. Primaries and replicas change their data through this code.
//!
//! During a slot copy, an effect can arrive before its key does. Every operation therefore accepts
//! a missing key and a key of another type. The dump overwrites the result later.

use crate::effect::{Effect, MalformedEffects, Op};
use crate::entry::{Entry, Object, Value};
use crate::garbage::Garbage;
use crate::keyspace::{Keyspace, Now};
use crate::list::{End, List};
use crate::store::Key;
use crate::table::{Hasher, Table};

/// Hashes with at most this many fields keep the order of insertion, as small hashes do in Redis.
const ORDERED_FIELDS: usize = 32;

impl Keyspace {
    /// Applies effects and dump chunks of another copy. Read `now` after receiving them.
    ///
    /// # Errors
    /// Fails if `effects` is not a sequence of whole effects.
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
            Op::DropSlot => return self.store.drop_slot(key.slot),
            // A watch notices a deletion by itself.
            Op::Delete => {}
            _ => self.watches.notify(key.name),
        }
        // Writes free garbage faster than they can create it.
        if !self.store.garbage.is_empty() {
            self.store.garbage.free(4 * (1 + items.len()));
        }
        let usage = &self.usage;
        self.store.update(key, |entry, hasher, garbage| {
            let old_usage = entry.as_ref().map(Entry::usage);
            let mut place = Place { entry, key: key.name, garbage };
            place.change(op, number, items, now_ms, hasher);
            if let Some(entry) = entry {
                entry.set_usage(usage.after_use(old_usage, now_ms));
            }
        });
    }
}

/// The entry of one key, present or not.
struct Place<'a> {
    entry: &'a mut Option<Entry>,
    key: &'a [u8],
    garbage: &'a mut Garbage,
}

impl Place<'_> {
    fn change(&mut self, op: Op, number: u64, items: &[&[u8]], now_ms: u64, hasher: &Hasher) {
        let deadline_ms = number.checked_sub(1).map(|ms| now_ms.saturating_add(ms));
        let count = usize::try_from(number).unwrap_or(usize::MAX);
        match op {
            Op::Set => self.put(Some(Entry::text(self.key, items[0], deadline_ms))),
            Op::Replace => self.put(Some(Entry::text(self.key, items[0], self.deadline_ms()))),
            Op::Patch => self.patch(count, items[0]),
            Op::Delete | Op::DropSlot => self.put(None),
            Op::Expire => {
                *self.entry = self.entry.as_mut().map(|entry| entry.rebuild(self.key, deadline_ms));
            }
            Op::SetFields => self.change_hash(|fields| {
                for [field, value] in items.as_chunks().0 {
                    put_field(fields, hasher, field, Some(Entry::text(field, value, None)));
                }
            }),
            Op::DeleteFields => self.change_hash(|fields| {
                for field in items {
                    put_field(fields, hasher, field, None);
                }
            }),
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
        if let Some(old) = std::mem::replace(self.entry, entry) {
            self.garbage.add(old);
        }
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

    fn change_hash(&mut self, change: impl FnOnce(&mut Table)) {
        if !matches!(self.object(), Some(Object::Hash(_))) {
            self.put_object(Object::Hash(Table::default()));
        }
        if let Some(Object::Hash(fields)) = self.object() {
            change(fields);
            if fields.len() == 0 {
                self.put(None);
            }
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

fn put_field(fields: &mut Table, hasher: &Hasher, field: &[u8], new: Option<Entry>) {
    fields.update(hasher, (hasher.hash(field), field), ORDERED_FIELDS, |entry| *entry = new);
}
