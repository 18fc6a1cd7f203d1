//! Logged chunks: the contents of small new files, which the master keeps until they move to
//! chunk servers: in a [pack](crate::packs), or below feature level 5 by a repair.
//!
//! Writing such a file takes one command, and a temporary file never reaches a chunk server. A
//! logged chunk has no holders. Readers and repairs get it from any member of the cluster.
//!
//! Next: `server/src/packer.rs` moves the contents to chunk servers, after the write is answered.

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::chunks::Handle;

/// Bound on the memory of all logged chunks.
const MAX_BYTES: usize = 128 << 20;
/// The memory that a logged chunk needs beside its bytes. It also bounds their number.
const OVERHEAD_BYTES: usize = 1 << 10;
/// Age at which a logged chunk moves, unless more than half of `MAX_BYTES` is used.
const AGE_MS: u64 = 30_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LoggedChunk {
    pub(crate) contents: Bytes,
    since_ms: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Logged {
    chunks: OrdMap<Handle, LoggedChunk>,
    bytes: usize,
}

impl Logged {
    pub(crate) fn contains(&self, handle: Handle) -> bool {
        self.chunks.contains_key(&handle)
    }

    pub(crate) fn contents(&self, handle: Handle) -> Option<&Bytes> {
        self.chunks.get(&handle).map(|chunk| &chunk.contents)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Handle, &LoggedChunk)> {
        self.chunks.iter()
    }

    /// The memory of all logged chunks; 0 only if there is none.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn has_room_for(&self, contents: &[u8]) -> bool {
        self.bytes + OVERHEAD_BYTES + contents.len() <= MAX_BYTES
    }

    /// The logged chunks that should move to chunk servers now, oldest first.
    pub(crate) fn due(&self, uptime_ms: u64) -> impl Iterator<Item = Handle> {
        let age_ms = if self.bytes > MAX_BYTES / 2 { 0 } else { AGE_MS };
        let is_due = move |chunk: &LoggedChunk| uptime_ms - chunk.since_ms >= age_ms;
        self.chunks.iter().map_while(move |(handle, chunk)| is_due(chunk).then_some(*handle))
    }

    pub(super) fn add(&mut self, handle: Handle, contents: Bytes, uptime_ms: u64) {
        self.insert(handle, LoggedChunk { contents, since_ms: uptime_ms });
    }

    pub(super) fn insert(&mut self, handle: Handle, chunk: LoggedChunk) {
        self.bytes += OVERHEAD_BYTES + chunk.contents.len();
        self.chunks.insert(handle, chunk);
    }

    pub(super) fn remove(&mut self, handle: Handle) {
        if let Some(chunk) = self.chunks.remove(&handle) {
            self.bytes -= OVERHEAD_BYTES + chunk.contents.len();
        }
    }

    pub(super) fn assert_invariants(&self) {
        let sizes = self.chunks.values().map(|chunk| OVERHEAD_BYTES + chunk.contents.len());
        assert_eq!(sizes.sum::<usize>(), self.bytes);
    }
}
