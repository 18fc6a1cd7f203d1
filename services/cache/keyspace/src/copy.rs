//! Copying a slot in steps, while writes go on.

use crate::effect::{Effect, Op};
use crate::entry::{Entry, Value};
use crate::keyspace::{Keyspace, Now};

impl Keyspace {
    /// Appends about `max_bytes` of the slot's keys to `out`, as effects. A key is never split.
    /// The first cursor is 0. Returns the next cursor, or `None` after the last chunk.
    ///
    /// The receiver starts with an empty slot. It applies the chunks, and all of the slot's effects
    /// since the first chunk, in the order in which this keyspace produced them. After the last
    /// chunk its copy is exact.
    pub fn dump(
        &self,
        slot: u16,
        cursor: u64,
        max_bytes: usize,
        now: Now,
        out: &mut Vec<u8>,
    ) -> Option<u64> {
        let table = &self.store.slot(slot)?.table;
        let (start, mut cursor) = (out.len(), cursor as u32);
        loop {
            let (entries, next) = table.scan(cursor);
            for entry in entries {
                write_entry(entry, slot, now.monotonic_ms, out);
            }
            cursor = next;
            if cursor == 0 || out.len() - start >= max_bytes {
                return (cursor != 0).then_some(cursor.into());
            }
        }
    }
}

/// Appends effects that recreate `entry`, whatever the receiver holds under its key.
pub(crate) fn write_entry(entry: &Entry, slot: u16, now_ms: u64, out: &mut Vec<u8>) {
    // One more millisecond makes up for the rounding of the two clocks.
    let lifetime = entry.deadline_ms().map_or(0, |ms| ms.saturating_sub(now_ms).saturating_add(2));
    let effect = |op, number| Effect { op, slot, key: entry.key(), number };
    match entry.value() {
        Value::Text(text) => return effect(Op::Set, lifetime).write(1, [text], out),
        Value::Hash(fields) => {
            effect(Op::Delete, 0).write(0, [], out);
            let items = fields.iter().flat_map(|field| [field.key(), field.field_value()]);
            effect(Op::SetFields, 0).write(2 * fields.len(), items, out);
        }
        Value::List(list) => {
            effect(Op::Delete, 0).write(0, [], out);
            effect(Op::PushBack, 0).write(list.len(), list.range(0..list.len()), out);
        }
    }
    if lifetime != 0 {
        effect(Op::Expire, lifetime).write(0, [], out);
    }
}
