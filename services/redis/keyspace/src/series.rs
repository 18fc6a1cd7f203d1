//! Values in the order of their stream ids, packed into blocks. A stream keeps its entries and its
//! pending entries in this form, which exists only in memory.
//!
//! A block starts with the field names of its first entry. Entries with the same names store only
//! their values. Each record is independent of its neighbours, so it is inserted or removed in place:
//!
//! ```text
//! milliseconds after the base | sequence | 2 * length + 1 if it shares the names | payload
//! ```

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use crate::effect::{read_bytes, read_number, write_number};
use crate::entry::allocated;
use crate::sequence::Sequence;
use crate::stream::StreamId;

/// A lookup reads half of a block, and a change moves half of it. Only a single record may be larger.
const MAX_RECORDS: usize = 64;
const MAX_BLOCK_BYTES: usize = 4096;

/// A value in a block.
#[derive(Clone, Copy)]
pub(crate) struct Stored<'a> {
    /// The field names that alternate with the strings of `payload`. Empty if `payload` is all.
    names: &'a [u8],
    pub(crate) payload: &'a [u8],
}

/// Takes a string together with its length.
fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let start = *rest;
    read_bytes(rest)?;
    Some(&start[..start.len() - rest.len()])
}

/// The names and the values of an entry. `None` if it is too large to share a block, or no entry.
fn separate(mut entry: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let size = Some(entry.len()).filter(|size| *size <= MAX_BLOCK_BYTES)?;
    let (mut names, mut values) = (Vec::with_capacity(size), Vec::with_capacity(size));
    while !entry.is_empty() {
        names.extend_from_slice(take_string(&mut entry)?);
        values.extend_from_slice(take_string(&mut entry)?);
    }
    Some((names, values))
}

impl<'a> Stored<'a> {
    /// The fields and values of an entry, in turn.
    pub(crate) fn strings(mut self) -> impl Iterator<Item = &'a [u8]> {
        let mut is_name = false;
        std::iter::from_fn(move || {
            is_name = !is_name && !self.names.is_empty();
            read_bytes(if is_name { &mut self.names } else { &mut self.payload })
        })
    }

    /// Appends the value as it was inserted.
    pub(crate) fn write(mut self, out: &mut Vec<u8>) {
        while let Some(name) = take_string(&mut self.names) {
            out.extend_from_slice(name);
            out.extend_from_slice(take_string(&mut self.payload).unwrap_or_default());
        }
        out.extend_from_slice(self.payload);
    }

    pub(crate) fn to_vec(self) -> Vec<u8> {
        let mut value = Vec::with_capacity(self.names.len() + self.payload.len());
        self.write(&mut value);
        value
    }
}

struct Block {
    /// Bounds of the ids. Removals leave them as they are.
    base: StreamId,
    last: StreamId,
    bytes: Vec<u8>,
    names_bytes: u32,
    count: u32,
}

/// The records of a block.
#[derive(Clone)]
struct Records<'a> {
    base: StreamId,
    names: &'a [u8],
    rest: &'a [u8],
}

impl<'a> Iterator for Records<'a> {
    type Item = (StreamId, Stored<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let later_ms = read_number(&mut self.rest)?;
        let sequence = StreamId::from(read_number(&mut self.rest)?);
        let id = match later_ms {
            0 => self.base + sequence,
            _ => ((self.base >> 64) + StreamId::from(later_ms)) << 64 | sequence,
        };
        let size = read_number(&mut self.rest)? as usize;
        let names = if size % 2 == 1 { self.names } else { &[] };
        Some((id, Stored { names, payload: self.rest.split_off(..size / 2)? }))
    }
}

impl Records<'_> {
    /// Skips the records whose ids `is_skipped` accepts. Returns the number of bytes that remain.
    #[inline]
    fn skip_ids(&mut self, is_skipped: impl Fn(StreamId) -> bool) -> usize {
        loop {
            let rest = self.rest;
            if !matches!(self.next(), Some((id, _)) if is_skipped(id)) {
                self.rest = rest;
                return rest.len();
            }
        }
    }
}

/// Records can be read only from the front, so the first step from the back reads all of them.
struct BothEnds<'a>(Records<'a>, VecDeque<(StreamId, Stored<'a>)>);

impl<'a> Iterator for BothEnds<'a> {
    type Item = (StreamId, Stored<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().or_else(|| self.1.pop_front())
    }
}

impl DoubleEndedIterator for BothEnds<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if !self.0.rest.is_empty() {
            self.1.reserve(MAX_RECORDS);
            self.1.extend(&mut self.0);
        }
        self.1.pop_back()
    }
}

impl Block {
    fn new(id: StreamId, value: &[u8], is_entry: bool) -> Self {
        let names = is_entry.then(|| separate(value)).flatten().unwrap_or_default().0;
        let names_bytes = names.len() as u32;
        let mut block = Self { base: id, last: id, bytes: names, names_bytes, count: 0 };
        assert!(block.put(id, value), "an empty block takes any record");
        block
    }

    /// The leaves of the sequence are half full after insertions in order.
    fn memory(&self) -> usize {
        2 * size_of::<Self>() + allocated(self.bytes.capacity())
    }

    fn records(&self) -> Records<'_> {
        let (names, rest) = self.bytes.split_at(self.names_bytes as usize);
        Records { base: self.base, names, rest }
    }

    /// The bytes of the record `id`, or else the empty range where it belongs.
    fn span(&self, id: StreamId) -> Range<usize> {
        let (mut records, end) = (self.records(), self.bytes.len());
        if id > self.last {
            return end..end;
        }
        let start = end - records.skip_ids(|other| other < id);
        start..end - records.skip_ids(|other| other == id)
    }

    fn records_between(&self, first: StreamId, last: StreamId) -> BothEnds<'_> {
        let mut records = self.records();
        let size = records.skip_ids(|id| id < first);
        if last < self.last {
            records.rest = &records.rest[..size - records.clone().skip_ids(|id| id <= last)];
        }
        BothEnds(records, VecDeque::new())
    }

    /// Writes a record whose id is not below the base. Returns false if the block has no room.
    fn put(&mut self, id: StreamId, value: &[u8]) -> bool {
        let names = self.records().names;
        let parts = (!names.is_empty()).then(|| separate(value)).flatten();
        let values = parts.filter(|(own, _)| own == names).map(|(_, values)| values);
        let payload = values.as_deref().unwrap_or(value);

        let later_ms = ((id >> 64) - (self.base >> 64)) as u64;
        let mut head = Vec::with_capacity(32);
        write_number(later_ms, &mut head);
        write_number(if later_ms == 0 { id - self.base } else { id } as u64, &mut head);
        write_number(2 * payload.len() as u64 + u64::from(values.is_some()), &mut head);

        let span = self.span(id);
        let count = self.count + u32::from(span.is_empty());
        let size = self.bytes.len() - span.len() + head.len() + payload.len();
        if count > 1 && (count as usize > MAX_RECORDS || size - names.len() > MAX_BLOCK_BYTES) {
            return false;
        }

        // Doubling would leave a quarter of each block unused.
        self.bytes.reserve_exact(allocated(size).saturating_sub(self.bytes.len()));
        let tail = self.bytes.split_off(span.end);
        self.bytes.truncate(span.start);
        for part in [&head[..], payload, &tail] {
            self.bytes.extend_from_slice(part);
        }
        (self.count, self.last) = (count, self.last.max(id));
        true
    }

    fn remove(&mut self, id: StreamId) {
        let span = self.span(id);
        self.count -= u32::from(!span.is_empty());
        self.bytes.drain(span);
    }

    /// Takes the records from `first` on.
    fn split_off(&mut self, first: StreamId) -> Vec<(StreamId, Vec<u8>)> {
        let taken = self.records().filter(|(id, _)| *id >= first);
        let taken = Vec::from_iter(taken.map(|(id, value)| (id, value.to_vec())));
        self.bytes.truncate(self.span(first).start);
        self.count -= taken.len() as u32;
        self.last = self.last.min(first.saturating_sub(1));
        taken
    }

    fn is_half_empty(&self) -> bool {
        (self.count as usize) < MAX_RECORDS / 2 && self.bytes.len() < MAX_BLOCK_BYTES / 2
    }
}

/// No block is empty, and the bounds of the blocks do not overlap.
#[derive(Default)]
pub(crate) struct Series {
    blocks: Sequence<Block>,
    len: usize,
    bytes: usize,
}

impl Series {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The memory of the blocks.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of blocks that begin at or before `id`.
    fn begun(&self, id: StreamId) -> usize {
        self.blocks.partition_point(&|block| block.base <= id)
    }

    pub(crate) fn get(&self, id: StreamId) -> Option<Stored<'_>> {
        let block = self.blocks.get(self.begun(id).checked_sub(1)?);
        let mut records = (id <= block.last).then(|| block.records())?;
        records.skip_ids(|other| other < id);
        records.next().filter(|(found, _)| *found == id).map(|(_, value)| value)
    }

    pub(crate) fn range(
        &self,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = (StreamId, Stored<'_>)> {
        let (first, last) = ids.into_inner();
        (self.blocks.partition_point(&|block| block.last < first)..self.begun(last))
            .flat_map(move |position| self.blocks.get(position).records_between(first, last))
    }

    /// Writes a record. With `is_entry`, the value consists of fields, whose names are shared.
    pub(crate) fn insert(&mut self, id: StreamId, value: &[u8], is_entry: bool) {
        let mut moved = Vec::new();
        if let Some(position) = self.begun(id).checked_sub(1) {
            if self.change(position, |block| block.put(id, value)) {
                return;
            } else if id <= self.blocks.get(position).last {
                moved = self.change(position, |block| block.split_off(id));
            }
        }

        // The record starts a block. Insertions in descending order would make one block each, unless
        // the new block takes over the records of the next.
        let mut position = self.begun(id);
        if moved.is_empty()
            && position < self.blocks.len()
            && self.blocks.get(position).is_half_empty()
        {
            moved = self.change(position, |block| block.split_off(id));
        }
        let mut block = Block::new(id, value, is_entry);
        for (id, value) in moved.into_iter().filter(|(other, _)| *other != id) {
            if !block.put(id, &value) {
                self.add(position, std::mem::replace(&mut block, Block::new(id, &value, is_entry)));
                position += 1;
            }
        }
        self.add(position, block);
    }

    pub(crate) fn remove(&mut self, id: StreamId) {
        if let Some(position) = self.begun(id).checked_sub(1) {
            self.change(position, |block| block.remove(id));
        }
    }

    /// Frees the last block.
    pub(crate) fn discard_block(&mut self) {
        self.change(self.blocks.len() - 1, |block| block.count = 0);
    }

    fn add(&mut self, position: usize, block: Block) {
        self.len += block.count as usize;
        self.bytes += block.memory();
        self.blocks.insert(position, block);
    }

    fn change<R>(&mut self, position: usize, change: impl FnOnce(&mut Block) -> R) -> R {
        let block = self.blocks.get_mut(position);
        self.len -= block.count as usize;
        self.bytes -= block.memory();
        let result = change(block);

        if block.count == 0 {
            self.blocks.remove(position);
        } else {
            if block.bytes.len() < block.bytes.capacity() / 2 {
                block.bytes.shrink_to_fit();
            }
            self.len += block.count as usize;
            self.bytes += block.memory();
        }
        result
    }
}
