//! The memory limit.
//!
//! A position circles through all keys in hash order. Each eviction takes the next few keys as a
//! sample and removes the worst. Every key is sampled equally often, whatever the size of its slot.
//!
//! Keys of one slot can be alike, so a sample can consist of valuable keys only. A sample therefore
//! grows until it has a key that is at least as bad as the average.

use std::cell::Cell;

use crate::config::Policy;
use crate::effect::Op;
use crate::entry::Entry;
use crate::expiry::Position;
use crate::keyspace::{Keyspace, Now};

/// The reply to a write that finds no memory.
pub const OOM_ERROR: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// Number of recently sampled keys that the average score covers.
const AVERAGE_KEYS: f64 = 512.0;
/// Minimum number of keys that are compared per eviction.
const SAMPLE_KEYS: usize = 10;
/// Buckets that one step of eviction examines.
const STEP_BUCKETS: usize = 2000;
/// Steps that a write may take if memory is far above the limit.
const URGENT_STEPS: usize = 32;

/// The LRU clock ticks every 64 ms. Its 24 bits wrap after 12 days.
const LRU_TICK_MS: u64 = 64;
const USAGE_MASK: u32 = (1 << 24) - 1;
/// LFU counter of a new key. It protects the key until it has had a chance to be used.
const LFU_START: u32 = 5;

/// Records the use of keys in their 24 usage bits.
///
/// For LRU the bits are the time of the last use. For LFU they are its minute (16 bits) and a
/// logarithmic counter (8 bits) that drops by one per idle minute.
pub(crate) struct Usage {
    counts_frequency: bool,
    random: Cell<u64>,
}

impl Usage {
    pub(crate) fn new(policy: Policy) -> Self {
        let counts_frequency = matches!(policy, Policy::AllKeysLfu | Policy::VolatileLfu);
        Self { counts_frequency, random: Cell::new(1) }
    }

    /// The bits of a key that is used now. `old` is `None` for a new key.
    #[inline]
    pub(crate) fn after_use(&self, old: Option<u32>, now_ms: u64) -> u32 {
        if !self.counts_frequency {
            return (now_ms / LRU_TICK_MS) as u32 & USAGE_MASK;
        }
        let count = old.map_or(LFU_START, |old| {
            let count = frequency(old, now_ms);
            let odds = 10 * count.saturating_sub(LFU_START) + 1;
            (count + u32::from(self.random().is_multiple_of(odds))).min(255)
        });
        u32::from(minute(now_ms)) << 8 | count
    }

    /// The bits of a key that `RESTORE` has created. The figure of the other policy does not matter.
    pub(crate) fn restored(&self, idle_s: Option<u64>, frequency: Option<u8>, now_ms: u64) -> u32 {
        let new = self.after_use(None, now_ms);
        if self.counts_frequency {
            return frequency.map_or(new, |count| new & !0xff | u32::from(count));
        }
        let ticks = idle_s.unwrap_or(0).saturating_mul(1000) / LRU_TICK_MS;
        new.wrapping_sub(ticks.min((USAGE_MASK / 2).into()) as u32) & USAGE_MASK
    }

    /// The time since the last use, unless the policy counts uses.
    pub(crate) fn idle_ms(&self, usage: u32, now_ms: u64) -> Option<u64> {
        let ticks = self.after_use(None, now_ms + 60_000).wrapping_sub(usage) & USAGE_MASK;
        (!self.counts_frequency).then(|| (u64::from(ticks) * LRU_TICK_MS).saturating_sub(60_000))
    }

    /// The logarithmic count of uses, if the policy keeps one.
    pub(crate) fn frequency(&self, usage: u32, now_ms: u64) -> Option<u32> {
        self.counts_frequency.then(|| frequency(usage, now_ms))
    }

    fn random(&self) -> u32 {
        let state = self.random.get().wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        self.random.set(state);
        (state >> 32) as u32
    }
}

/// The moving average of the scores of sampled keys.
#[derive(Default)]
pub(crate) struct Average {
    score: f64,
    keys: f64,
}

impl Average {
    fn add(&mut self, score: f64) {
        self.keys = (self.keys + 1.0).min(AVERAGE_KEYS);
        self.score += (score - self.score) / self.keys;
    }

    /// False until the average covers enough keys, so that the first sample is a large one.
    fn is_reached_by(&self, score: f64) -> bool {
        self.keys >= AVERAGE_KEYS && score >= self.score.floor()
    }
}

fn minute(now_ms: u64) -> u16 {
    (now_ms / 60_000) as u16
}

fn frequency(usage: u32, now_ms: u64) -> u32 {
    // Threads read the clock at slightly different times, so the last use can be in the future.
    let idle_minutes = minute(now_ms).wrapping_add(1).wrapping_sub((usage >> 8) as u16);
    (usage & 0xff).saturating_sub(idle_minutes.saturating_sub(1).into())
}

fn is_volatile(policy: Policy) -> bool {
    use Policy::{VolatileLfu, VolatileLru, VolatileRandom, VolatileTtl};
    matches!(policy, VolatileLru | VolatileLfu | VolatileRandom | VolatileTtl)
}

/// The key with the highest score is evicted. `None` protects the key.
fn score(policy: Policy, entry: &Entry, now_ms: u64) -> Option<f64> {
    if is_volatile(policy) {
        entry.deadline_ms()?;
    }
    Some(match policy {
        Policy::NoEviction => return None,
        Policy::AllKeysLru | Policy::VolatileLru => {
            // A minute of slack, because the last use can be slightly in the future.
            let tick = ((now_ms + 60_000) / LRU_TICK_MS) as u32;
            (tick.wrapping_sub(entry.usage()) & USAGE_MASK).into()
        }
        Policy::AllKeysLfu | Policy::VolatileLfu => (255 - frequency(entry.usage(), now_ms)).into(),
        Policy::AllKeysRandom | Policy::VolatileRandom => 0.0,
        Policy::VolatileTtl => now_ms as f64 - entry.deadline_ms()? as f64,
    })
}

impl Keyspace {
    /// Evicts keys if memory is above the limit. Returns whether a write may use more memory.
    #[inline]
    pub fn admit(&mut self, now: Now, effects: &mut Vec<u8>) -> bool {
        !self.is_full() || self.make_room(now.monotonic_ms, effects)
    }

    pub(crate) fn is_full(&self) -> bool {
        let limit = self.config.max_memory_bytes;
        limit != 0 && self.store.bytes > limit && self.is_primary
    }

    fn make_room(&mut self, now_ms: u64, effects: &mut Vec<u8>) -> bool {
        if self.config.policy == Policy::NoEviction {
            self.sweep(now_ms, effects);
            return !self.is_full();
        }
        // After a large write, one step may not suffice. Writes go on while eviction catches up.
        let limit = self.config.max_memory_bytes;
        for _ in 0..URGENT_STEPS {
            if !self.evict(now_ms, effects) {
                return !self.is_full();
            }
            if self.store.bytes <= limit.saturating_add(limit / 16) {
                return true;
            }
        }
        false
    }

    /// Runs one step of eviction. Returns whether another step is needed and can help.
    pub(crate) fn evict(&mut self, now_ms: u64, effects: &mut Vec<u8>) -> bool {
        let mut budget = STEP_BUCKETS;
        while self.is_full() && self.config.policy != Policy::NoEviction {
            if budget == 0 {
                return true;
            }
            match self.sample(now_ms, &mut budget) {
                Some((slot, name)) => {
                    let key = self.store.key_in(slot, &name);
                    self.commit((Op::Delete, key, 0), &[], now_ms, effects);
                    self.notify(b'e', "evicted", &name);
                    self.evicted += 1;
                }
                None => return budget == 0,
            }
        }
        false
    }

    /// The slot and name of the worst key in the next sample.
    fn sample(&mut self, now_ms: u64, budget: &mut usize) -> Option<(u16, Vec<u8>)> {
        let (store, policy) = (&self.store, self.config.policy);
        let slots = if is_volatile(policy) { &store.expiring } else { &store.occupied };
        let mut worst: Option<(f64, u16, &Entry)> = None;
        let mut sampled = 0;
        // A sample that has begun may exceed the budget, so that it is not cut to a single key.
        let mut buckets = *budget + 4 * SAMPLE_KEYS;
        while buckets > 0
            && (sampled < SAMPLE_KEYS
                || worst.is_none_or(|(score, ..)| !self.average.is_reached_by(score)))
        {
            let Some(slot) = slots.next(self.hand.slot, Some(&store.hidden)) else {
                self.hand = Position { slot: slots.next(0, Some(&store.hidden))?, cursor: 0 };
                continue;
            };
            self.hand.enter(slot);
            let (entries, next) = store.slot(slot)?.table.scan(self.hand.cursor);
            for entry in entries {
                let Some(score) = score(policy, entry, now_ms) else { continue };
                sampled += 1;
                self.average.add(score);
                let score = if entry.is_expired(now_ms) { f64::INFINITY } else { score };
                if worst.is_none_or(|(highest, ..)| score > highest) {
                    worst = Some((score, slot, entry));
                }
            }
            self.hand.advance(next);
            buckets -= 1;
            *budget = budget.saturating_sub(1);
        }
        worst.map(|(_, slot, entry)| (slot, entry.key().to_vec()))
    }
}
