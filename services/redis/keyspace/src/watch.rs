//! The optimistic locks of `WATCH`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use crate::keyspace::{Keyspace, Now};
use crate::store::Store;

/// The state of a key at the time of `WATCH`. Dropping it ends the watch.
#[derive(Debug)]
pub struct Watch {
    key: Box<[u8]>,
    existed: bool,
    is_written: Arc<AtomicBool>,
    history: Arc<()>,
}

impl Watch {
    pub fn key(&self) -> &[u8] {
        &self.key
    }
}

#[derive(Default)]
pub(crate) struct Watches {
    flags: HashMap<Box<[u8]>, Weak<AtomicBool>>,
    /// Bytes that were added to `flags` since dropped watches were last removed from it.
    added_bytes: usize,
    /// Bytes that remained after that removal.
    kept_bytes: usize,
    /// Identifies this keyspace since it was last cleared or changed its role.
    history: Arc<()>,
}

impl Watches {
    #[inline]
    pub(crate) fn notify(&mut self, key: &[u8]) {
        if !self.flags.is_empty()
            && let Some(flag) = self.flags.remove(key).and_then(|flag| flag.upgrade())
        {
            flag.store(true, Ordering::Relaxed);
        }
    }

    /// Fails the watches of all keys that exist. The other watches notice a change by themselves.
    pub(crate) fn notify_existing(&mut self, store: &Store) {
        let existing = self.flags.extract_if(|key, _| store.get(store.key(key)).is_some());
        for flag in existing.filter_map(|(_, flag)| flag.upgrade()) {
            flag.store(true, Ordering::Relaxed);
        }
    }

    fn flag(&mut self, key: &[u8]) -> Arc<AtomicBool> {
        if let Some(flag) = self.flags.get(key).and_then(Weak::upgrade) {
            return flag;
        }
        let bytes = |key: &[u8]| key.len() + 64;
        if self.added_bytes > self.kept_bytes.max(64 << 10) {
            self.flags.retain(|_, flag| flag.strong_count() > 0);
            self.flags.shrink_to_fit();
            self.kept_bytes = self.flags.keys().map(|key| bytes(key)).sum();
            self.added_bytes = 0;
        }
        self.added_bytes += bytes(key);
        let flag = Arc::default();
        self.flags.insert(key.into(), Arc::downgrade(&flag));
        flag
    }
}

impl Keyspace {
    pub fn watch(&mut self, key: &[u8], now: Now) -> Watch {
        Watch {
            key: key.into(),
            existed: self.contains(key, now),
            is_written: self.watches.flag(key),
            history: Arc::clone(&self.watches.history),
        }
    }

    /// Whether the key was neither written nor deleted, and has not expired. A watch from another
    /// keyspace, or from before a change of role, counts as changed.
    pub fn is_unchanged(&self, watch: &Watch, now: Now) -> bool {
        Arc::ptr_eq(&watch.history, &self.watches.history)
            && !watch.is_written.load(Ordering::Relaxed)
            && watch.existed == self.contains(&watch.key, now)
    }
}
