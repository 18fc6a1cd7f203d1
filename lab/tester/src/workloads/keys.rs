//! Chooses keys and values. No value is written twice, so that every read identifies its write.

use synod_engine::Random;

use crate::options::Options;

pub(super) struct Keys {
    active: Vec<Key>,
    next_key: u64,
    max_writes: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Key {
    pub(super) name: u64,
    /// The number of writes so far. It is also the last value written.
    pub(super) writes: u64,
}

impl Keys {
    pub(super) fn new(options: &Options) -> Self {
        let active = (0..options.key_count).map(|name| Key { name, writes: 0 }).collect();
        Self { active, next_key: options.key_count, max_writes: options.max_writes_per_key }
    }

    pub(super) fn for_read(&self, rng: &mut Random) -> Key {
        self.active[rng.below(self.active.len() as u64) as usize]
    }

    /// Counts a write. A full key is replaced first, because short histories are quick to check.
    pub(super) fn for_write(&mut self, rng: &mut Random) -> Key {
        let slot = rng.below(self.active.len() as u64) as usize;
        if self.active[slot].writes >= self.max_writes {
            self.active[slot] = Key { name: self.next_key, writes: 0 };
            self.next_key += 1;
        }
        self.active[slot].writes += 1;
        self.active[slot]
    }
}
