//! Reads a snapshot of format 2 or 3, and refuses whatever a correct store could not have written.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use synod_codec::decode;
use synod_codec::frame::{self, Frame};
use synod_consensus::RestoreError;
use synod_engine::Without;

use super::events::{self, Saved};
use super::{
    CLUSTER, FORMAT, HEADER, HISTORY, KEPT_LEASES, KEYS, LEASES, MAX_FRAME_BYTES, NAME, SESSIONS,
    STAGED_KEYS, STAGED_LEASES, Summary, TRAILER, Trailer,
};
use crate::history::History;
use crate::import::Staged;
use crate::key::Key;
use crate::keys::{Keys, check_key, check_value};
use crate::leases::Lease;
use crate::limits::{HISTORY_LIMIT_RANGE, MAX_COUNTER, MAX_SESSIONS, MAX_TXN_ACTIONS};
use crate::message::{Entry, Event, Record, Revision, SessionId};
use crate::mvcc::{KeyValue, LeaseId, NO_LEASE};
use crate::sessions::{Session, Sessions};
use crate::store::Store;

/// The format of stores below the feature level of leases. It has no leases and no trailer, and the
/// cluster's state is optional.
const OLD_FORMAT: u8 = 2;

/// The store that `pieces` describe.
pub(crate) fn read(
    rules: Without,
    pieces: impl Iterator<Item = Bytes>,
) -> Result<Store, RestoreError> {
    let mut buffer = BytesMut::new();
    let mut restoring = None;
    for piece in pieces {
        buffer.extend_from_slice(&piece);
        while let Some(frame) = next_frame(&mut buffer)? {
            match &mut restoring {
                None => restoring = Some(Restoring::new(rules, &frame)?),
                Some(restoring) => restoring.take(&frame)?,
            }
        }
    }
    if !buffer.is_empty() {
        return Err(refuse("it ends in the middle of a frame"));
    }
    restoring.ok_or_else(|| refuse("it is empty"))?.finish()
}

fn next_frame(buffer: &mut BytesMut) -> Result<Option<Frame>, RestoreError> {
    frame::read(buffer, MAX_FRAME_BYTES).map_err(|error| refuse(error.to_string()))
}

fn decoded<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RestoreError> {
    decode(bytes).map_err(|error| refuse(error.to_string()))
}

/// A partly restored store, with the counts from the snapshot's header.
struct Restoring {
    format: u8,
    summary: Summary,
    /// The kind of the last frame: kinds come in order.
    kind: u8,
    has_cluster: bool,
    store: Store,
    /// The keys and leases of an unfinished import.
    staged: Keys,
    history: Vec<Vec<Event>>,
    /// The newest record of each key in the history so far. Later events share it.
    latest: BTreeMap<Bytes, Arc<Record>>,
}

impl Restoring {
    fn new(rules: Without, frame: &Frame) -> Result<Self, RestoreError> {
        let (format, body) = match (frame.kind, frame.payload.strip_prefix(NAME)) {
            (HEADER, Some([format @ (OLD_FORMAT | FORMAT), body @ ..])) => (*format, body),
            (HEADER, Some([format, ..])) => {
                return Err(refuse(alloc::format!(
                    "it has format {format}; this version reads formats {OLD_FORMAT} and {FORMAT}"
                )));
            }
            _ => return Err(refuse("it does not begin with the header of a synod-kv snapshot")),
        };
        let summary: Summary = decoded(body)?;
        let max_keys = summary.revision.saturating_mul(MAX_TXN_ACTIONS as u64);
        if summary.sessions > MAX_SESSIONS as u64
            || format == OLD_FORMAT && summary.keys > max_keys
            || summary.compacted > summary.revision
            || summary.revision.max(summary.clock_ms) > MAX_COUNTER
        {
            return Err(refuse("its header counts more than a store can hold"));
        }
        let (keys, sessions) = (Keys::default(), Sessions::default());
        let mut store = Store { rules, keys, sessions, cluster: Arc::default() };
        store.sessions.set_clock_ms(summary.clock_ms);
        store.keys.revision = summary.revision;
        let (history, latest) = (Vec::new(), BTreeMap::new());
        // The import's revision comes last, and its keys are checked against it there.
        let staged = Keys { revision: MAX_COUNTER, ..Keys::default() };
        Ok(Self {
            format,
            summary,
            kind: HEADER,
            has_cluster: false,
            store,
            staged,
            history,
            latest,
        })
    }

    fn take(&mut self, frame: &Frame) -> Result<(), RestoreError> {
        let section = if frame.kind == KEPT_LEASES { LEASES } else { frame.kind };
        let is_repeated = section == self.kind && matches!(section, CLUSTER | TRAILER);
        if section < self.kind || is_repeated {
            return Err(refuse("its frames are out of order"));
        }
        self.kind = section;
        self.has_cluster |= frame.kind == CLUSTER;

        let (payload, keys) = (&frame.payload, &mut self.store.keys);
        match (frame.kind, self.format) {
            (SESSIONS, _) => decoded::<Vec<_>>(payload)?
                .into_iter()
                .try_for_each(|(id, session)| self.take_session(id, session)),
            (KEYS, OLD_FORMAT) => decoded::<Vec<_>>(payload)?
                .into_iter()
                .try_for_each(|(key, entry)| take_old_key(keys, key, entry)),
            (KEYS, _) => take_keys(keys, decoded(payload)?),
            (HISTORY, OLD_FORMAT) => self.take_old_history(&decoded::<Vec<_>>(payload)?),
            (HISTORY, _) => self.take_history(decoded(payload)?),
            (CLUSTER, _) => decoded(payload).map(|cluster| self.store.cluster = cluster),
            (LEASES | KEPT_LEASES, FORMAT) => take_leases(keys, frame),
            (STAGED_KEYS, FORMAT) => take_keys(&mut self.staged, decoded(payload)?),
            (STAGED_LEASES, FORMAT) => take_leases(&mut self.staged, frame),
            (TRAILER, FORMAT) => self.take_trailer(decoded(payload)?),
            (kind, _) => Err(refuse(alloc::format!("it has a frame of the unknown kind {kind}"))),
        }
    }

    fn take_session(&mut self, id: SessionId, session: Session) -> Result<(), RestoreError> {
        let sessions = &mut self.store.sessions;
        let in_order = sessions.iter().next_back().is_none_or(|(last, _)| last < id);
        if !in_order || !session.is_possible(sessions.clock_ms(), self.summary.revision) {
            return Err(refuse(alloc::format!("session {} is impossible", id.0)));
        }
        sessions.insert(id, session);
        Ok(())
    }

    fn take_trailer(&mut self, trailer: Trailer) -> Result<(), RestoreError> {
        let (keys, mut staged) = (&mut self.store.keys, core::mem::take(&mut self.staged));
        staged.revision = trailer.staged.map_or(0, |(_, revision)| revision);
        let counts = [keys.leases.table.len(), staged.records.len(), staged.leases.table.len()];
        let max_history_bytes = trailer.settings.max_history_bytes;
        let is_possible = counts == trailer.counts
            && keys.leases.are_possible()
            && staged.leases.are_possible()
            && staged.revision <= MAX_COUNTER
            && staged.records.iter().all(|(_, record)| record.is_possible(staged.revision))
            && trailer.requested_compaction <= Some(keys.revision)
            && max_history_bytes.is_none_or(|max| HISTORY_LIMIT_RANGE.contains(&max));
        if !is_possible {
            return Err(refuse("its leases, its settings or its import are impossible"));
        }
        keys.settings = trailer.settings;
        keys.requested_compaction = trailer.requested_compaction;
        keys.leases.fence = trailer.fence;
        keys.staged = trailer.staged.map(|(id, _)| Arc::new(Staged { id, keys: staged }));
        keys.finished_import = trailer.finished_import;
        Ok(())
    }

    fn take_history(&mut self, saved: Vec<Saved>) -> Result<(), RestoreError> {
        let restore = |saved| events::restore(saved, &self.store.keys, &mut self.latest);
        let events: Option<Vec<_>> = saved.into_iter().map(restore).collect();
        let mut events = events.ok_or_else(|| refuse("an event of its history is impossible"))?;
        let first = events.first().map(Event::revision);
        match self.history.last_mut() {
            // A revision lies within one chunk, so this frame continues the previous one.
            Some(chunk) if chunk.last().map(Event::revision) == first => chunk.append(&mut events),
            Some(_) | None => self.history.push(events),
        }
        Ok(())
    }

    fn take_old_history(&mut self, events: &[Event]) -> Result<(), RestoreError> {
        let mut chunk = Vec::with_capacity(events.len());
        for event in events {
            let (key, revision) = (event.key(), self.summary.revision);
            let records = [event.now_record(), event.prev().and(event.prev_record())];
            let possible = records.into_iter().flatten().all(|record| is_old(record, revision));
            if !possible || check_key(key).is_err() {
                return Err(refuse(alloc::format!(
                    "what happened to the key {key:?} is impossible"
                )));
            }
            let event =
                event.sharing(self.store.keys.records.get(&key.into()), self.latest.get(key));
            match event.now_record() {
                Some(now) => self.latest.insert(key.clone(), now.clone()),
                None => self.latest.remove(key),
            };
            chunk.push(event);
        }
        self.history.push(chunk);
        Ok(())
    }

    fn finish(mut self) -> Result<Store, RestoreError> {
        let counted = (self.store.sessions() as u64, self.store.keys() as u64);
        if counted != (self.summary.sessions, self.summary.keys) {
            return Err(refuse(alloc::format!(
                "it has {} sessions and {} keys where its header says {} and {}",
                counted.0,
                counted.1,
                self.summary.sessions,
                self.summary.keys
            )));
        }
        let is_current = self.format == FORMAT;
        if is_current && !(self.has_cluster && self.kind == TRAILER) {
            return Err(refuse("it lacks its last frames"));
        }
        let history = History::of_chunks(self.summary.compacted, self.history);
        let max_bytes = self.store.keys.max_history_bytes();
        if !history.is_possible(self.summary.revision, max_bytes, is_current) {
            return Err(refuse("its history has gaps or does not end where the keys do"));
        }
        self.store.keys.history = history;
        Ok(self.store)
    }
}

fn take_keys(keys: &mut Keys, batch: Vec<KeyValue>) -> Result<(), RestoreError> {
    batch.into_iter().try_for_each(|key| {
        let is_possible = key.record.is_possible(keys.revision);
        take_record(keys, &key.record, is_possible)
    })
}

fn take_old_key(keys: &mut Keys, key: Bytes, entry: Entry) -> Result<(), RestoreError> {
    let record = Record { key, entry, lease: NO_LEASE };
    let is_possible = is_old(&record, keys.revision);
    take_record(keys, &Arc::new(record), is_possible)
}

fn take_record(
    keys: &mut Keys,
    record: &Arc<Record>,
    is_possible: bool,
) -> Result<(), RestoreError> {
    let in_order = keys.records.last().is_none_or(|last| *last < Key::from(&record.key));
    if !in_order || !is_possible {
        return Err(refuse(alloc::format!("the key {:?} is impossible", record.key)));
    }
    keys.insert(record);
    Ok(())
}

fn take_leases(keys: &mut Keys, frame: &Frame) -> Result<(), RestoreError> {
    for (id, lease) in decoded::<Vec<(LeaseId, Lease)>>(&frame.payload)? {
        keys.leases.table.insert(id, Lease { is_kept_alive: frame.kind == KEPT_LEASES, ..lease });
    }
    Ok(())
}

/// Whether a store at `revision` that writes format 2 could hold `record`.
fn is_old(record: &Record, revision: Revision) -> bool {
    record.is_possible(revision)
        && check_key(&record.key).is_ok()
        && check_value(record.entry.value.len()).is_ok()
}

fn refuse(why: impl Into<String>) -> RestoreError {
    RestoreError(why.into())
}
