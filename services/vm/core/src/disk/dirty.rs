//! The record of what has changed on the virtual disk since the host last confirmed a write-back.
//!
//! Its size is bounded by the size of the disk, however long the host does not answer.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Disk;
use crate::Patch;

/// The unit in which writes are tracked.
const BLOCK_BYTES: u64 = 4 << 10;
/// Files up to this size are always replaced whole, which is atomic.
const SMALL_FILE_BYTES: u64 = 64 << 10;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Dirty {
    /// The added and removed names by directory, each with whether the host may have it.
    pub(super) names: BTreeMap<(u64, String), bool>,
    pub(super) inodes: BTreeMap<u64, DirtyInode>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DirtyInode {
    old_size_bytes: u64,
    old_modified_ns: u64,
    /// The smallest size that the file has had.
    kept_bytes: u64,
    /// The indexes of the written blocks. Not tracked once `kept_bytes` is 0.
    blocks: BTreeSet<u64>,
}

impl Dirty {
    pub(super) fn add_name(&mut self, directory: u64, name: &str) {
        self.names.entry((directory, name.to_string())).or_insert(false);
    }

    /// A name that the host has never had is forgotten, so temporary files leave no record.
    pub(super) fn remove_name(&mut self, directory: u64, name: &str) {
        let key = (directory, name.to_string());
        if self.names.remove(&key) != Some(false) {
            self.names.insert(key, true);
        }
    }
}

impl DirtyInode {
    pub(super) fn resize(&mut self, size_bytes: u64) {
        self.kept_bytes = self.kept_bytes.min(size_bytes);
    }

    pub(super) fn write(&mut self, range: Range<u64>) {
        if self.kept_bytes > 0 {
            self.blocks.extend(range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES));
        }
    }

    /// The patch that leads to `content`. `None` if replacing the file costs little more.
    pub(super) fn patch(&self, content: &[u8]) -> Option<Patch> {
        let Self { old_size_bytes, old_modified_ns, kept_bytes, ref blocks } = *self;
        let size_bytes = content.len() as u64;
        let written_bytes = blocks.len() as u64 * BLOCK_BYTES;
        if kept_bytes == 0 || size_bytes <= SMALL_FILE_BYTES.max(2 * written_bytes) {
            return None;
        }
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for block in blocks.range(..size_bytes.div_ceil(BLOCK_BYTES)) {
            let (start, end) = (block * BLOCK_BYTES, size_bytes.min((block + 1) * BLOCK_BYTES));
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ => ranges.push(start..end),
            }
        }
        let copy = |Range { start, end }| {
            (start, Bytes::copy_from_slice(&content[start as usize..end as usize]))
        };
        let ranges = ranges.into_iter().map(copy).collect();
        Some(Patch { old_size_bytes, old_modified_ns, kept_bytes, ranges, size_bytes })
    }
}

impl Disk {
    /// Marks an inode as dirty. The first call must precede the change.
    pub(super) fn mark(&mut self, number: u64) -> &mut DirtyInode {
        self.dirty.inodes.entry(number).or_insert_with(|| {
            let inode = &self.inodes[&number];
            let size_bytes = inode.body.size_bytes();
            DirtyInode {
                old_size_bytes: size_bytes,
                old_modified_ns: inode.modified_ns,
                kept_bytes: size_bytes,
                blocks: BTreeSet::new(),
            }
        })
    }

    pub(crate) fn is_dirty(&self) -> bool {
        !self.dirty.names.is_empty() || !self.dirty.inodes.is_empty()
    }
}
