//! The part of the stream that a replica may still need.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// Size from which a segment takes no further commit. Also the usual maximum size of a batch.
const SEGMENT_BYTES: usize = 64 << 10;

/// A queue of segments, each of which holds whole commits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Backlog {
    segments: VecDeque<Segment>,
    end: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Segment {
    start: u64,
    bytes: Vec<u8>,
}

impl Segment {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

impl Backlog {
    pub(super) fn new(offset: u64) -> Self {
        Self { segments: VecDeque::new(), end: offset }
    }

    pub(super) fn start(&self) -> u64 {
        self.segments.front().map_or(self.end, |segment| segment.start)
    }

    pub(super) fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn append(&mut self, effects: &[u8]) {
        match self.segments.back_mut() {
            Some(last) if last.bytes.len() + effects.len() <= SEGMENT_BYTES => {
                last.bytes.extend_from_slice(effects);
            }
            _ => {
                let mut bytes = Vec::with_capacity(effects.len().max(SEGMENT_BYTES));
                bytes.extend_from_slice(effects);
                self.segments.push_back(Segment { start: self.end, bytes });
            }
        }
        self.end += effects.len() as u64;
    }

    /// Advances the end past effects that no replica needs.
    pub(super) fn skip(&mut self, effects: &[u8]) {
        self.segments.clear();
        self.end += effects.len() as u64;
    }

    /// The bytes from `offset` to the end of its segment.
    pub(super) fn read(&self, offset: u64) -> &[u8] {
        assert!(offset >= self.start(), "the backlog was trimmed past a replica");
        let index = self.segments.partition_point(|segment| segment.end() <= offset);
        let segment = self.segments.get(index);
        segment.map_or(&[], |segment| &segment.bytes[(offset - segment.start) as usize..])
    }

    /// Frees the segments that end at or before `offset`.
    pub(super) fn trim(&mut self, offset: u64) {
        while self.segments.front().is_some_and(|segment| segment.end() <= offset) {
            self.segments.pop_front();
        }
    }
}
