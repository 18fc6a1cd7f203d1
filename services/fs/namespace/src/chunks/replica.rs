//! One copy of a chunk: a file that holds two states of it, by shadow paging.
//!
//! ```text
//!  | header 0 | header 1 | block 0, block 1, … | shadow of block 0, shadow of block 1, … |
//! ```
//!
//! A header has a stamp, a length, and for each block its checksum and which of its two places counts.
//! A mutation appends in place, overwrites into the other place, and replaces the other header. It never
//! touches a byte of its base, so one sync suffices and a crash needs no recovery. The file of a chunk
//! that was never overwritten ends before the shadows.

use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_codec::{decode, hash, to_vec};
use synod_engine::Without;

use crate::chunks::{BLOCK_BYTES, CHUNK_BYTES, Fault, Mutation, Rules, Stamp, Version};

/// The file of a replica: real in a server, an array in the simulator.
pub trait Medium {
    /// The size of a block. Simulations make it small.
    const BLOCK_BYTES: usize = BLOCK_BYTES as usize;
    /// Maximum number of blocks in a chunk; at least 16.
    const BLOCKS: usize = (CHUNK_BYTES / BLOCK_BYTES) as usize;

    /// Reads into `zeros`. Bytes beyond the end of the file stay zero.
    fn read(&self, offset: usize, zeros: &mut [u8]) -> Result<(), Fault>;
    /// Writes `bytes`. A crash may lose any of them, but changes no others.
    fn write(&mut self, offset: usize, bytes: &[u8]) -> Result<(), Fault>;
    /// Writes `parts` one after another, like [`write`](Self::write).
    fn write_run(&mut self, mut offset: usize, parts: &[Bytes]) -> Result<(), Fault> {
        for part in parts {
            self.write(offset, part)?;
            offset += part.len();
        }
        Ok(())
    }
    /// Makes all writes durable.
    fn sync(&mut self) -> Result<(), Fault>;
}

/// A copy of a chunk. Changing it requires exclusive access to the medium.
pub struct Replica<M> {
    medium: M,
    headers: [Header; 2],
    rules: Without,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Header {
    stamp: Stamp,
    length: usize,
    blocks: Vec<Block>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Block {
    checksum: [u8; 8],
    in_shadow: bool,
}

impl Header {
    fn to_bytes(&self) -> Vec<u8> {
        let body = to_vec(self);
        [&checksum(&body)[..], &(body.len() as u16).to_le_bytes(), &body].concat()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (expected, rest) = bytes.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let body = rest.get(..usize::from(u16::from_le_bytes(*length)))?;
        (checksum(body) == *expected).then(|| decode(body).ok())?
    }
}

fn checksum(bytes: &[u8]) -> [u8; 8] {
    hash(bytes).to_le_bytes()
}

impl<M: Medium> Replica<M> {
    /// Nine bytes for each block and room for the rest: three pages of a real file.
    const HEADER_BYTES: usize = 12 * M::BLOCKS;

    /// Reads the headers. One that is missing, torn or damaged counts as that of the empty chunk.
    pub fn open(medium: M) -> Result<Self, Fault> {
        Self::with_rules(medium, Without::default())
    }

    /// Like `open`, for simulations and tests that disable safety rules.
    pub fn with_rules(medium: M, rules: Without) -> Result<Self, Fault> {
        let mut bytes = vec![0; 2 * Self::HEADER_BYTES];
        medium.read(0, &mut bytes)?;
        let header = |side| Header::from_bytes(&bytes[side * Self::HEADER_BYTES..]);
        Ok(Self { headers: [0, 1].map(|side| header(side).unwrap_or_default()), medium, rules })
    }

    /// Makes a replica of fetched contents on an empty medium. It may take the place of one that
    /// [admits](Self::admits) the mutation for which they were fetched.
    pub fn create(medium: M, rules: Without, stamp: Stamp, contents: Bytes) -> Result<(), Fault> {
        Self { medium, headers: Default::default(), rules }.build(0, stamp, &[(0, contents)])
    }

    /// Reads from the committed state `stamp`, or a later one. Beyond its end there are zeros.
    ///
    /// # Errors
    /// [`Fault::Stale`] if it has neither, [`Fault::Damaged`] if a block fails its checksum.
    pub fn read(&self, stamp: Stamp, range: Range<u32>) -> Result<Bytes, Fault> {
        let header = match self.committed(stamp) {
            Some(header) => header,
            None if self.rules.stale_replica_is_refused() => return Err(Fault::Stale),
            None => self.by_age()[1],
        };
        let (start, end) = (range.start as usize, range.end as usize);
        if start > end || end > M::BLOCKS * M::BLOCK_BYTES {
            return Err(Fault::Invalid);
        }
        let first = start / M::BLOCK_BYTES;
        let skipped = first * M::BLOCK_BYTES;
        let mut bytes = vec![0; end.next_multiple_of(M::BLOCK_BYTES) - skipped];
        for (index, block) in (first..header.blocks.len()).zip(bytes.chunks_mut(M::BLOCK_BYTES)) {
            self.read_block(header, index, &mut block[..Self::span(header, index).len()])?;
        }
        Ok(Bytes::from(bytes).slice(start - skipped..end - skipped))
    }

    /// Refuses a mutation that is not later than both stored states.
    pub fn admits(&self, mutation: &Mutation) -> Result<(), Fault> {
        if self.by_age()[1].stamp.precedes(mutation.stamp) { Ok(()) } else { Err(Fault::Fenced) }
    }

    /// Makes the result of `mutation` durable beside its base. `edits` are its edits with their bytes.
    ///
    /// # Errors
    /// If the fault [needs a copy](Fault::needs_copy), fetch the base and try again.
    pub fn prepare(&mut self, mutation: &Mutation, edits: &[(u32, Bytes)]) -> Result<(), Fault> {
        self.admits(mutation)?;
        let side = self.headers.iter().position(|header| header.stamp == mutation.base.stamp);
        let side = side.ok_or(Fault::Stale)?;
        if mutation.verify {
            let base = &self.headers[side];
            for index in 0..base.blocks.len() {
                self.read_block(base, index, &mut vec![0; Self::span(base, index).len()])?;
            }
        }
        self.build(side, mutation.stamp, edits)
    }

    /// Whether one of the replica's two states is exactly `stamp`. The blocks are not checked.
    pub fn has(&self, stamp: Stamp) -> bool {
        self.headers.iter().any(|header| header.stamp == stamp)
    }

    /// Whether a header has been written and cannot be read: it is damaged, or was torn by a crash.
    pub fn has_broken_header(&self) -> bool {
        (0..2).any(|side| {
            let mut bytes = vec![0; Self::HEADER_BYTES];
            self.medium.read(side * Self::HEADER_BYTES, &mut bytes).is_err()
                || bytes.iter().any(|byte| *byte != 0) && Header::from_bytes(&bytes).is_none()
        })
    }

    /// The ranges of the medium that hold the state `stamp`: its header and its blocks. For fault
    /// injection.
    pub fn places(&self, stamp: Stamp) -> Vec<Range<usize>> {
        let Some(side) = self.headers.iter().position(|header| header.stamp == stamp) else {
            return Vec::new();
        };
        let header = &self.headers[side];
        let blocks = header.blocks.iter().enumerate();
        let blocks = blocks.map(|(index, block)| {
            (Self::offset_of(index, *block), Self::span(header, index).len())
        });
        let places =
            [(side * Self::HEADER_BYTES, header.to_bytes().len())].into_iter().chain(blocks);
        places.map(|(start, length)| start..start + length).collect()
    }

    /// The stamps of the replica's two states, the older first.
    pub fn stamps(&self) -> [Stamp; 2] {
        self.by_age().map(|header| header.stamp)
    }

    /// Whether the replica may be deleted, given that the master had no use for it when `horizon` was the newest
    /// version. A lease granted since may have brought it back.
    pub fn is_garbage(&self, horizon: Version) -> bool {
        self.by_age()[1].stamp.version <= horizon
    }

    fn by_age(&self) -> [&Header; 2] {
        let [one, other] = &self.headers;
        if one.stamp.precedes(other.stamp) { [one, other] } else { [other, one] }
    }

    /// The header that can serve `stamp`. The older state is committed, since the newer was built
    /// on it. The newer is known to be committed only if a reader names it.
    fn committed(&self, stamp: Stamp) -> Option<&Header> {
        let [older, newer] = self.by_age();
        if newer.stamp == stamp {
            return Some(newer);
        }
        (older.stamp == stamp || stamp.precedes(older.stamp)).then_some(older)
    }

    fn build(&mut self, side: usize, stamp: Stamp, edits: &[(u32, Bytes)]) -> Result<(), Fault> {
        let base = self.headers[side].clone();
        let length = edits.iter().map(|edit| extent(edit).end).fold(base.length, usize::max);
        if length > M::BLOCKS * M::BLOCK_BYTES {
            return Err(Fault::Invalid);
        }
        let mut next = Header { stamp, length, blocks: base.blocks.clone() };
        next.blocks.resize(length.div_ceil(M::BLOCK_BYTES), Block::default());

        // Adjacent blocks go to the medium together. Nothing below reads a place that is written.
        let mut run = Run::default();
        for index in 0..next.blocks.len() {
            let (old, new) = (Self::span(&base, index), Self::span(&next, index));
            let overwrites = edits.iter().any(|edit| !overlap(&extent(edit), &old).is_empty());
            if !overwrites && old == new {
                continue;
            }
            let bytes = self.edited(&base, index, &new, edits)?;
            let block = &mut next.blocks[index];
            *block = Block { checksum: checksum(&bytes), in_shadow: block.in_shadow != overwrites };
            let kept = if overwrites { 0 } else { old.len() };
            let (offset, bytes) = (Self::offset_of(index, *block) + kept, bytes.slice(kept..));
            if bytes.iter().all(|byte| *byte == 0) {
                self.write_zeros(offset, &bytes)?;
            } else {
                run.add(offset, bytes, &mut self.medium)?;
            }
        }
        run.flush(&mut self.medium)?;

        self.medium.write((1 - side) * Self::HEADER_BYTES, &next.to_bytes())?;
        self.headers[1 - side] = next;
        if self.rules.mutation_is_synced() { self.medium.sync() } else { Ok(()) }
    }

    /// Writes zeros, unless the medium has them there already. A hole then stays a hole.
    fn write_zeros(&mut self, offset: usize, zeros: &[u8]) -> Result<(), Fault> {
        // A mutation that was never committed may have left its bytes in this place.
        let mut present = vec![0; zeros.len()];
        if self.medium.read(offset, &mut present).is_ok() && present == zeros {
            return Ok(());
        }
        self.medium.write(offset, zeros)
    }

    /// The contents of a block after the edits, when it covers `span` of the chunk.
    fn edited(
        &self,
        base: &Header,
        index: usize,
        span: &Range<usize>,
        edits: &[(u32, Bytes)],
    ) -> Result<Bytes, Fault> {
        let parts = edits.iter().filter_map(|edit @ (offset, bytes)| {
            let (part, offset) = (overlap(&extent(edit), span), *offset as usize);
            let cut = || bytes.slice(part.start - offset..part.end - offset);
            (!part.is_empty()).then(|| (part.start - span.start, cut()))
        });
        if let Some((_, whole)) =
            parts.clone().next_back().filter(|(_, bytes)| bytes.len() == span.len())
        {
            return Ok(whole);
        }
        let mut block = vec![0; span.len()];
        if index < base.blocks.len() {
            // Checked first, or the new checksum would vouch for old damage.
            self.read_block(base, index, &mut block[..Self::span(base, index).len()])?;
        }
        for (offset, bytes) in parts {
            block[offset..][..bytes.len()].copy_from_slice(&bytes);
        }
        Ok(block.into())
    }

    fn read_block(&self, header: &Header, index: usize, zeros: &mut [u8]) -> Result<(), Fault> {
        let block = header.blocks[index];
        self.medium.read(Self::offset_of(index, block), zeros)?;
        if checksum(zeros) == block.checksum { Ok(()) } else { Err(Fault::Damaged) }
    }

    /// The offsets of the chunk that a block covers: none if it lies beyond the end.
    fn span(header: &Header, index: usize) -> Range<usize> {
        let start = index * M::BLOCK_BYTES;
        start..header.length.clamp(start, start + M::BLOCK_BYTES)
    }

    fn offset_of(index: usize, block: Block) -> usize {
        2 * Self::HEADER_BYTES + (index + usize::from(block.in_shadow) * M::BLOCKS) * M::BLOCK_BYTES
    }
}

/// Adjacent parts of a file that are not written yet.
#[derive(Default)]
struct Run {
    range: Range<usize>,
    parts: Vec<Bytes>,
}

impl Run {
    /// Adds a part. If it does not continue the run, the run is written first.
    fn add(&mut self, offset: usize, part: Bytes, medium: &mut impl Medium) -> Result<(), Fault> {
        if offset != self.range.end {
            self.flush(medium)?;
            self.range = offset..offset;
        }
        self.range.end += part.len();
        self.parts.push(part);
        Ok(())
    }

    fn flush(&mut self, medium: &mut impl Medium) -> Result<(), Fault> {
        let Self { range, parts } = core::mem::take(self);
        medium.write_run(range.start, &parts)
    }
}

fn extent(edit: &(u32, Bytes)) -> Range<usize> {
    let (offset, bytes) = edit;
    *offset as usize..*offset as usize + bytes.len()
}

fn overlap(one: &Range<usize>, other: &Range<usize>) -> Range<usize> {
    one.start.max(other.start)..one.end.min(other.end)
}
