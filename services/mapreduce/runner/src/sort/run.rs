//! A run: sorted records of many partitions in one file.
//!
//! ```text
//!   block … block │ block … │ … │ index: for each partition where it begins, and its bytes before compression
//!   └ partition 0 ┘                                                                     │ offset of the index│
//!
//!   block: length │ stored length │ hash │ records, compressed unless that gains nothing     (u32, u32, u64)
//!   record: length of the key │ length of the value │ key │ value                            (LEB128)
//! ```
//!
//! One file for a map task, whatever the number of reduces: thousands of small files would cost more than the data.

use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use synod_codec::{hash, hash_chained};
use synod_mapreduce_core::Failure;

use super::source::Source;
use crate::failure::{cannot_write, damaged};

/// The size at which a block is ended.
pub(crate) const BLOCK_BYTES: usize = 64 << 10;
const HEADER_BYTES: usize = 16;
/// A file is written in pieces of this size.
const PIECE_BYTES: usize = 512 << 10;
/// Number of blocks stored uncompressed after a block that did not shrink.
const INCOMPRESSIBLE: u32 = 15;

/// The seed of the index's hash. The stored runs of releases up to 0.1.2 have none.
const INDEX_SEED: u64 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct PartitionRange {
    pub(crate) begin: u64,
    pub(crate) end: u64,
    /// The size before compression.
    pub(crate) bytes: u64,
}

pub(crate) struct Writer {
    path: PathBuf,
    file: File,
    /// Blocks that are not in the file yet.
    out: Vec<u8>,
    written: u64,
    block: Vec<u8>,
    parts: Vec<PartitionRange>,
    /// Number of further blocks to store uncompressed.
    plain: u32,
}

impl Writer {
    pub(crate) fn create(path: &Path) -> Result<Self, Failure> {
        let file = File::create(path).map_err(cannot_write(path))?;
        let block = Vec::with_capacity(BLOCK_BYTES * 2);
        let out = Vec::with_capacity(PIECE_BYTES + BLOCK_BYTES * 2);
        let parts = vec![PartitionRange::default()];
        Ok(Self { path: path.into(), file, out, written: 0, block, parts, plain: 0 })
    }

    /// Stores all further blocks as they are.
    pub(crate) fn stop_compressing(&mut self) {
        self.plain = u32::MAX;
    }

    #[inline]
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Failure> {
        put_length(&mut self.block, key.len());
        put_length(&mut self.block, value.len());
        self.block.extend_from_slice(key);
        self.block.extend_from_slice(value);
        if self.block.len() >= BLOCK_BYTES { self.end_block() } else { Ok(()) }
    }

    fn end_block(&mut self) -> Result<(), Failure> {
        if self.block.is_empty() {
            return Ok(());
        }
        let start = self.out.len();
        let length = self.block.len();
        self.out.resize(start + HEADER_BYTES, 0);
        let mut stored = length;
        if self.plain == 0 {
            let room = lz4_flex::block::get_maximum_output_size(length);
            self.out.resize(start + HEADER_BYTES + room, 0);
            let packed = &mut self.out[start + HEADER_BYTES..];
            stored = lz4_flex::block::compress_into(&self.block, packed).unwrap_or(length);
            if stored > length / 8 * 7 {
                (stored, self.plain) = (length, INCOMPRESSIBLE);
            }
            self.out.truncate(start + HEADER_BYTES + if stored == length { 0 } else { stored });
        } else {
            self.plain -= 1;
        }
        if stored == length {
            self.out.extend_from_slice(&self.block);
        }
        let sum = hash(&self.out[start + HEADER_BYTES..]);
        let header = &mut self.out[start..start + HEADER_BYTES];
        header[..4].copy_from_slice(&(length as u32).to_le_bytes());
        header[4..8].copy_from_slice(&(stored as u32).to_le_bytes());
        header[8..].copy_from_slice(&sum.to_le_bytes());
        if let Some(part) = self.parts.last_mut() {
            part.bytes += length as u64;
        }
        self.block.clear();
        if self.out.len() >= PIECE_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), Failure> {
        self.file.write_all(&self.out).map_err(cannot_write(&self.path))?;
        self.written += self.out.len() as u64;
        self.out.clear();
        Ok(())
    }

    /// Ends the current partition and begins the next.
    pub(crate) fn end_part(&mut self) -> Result<(), Failure> {
        self.end_block()?;
        let end = self.written + self.out.len() as u64;
        if let Some(part) = self.parts.last_mut() {
            part.end = end;
        }
        self.parts.push(PartitionRange { begin: end, end, bytes: 0 });
        Ok(())
    }

    /// Writes the index and ends the file. Every partition must have been ended.
    pub(crate) fn finish(mut self) -> Result<Run, Failure> {
        self.parts.pop();
        let index = self.written + self.out.len() as u64;
        for part in &self.parts {
            for number in [part.begin, part.end, part.bytes] {
                self.out.extend_from_slice(&number.to_le_bytes());
            }
        }
        let sum = hash_chained(INDEX_SEED, &self.out[(index - self.written) as usize..]);
        self.out.extend_from_slice(&sum.to_le_bytes());
        self.out.extend_from_slice(&index.to_le_bytes());
        self.flush()?;
        Ok(Run { path: self.path, parts: self.parts })
    }
}

/// A finished run.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub(crate) path: PathBuf,
    pub(crate) parts: Vec<PartitionRange>,
}

impl Run {
    /// Reads the index of the run at `path`, which has `partitions` partitions.
    pub(crate) fn open(path: &Path, partitions: usize) -> io::Result<Self> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        let index_bytes = partitions * 24 + 16;
        let begin = length.checked_sub(index_bytes as u64).ok_or_else(damaged)?;
        let mut index = vec![0; index_bytes];
        file.read_exact_at(&mut index, begin)?;
        let (index, tail) = index.split_at(partitions * 24);
        let sums = [hash_chained(INDEX_SEED, index), hash(index)];
        if !sums.contains(&number(&tail[..8])) || number(&tail[8..]) != begin {
            return Err(damaged());
        }
        let parts = index.chunks_exact(24).map(|part| PartitionRange {
            begin: number(&part[..8]),
            end: number(&part[8..16]),
            bytes: number(&part[16..]),
        });
        Ok(Self { path: path.into(), parts: parts.collect() })
    }

    /// The run of one partition whose blocks are in `range` of the file at `path`.
    pub(crate) fn of_segment(path: &Path, range: Range<u64>) -> io::Result<Self> {
        let file = File::open(path)?;
        let (mut at, mut bytes) = (range.start, 0);
        while at < range.end {
            let mut lengths = [0; 8];
            file.read_exact_at(&mut lengths, at)?;
            bytes += u64::from(number(&lengths) as u32);
            at += HEADER_BYTES as u64 + (number(&lengths) >> 32);
        }
        if at != range.end {
            return Err(damaged());
        }
        let part = PartitionRange { begin: range.start, end: range.end, bytes };
        Ok(Self { path: path.into(), parts: vec![part] })
    }

    /// The records of one partition.
    pub(crate) fn read(&self, partition: usize) -> io::Result<Cursor> {
        let part = self.parts[partition];
        Ok(Cursor::new(Arc::new(File::open(&self.path)?), part))
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// Reads one partition of a run.
pub(crate) struct Cursor {
    file: Arc<File>,
    at: u64,
    end: u64,
    stored: Vec<u8>,
    block: Vec<u8>,
    /// The offset of the next record in the block. `key` and `value` are the offsets of the current
    /// record's parts.
    next: usize,
    key: usize,
    value: usize,
    /// An optional counter of the uncompressed bytes read.
    read: Option<Arc<AtomicU64>>,
}

impl Cursor {
    pub(crate) fn new(file: Arc<File>, part: PartitionRange) -> Self {
        let PartitionRange { begin, end, .. } = part;
        let (stored, block) = (Vec::new(), Vec::new());
        Self { file, at: begin, end, stored, block, next: 0, key: 0, value: 0, read: None }
    }

    /// Makes the cursor add the uncompressed bytes that it reads to `read`.
    pub(crate) fn counting(self, read: Arc<AtomicU64>) -> Self {
        Self { read: Some(read), ..self }
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.block[self.key..self.value]
    }

    pub(crate) fn value(&self) -> &[u8] {
        &self.block[self.value..self.next]
    }

    #[inline]
    pub(crate) fn advance(&mut self) -> io::Result<bool> {
        if self.next == self.block.len() && !self.load()? {
            return Ok(false);
        }
        let mut at = self.next;
        let key = take_length(&self.block, &mut at).ok_or_else(damaged)?;
        let value = take_length(&self.block, &mut at).ok_or_else(damaged)?;
        (self.key, self.value) = (at, at + key);
        self.next = self.value + value;
        if self.next > self.block.len() { Err(damaged()) } else { Ok(true) }
    }

    /// Reads the next block.
    fn load(&mut self) -> io::Result<bool> {
        (self.next, self.key, self.value) = (0, 0, 0);
        self.block.clear();
        if self.at >= self.end {
            return Ok(false);
        }
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut header, self.at)?;
        self.at += HEADER_BYTES as u64;
        let length = number(&header) as u32 as usize;
        let stored = (number(&header) >> 32) as usize;
        // LZ4 compresses by a factor of at most 256.
        let is_possible = stored as u64 <= self.end - self.at && length / 256 <= stored;
        if !is_possible || length == 0 {
            return Err(damaged());
        }
        let is_packed = stored != length;
        let bytes = if is_packed { &mut self.stored } else { &mut self.block };
        bytes.resize(stored, 0);
        self.file.read_exact_at(bytes, self.at)?;
        self.at += stored as u64;
        if hash(bytes) != number(&header[8..]) {
            return Err(damaged());
        }
        if is_packed {
            self.block.resize(length, 0);
            let unpacked = lz4_flex::block::decompress_into(&self.stored, &mut self.block);
            if unpacked.ok() != Some(length) {
                return Err(damaged());
            }
        }
        if let Some(read) = &self.read {
            read.fetch_add(length as u64, Ordering::Relaxed);
        }
        Ok(true)
    }
}

/// A single run as a source. The run was just written by this task.
impl Source for Cursor {
    fn advance(&mut self) -> Result<bool, Failure> {
        Self::advance(self).map_err(|error| Failure::Task(format!("a sorted run: {error}")))
    }

    fn key(&self) -> &[u8] {
        self.key()
    }

    fn value(&self) -> &[u8] {
        self.value()
    }
}

fn put_length(out: &mut Vec<u8>, mut length: usize) {
    while length >= 0x80 {
        out.push(length as u8 | 0x80);
        length >>= 7;
    }
    out.push(length as u8);
}

fn take_length(block: &[u8], at: &mut usize) -> Option<usize> {
    let mut length = 0;
    for shift in (0..35).step_by(7) {
        let byte = *block.get(*at)?;
        *at += 1;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(length);
        }
    }
    None
}
