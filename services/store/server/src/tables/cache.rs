//! The entries that were read recently, in memory.
//!
//! Keys are ordered by their hashes, so a block of fjall's cache holds unrelated rows, and a hit
//! there still costs a search of each memtable and an index. Most writes also read their row twice:
//! once for its versions, and once to replace it.

use std::cell::RefCell;

use fjall::Slice;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

/// Memory of an entry beside its key and value: its slot, and the headers of two allocations.
const OVERHEAD_BYTES: usize = 160;
/// Expected size of an entry. It determines how many evicted keys the cache remembers.
const USUAL_BYTES: u64 = 1 << 10;

/// A bounded copy of some entries. `None` records that a key is absent.
pub(super) struct EntryCache(RefCell<Cache<Slice, Option<Slice>, BySize>>);

#[derive(Clone)]
struct BySize;

impl Weighter<Slice, Option<Slice>> for BySize {
    fn weight(&self, key: &Slice, value: &Option<Slice>) -> u64 {
        (OVERHEAD_BYTES + key.len() + value.as_ref().map_or(0, |value| value.len())) as u64
    }
}

impl EntryCache {
    pub(super) fn new(capacity_bytes: u64) -> Self {
        let entries = (capacity_bytes / USUAL_BYTES) as usize;
        Self(RefCell::new(Cache::with_weighter(entries, capacity_bytes, BySize)))
    }

    /// The value of `key`. Calls `load` if it is not in memory.
    pub(super) fn get<E>(
        &self,
        key: &[u8],
        load: impl FnOnce() -> Result<Option<Slice>, E>,
    ) -> Result<Option<Slice>, E> {
        if let Some(value) = self.0.borrow().get(key) {
            return Ok(value.clone());
        }

        // A value from a table is a view of its whole block, which only a copy lets go.
        let value = load()?.map(|value| Slice::from(&*value));
        self.0.borrow_mut().insert(key.into(), value.clone());
        Ok(value)
    }

    /// Records a change. It must be called for every change of the tables.
    pub(super) fn update(&mut self, key: Slice, value: Option<Slice>) {
        // This fails for a key that is not in memory, and removes an entry that became too large.
        self.0.get_mut().replace(key, value, true).ok();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::convert::Infallible;

    use synod_engine::Random;

    use super::*;

    #[test]
    fn reads_show_the_last_change_and_memory_stays_bounded() {
        const CAPACITY_BYTES: u64 = 8 << 10;
        let mut cache = EntryCache::new(CAPACITY_BYTES);
        let mut tables = BTreeMap::new();
        let mut random = Random::new(1);
        let mut hits = 0;
        for step in 0..20_000_u32 {
            let key = [random.below(40) as u8];
            if random.chance(300_000) {
                // Some values are larger than the whole cache.
                let value = Slice::from(step.to_le_bytes().repeat(1 << random.below(13)));
                let value = random.chance(800_000).then_some(value);
                tables.insert(key, value.clone());
                cache.update(key.into(), value);
            }

            let stored = tables.get(&key).cloned().flatten();
            hits += 1;
            let read = cache.get(&key, || {
                hits -= 1;
                Ok::<_, Infallible>(stored.clone())
            });
            assert_eq!(read, Ok(stored));
            assert!(cache.0.borrow().weight() <= CAPACITY_BYTES);
        }
        assert!(hits > 1_000, "only {hits} reads were served from memory");
    }
}
