//! The data of an import that follows its source.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::{Hash, decode};

use super::{KeyValue, Settings};
use crate::message::Revision;

/// The number of revisions that a [switch](super::Import::Switch) skips.
///
/// The source goes on after the switch, if only to expire leases. A client that has seen those
/// revisions would miss the store's own events with the same numbers. After the gap, it is notified
/// that its revision is compacted.
pub const SWITCH_GAP: Revision = 1_000_000_000;

/// A change of one key at the source.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    Put(KeyValue),
    Delete(Bytes, Revision),
}

impl Change {
    pub fn revision(&self) -> Revision {
        match self {
            Self::Put(key) => key.mod_revision(),
            Self::Delete(_, revision) => *revision,
        }
    }
}

/// The progress of an import that follows its source.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Following {
    pub import: u64,
    /// The id of the source's cluster.
    pub source: u64,
    /// The last revision that the import has in full. 0 while the first copy is loaded.
    pub revision: Revision,
}

impl Following {
    /// The entry of [`Settings::metadata`] that holds the progress.
    #[doc(hidden)]
    pub const NAME: &str = "import/following";
}

impl Settings {
    /// The last import that followed its source, unless it was switched to.
    #[must_use]
    pub fn following(&self) -> Option<Following> {
        decode(self.metadata.get(Following::NAME)?).ok()
    }
}

/// A checksum of keys with their values, revisions and leases. It does not depend on their order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Checksum {
    keys: u64,
    sum: u64,
}

impl Checksum {
    pub fn keys(&self) -> u64 {
        self.keys
    }

    pub fn add(&mut self, key: &KeyValue) {
        self.keys = self.keys.wrapping_add(1);
        self.sum = self.sum.wrapping_add(hash(key));
    }

    /// Removes a key that was added.
    pub fn remove(&mut self, key: &KeyValue) {
        self.keys = self.keys.wrapping_sub(1);
        self.sum = self.sum.wrapping_sub(hash(key));
    }
}

fn hash(key: &KeyValue) -> u64 {
    let numbers = [
        key.key().len() as u64,
        key.create_revision(),
        key.mod_revision(),
        key.version(),
        key.lease() as u64,
    ];
    let mut hash = Hash::default();
    hash.update(numbers.map(u64::to_le_bytes).as_flattened());
    hash.update(key.key());
    hash.update(key.value());
    hash.finish()
}
