//! The events of recent writes, in order, for watches.
//!
//! The history is replicated state: after the same commands, all nodes retain the same events, and
//! snapshots include them. An interrupted watch can therefore resume at any node from its last
//! revision. It receives every later event once and in order, or learns that they are *compacted*.
//!
//! Events are stored in chunks. A full chunk is immutable, so a copy of the history shares all but
//! the last. The oldest chunk is dropped when the byte limit is exceeded.
//!
//! Next: `index`, which finds the events of some keys among those of all others.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::limits::{HISTORY_CHUNK_BYTES, HISTORY_CHUNK_EVENTS};
use crate::message::{Event, Revision};
use index::Indexes;

mod index;

pub(crate) use index::{Changes, Segment};

/// The events after revision `compacted`, by rising revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct History {
    compacted: Revision,
    /// All chunks are full except the oldest and the newest, which always exists.
    chunks: VecDeque<Arc<Chunk>>,
    bytes: usize,
    /// The number of chunks that were dropped before the oldest one.
    first_number: Local<usize>,
    /// The chunks that the current command has dropped by the byte limit. Watchers may not have seen
    /// them yet.
    dropped: Local<Vec<Arc<Chunk>>>,
}

/// A value that is local to a node, so that it never makes two histories differ.
#[derive(Clone, Debug, Default)]
struct Local<T>(T);

impl<T> PartialEq for Local<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Local<T> {}

/// Events of whole revisions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Chunk {
    events: Vec<Event>,
    bytes: usize,
    indexes: Local<Indexes>,
}

impl Default for History {
    fn default() -> Self {
        Self::of_chunks(0, Vec::new())
    }
}

impl History {
    /// The last compacted revision. All later events are retained.
    pub(crate) fn compacted(&self) -> Revision {
        self.compacted
    }

    /// The size of the events, as counted for the limit.
    pub(crate) fn size_bytes(&self) -> usize {
        self.bytes
    }

    /// Upper bound on the number of events.
    pub(crate) fn max_events(&self) -> usize {
        self.bytes / Event::OVERHEAD_BYTES
    }

    /// The last revision in the newest chunk, which holds all events of an incomplete revision.
    pub(crate) fn open_revision(&self) -> Option<Revision> {
        self.chunks.back()?.events.last().map(Event::revision)
    }

    pub(crate) fn compact(&mut self, revision: Revision) {
        self.compacted = self.compacted.max(revision);
        let is_old = |event: &Event| event.revision() <= revision;
        while let Some(oldest) =
            self.chunks.pop_front_if(|chunk| chunk.events.first().is_some_and(is_old))
        {
            self.bytes -= oldest.bytes;
            let kept = &oldest.events[oldest.events.partition_point(is_old)..];
            if kept.is_empty() {
                self.first_number.0 += 1;
            } else {
                let chunk = Chunk::of(kept.to_vec());
                self.bytes += chunk.bytes;
                self.chunks.push_front(Arc::new(chunk));
            }
        }
        // A shortened chunk may accept events again. A restored history must agree on that.
        self.chunks.pop_back_if(|newest| newest.events.is_empty());
        self.open_chunk();
    }

    /// Adds an event of the newest revision.
    pub(crate) fn push(&mut self, event: Event) {
        self.bytes += event.size_bytes();
        let chunk = self.newest();
        chunk.bytes += event.size_bytes();
        chunk.events.push(event);
    }

    /// Adds many events of the newest revision.
    pub(crate) fn extend(&mut self, events: impl Iterator<Item = Event>) {
        let chunk = self.newest();
        let mut added_bytes = 0;
        chunk.events.extend(events.inspect(|event| added_bytes += event.size_bytes()));
        chunk.bytes += added_bytes;
        self.bytes += added_bytes;
    }

    /// Completes the newest revision, and drops old chunks beyond the byte limit.
    pub(crate) fn complete(&mut self, max_bytes: usize) {
        self.open_chunk();
        while self.bytes > max_bytes
            && self.chunks.len() > 1
            && let Some(oldest) = self.chunks.pop_front()
        {
            self.bytes -= oldest.bytes;
            self.compacted = oldest.events.last().map_or(self.compacted, Event::revision);
            self.first_number.0 += 1;
            self.dropped.0.push(oldest);
        }
    }

    pub(crate) fn take_dropped(&mut self) -> Vec<Event> {
        let chunks = self.dropped.0.drain(..);
        chunks.flat_map(|chunk| Arc::unwrap_or_clone(chunk).events).collect()
    }

    pub(crate) fn forget_dropped(&mut self) {
        self.dropped.0.clear();
    }

    /// Removes the events of the incomplete `revision`, newest first.
    pub(crate) fn take_back(&mut self, revision: Revision) -> impl Iterator<Item = Event> {
        core::iter::from_fn(move || {
            let chunk = self.newest();
            let event = chunk.events.pop_if(|event| event.revision() == revision)?;
            chunk.bytes -= event.size_bytes();
            self.bytes -= event.size_bytes();
            Some(event)
        })
    }

    /// The events after `revision`, in order; some are missing if that is compacted.
    pub(crate) fn after(&self, revision: Revision) -> impl Iterator<Item = &Event> {
        let rest = self.chunks.range(self.chunk_after(revision)..).flat_map(|chunk| &chunk.events);
        rest.skip_while(move |event| event.revision() <= revision)
    }

    /// The position of the first chunk that does not end by `revision`.
    fn chunk_after(&self, revision: Revision) -> usize {
        self.chunks.partition_point(|chunk| {
            chunk.events.last().is_some_and(|last| last.revision() <= revision)
        })
    }

    /// The events in their chunks, oldest first.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = &[Event]> {
        self.chunks.iter().map(|chunk| &chunk.events[..]).filter(|events| !events.is_empty())
    }

    /// Rebuilds the history from a snapshot.
    pub(crate) fn of_chunks(compacted: Revision, chunks: Vec<Vec<Event>>) -> Self {
        let mut history = Self {
            compacted,
            chunks: VecDeque::new(),
            bytes: 0,
            first_number: Local(0),
            dropped: Local::default(),
        };
        for events in chunks {
            let chunk = Chunk::of(events);
            history.bytes += chunk.bytes;
            history.chunks.push_back(Arc::new(chunk));
        }
        history.open_chunk();
        history
    }

    /// Whether a store at `revision` could have this history. In an `upgraded` store, revision 1 may
    /// have no event, and compaction may have shortened the oldest chunk.
    pub(crate) fn is_possible(&self, revision: Revision, max_bytes: usize, upgraded: bool) -> bool {
        let mut last = self.compacted.max(revision.min(upgraded.into()));
        let events = self.chunks.iter().flat_map(|chunk| &chunk.events);
        let without_gaps = events.map(Event::revision).all(|revision| {
            let follows = revision == last || revision == last + 1;
            last = revision;
            follows && revision > self.compacted
        });
        let mut inner = self.chunks.iter().skip(upgraded.into()).rev().skip(1);
        let full_but_the_newest = inner.all(|chunk| chunk.is_full());
        let bounded = self.bytes <= max_bytes || self.chunks.len() <= 2;
        without_gaps && last == revision && full_but_the_newest && bounded
    }

    /// Starts a new chunk unless the newest one has room.
    fn open_chunk(&mut self) {
        if self.chunks.back().is_none_or(|newest| newest.is_full()) {
            self.chunks.push_back(Arc::default());
        }
    }

    fn newest(&mut self) -> &mut Chunk {
        Arc::make_mut(self.chunks.back_mut().expect("the newest chunk is always there"))
    }
}

impl Chunk {
    fn of(events: Vec<Event>) -> Self {
        Self {
            bytes: events.iter().map(Event::size_bytes).sum(),
            events,
            indexes: Local::default(),
        }
    }

    fn is_full(&self) -> bool {
        self.events.len() >= HISTORY_CHUNK_EVENTS || self.bytes >= HISTORY_CHUNK_BYTES
    }
}
