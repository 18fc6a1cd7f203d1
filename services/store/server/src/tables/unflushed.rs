//! The keys that may be in a memtable.
//!
//! Every write reads its row first. fjall's read searches each memtable, which is a skip list with a
//! cache miss at most of its steps. Most keys are in none, and one bit for each memtable shows that.

use std::collections::VecDeque;

use fjall::{AbstractTree, Keyspace, Slice};
use xxhash_rust::xxh3::xxh3_64;

/// Bits of a filter. A full memtable with rows of 300 bytes sets 4 % of them.
const BITS: u64 = 1 << 20;

/// A set of keys that has false positives, but no false negatives.
struct Filter(Box<[u64]>);

impl Filter {
    fn filled_with(word: u64) -> Self {
        Self(vec![word; (BITS / 64) as usize].into())
    }

    /// The index of a word, and the mask of a bit in it.
    fn bit(hash: u64) -> (usize, u64) {
        ((hash % BITS / 64) as usize, 1 << (hash % 64))
    }
}

/// Filters that together cover all memtables.
///
/// Each filter covers one memtable or several consecutive ones, because fjall may rotate without
/// notice. The newest `n` sealed filters therefore cover at least the newest `n` sealed memtables.
pub(super) struct Unflushed {
    active: Filter,
    /// The newest first.
    sealed: VecDeque<Filter>,
}

impl Unflushed {
    /// The filters of a database that was just opened. The keys that it has recovered are unknown.
    pub(super) fn of(rows: &Keyspace) -> Self {
        let is_empty = rows.sealed_memtable_count() == 0 && rows.tree.active_memtable().size() == 0;
        let active = Filter::filled_with(if is_empty { 0 } else { u64::MAX });
        Self { active, sealed: VecDeque::new() }
    }

    /// Records a key. It must be called before every change of the memtable.
    pub(super) fn insert(&mut self, key: &[u8]) {
        let (word, mask) = Filter::bit(xxh3_64(key));
        self.active.0[word] |= mask;
    }

    /// Begins a new filter. The active memtable must just have been sealed.
    pub(super) fn rotate(&mut self) {
        self.sealed.push_front(std::mem::replace(&mut self.active, Filter::filled_with(0)));
    }

    /// Drops the filters of the memtables that have become tables, when `count` are still sealed.
    pub(super) fn keep_sealed(&mut self, count: usize) {
        self.sealed.truncate(count);
    }

    pub(super) fn may_contain(&self, key: &[u8]) -> bool {
        let (word, mask) = Filter::bit(xxh3_64(key));
        self.sealed.iter().chain([&self.active]).any(|filter| filter.0[word] & mask != 0)
    }

    /// Returns what `rows.get(key)` would, but skips the memtables if no filter has the key.
    pub(super) fn get(&self, rows: &Keyspace, key: &[u8]) -> fjall::Result<Option<Slice>> {
        if self.may_contain(key) {
            return rows.get(key);
        }

        // This repeats the last step of fjall's read: runs are ordered from the newest, and the
        // filters of tables use this hash.
        let hash = xxh3_64(key);
        let version = rows.tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        for table in runs.filter_map(|run| run.get_for_key(key)) {
            if let Some(entry) = table.get(key, u64::MAX, hash)? {
                return Ok((!entry.is_tombstone()).then_some(entry.value));
            }
        }
        Ok(None)
    }
}
