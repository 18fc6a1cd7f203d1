//! Row addresses, ordered by keyspace and then by key hash. A partition, or any span of a hash
//! tree, is therefore one contiguous range.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_gossip::tree::{Place, Span};

/// The address of a row. Addresses sort like their encoding on disk.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Address {
    pub(crate) keyspace: u8,
    pub(crate) hash: u64,
    pub(crate) key: Bytes,
}

/// A contiguous range of rows.
pub type Range = core::ops::Range<Address>;

impl Address {
    /// Before all rows.
    pub(crate) const FIRST: Self = Self::before(0, 0);
    /// After all rows: no keyspace has this number.
    pub(crate) const END: Self = Self::before(u8::MAX, 0);

    pub(crate) fn of(keyspace: u8, key: Bytes) -> Self {
        Self { keyspace, hash: synod_codec::hash(&key), key }
    }

    const fn before(keyspace: u8, hash: u64) -> Self {
        Self { keyspace, hash, key: Bytes::new() }
    }

    pub(crate) fn range(keyspace: u8, span: Span) -> Range {
        let end = match span.hashes().end().checked_add(1) {
            Some(hash) => Self::before(keyspace, hash),
            None => Self::before(keyspace.saturating_add(1), 0),
        };
        Self::before(keyspace, *span.hashes().start())..end
    }

    pub(crate) fn place(&self) -> Place {
        Place::of(self.hash)
    }

    /// The key on disk, in the table with this prefix.
    pub(crate) fn within(&self, table: &[u8]) -> Vec<u8> {
        [table, &[self.keyspace], &self.hash.to_be_bytes(), &self.key].concat()
    }

    /// Decodes a key on disk whose table prefix has been removed.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let (&keyspace, rest) = bytes.split_first()?;
        let (hash, key) = rest.split_first_chunk()?;
        Some(Self { keyspace, hash: u64::from_be_bytes(*hash), key: Bytes::copy_from_slice(key) })
    }
}
