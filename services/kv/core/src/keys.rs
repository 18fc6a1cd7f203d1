//! The keys and their values, the revision counter, and the recent history.
//!
//! The map is persistent: a clone takes constant time and shares all unchanged data, so a snapshot
//! can be written while commands are applied. A [`Record`] is immutable and shared by the map and
//! the history. Keys and values own their memory: decoding a command copies them once, so that a
//! small value does not pin a receive buffer.
//!
//! Next: `txn` (several changes at one revision) and `history` (retained events).

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::history::History;
use crate::import::Staged;
use crate::key::Key;
use crate::leases::Leases;
use crate::limits::{
    MAX_CHANGES_LOOKED_AT, MAX_HISTORY_BYTES, MAX_KEY_BYTES, MAX_RANGE_BYTES, MAX_RANGE_ENTRIES,
    MAX_VALUE_BYTES,
};
use crate::message::{
    Answer, Entry, Event, Expect, Op, Query, Record, Rejected, Revision, Span, Written,
};
use crate::mvcc::{LeaseId, NO_LEASE, Settings};
use crate::tree::Tree;
use crate::wire::MAX_EVENTS_BYTES;

/// All keys, as of one revision.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Keys {
    pub(crate) revision: Revision,
    pub(crate) records: Tree<Arc<Record>>,
    /// Bytes of the keys and values in `records`.
    pub(crate) size_bytes: usize,
    pub(crate) history: History,
    /// The revision of the last request to compact.
    pub(crate) requested_compaction: Option<Revision>,
    pub(crate) leases: Leases,
    pub(crate) settings: Arc<Settings>,
    pub(crate) staged: Option<Arc<Staged>>,
    /// The id of the last import that was finished, so that its last step can be repeated.
    pub(crate) finished_import: Option<u64>,
}

impl Keys {
    /// Applies `op`. On error, the state is unchanged.
    pub(crate) fn write(&mut self, op: Op) -> Result<Written, Rejected> {
        match op {
            Op::Put { key, value } => {
                check_key(&key)?;
                check_value(value.len())?;
                Ok(self.store(key, value, NO_LEASE))
            }
            Op::Append { key, value } => {
                check_key(&key)?;
                self.append(key, value)
            }
            Op::Delete { key } => {
                check_key(&key)?;
                Ok(self.delete(&key))
            }
            Op::Cas { key, expect, value } => {
                check_key(&key)?;
                check_value(value.len())?;
                Ok(self.compare_and_swap(key, &expect, value))
            }
            Op::Txn(txn) => self.transact(txn),
        }
    }

    fn store(&mut self, key: Bytes, value: Bytes, lease: LeaseId) -> Written {
        let revision = self.revision + 1;
        self.set(revision, key, value, lease);
        self.complete(revision);
        Written::Stored { revision }
    }

    fn append(&mut self, key: Bytes, tail: Bytes) -> Result<Written, Rejected> {
        let (whole, lease) = match self.records.get(&Key::from(&key)) {
            None => (tail, NO_LEASE),
            Some(record) => {
                let start = &record.entry.value;
                check_value(start.len().saturating_add(tail.len()))?;
                let mut whole = BytesMut::with_capacity(start.len() + tail.len());
                whole.extend_from_slice(start);
                whole.extend_from_slice(&tail);
                (whole.freeze(), record.lease)
            }
        };
        check_value(whole.len())?;
        Ok(self.store(key, whole, lease))
    }

    fn delete(&mut self, key: &Bytes) -> Written {
        let revision = self.revision + 1;
        if !self.remove(revision, key) {
            return Written::Absent;
        }
        self.complete(revision);
        Written::Deleted { revision }
    }

    fn compare_and_swap(&mut self, key: Bytes, expect: &Expect, value: Bytes) -> Written {
        let found = self.records.get(&Key::from(&key)).map(|record| &record.entry);
        let as_expected = match (expect, found) {
            (Expect::Absent, found) => found.is_none(),
            (Expect::Value(_) | Expect::Revision(_), None) => false,
            (Expect::Value(expected), Some(entry)) => entry.value == *expected,
            (Expect::Revision(expected), Some(entry)) => entry.mod_revision == *expected,
        };
        if as_expected {
            self.store(key, value, NO_LEASE)
        } else {
            Written::Differs { revision: found.map(|entry| entry.mod_revision) }
        }
    }

    /// Sets a key at the incomplete `revision`. The event records the previous value.
    pub(crate) fn set(&mut self, revision: Revision, key: Bytes, value: Bytes, lease: LeaseId) {
        let mut new = None;
        let previous = self.records.replace(Key::from(&key), |previous| {
            let (create_revision, version) = match previous.map(|previous| &previous.entry) {
                Some(entry) => (entry.create_revision, entry.version + 1),
                None => (revision, 1),
            };
            let entry = Entry { value, create_revision, mod_revision: revision, version };
            let record = Arc::new(Record { key, entry, lease });
            new = Some(record.clone());
            record
        });
        if let Some(new) = new {
            self.account(previous.as_deref(), Some(&new));
            self.history.push(Event::put(new, previous));
        }
    }

    /// Removes a key at `revision`, which is not complete yet; false if there is none.
    pub(crate) fn remove(&mut self, revision: Revision, key: &Bytes) -> bool {
        let removed = self.records.remove(&Key::from(key));
        let is_there = removed.is_some();
        if let Some(previous) = removed {
            self.account(Some(&previous), None);
            self.history.push(Event::deleted(revision, previous));
        }
        is_there
    }

    /// Adds the events of records that were removed and detached, at the next revision.
    pub(crate) fn record_deletions(&mut self, removed: Vec<Arc<Record>>) {
        self.history.extend(removed.into_iter().map(|record| {
            self.size_bytes -= record.key.len() + record.entry.value.len();
            Event::deleted(self.revision + 1, record)
        }));
    }

    /// Makes `revision` the current revision, after all its changes are made.
    pub(crate) fn complete(&mut self, revision: Revision) {
        self.revision = revision;
        self.history.complete(self.max_history_bytes());
        // An import needs an empty store, so an unfinished one can no longer succeed.
        self.staged = None;
    }

    pub(crate) fn max_history_bytes(&self) -> usize {
        let configured = self.settings.max_history_bytes;
        configured.map_or(MAX_HISTORY_BYTES, |max| usize::try_from(max).unwrap_or(usize::MAX))
    }

    /// Adds or replaces a record without an event.
    pub(crate) fn insert(&mut self, record: &Arc<Record>) {
        let previous = self.records.replace(Key::from(&record.key), |_| record.clone());
        self.account(previous.as_deref(), Some(record));
    }

    /// Updates the size and the keys of leases after `new` has replaced `old`.
    fn account(&mut self, old: Option<&Record>, new: Option<&Record>) {
        let size_bytes = |record: &Record| record.key.len() + record.entry.value.len();
        self.size_bytes = self.size_bytes + new.map_or(0, size_bytes) - old.map_or(0, size_bytes);
        let lease = |record: Option<&Record>| record.map_or(NO_LEASE, |record| record.lease);
        if lease(old) == lease(new) {
            return;
        }
        if let Some(old) = old.filter(|old| old.lease != NO_LEASE) {
            self.leases.attached.detach(old, old);
        }
        if let Some(new) = new.filter(|new| new.lease != NO_LEASE) {
            self.leases.attached.attach(new);
        }
    }

    /// Rolls back all changes of the incomplete `revision`.
    pub(crate) fn take_back(&mut self, revision: Revision) {
        for event in self.history.take_back(revision).collect::<Vec<_>>() {
            match event.prev_record() {
                Some(previous) => self.insert(previous),
                None => {
                    let created = self.records.remove(&event.key().into());
                    self.account(created.as_deref(), None);
                }
            }
        }
    }

    /// Answers `query` from the current state.
    pub(crate) fn read(&self, query: &Query) -> Answer {
        let revision = self.revision;
        match query {
            Query::Get { key } => {
                let entry = self.records.get(&key.into()).map(|record| record.entry.clone());
                Answer::Value { revision, entry }
            }
            Query::Range { start, end, limit } => {
                let keys = Span::Range { start: start.clone(), end: end.clone() };
                let (entries, more) = self.range(&keys, *limit, MAX_RANGE_BYTES);
                Answer::Range { revision, entries, more }
            }
            Query::Changes { keys, after, limit } => self.changes(keys, *after, *limit),
        }
    }

    /// The records of these keys, in order.
    pub(crate) fn within<'a>(&'a self, keys: &'a Span) -> impl Iterator<Item = &'a Arc<Record>> {
        let until = move |record: &&Arc<Record>| match keys {
            Span::One(key) => record.key == *key,
            Span::Range { end, .. } => end.as_ref().is_none_or(|end| record.key < *end),
        };
        self.records.from(&keys.start().into()).map(|(_, record)| record).take_while(until)
    }

    /// The first entries of a range, and whether the limits cut it short. The first entry is exempt
    /// from `max_bytes`.
    pub(crate) fn range(
        &self,
        keys: &Span,
        limit: u64,
        max_bytes: usize,
    ) -> (Vec<(Bytes, Entry)>, bool) {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX).min(MAX_RANGE_ENTRIES);
        let mut entries = Vec::new();
        let mut size_bytes = 0;
        for record in self.within(keys) {
            size_bytes += record.key.len() + record.entry.value.len();
            if entries.len() == limit || size_bytes > max_bytes && !entries.is_empty() {
                return (entries, true);
            }
            entries.push((record.key.clone(), record.entry.clone()));
        }
        (entries, false)
    }

    fn changes(&self, keys: &Span, after: Revision, limit: u64) -> Answer {
        let (revision, compacted) = (self.revision, self.history.compacted());
        if after < compacted {
            return Answer::Compacted { revision, compacted };
        }
        let limit = usize::try_from(limit).unwrap_or(usize::MAX).clamp(1, MAX_RANGE_ENTRIES);
        let mut events = Vec::<Event>::new();
        let mut size_bytes = 0;
        let mut through = after;
        for (position, event) in self.history.after(after).enumerate() {
            // Stop only between revisions: the events of one revision are delivered together.
            if event.revision() != through
                && (events.len() >= limit
                    || size_bytes > MAX_RANGE_BYTES
                    || position >= MAX_CHANGES_LOOKED_AT)
            {
                return Answer::Changes { revision, through, events };
            }
            through = event.revision();
            if keys.contains(event.key()) {
                size_bytes += event.size_bytes();
                events.push(event.clone());
            }
            // An encoded event is smaller than its size in memory by at least this much.
            const SAVED_BYTES: usize = 48;
            if size_bytes - SAVED_BYTES * events.len() > MAX_EVENTS_BYTES {
                // The revision does not fit into a message. The client must read the keys again.
                events.retain(|event| event.revision() < through);
                return match events.is_empty() {
                    true => Answer::Compacted { revision, compacted: through },
                    false => Answer::Changes { revision, through: through - 1, events },
                };
            }
        }
        Answer::Changes { revision, through: revision.max(after), events }
    }
}

pub(crate) fn check_key(key: &[u8]) -> Result<(), Rejected> {
    match key.len() {
        1..=MAX_KEY_BYTES => Ok(()),
        _ => Err(Rejected::KeySize { max_bytes: MAX_KEY_BYTES as u64 }),
    }
}

pub(crate) fn check_value(size_bytes: usize) -> Result<(), Rejected> {
    match size_bytes {
        ..=MAX_VALUE_BYTES => Ok(()),
        _ => Err(Rejected::ValueSize { max_bytes: MAX_VALUE_BYTES as u64 }),
    }
}
