//! The value of a stream: its entries and consumer groups, as records in one ordered map.
//!
//! Every change writes or deletes whole records. Copies and undo therefore treat a stream like a
//! hash. The paths and values are stored on disk, and must not change.
//!
//! | path | value |
//! |---|---|
//! | `m` | [`Totals`] |
//! | `e`, id | the fields and values, each after its length |
//! | `g`, group | [`Group`] |
//! | `c`, group, consumer | [`Consumer`] |
//! | `p`, group, id | [`Pending`] |
//! | `q`, group, consumer, id | empty: the index of a consumer's pending entries |
//!
//! Numbers are big-endian. A name that other parts follow starts with its length of 4 bytes.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use crate::effect::{read_bytes, write_bytes};
use crate::entry::allocated;

/// The milliseconds in the upper half, and the sequence number in the lower.
pub(crate) type StreamId = u128;
pub(crate) const ALL_IDS: RangeInclusive<StreamId> = 0..=StreamId::MAX;

pub(crate) const TOTALS: &[u8] = b"m";
pub(crate) const ENTRIES: &[u8] = b"e";
pub(crate) const GROUPS: &[u8] = b"g";

/// The memory of a record in the map's nodes, which are half full after insertions in order.
const RECORD_BYTES: usize = 64;
/// Stands for a missing number.
const NONE: u64 = u64::MAX;

fn prefix(kind: u8, names: &[&[u8]]) -> Vec<u8> {
    let mut path = vec![kind];
    for name in names {
        path.extend((name.len() as u32).to_be_bytes());
        path.extend(*name);
    }
    path
}

/// The start of the paths of a group's consumers.
pub(crate) fn consumers_of(group: &[u8]) -> Vec<u8> {
    prefix(b'c', &[group])
}

/// The start of the paths of the pending entries of a group, or of one of its consumers.
pub(crate) fn pending_of(group: &[u8], consumer: Option<&[u8]>) -> Vec<u8> {
    consumer.map_or_else(|| prefix(b'p', &[group]), |consumer| prefix(b'q', &[group, consumer]))
}

pub(crate) fn path_of(prefix: &[u8], id: StreamId) -> Vec<u8> {
    [prefix, &id.to_be_bytes()].concat()
}

/// Takes the next bytes of a record. A short record reads as zeros.
fn take<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    bytes.split_off(..N).and_then(|taken| taken.try_into().ok()).unwrap_or([0; N])
}

fn take_id(bytes: &mut &[u8]) -> StreamId {
    StreamId::from_be_bytes(take(bytes))
}

fn take_number(bytes: &mut &[u8]) -> u64 {
    u64::from_be_bytes(take(bytes))
}

pub(crate) fn pack(fields: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut packed = Vec::new();
    fields.iter().for_each(|field| write_bytes(field.as_ref(), &mut packed));
    packed
}

pub(crate) fn unpack(mut packed: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || read_bytes(&mut packed))
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Totals {
    pub(crate) last_id: StreamId,
    pub(crate) max_deleted_id: StreamId,
    pub(crate) entries_added: u64,
}

impl Totals {
    pub(crate) fn encode(self) -> Vec<u8> {
        let ids = [self.last_id, self.max_deleted_id].map(StreamId::to_be_bytes);
        [ids.as_flattened(), &self.entries_added.to_be_bytes()].concat()
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Group {
    pub(crate) last_id: StreamId,
    /// The number of entries that were ever added up to `last_id`, if that is known.
    pub(crate) entries_read: Option<u64>,
}

impl Group {
    pub(crate) fn encode(self) -> Vec<u8> {
        [&self.last_id.to_be_bytes()[..], &self.entries_read.unwrap_or(NONE).to_be_bytes()].concat()
    }

    fn decode(mut bytes: &[u8]) -> Self {
        let last_id = take_id(&mut bytes);
        Self { last_id, entries_read: Some(take_number(&mut bytes)).filter(|read| *read != NONE) }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Consumer {
    /// The date of the last attempt to read or claim.
    pub(crate) seen_ms: u64,
    /// The date of the last successful one.
    pub(crate) active_ms: Option<u64>,
}

impl Consumer {
    pub(crate) fn encode(self) -> Vec<u8> {
        [self.seen_ms, self.active_ms.unwrap_or(NONE)].map(u64::to_be_bytes).concat()
    }

    fn decode(mut bytes: &[u8]) -> Self {
        let seen_ms = take_number(&mut bytes);
        Self { seen_ms, active_ms: Some(take_number(&mut bytes)).filter(|ms| *ms != NONE) }
    }
}

/// An entry that was delivered and not acknowledged.
#[derive(Clone, Copy)]
pub(crate) struct Pending<'a> {
    pub(crate) delivered_ms: u64,
    pub(crate) deliveries: u64,
    pub(crate) consumer: &'a [u8],
}

impl Pending<'_> {
    pub(crate) fn encode(self) -> Vec<u8> {
        let numbers = [self.delivered_ms, self.deliveries].map(u64::to_be_bytes);
        [numbers.as_flattened(), self.consumer].concat()
    }
}

#[derive(Default)]
pub(crate) struct Stream {
    pub(crate) records: BTreeMap<Box<[u8]>, Box<[u8]>>,
    /// The number of paths that end in an id, by the part before it.
    counts: BTreeMap<Box<[u8]>, usize>,
    record_bytes: usize,
}

impl Stream {
    pub(crate) fn bytes(&self) -> usize {
        allocated(size_of::<Self>()) + self.record_bytes
    }

    pub(crate) fn get(&self, path: &[u8]) -> Option<&[u8]> {
        self.records.get(path).map(|value| &**value)
    }

    /// Writes or deletes a record.
    pub(crate) fn put(&mut self, path: &[u8], value: Option<&[u8]>) {
        let old = match value {
            Some(value) => self.records.insert(path.into(), value.into()),
            None => self.records.remove(path),
        };
        let size = |value: &[u8]| RECORD_BYTES + allocated(path.len()) + allocated(value.len());
        self.record_bytes += value.map_or(0, size);
        self.record_bytes -= old.as_deref().map_or(0, size);

        let Some((prefix @ [b'e' | b'p' | b'q', ..], _)) = path.split_last_chunk::<16>() else {
            return;
        };
        match (self.counts.get_mut(prefix), old.is_some(), value.is_some()) {
            (Some(1), true, false) => drop(self.counts.remove(prefix)),
            (Some(count), true, false) => *count -= 1,
            (Some(count), false, true) => *count += 1,
            (None, false, true) => drop(self.counts.insert(prefix.into(), 1)),
            _ => {}
        }
    }

    /// The records from `start` on.
    pub(crate) fn from<'a>(
        &'a self,
        start: Bound<&[u8]>,
    ) -> impl Iterator<Item = [&'a [u8]; 2]> + use<'a> {
        let records = self.records.range::<[u8], _>((start, Bound::Unbounded));
        records.map(|(path, value)| [&**path, &**value])
    }

    /// The records whose paths are `prefix` and a name, by that name.
    fn named(&self, prefix: Vec<u8>) -> impl Iterator<Item = (&[u8], &[u8])> {
        let records = self.from(Bound::Included(&prefix));
        records.map_while(move |[path, value]| Some((path.strip_prefix(&prefix[..])?, value)))
    }

    /// The records whose paths are `prefix` and one of `ids`, by that id.
    pub(crate) fn range<'a>(
        &'a self,
        prefix: &[u8],
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = (StreamId, &'a [u8])> + use<'a> {
        let [first, last] = [ids.start(), ids.end()].map(|id| path_of(prefix, *id));
        let bounds = (Bound::Included(&first[..]), Bound::Included(&last[..]));
        let records = (first <= last).then(|| self.records.range::<[u8], _>(bounds));
        let start = prefix.len();
        let records = records.into_iter().flatten();
        records.map(move |(path, value)| (take_id(&mut &path[start..]), &**value))
    }

    /// The number of records whose paths are `prefix` and an id.
    pub(crate) fn count(&self, prefix: &[u8]) -> usize {
        self.counts.get(prefix).copied().unwrap_or(0)
    }

    pub(crate) fn len(&self) -> usize {
        self.count(ENTRIES)
    }

    pub(crate) fn entry(&self, id: StreamId) -> Option<&[u8]> {
        self.get(&path_of(ENTRIES, id))
    }

    /// The id of the first entry, or 0.
    pub(crate) fn first_id(&self) -> StreamId {
        self.range(ENTRIES, ALL_IDS).next().map_or(0, |(id, _)| id)
    }

    pub(crate) fn totals(&self) -> Totals {
        let bytes = &mut self.get(TOTALS).unwrap_or_default();
        Totals {
            last_id: take_id(bytes),
            max_deleted_id: take_id(bytes),
            entries_added: take_number(bytes),
        }
    }

    pub(crate) fn group(&self, name: &[u8]) -> Option<Group> {
        self.get(&[GROUPS, name].concat()).map(Group::decode)
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = (&[u8], Group)> {
        self.named(GROUPS.into()).map(|(name, bytes)| (name, Group::decode(bytes)))
    }

    pub(crate) fn consumer(&self, group: &[u8], name: &[u8]) -> Option<Consumer> {
        self.get(&[&consumers_of(group), name].concat()).map(Consumer::decode)
    }

    pub(crate) fn consumers(&self, group: &[u8]) -> impl Iterator<Item = (&[u8], Consumer)> {
        self.named(consumers_of(group)).map(|(name, bytes)| (name, Consumer::decode(bytes)))
    }

    /// The pending entries of a group, or of one of its consumers.
    pub(crate) fn pending<'a>(
        &'a self,
        group: &[u8],
        consumer: Option<&[u8]>,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = (StreamId, Pending<'a>)> + use<'a> {
        let all = consumer.map(|_| pending_of(group, None));
        self.range(&pending_of(group, consumer), ids).filter_map(move |(id, value)| {
            let mut bytes = all.as_ref().map_or(Some(value), |all| self.get(&path_of(all, id)))?;
            let delivered_ms = take_number(&mut bytes);
            let deliveries = take_number(&mut bytes);
            Some((id, Pending { delivered_ms, deliveries, consumer: bytes }))
        })
    }

    /// The number of entries that were ever added up to `id`, if deletions leave it known.
    pub(crate) fn added_until(&self, id: StreamId) -> Option<u64> {
        let Totals { last_id, max_deleted_id, entries_added } = self.totals();
        if entries_added == 0 || id == last_id || (id < last_id && self.len() == 0) {
            return Some(entries_added);
        }
        let first_id = self.first_id();
        let is_known = id < last_id && max_deleted_id < first_id && id <= first_id;
        let trimmed = entries_added.saturating_sub(self.len() as u64);
        is_known.then_some(trimmed + u64::from(id == first_id))
    }

    /// Whether certainly no entry after `id` has been removed.
    pub(crate) fn is_whole_after(&self, id: StreamId) -> bool {
        self.len() > 0 && self.first_id() <= id && self.totals().max_deleted_id <= id
    }
}
