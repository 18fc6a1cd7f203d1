//! The value of a stream: its entries and consumer groups, as records with paths.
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
//!
//! In memory, the records whose paths end in an id are packed into one [`Series`] for each prefix.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use crate::effect::write_bytes;
use crate::entry::allocated;
use crate::series::{Series, Stored};

/// The milliseconds in the upper half, and the sequence number in the lower.
pub(crate) type StreamId = u128;
pub(crate) const ALL_IDS: RangeInclusive<StreamId> = 0..=StreamId::MAX;

pub(crate) const TOTALS: &[u8] = b"m";
pub(crate) const ENTRIES: &[u8] = b"e";
pub(crate) const GROUPS: &[u8] = b"g";

/// An attempt to read that finds nothing is replicated only if the consumer's stored date is this old.
/// Otherwise each poll of an idle consumer would cost a commit.
pub(crate) const SEEN_INTERVAL_MS: u64 = 30_000;

/// The memory of a record in the map's nodes, which are half full after insertions in order.
const RECORD_BYTES: usize = 80;
/// The memory of a series in the map, with its box and the unused part of its first leaf.
const SERIES_BYTES: usize = 240;
/// The unused part of the first nodes of a stream's maps.
const MAP_BYTES: usize = 700;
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

/// The prefix and the id of a path that ends in one.
fn split_id(path: &[u8]) -> Option<(&[u8], StreamId)> {
    let (prefix, id) = path.split_last_chunk()?;
    matches!(prefix, [b'e' | b'p' | b'q', ..]).then(|| (prefix, StreamId::from_be_bytes(*id)))
}

/// The part before the name, in the path of a group or a consumer.
fn prefix_of_name(path: &[u8]) -> Option<&[u8]> {
    match path {
        [b'g', ..] => Some(GROUPS),
        [b'c', rest @ ..] => path.get(..5 + u32::from_be_bytes(*rest.first_chunk()?) as usize),
        _ => None,
    }
}

/// The ids that are greater than `id`.
pub(crate) fn after(id: StreamId) -> RangeInclusive<StreamId> {
    id.checked_add(1).map_or(id..=0, |first| first..=StreamId::MAX)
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

    pub(crate) fn decode(mut bytes: &[u8]) -> Self {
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

    fn decode(record: &Record) -> Self {
        let mut bytes = &*record.value;
        let seen_ms = take_number(&mut bytes).max(record.polled_ms.get());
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

/// The totals, a group or a consumer.
#[derive(Default)]
struct Record {
    value: Box<[u8]>,
    /// The date of a consumer's last attempt that was not replicated, or 0.
    polled_ms: Cell<u64>,
}

#[derive(Default)]
pub(crate) struct Stream {
    records: BTreeMap<Box<[u8]>, Record>,
    /// The number of groups, and of each group's consumers, by the prefix of their paths.
    counts: BTreeMap<Box<[u8]>, usize>,
    /// No series is empty.
    series: BTreeMap<Box<[u8]>, Box<Series>>,
    series_records: usize,
    record_bytes: usize,
}

impl Stream {
    pub(crate) fn bytes(&self) -> usize {
        allocated(size_of::<Self>()) + MAP_BYTES + self.record_bytes
    }

    pub(crate) fn record_count(&self) -> usize {
        self.records.len() + self.series_records
    }

    fn get(&self, path: &[u8]) -> Option<&[u8]> {
        self.records.get(path).map(|record| &*record.value)
    }

    /// The value of any record.
    pub(crate) fn record(&self, path: &[u8]) -> Option<Cow<'_, [u8]>> {
        match split_id(path) {
            Some((prefix, id)) => Some(self.series.get(prefix)?.get(id)?.to_vec().into()),
            None => self.get(path).map(Cow::Borrowed),
        }
    }

    /// Writes or deletes a record.
    pub(crate) fn put(&mut self, path: &[u8], value: Option<&[u8]>) {
        if let Some((prefix, id)) = split_id(path) {
            return self.change_series(prefix, |series| match value {
                Some(value) => series.insert(id, value, prefix == ENTRIES),
                None => series.remove(id),
            });
        }
        let old = match (value, self.records.get_mut(path)) {
            (Some(value), Some(record)) => Some(std::mem::replace(&mut record.value, value.into())),
            (Some(value), None) => {
                self.records
                    .insert(path.into(), Record { value: value.into(), ..Record::default() });
                None
            }
            (None, _) => self.records.remove(path).map(|record| record.value),
        };
        let size = |value: &[u8]| RECORD_BYTES + allocated(path.len()) + allocated(value.len());
        self.record_bytes += value.map_or(0, size);
        self.record_bytes -= old.as_deref().map_or(0, size);

        let Some(prefix) = prefix_of_name(path) else { return };
        match (self.counts.get_mut(prefix), old.is_some(), value.is_some()) {
            (Some(1), true, false) => drop(self.counts.remove(prefix)),
            (Some(count), true, false) => *count -= 1,
            (Some(count), false, true) => *count += 1,
            (None, false, true) => drop(self.counts.insert(prefix.into(), 1)),
            _ => {}
        }
    }

    fn change_series(&mut self, prefix: &[u8], change: impl FnOnce(&mut Series)) {
        let fixed_bytes = SERIES_BYTES + allocated(prefix.len());
        if !self.series.contains_key(prefix) {
            self.series.insert(prefix.into(), Box::default());
            self.record_bytes += fixed_bytes;
        }
        let series = self.series.get_mut(prefix).expect("the series was just created");
        self.series_records -= series.len();
        self.record_bytes -= series.bytes();
        change(series);
        self.series_records += series.len();
        self.record_bytes += series.bytes();

        if series.len() == 0 {
            self.series.remove(prefix);
            self.record_bytes -= fixed_bytes;
        }
    }

    /// Frees a block or a record. Afterwards the stream may only be freed further.
    pub(crate) fn discard_some(&mut self) {
        match self.series.keys().next().cloned() {
            Some(prefix) => self.change_series(&prefix, Series::discard_block),
            None => drop((self.records.pop_last(), self.counts.pop_last())),
        }
    }

    /// Passes the records that follow `last_path` to `visit`, until it returns false. The order is
    /// that of the paths, but those that end in an id come last.
    pub(crate) fn visit_records(
        &self,
        last_path: Option<&[u8]>,
        mut visit: impl FnMut(&[u8], &[u8]) -> bool,
    ) {
        let last = last_path.and_then(split_id);
        let start = last_path.map_or(Bound::Unbounded, Bound::Excluded);
        let mut records = self.records.range::<[u8], _>((start, Bound::Unbounded));
        if last.is_none() && !records.all(|(path, record)| visit(path, &record.value)) {
            return;
        }

        let start = last.map_or(Bound::Unbounded, |(prefix, _)| Bound::Included(prefix));
        let mut buffer = Vec::new();
        for (prefix, series) in self.series.range::<[u8], _>((start, Bound::Unbounded)) {
            let last = last.filter(|(begun, _)| **begun == **prefix);
            for (id, value) in series.range(last.map_or(ALL_IDS, |(_, id)| after(id))) {
                buffer.clear();
                buffer.extend_from_slice(prefix);
                buffer.extend_from_slice(&id.to_be_bytes());
                value.write(&mut buffer);
                let (path, value) = buffer.split_at(prefix.len() + size_of::<StreamId>());
                if !visit(path, value) {
                    return;
                }
            }
        }
    }

    /// The records whose paths are `prefix` and a name, by that name.
    fn named(&self, prefix: Vec<u8>) -> impl Iterator<Item = (&[u8], &Record)> {
        let records =
            self.records.range::<[u8], _>((Bound::Included(&prefix[..]), Bound::Unbounded));
        records.map_while(move |(path, record)| Some((path.strip_prefix(&prefix[..])?, record)))
    }

    /// The records whose paths are `prefix` and one of `ids`, by that id.
    pub(crate) fn range<'a>(
        &'a self,
        prefix: &[u8],
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = (StreamId, Stored<'a>)> + use<'a> {
        self.series.get(prefix).map(|series| series.range(ids)).into_iter().flatten()
    }

    /// The number of records whose paths are `prefix` and an id or a name.
    pub(crate) fn count(&self, prefix: &[u8]) -> usize {
        let in_series = self.series.get(prefix).map(|series| series.len());
        in_series.or_else(|| self.counts.get(prefix).copied()).unwrap_or(0)
    }

    pub(crate) fn len(&self) -> usize {
        self.count(ENTRIES)
    }

    pub(crate) fn entry(&self, id: StreamId) -> Option<Stored<'_>> {
        self.series.get(ENTRIES)?.get(id)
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
        self.named(GROUPS.into()).map(|(name, record)| (name, Group::decode(&record.value)))
    }

    pub(crate) fn consumer(&self, group: &[u8], name: &[u8]) -> Option<Consumer> {
        self.records.get(&[&consumers_of(group), name].concat()[..]).map(Consumer::decode)
    }

    /// Notes on this copy alone that the consumer at `path` was seen. Returns false if its record must
    /// be written instead.
    pub(crate) fn note_poll(&self, path: &[u8], now_ms: u64) -> bool {
        let Some(record) = self.records.get(path) else { return false };
        record.polled_ms.set(now_ms);
        take_number(&mut &*record.value).abs_diff(now_ms) < SEEN_INTERVAL_MS
    }

    /// The paths of the consumers with [noted polls](Self::note_poll), and records that include those.
    pub(crate) fn polled_consumers(&self) -> impl Iterator<Item = (&[u8], Vec<u8>)> {
        let polled = self.records.iter().filter(|(_, record)| record.polled_ms.get() != 0);
        polled.map(|(path, record)| (&**path, Consumer::decode(record).encode()))
    }

    pub(crate) fn consumers(&self, group: &[u8]) -> impl Iterator<Item = (&[u8], Consumer)> {
        self.named(consumers_of(group)).map(|(name, record)| (name, Consumer::decode(record)))
    }

    /// The pending entries of a group, or of one of its consumers.
    pub(crate) fn pending<'a>(
        &'a self,
        group: &[u8],
        consumer: Option<&[u8]>,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = (StreamId, Pending<'a>)> + use<'a> {
        let all = consumer.and_then(|_| self.series.get(&pending_of(group, None)[..]));
        self.range(&pending_of(group, consumer), ids).filter_map(move |(id, value)| {
            let mut bytes = all.map_or(Some(value), |all| all.get(id))?.payload;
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
