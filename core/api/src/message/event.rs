//! Change events of single keys.

use alloc::sync::Arc;

use bytes::Bytes;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Entry, Revision};
use crate::limits::MAX_PAIR_BYTES;
use crate::mvcc::{KeyValue, LeaseId, NO_LEASE};

/// A key with its current or former entry. Immutable, and shared by the map, the history and the
/// watches.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Record {
    /// The key.
    pub key: Bytes,
    /// The value and its metadata.
    pub entry: Entry,
    /// The key's lease, or [`NO_LEASE`].
    pub lease: LeaseId,
}

impl Record {
    /// Whether a store at `revision` could hold this record.
    #[doc(hidden)]
    #[inline]
    pub fn is_possible(&self, revision: Revision) -> bool {
        let Entry { ref value, create_revision, mod_revision, version } = self.entry;
        !self.key.is_empty()
            && self.key.len() + value.len() <= MAX_PAIR_BYTES
            && (1..=mod_revision).contains(&create_revision)
            && mod_revision <= revision
            && (1..=mod_revision - create_revision + 1).contains(&version)
    }
}

/// A change of one key. Clones share the records.
///
/// Serialized as revision, key, new entry and previous entry, without leases.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Event {
    revision: Revision,
    size_bytes: u32,
    /// Whether the previous entry is exposed. If not, `prev` may still be set, to supply the key.
    has_prev: bool,
    now: Option<Arc<Record>>,
    prev: Option<Arc<Record>>,
}

impl Event {
    /// Memory of an event and its records, excluding keys and values.
    #[doc(hidden)]
    pub const OVERHEAD_BYTES: usize = 128;

    /// Creates the event of a put that replaced `prev` with `now`.
    #[doc(hidden)]
    #[inline]
    pub fn put(now: Arc<Record>, prev: Option<Arc<Record>>) -> Self {
        Self::new(now.entry.mod_revision, Some(now), prev)
    }

    /// The key of `prev` was deleted.
    #[doc(hidden)]
    #[inline]
    pub fn deleted(revision: Revision, prev: Arc<Record>) -> Self {
        Self::new(revision, None, Some(prev))
    }

    fn new(revision: Revision, now: Option<Arc<Record>>, prev: Option<Arc<Record>>) -> Self {
        let values = [&now, &prev].into_iter().flatten().map(|record| record.entry.value.len());
        let key = now.as_ref().or(prev.as_ref()).map_or(0, |record| record.key.len());
        let size_bytes = (Self::OVERHEAD_BYTES + key + values.sum::<usize>()) as u32;
        Self { revision, size_bytes, has_prev: true, now, prev }
    }

    /// The revision of the change. All events of one transaction have the same revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The changed key.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        let record = self.now.as_ref().or(self.prev.as_ref());
        &record.expect("an event has what is there or what was there").key
    }

    /// The new entry; `None` if the key was deleted.
    #[must_use]
    pub fn entry(&self) -> Option<&Entry> {
        self.now.as_ref().map(|record| &record.entry)
    }

    /// The previous entry, if the key existed and the watch requested it.
    #[must_use]
    pub fn prev(&self) -> Option<&Entry> {
        self.prev.as_ref().filter(|_| self.has_prev).map(|record| &record.entry)
    }

    /// Like [`entry`](Self::entry), with the key and its lease. Events that were received over the
    /// native protocol show no lease.
    #[must_use]
    pub fn key_value(&self) -> Option<KeyValue> {
        self.now.as_ref().map(KeyValue::of)
    }

    /// Like [`prev`](Self::prev), with the key and its lease.
    #[must_use]
    pub fn prev_key_value(&self) -> Option<KeyValue> {
        self.prev.as_ref().filter(|_| self.has_prev).map(KeyValue::of)
    }

    /// Returns a copy that hides the previous entry.
    #[must_use]
    pub fn without_prev(&self) -> Self {
        Self { has_prev: false, ..self.clone() }
    }

    /// Whether this change created the key.
    #[must_use]
    pub fn is_create(&self) -> bool {
        self.entry().is_some_and(|entry| entry.create_revision == self.revision)
    }

    /// Upper bound on the memory that the event retains, in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.size_bytes as usize
    }

    #[doc(hidden)]
    #[inline]
    pub fn now_record(&self) -> Option<&Arc<Record>> {
        self.now.as_ref()
    }

    #[doc(hidden)]
    #[inline]
    pub fn prev_record(&self) -> Option<&Arc<Record>> {
        self.prev.as_ref()
    }

    /// Returns a copy that shares the given records where they equal its own.
    #[doc(hidden)]
    #[inline]
    pub fn sharing(&self, now: Option<&Arc<Record>>, prev: Option<&Arc<Record>>) -> Self {
        let shared = |own: &Option<Arc<Record>>, other: Option<&Arc<Record>>| match (own, other) {
            (Some(own), Some(other)) if own == other => Some(other.clone()),
            (own, _) => own.clone(),
        };
        Self { now: shared(&self.now, now), prev: shared(&self.prev, prev), ..*self }
    }
}

impl Serialize for Event {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.revision, self.key(), self.entry(), self.prev()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Event {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        type Parts = (Revision, Bytes, Option<Entry>, Option<Entry>);
        let (revision, key, now, prev) = Parts::deserialize(deserializer)?;
        if now.as_ref().is_some_and(|entry| entry.mod_revision != revision) {
            return Err(D::Error::custom("an event has the revision of what it stored"));
        }
        let has_prev = prev.is_some() || now.is_some();
        let record = |entry| Arc::new(Record { key: key.clone(), entry, lease: NO_LEASE });
        let prev = prev.or_else(|| now.is_none().then(Entry::default));
        Ok(Self { has_prev, ..Self::new(revision, now.map(record), prev.map(record)) })
    }
}
