//! A small model of the keyspace: numbers with an optional expiry.
//!
//! As in the real keyspace, an expiry is a time on the local monotonic clock, and travels as the
//! time that remains.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::message::{Answer, Command};

pub(crate) const KEYS: u8 = 12;
/// The lifetime of a lock. It outlasts a failover.
pub(crate) const LOCK_MS: u64 = 6000;
/// Number of keys in one step of a copy, so that writes and faults fall between the steps.
const KEYS_PER_STEP: u8 = 6;
/// An effect is a key, its value (0 to delete), and its lifetime in milliseconds (0 for no expiry).
const EFFECT_BYTES: usize = 17;

/// The slot of a key. Each shard of three has a key among its last slots, which move first.
pub(crate) fn slot(key: u8) -> u16 {
    u16::from(key) * 1365 + 1300
}

pub(crate) fn is_lock(key: u8) -> bool {
    key % 3 == 2
}

/// The effects on the keys in `slots`.
pub(crate) fn effects_in(effects: &[u8], slots: &Range<u16>) -> Vec<u8> {
    let selected = effects.chunks(EFFECT_BYTES).filter(|effect| slots.contains(&slot(effect[0])));
    selected.flatten().copied().collect()
}

fn effect(key: u8, value: u64, lifetime_ms: u64) -> Vec<u8> {
    [&[key][..], &value.to_le_bytes(), &lifetime_ms.to_le_bytes()].concat()
}

/// The value and the expiry of each key of one copy.
#[derive(Clone, Default)]
pub(crate) struct Keys(BTreeMap<u8, (u64, Option<u64>)>);

impl Keys {
    /// The value of a key, or 0.
    pub(crate) fn get(&self, key: u8, now_ms: u64) -> u64 {
        let live = self.0.get(&key).filter(|(_, expiry)| expiry.is_none_or(|at| now_ms < at));
        live.map_or(0, |(value, _)| *value)
    }

    /// Runs a command. Returns its answer, which is the previous value, and its effects.
    pub(crate) fn execute(&mut self, key: u8, command: Command, now_ms: u64) -> (Answer, Vec<u8>) {
        let before = self.get(key, now_ms);
        let effects = match command {
            Command::Raise(value) if value > before => effect(key, value, 0),
            Command::Lock(token) if before == 0 => effect(key, token, LOCK_MS),
            Command::Unlock(token) if before == token => effect(key, 0, 0),
            Command::Get | Command::Raise(_) | Command::Lock(_) | Command::Unlock(_) => Vec::new(),
        };
        self.apply(&effects, now_ms);
        (Answer::Was(before), effects)
    }

    pub(crate) fn apply(&mut self, effects: &[u8], now_ms: u64) {
        for effect in effects.chunks(EFFECT_BYTES) {
            let number = |at: usize| u64::from_le_bytes(std::array::from_fn(|i| effect[at + i]));
            let (value, lifetime_ms) = (number(1), number(9));
            if value == 0 {
                self.0.remove(&effect[0]);
            } else {
                self.0.insert(effect[0], (value, (lifetime_ms > 0).then(|| now_ms + lifetime_ms)));
            }
        }
    }

    /// One step of a copy, from the key `first` on. Returns effects, and the next step's first key.
    pub(crate) fn dump(&self, first: u8, now_ms: u64) -> (Vec<u8>, Option<u8>) {
        let next = first + KEYS_PER_STEP;
        let live = self.0.range(first..next).filter(|(key, _)| self.get(**key, now_ms) > 0);
        let effects = live.flat_map(|(key, (value, expiry))| {
            effect(*key, *value, expiry.map_or(0, |at| at - now_ms))
        });
        (effects.collect(), (next < KEYS).then_some(next))
    }

    /// Deletes the keys whose slots are selected, and returns the effects.
    pub(crate) fn drop_slots(&mut self, is_selected: impl Fn(u16) -> bool) -> Vec<u8> {
        let dropped = self.0.keys().filter(|key| is_selected(slot(**key)));
        let effects: Vec<u8> = dropped.flat_map(|key| effect(*key, 0, 0)).collect();
        self.apply(&effects, 0);
        effects
    }
}
