//! Removal of expired keys: on access, and by a sweep in the background.
//!
//! Keys are not indexed by deadline, which would cost memory per key. Each slot keeps a lower bound
//! of its deadlines, and the sweep visits only slots whose bound has passed.

use crate::effect::Op;
use crate::keyspace::{Keyspace, Now};
use crate::store::Key;

/// Slots, buckets and keys that one step of the sweep examines.
const SWEEP_BUDGET: usize = 2000;
/// Cost of removing a key, in the units of [`SWEEP_BUDGET`].
const REMOVAL_COST: usize = 4;

/// The slots, and the buckets of each, from which the average lifetime is estimated.
const SAMPLED_SLOTS: usize = 64;
const SAMPLED_BUCKETS: usize = 32;

/// A position in a walk over all keys.
#[derive(Clone, Copy, Default)]
pub(crate) struct Position {
    pub(crate) slot: u16,
    pub(crate) cursor: u32,
}

impl Position {
    /// Moves to the start of `slot`, unless the position is already within it.
    pub(crate) fn enter(&mut self, slot: u16) {
        if slot != self.slot {
            *self = Self { slot, cursor: 0 };
        }
    }

    /// Moves to `cursor`, where 0 is the start of the next slot.
    pub(crate) fn advance(&mut self, cursor: u32) {
        *self = Self { slot: self.slot + u16::from(cursor == 0), cursor };
    }
}

impl Keyspace {
    /// The average time that the keys with a deadline have left, in a sample. 0 if that has none.
    pub fn average_ttl_ms(&self, now_ms: u64) -> u64 {
        let next = |from| self.store.expiring.next(from, Some(&self.store.hidden));
        let slots = std::iter::successors(next(0), |slot| next(slot + 1));
        let (mut sum_ms, mut count) = (0, 0);
        for slot in slots.take(SAMPLED_SLOTS).filter_map(|slot| self.store.slot(slot)) {
            let mut cursor = 0;
            for _ in 0..SAMPLED_BUCKETS {
                let (entries, next_cursor) = slot.table.scan(cursor);
                for left_ms in entries.filter_map(|entry| entry.deadline_ms()?.checked_sub(now_ms))
                {
                    sum_ms += u128::from(left_ms);
                    count += 1;
                }
                cursor = next_cursor;
                if cursor == 0 {
                    break;
                }
            }
        }
        sum_ms.checked_div(count).unwrap_or(0) as u64
    }

    /// Whether `key` may have expired at `time_ms`. `None` stands for any key.
    pub fn may_expire_by(&self, key: Option<&[u8]>, time_ms: u64) -> bool {
        self.store.expiring_keys > 0
            && key.is_none_or(|key| {
                self.store.get(self.store.key(key)).is_some_and(|entry| entry.is_expired(time_ms))
            })
    }

    /// Removes `key` if it has expired, as each command does before it uses a key.
    pub fn remove_if_expired(&mut self, key: &[u8], now: Now, effects: &mut Vec<u8>) {
        self.expire_if_due(self.store.key(key), now.monotonic_ms, effects);
    }

    /// Removes `key` if it has expired.
    #[inline]
    pub(crate) fn expire_if_due(&mut self, key: Key<'_>, now_ms: u64, effects: &mut Vec<u8>) {
        if self.store.slot(key.slot).is_some_and(|slot| slot.earliest_ms < now_ms)
            && self.is_primary
            && self.store.get(key).is_some_and(|entry| entry.is_expired(now_ms))
        {
            self.expire(key, now_ms, effects);
        }
    }

    fn expire(&mut self, key: Key<'_>, now_ms: u64, effects: &mut Vec<u8>) {
        self.commit((Op::Delete, key, 0), &[], now_ms, effects);
        self.notify(b'x', "expired", key.name);
        self.expired += 1;
    }

    /// Runs one step of the sweep. Returns whether enough keys had expired to continue at once.
    pub(crate) fn sweep(&mut self, now_ms: u64, effects: &mut Vec<u8>) -> bool {
        let (mut work, mut removed) = (0, 0);
        let mut has_wrapped = false;
        while work + REMOVAL_COST * removed < SWEEP_BUDGET {
            let store = &self.store;
            let Some(slot) = store.expiring.next(self.sweep.slot, Some(&store.hidden)) else {
                self.sweep = Position::default();
                if std::mem::replace(&mut has_wrapped, true) {
                    return false;
                }
                continue;
            };
            self.sweep.enter(slot);
            let (examined, expired) = self.sweep_bucket(now_ms);
            work += 1 + examined;
            removed += expired.len();
            for name in expired {
                self.expire(self.store.key_in(slot, &name), now_ms, effects);
            }
        }
        // A key costs two units with its bucket, so this is about one expired key in twenty.
        removed * 40 >= work
    }

    /// Advances by one bucket. Returns the number of its keys, and the expired ones.
    fn sweep_bucket(&mut self, now_ms: u64) -> (usize, Vec<Vec<u8>>) {
        let (mut examined, mut expired) = (0, Vec::new());
        let slot = self.store.slot_mut(self.sweep.slot).expect("the slot has expiring keys");
        if self.sweep.cursor == 0 {
            if slot.earliest_ms >= now_ms {
                self.sweep.advance(0);
                return (examined, expired);
            }
            slot.swept_earliest_ms = u64::MAX;
        }
        let (entries, next) = slot.table.scan(self.sweep.cursor);
        for entry in entries {
            examined += 1;
            if entry.is_expired(now_ms) {
                expired.push(entry.key().to_vec());
            } else if let Some(deadline_ms) = entry.deadline_ms() {
                slot.swept_earliest_ms = slot.swept_earliest_ms.min(deadline_ms);
            }
        }
        self.sweep.advance(next);
        if next == 0 {
            slot.earliest_ms = slot.swept_earliest_ms;
        }
        (examined, expired)
    }
}
