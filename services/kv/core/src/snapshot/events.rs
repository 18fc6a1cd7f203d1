//! The events of the history in format 3, which stores each value once.
//!
//! An event names the current record of its key, or the record of the key's previous event, instead
//! of repeating it.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::keys::Keys;
use crate::message::{Entry, Event, Record, Revision};
use crate::mvcc::LeaseId;

/// Size at which a chunk continues in another frame. It is far above the size at which a chunk is
/// full, so that a frame always ends within the chunk's last revision.
const SPLIT_BYTES: usize = 1 << 20;

/// The revision, the key, the new record and the previous record of an event.
pub(super) type Saved<K = Bytes, E = Entry> = (Revision, K, Side<E>, Side<E>);

/// The new or the previous record of an event.
#[derive(Serialize, Deserialize)]
pub(super) enum Side<E> {
    Absent,
    /// As the new record, the key's current one. As the previous record, that of the key's last
    /// event.
    Shared,
    Own(E, LeaseId),
}

/// The history, as the contents of frames.
pub(super) fn batches(keys: &Keys) -> impl Iterator<Item = Vec<Saved<&Bytes, &Entry>>> {
    keys.history.chunks().flat_map(move |chunk| {
        let mut events = chunk.iter();
        iter::from_fn(move || {
            let (mut batch, mut size_bytes) = (Vec::new(), 0);
            while size_bytes < SPLIT_BYTES
                && let Some(event) = events.next()
            {
                size_bytes += event.size_bytes();
                batch.push(saved(keys, event));
            }
            (!batch.is_empty()).then_some(batch)
        })
    })
}

fn saved<'a>(keys: &Keys, event: &'a Event) -> Saved<&'a Bytes, &'a Entry> {
    let side =
        |record: Option<&'a Arc<Record>>, is_shared: &dyn Fn(&Arc<Record>) -> bool| match record {
            None => Side::Absent,
            Some(record) if is_shared(record) => Side::Shared,
            Some(record) => Side::Own(&record.entry, record.lease),
        };
    let now = side(event.now_record(), &|now| keys.records.get(&(&now.key).into()) == Some(now));
    let compacted = keys.history.compacted();
    let prev = side(event.prev_record(), &|prev| prev.entry.mod_revision > compacted);
    (event.revision(), event.key(), now, prev)
}

/// Rebuilds an event. `latest` holds the records that later events may share. `None` if a store
/// could not have written the event.
pub(super) fn restore(
    (revision, key, now, prev): Saved,
    keys: &Keys,
    latest: &mut BTreeMap<Bytes, Arc<Record>>,
) -> Option<Event> {
    let own = |entry, lease| {
        let record = Record { key: key.clone(), entry, lease };
        record.is_possible(revision).then(|| Arc::new(record))
    };
    let prev = match prev {
        Side::Absent => None,
        Side::Shared => Some(latest.remove(&key)?),
        Side::Own(entry, lease) => Some(own(entry, lease)?),
    };
    let now = match now {
        Side::Absent => return Some(Event::deleted(revision, prev?)),
        Side::Shared => keys.records.get(&(&key).into())?.clone(),
        Side::Own(entry, lease) => {
            let record = own(entry, lease)?;
            latest.insert(key.clone(), record.clone());
            record
        }
    };
    (now.entry.mod_revision == revision).then(|| Event::put(now, prev))
}
