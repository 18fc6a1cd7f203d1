//! Reads a range of slots in bounded steps, while commands go on between the steps.

use std::ops::Range;

use synod_redis_keyspace::Keyspace;

/// Size of one step, which holds the shard's lock.
const CHUNK_BYTES: usize = 64 << 10;

/// The slots that are still to be read.
#[derive(Debug)]
pub(super) struct Dump(synod_redis_keyspace::Dump);

impl Dump {
    pub(super) fn new(slots: Range<u16>) -> Self {
        Self(synod_redis_keyspace::Dump::new(slots))
    }

    /// Takes the effects that the receiver gets, among which may be renames.
    pub(super) fn observe(&mut self, effects: &[u8]) {
        self.0.observe(effects);
    }

    /// Appends the next keys to `out`, and returns whether they were the last. The receiver must
    /// apply them after all effects that came before this call.
    pub(super) fn step(&mut self, keyspace: &Keyspace, out: &mut Vec<u8>) -> bool {
        self.0.step(keyspace, CHUNK_BYTES, Some(crate::host::now()), out)
    }
}
