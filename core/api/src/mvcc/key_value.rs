//! A key with its value and metadata, as returned by reads.

use alloc::sync::Arc;
use core::fmt;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::LeaseId;
use crate::message::{Entry, Record, Revision};

static NO_VALUE: Bytes = Bytes::new();

/// A key with its value, revisions and lease. It takes 16 bytes and shares the rest with the store.
#[derive(Clone)]
pub struct KeyValue {
    #[doc(hidden)]
    pub record: Arc<Record>,
    has_value: bool,
}

impl KeyValue {
    /// Upper bound on the encoded size of the numbers and lengths.
    #[doc(hidden)]
    pub const OVERHEAD_BYTES: usize = 48;

    /// Creates a key, for an import.
    #[must_use]
    pub fn new(key: Bytes, entry: Entry, lease: LeaseId) -> Self {
        Self::of(&Arc::new(Record { key, entry, lease }))
    }

    #[doc(hidden)]
    #[inline]
    pub fn of(record: &Arc<Record>) -> Self {
        Self { record: record.clone(), has_value: true }
    }

    #[doc(hidden)]
    #[inline]
    pub fn with_value(self, has_value: bool) -> Self {
        Self { has_value, ..self }
    }

    /// The memory that this reference keeps alive after the store has dropped the key.
    #[must_use]
    pub fn retained_bytes(&self) -> usize {
        size_of::<Record>() + self.record.key.len() + self.record.entry.value.len()
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.record.key
    }

    /// The value. Empty if only keys were requested.
    #[must_use]
    pub fn value(&self) -> &Bytes {
        if self.has_value { &self.record.entry.value } else { &NO_VALUE }
    }

    /// The revision that created the key.
    #[must_use]
    pub fn create_revision(&self) -> Revision {
        self.record.entry.create_revision
    }

    /// The revision of the last change.
    #[must_use]
    pub fn mod_revision(&self) -> Revision {
        self.record.entry.mod_revision
    }

    /// The number of writes since the key was created. 1 for a new key.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.record.entry.version
    }

    /// The key's lease, or [`NO_LEASE`](super::NO_LEASE).
    #[must_use]
    pub fn lease(&self) -> LeaseId {
        self.record.lease
    }

    /// The value, the revisions and the version.
    #[must_use]
    pub fn entry(&self) -> Entry {
        Entry { value: self.value().clone(), ..self.record.entry }
    }

    /// Upper bound on the encoded size in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        Self::OVERHEAD_BYTES + self.key().len() + self.value().len()
    }

    /// The fields in the order of `(key, Entry, lease)`.
    fn fields(&self) -> (&Bytes, &Bytes, Revision, Revision, u64, LeaseId) {
        let Entry { create_revision, mod_revision, version, .. } = self.record.entry;
        (self.key(), self.value(), create_revision, mod_revision, version, self.lease())
    }
}

impl PartialEq for KeyValue {
    fn eq(&self, other: &Self) -> bool {
        self.fields() == other.fields()
    }
}

impl Eq for KeyValue {}

impl core::hash::Hash for KeyValue {
    fn hash<H: core::hash::Hasher>(&self, state: &mut H) {
        core::hash::Hash::hash(&self.fields(), state);
    }
}

impl fmt::Debug for KeyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fields().fmt(f)
    }
}

impl Serialize for KeyValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.fields().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for KeyValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (key, value, create_revision, mod_revision, version, lease) =
            Deserialize::deserialize(deserializer)?;
        Ok(Self::new(key, Entry { value, create_revision, mod_revision, version }, lease))
    }
}
