//! Logged chunks: the contents of small new files, which the master keeps until they move to
//! chunk servers: in a [pack](crate::packs), or below feature level 5 by a repair.
//!
//! Writing such a file takes one command, and a temporary file never reaches a chunk server. A
//! logged chunk has no holders. Readers and repairs get it from any member of the cluster.
//!
//! Next: `server/src/packer.rs` moves the contents to chunk servers, after the write is answered.

use alloc::vec::Vec;

use crate::chunks::{Handle, Stamp, Version};
use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::inode::{InodeError, MAX_CONTENTS_BYTES};
use crate::leases::Stored;
use crate::{InodeId, Layout, Namespace};

/// Bound on the memory of all logged chunks.
const MAX_BYTES: usize = 128 << 20;
/// The memory that a logged chunk needs beside its bytes. It also bounds their number.
const OVERHEAD_BYTES: usize = 1 << 10;
/// Age at which a logged chunk moves, unless more than half of `MAX_BYTES` is used.
const AGE_MS: u64 = 30_000;
/// Maximum number of members that are named to a reader.
const MAX_SOURCES: usize = 7;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LoggedChunk {
    pub(crate) contents: Bytes,
    since_ms: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Logged {
    pub(crate) chunks: OrdMap<Handle, LoggedChunk>,
    pub(crate) bytes: usize,
}

impl Logged {
    pub(crate) fn insert(&mut self, handle: Handle, chunk: LoggedChunk) {
        self.bytes += OVERHEAD_BYTES + chunk.contents.len();
        self.chunks.insert(handle, chunk);
    }

    pub(crate) fn remove(&mut self, handle: Handle) {
        if let Some(chunk) = self.chunks.remove(&handle) {
            self.bytes -= OVERHEAD_BYTES + chunk.contents.len();
        }
    }
}

impl Namespace {
    /// The contents of a chunk, if the master has them in this state.
    #[must_use]
    pub fn logged(&self, handle: Handle, stamp: Stamp) -> Option<Bytes> {
        let logged = self.logged.chunks.get(&handle)?;
        (self.chunks[&handle].stamp == stamp).then(|| logged.contents.clone())
    }

    pub(crate) fn is_logged(&self, handle: Handle) -> bool {
        self.logged.chunks.contains_key(&handle)
    }

    /// The logged chunks that should move to chunk servers now, oldest first.
    pub(crate) fn logged_due(&self) -> impl Iterator<Item = Handle> {
        let age_ms = if self.logged.bytes > MAX_BYTES / 2 { 0 } else { AGE_MS };
        let is_due = move |chunk: &LoggedChunk| self.counters.uptime_ms - chunk.since_ms >= age_ms;
        self.logged.chunks.iter().map_while(move |(handle, chunk)| is_due(chunk).then_some(*handle))
    }

    /// The members that serve a logged chunk, those that are up first.
    pub(crate) fn logged_sources(&self) -> Vec<NodeId> {
        let mut members: Vec<_> =
            self.servers.keys().copied().filter(|id| !self.is_disk(*id)).collect();
        members.sort_by_key(|id| !self.is_up(*id));
        members.truncate(MAX_SOURCES);
        members
    }

    /// Checks that the master can take `contents` for an empty file, and move them on later.
    pub(crate) fn check_contents(&self, layout: Layout, contents: &[u8]) -> Result<(), InodeError> {
        let fits = (1..=MAX_CONTENTS_BYTES.min(layout.chunk_bytes as usize))
            .contains(&contents.len())
            && self.logged.bytes + OVERHEAD_BYTES + contents.len() <= MAX_BYTES
            && self.takes_chunks();
        if fits { Ok(()) } else { Err(InodeError::NoRoom) }
    }

    pub(crate) fn log_contents(&mut self, file: InodeId, layout: Layout, contents: Bytes) {
        self.release_chunks(file, 0);
        let handle = self.add_indirect(contents.len() as u32, layout.copies);
        self.slots.insert((file, 0), handle);
        self.set_length(file, contents.len() as u64);
        self.log_chunk(handle, contents);
    }

    pub(crate) fn log_chunk(&mut self, handle: Handle, contents: Bytes) {
        self.logged.insert(handle, LoggedChunk { contents, since_ms: self.counters.uptime_ms });
    }

    /// Adds a chunk that members serve. The caller gives it one slot, and makes it logged or composite.
    pub(crate) fn add_indirect(&mut self, length: u32, copies: u8) -> Handle {
        let handle = self.next_handle();
        let number = self.number_of(handle);
        let stamp = Stamp { version: Version(number), serial: 0, nonce: 0 };
        self.put_chunk(handle, Stored::first(number as u32, stamp, length, copies));
        handle
    }
}
