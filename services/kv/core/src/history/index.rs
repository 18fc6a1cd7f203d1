//! Indexes of the history by key, for reads at old revisions.
//!
//! An index covers a *segment* of full chunks: 1, 16 or 256 of them, aligned to their number. The events
//! after any revision are therefore some tens of segments, and a few hundred events at either end.
//!
//! Puts maintain no index. One is built when it is first needed, and is kept with the last chunk of
//! its segment, so all copies of the store share it and a compaction frees it.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use once_cell::race::OnceBox;

use super::{Chunk, History};
use crate::message::{Event, Record, Revision, Span};
use crate::mvcc::Error;
use crate::reads::Budget;

/// The lengths of segments in chunks, rising.
const SEGMENT_CHUNKS: [usize; 3] = [1, 16, 256];
const LARGEST: usize = SEGMENT_CHUNKS.len() - 1;

/// The indexes of the segments that end with one chunk.
#[derive(Debug, Default)]
pub(super) struct Indexes {
    by_length: [OnceBox<Index>; SEGMENT_CHUNKS.len()],
    /// The index of the chunk's last revision alone. Only that one can have many events.
    last_revision: OnceBox<Index>,
}

/// A chunk is cloned only to be changed.
impl Clone for Indexes {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// The first event of each key in a segment. Each list is in the order of the keys.
#[derive(Debug, Default)]
struct Index {
    /// The keys that existed before the segment.
    replaced: Vec<Position>,
    /// The keys that existed before the segment, but not after it.
    deleted: Vec<Position>,
    /// The keys that existed after the segment, but not before it.
    created: Vec<Position>,
}

/// The place of an event, counted from the first chunk of its segment.
#[derive(Clone, Copy, Debug)]
struct Position {
    chunk: u32,
    event: u32,
}

/// Consecutive events with their index.
#[derive(Clone, Copy)]
pub(crate) struct Segment<'a> {
    history: &'a History,
    first_chunk: usize,
    index: &'a Index,
}

/// All events after a revision, in no particular order.
#[derive(Default)]
pub(crate) struct Changes<'a> {
    pub(crate) segments: Vec<Segment<'a>>,
    /// The events that are in none of the segments.
    pub(crate) unindexed: Vec<&'a [Event]>,
}

impl History {
    /// The events after `revision`, without any index.
    pub(crate) fn unindexed_changes(&self, revision: Revision) -> Changes<'_> {
        let chunks = self.chunks.range(self.chunk_after(revision)..);
        let unindexed = chunks.map(|chunk| &chunk.events[chunk.events_up_to(revision)..]).collect();
        Changes { segments: Vec::new(), unindexed }
    }

    /// The events after `revision`. Charges `budget` for the events of the indexes that it builds.
    pub(crate) fn changes(
        &self,
        revision: Revision,
        budget: &mut Budget,
    ) -> Result<Changes<'_>, Error> {
        let first = self.chunk_after(revision);
        let newest = self.chunks.len() - 1;
        if first >= newest {
            return Ok(self.unindexed_changes(revision));
        }

        // The first chunk is never part of a longer segment. A compaction may have shortened it in
        // only some of the copies that share the later chunks.
        let chunk = &self.chunks[first];
        let last_revision = chunk.events.last().map_or(0, Event::revision);
        let split = chunk.events.partition_point(|event| event.revision() < last_revision);
        let head = &chunk.events[chunk.events_up_to(revision)..split];
        let tail = self.segment(&chunk.indexes.0.last_revision, first, 1, split, budget)?;
        let unindexed = alloc::vec![head, &self.chunks[newest].events[..]];
        let mut changes = Changes { segments: alloc::vec![tail], unindexed };

        let mut next = first + 1;
        while next < newest {
            let level = (0..=LARGEST).rfind(|level| self.starts_segment(next, *level));
            let level = level.expect("every full chunk is a segment");
            changes.segments.push(self.whole_segment(next, level, budget)?);
            next += SEGMENT_CHUNKS[level];
        }
        Ok(changes)
    }

    /// Builds the missing indexes of the longest segments.
    pub(crate) fn build_large_indexes(&self) {
        for first in (1..self.chunks.len()).filter(|first| self.starts_segment(*first, LARGEST)) {
            self.whole_segment(first, LARGEST, &mut Budget(usize::MAX))
                .expect("no budget is larger");
        }
    }

    /// Whether a segment of this level starts at the chunk `first`, and ends before the newest one.
    fn starts_segment(&self, first: usize, level: usize) -> bool {
        let length = SEGMENT_CHUNKS[level];
        (self.first_number.0 + first).is_multiple_of(length) && first + length < self.chunks.len()
    }

    fn whole_segment(
        &self,
        first: usize,
        level: usize,
        budget: &mut Budget,
    ) -> Result<Segment<'_>, Error> {
        let length = SEGMENT_CHUNKS[level];
        let kept = &self.chunks[first + length - 1].indexes.0.by_length[level];
        self.segment(kept, first, length, 0, budget)
    }

    /// The segment of `length` chunks from `first_chunk` on, without its first `skipped` events.
    fn segment<'a>(
        &'a self,
        kept: &'a OnceBox<Index>,
        first_chunk: usize,
        length: usize,
        skipped: usize,
        budget: &mut Budget,
    ) -> Result<Segment<'a>, Error> {
        let chunks = self.chunks.range(first_chunk..first_chunk + length);
        if kept.get().is_none() {
            budget
                .spend(chunks.clone().map(|chunk| chunk.events.len()).sum::<usize>() - skipped)?;
        }
        let index = kept.get_or_init(|| Box::new(Index::of(chunks, skipped)));
        Ok(Segment { history: self, first_chunk, index })
    }
}

impl Chunk {
    fn events_up_to(&self, revision: Revision) -> usize {
        self.events.partition_point(|event| event.revision() <= revision)
    }
}

impl Index {
    fn of<'a>(chunks: impl Iterator<Item = &'a Arc<Chunk>>, skipped: usize) -> Self {
        let events = chunks.zip(0..).flat_map(|(events, chunk)| {
            let positions = (0..).map(move |event| Position { chunk, event });
            events.events.iter().zip(positions)
        });
        let keyed =
            events.skip(skipped).map(|(event, position)| (&event.key()[..], position, event));
        let mut sorted = Vec::from_iter(keyed);
        // The sort is stable, so the events of one key stay in their order.
        sorted.sort_by_key(|(key, ..)| *key);

        let mut index = Self::default();
        for of_key in sorted.chunk_by(|(key, ..), (next_key, ..)| key == next_key) {
            let (_, position, first) = of_key[0];
            let (.., last) = of_key[of_key.len() - 1];
            let existed = first.prev_record().is_some();
            if existed {
                index.replaced.push(position);
            }
            match (existed, last.now_record().is_some()) {
                (true, false) => index.deleted.push(position),
                (false, true) => index.created.push(position),
                (true, true) | (false, false) => {}
            }
        }
        for list in [&mut index.replaced, &mut index.deleted, &mut index.created] {
            list.shrink_to_fit();
        }
        index
    }
}

impl<'a> Segment<'a> {
    /// The records of `keys` that were current before the segment and not after it, in order.
    pub(crate) fn replaced(self, keys: &Span) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        let positions = self.within(&self.index.replaced, keys).iter();
        positions.filter_map(move |position| self.event(*position).prev_record())
    }

    /// The number by which the segment has increased the existing keys among `keys`.
    pub(crate) fn growth(self, keys: &Span) -> isize {
        let count = |list: &'a [Position]| self.within(list, keys).len().cast_signed();
        count(&self.index.created) - count(&self.index.deleted)
    }

    /// The part of a sorted list that concerns `keys`.
    fn within(self, list: &'a [Position], keys: &Span) -> &'a [Position] {
        let key = |position: &Position| self.event(*position).key();
        let rest = &list[list.partition_point(|position| key(position) < keys.start())..];
        &rest[..rest.partition_point(|position| keys.contains(key(position)))]
    }

    fn event(self, Position { chunk, event }: Position) -> &'a Event {
        &self.history.chunks[self.first_chunk + chunk as usize].events[event as usize]
    }
}
