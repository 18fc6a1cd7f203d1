//! Reads a range of slots in bounded steps, while commands go on between the steps.

use std::ops::Range;

use synod_cache_keyspace::Keyspace;

/// Size of one step, which holds the shard's lock. A larger key is one step.
const CHUNK_BYTES: usize = 64 << 10;

/// The slots that are still to be read.
#[derive(Debug)]
pub(super) struct Dump {
    slots: Range<u16>,
    /// The keyspace's cursor in the first of the slots.
    cursor: u64,
}

impl Dump {
    pub(super) fn new(slots: Range<u16>) -> Self {
        Self { slots, cursor: 0 }
    }

    /// Appends the next keys to `out`, and returns whether they were the last. The receiver must
    /// apply them after all effects that came before this call.
    pub(super) fn step(&mut self, keyspace: &Keyspace, out: &mut Vec<u8>) -> bool {
        let (now, limit) = (crate::host::now(), out.len() + CHUNK_BYTES);
        while out.len() < limit {
            let next = (!self.slots.is_empty()).then(|| keyspace.next_slot(self.slots.start));
            let Some(slot) = next.flatten().filter(|slot| self.slots.contains(slot)) else {
                return true;
            };
            let cursor = if slot == self.slots.start { self.cursor } else { 0 };
            match keyspace.dump(slot, cursor, limit - out.len(), now, out) {
                Some(cursor) => {
                    (self.slots.start, self.cursor) = (slot, cursor);
                    break;
                }
                None => (self.slots.start, self.cursor) = (slot + 1, 0),
            }
        }
        false
    }
}
