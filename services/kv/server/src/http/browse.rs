//! Lists a range as keys and folders, or searches the names of its keys.

use bytes::Bytes;
use serde_json::{Value, json};
use synod_kv_core::Store;
use synod_kv_core::limits::MAX_RANGE_BYTES;
use synod_kv_core::message::Span;
use synod_kv_core::mvcc::{NO_LEASE, Range};

use super::leases::{lease_json, read_page};
use super::range::{after_prefix, key_json, scan};
use super::response::{bytes_json, entry_json};

/// The options of a listing with `separator` or `contains`.
#[derive(PartialEq, Debug)]
pub(super) struct Browse {
    pub(super) selection: Selection,
    /// The length of the prefix. The selection applies to the rest of each key.
    pub(super) prefix_bytes: usize,
    /// Maximum number of keys and folders per page.
    pub(super) limit: usize,
    pub(super) keys_only: bool,
}

/// The keys that are listed. Neither text is empty.
#[derive(PartialEq, Debug)]
pub(super) enum Selection {
    /// The keys without this separator. All others are summarized as folders.
    Folders(Bytes),
    /// The keys that contain this text.
    Containing(Bytes),
}

impl Browse {
    /// One page of the keys from `start` on and before `end`, which all have the prefix.
    pub(super) fn page(&self, store: &Store, start: Bytes, end: Option<&Bytes>) -> Value {
        let (Selection::Folders(text) | Selection::Containing(text)) = &self.selection;
        let (mut entries, mut folders) = (Vec::new(), Vec::new());
        let mut value_bytes = 0;
        let mut remaining = scan(store, start, end.cloned());

        let cursor = loop {
            let Some((key, entry)) = remaining.next() else { break None };
            let found = key[self.prefix_bytes..].windows(text.len()).position(|part| text == part);
            if found.is_none() && matches!(self.selection, Selection::Containing(_)) {
                continue;
            }
            if entries.len() + folders.len() == self.limit || value_bytes >= MAX_RANGE_BYTES {
                break Some(format!("{key:x}"));
            }

            if let (Selection::Folders(_), Some(position)) = (&self.selection, found) {
                let folder = key.slice(..self.prefix_bytes + position + text.len());
                folders.push(bytes_json(&folder));
                // A folder may hold millions of keys, so the scan starts again after it.
                let Some(next) = after_prefix(folder) else { break None };
                remaining = scan(store, next, end.cloned());
            } else if self.keys_only {
                entries.push(with_lease(store, &key, key_json(&key, &entry)));
            } else {
                value_bytes += entry.value.len();
                entries.push(with_lease(store, &key, entry_json(&key, &entry)));
            }
        };
        json!({
            "revision": store.revision(),
            "entries": entries,
            "folders": folders,
            "cursor": cursor,
        })
    }
}

/// Adds the lease of `key` to its object, if it has one.
fn with_lease(store: &Store, key: &Bytes, mut object: Value) -> Value {
    // The read fails only in a store that has no leases yet.
    if let Ok(page) = read_page(store, Range::new(Span::One(key.clone())))
        && let Some(found) = page.keys.first().filter(|found| found.lease() != NO_LEASE)
    {
        object["lease"] = lease_json(found.lease());
    }
    object
}
