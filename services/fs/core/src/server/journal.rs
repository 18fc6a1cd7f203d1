//! The journal of a chunk directory, which makes small new chunks durable with one flush of the disk.
//!
//! The sync of a new file also commits the local file system's own journal, which takes a second
//! flush. Overwriting the blocks of an old file does not, and many chunks share that sync. A small
//! new chunk is therefore written to its file without a sync, and to this journal. A *checkpoint*
//! later syncs the files together.
//!
//! ```text
//!  | header | record | record | …      | header | record | …      |
//! ```
//!
//! One half takes records while the other waits for its checkpoint. Each filling of a half has a
//! random *generation*, which its header and its records carry.
//!
//! 1. A record has the whole first state of a chunk whose file did not exist.
//! 2. The file is written before the record, so a checkpoint of a half covers all its records.
//! 3. A journaled chunk is synced before its next mutation. A file with a later stamp therefore
//!    needs no record, and any other can be written again.

use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;
use core::mem::swap;

use bytes::Bytes;
use synod_codec::{decode, encode, hash_chained};
use synod_engine::Without;
use synod_fs_namespace::chunks::{Fault, Handle, Medium, Rules, Stamp};

use super::replicas::{self, Directory};

/// The generation, the checksum and the length with which a header or record begins.
const HEAD_BYTES: usize = 20;

/// A chunk, the stamp of its first state, and its contents.
pub type Record = (Handle, Stamp, Bytes);

/// The sizes of a journal. Simulations make them small.
#[derive(Clone, Copy)]
pub struct Shape {
    /// Headers and records begin at multiples of this, so that a torn write damages no earlier one.
    pub page_bytes: usize,
    /// The size of each half.
    pub half_bytes: usize,
}

impl Shape {
    /// The sizes of real servers.
    pub const REAL: Self = Self { page_bytes: 4 << 10, half_bytes: 8 << 20 };

    /// Whether a chunk of this length is journaled: up to 512 KiB in a real server. A disk of
    /// 100 MB/s writes that much in 5 ms, so a second copy of more would cost the flush that it saves.
    pub fn takes(self, length: usize) -> bool {
        length <= self.half_bytes / 16
    }
}

/// The state of a journal. The driver owns its file, and syncs it.
pub struct Journal {
    rules: Without,
    shape: Shape,
    open: Half,
    closed: Half,
    last_generation: u64,
}

#[derive(Default)]
struct Half {
    start: usize,
    generation: u64,
    /// Zero if the half has no record.
    used_bytes: usize,
    /// The chunks whose only durable copy may be in this half.
    unsynced: BTreeSet<Handle>,
}

impl Journal {
    /// An empty journal. `seed` is drawn at random, so that no contents can imitate a record.
    pub fn new(shape: Shape, seed: u64) -> Self {
        Self::with_rules(shape, seed, Without::default())
    }

    /// Like `new`, for simulations and tests that disable safety rules.
    pub fn with_rules(shape: Shape, seed: u64, rules: Without) -> Self {
        let closed = Half { start: shape.half_bytes, ..Half::default() };
        Self { rules, shape, open: Half::default(), closed, last_generation: seed }
    }

    /// Writes the files of all records again. They stay journaled until their checkpoint.
    pub fn replay(&mut self, file: &impl Medium, directory: &impl Directory) -> Result<(), Fault> {
        let mut result = Ok(());
        for half in [&mut self.open, &mut self.closed] {
            let Some(records) = read_half(self.shape, file, half.start)? else { continue };
            half.used_bytes = self.shape.half_bytes;
            for (handle, stamp, contents) in records {
                half.unsynced.insert(handle);
                result = result.and(replicas::restore(directory, handle, stamp, contents));
            }
        }
        result
    }

    /// Writes a record, which is durable after the next sync of `file`. Returns `false` if both halves
    /// are full.
    pub fn append(
        &mut self,
        file: &mut impl Medium,
        handle: Handle,
        stamp: Stamp,
        contents: &Bytes,
    ) -> Result<bool, Fault> {
        let Shape { page_bytes, half_bytes } = self.shape;
        assert!(self.shape.takes(contents.len()), "the caller has checked the length");
        let mut record = Vec::with_capacity(contents.len() + 2 * page_bytes);
        record.resize(HEAD_BYTES, 0);
        encode(&(handle, stamp, contents), &mut record);
        let padded_bytes = record.len().next_multiple_of(page_bytes);

        if self.open.used_bytes + padded_bytes > half_bytes {
            if self.is_checkpoint_due() {
                return Ok(false);
            }
            swap(&mut self.open, &mut self.closed);
        }
        let half = &mut self.open;
        if half.used_bytes == 0 {
            self.last_generation = hash_chained(self.last_generation, &[]);
            half.generation = self.last_generation;
            let mut header = [0; HEAD_BYTES];
            seal(half.generation, &mut header);
            file.write(half.start, &header)?;
            half.used_bytes = page_bytes;
        }

        // A part of a page would make the kernel read the rest from the disk first.
        seal(half.generation, &mut record);
        record.resize(padded_bytes, 0);
        file.write(half.start + half.used_bytes, &record)?;
        half.used_bytes += padded_bytes;
        half.unsynced.insert(handle);
        Ok(true)
    }

    /// Whether the file of this chunk must be synced before it changes.
    pub fn is_unsynced(&self, handle: Handle) -> bool {
        self.open.unsynced.contains(&handle) || self.closed.unsynced.contains(&handle)
    }

    /// All chunks for which [`is_unsynced`](Self::is_unsynced) holds.
    pub fn unsynced(&self) -> Vec<Handle> {
        self.open.unsynced.union(&self.closed.unsynced).copied().collect()
    }

    /// Records that the file of this chunk and its name are durable.
    pub fn synced(&mut self, handle: Handle) {
        self.open.unsynced.remove(&handle);
        self.closed.unsynced.remove(&handle);
    }

    /// Whether there is no record.
    pub fn is_empty(&self) -> bool {
        self.open.used_bytes == 0 && self.closed.used_bytes == 0
    }

    /// Whether a half takes no more records.
    pub fn is_checkpoint_due(&self) -> bool {
        self.closed.used_bytes > 0
    }

    /// Closes a half, unless one is closed. Returns the chunks whose files and names must be synced
    /// before [`end_checkpoint`](Self::end_checkpoint), or `None` if there is no record.
    pub fn begin_checkpoint(&mut self) -> Option<Vec<Handle>> {
        if !self.is_checkpoint_due() {
            swap(&mut self.open, &mut self.closed);
        }
        if !self.is_checkpoint_due() {
            return None;
        }
        if !self.rules.checkpoint_syncs_chunks() {
            return Some(Vec::new());
        }
        Some(self.closed.unsynced.iter().copied().collect())
    }

    /// Frees the closed half.
    pub fn end_checkpoint(&mut self, file: &mut impl Medium) -> Result<(), Fault> {
        // This needs no sync. A replay of these records could only bring back deleted replicas,
        // which the audit deletes again.
        let start = self.closed.start;
        file.write(start, &[0; HEAD_BYTES])?;
        self.closed = Half { start, ..Half::default() };
        Ok(())
    }
}

/// The records of a journal, for a reader that must change nothing.
pub fn records(shape: Shape, file: &impl Medium) -> Result<Vec<Record>, Fault> {
    let halves = [read_half(shape, file, 0)?, read_half(shape, file, shape.half_bytes)?];
    Ok(halves.into_iter().flatten().flatten().collect())
}

/// The intact records of the half that begins at `start`, or `None` if it is free.
fn read_half(shape: Shape, file: &impl Medium, start: usize) -> Result<Option<Vec<Record>>, Fault> {
    let Shape { page_bytes, half_bytes } = shape;
    let mut header = [0; HEAD_BYTES];
    file.read(start, &mut header)?;
    let Some((generation, [])) = parse(&header) else { return Ok(None) };

    // Each page is read and tried by itself, so that a damaged record does not take others with it.
    let mut bytes = vec![0; half_bytes];
    for (offset, page) in (start..).step_by(page_bytes).zip(bytes.chunks_mut(page_bytes)) {
        match file.read(offset, page) {
            Ok(()) | Err(Fault::Damaged) => {}
            Err(fault) => return Err(fault),
        }
    }
    let starts = (page_bytes..half_bytes).step_by(page_bytes).map(|offset| &bytes[offset..]);
    let records = starts.filter(|record| record.starts_with(&generation.to_le_bytes()));
    Ok(Some(records.filter_map(|record| decode(parse(record)?.1).ok()).collect()))
}

/// Fills in the head of a header or record, whose body follows it.
fn seal(generation: u64, record: &mut [u8]) {
    let (head, body) = record.split_at_mut(HEAD_BYTES);
    head[..8].copy_from_slice(&generation.to_le_bytes());
    head[8..16].copy_from_slice(&hash_chained(generation, body).to_le_bytes());
    head[16..].copy_from_slice(&(body.len() as u32).to_le_bytes());
}

/// The generation and the body of the header or record with which `bytes` begin, if it is intact.
fn parse(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (generation, rest) = bytes.split_first_chunk()?;
    let (checksum, rest) = rest.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let generation = u64::from_le_bytes(*generation);
    let body = rest.get(..u32::from_le_bytes(*length) as usize)?;
    (hash_chained(generation, body) == u64::from_le_bytes(*checksum)).then_some((generation, body))
}
