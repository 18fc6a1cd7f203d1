//! Reads chunks: from this server's replicas, from the master's state, and from other holders.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use synod_engine::NodeId;
use synod_fs_namespace::chunks::{Chunk, Fault, Handle, Stamp};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::disk_queue::DiskQueue;
use crate::indirect::{Piece, join, pieces};
use crate::master::Master;
use crate::master_link::MasterLink;

/// The reads of one server.
///
/// The bytes that are read for clients and not sent yet have a bound. A composite chunk waits for
/// reads on other servers, so it never takes the memory that such reads need.
pub(crate) struct Reader {
    id: NodeId,
    disk: DiskQueue,
    master: MasterLink,
    direct_bytes: Semaphore,
    /// The memory for logged and composite chunks.
    indirect_bytes: Semaphore,
}

impl Reader {
    pub(crate) fn new(
        id: NodeId,
        disk: DiskQueue,
        master: MasterLink,
        max_bytes: usize,
    ) -> Arc<Self> {
        let [direct_bytes, indirect_bytes] = [max_bytes; 2].map(Semaphore::new);
        Arc::new(Self { id, disk, master, direct_bytes, indirect_bytes })
    }

    /// Waits for the memory of a `read`. Keep the result until the bytes are sent.
    pub(crate) async fn reserve(&self, stamp: Stamp, length: u32) -> Option<SemaphorePermit<'_>> {
        let memory = if stamp.is_logged() { &self.indirect_bytes } else { &self.direct_bytes };
        memory.acquire_many(length).await.ok()
    }

    /// Returns the checksum and the bytes of a range.
    pub(crate) async fn read(
        &self,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<(u64, Bytes), Fault> {
        let with_checksum = |bytes: Bytes| (synod_codec::hash(&bytes), bytes);
        if let Some(master) = self.master.local()
            && stamp.is_logged()
        {
            return self.read_indirect(master, handle, stamp, range).await.map(with_checksum);
        }
        self.disk.read(move |store| store.read(handle, stamp, range).map(with_checksum)).await
    }

    /// Reads a chunk that began in the master's state, and may have moved to disks since.
    async fn read_indirect(
        &self,
        master: &Master,
        handle: Handle,
        stamp: Stamp,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        if let Some(Ok(bytes)) = self.read_by_state(master, handle, stamp, &range).await {
            return Ok(bytes);
        }
        let part = range.clone();
        let stored = self.disk.read(move |store| store.read_if_current(handle, stamp, part)).await;

        // This node's copy of the master may be behind the one that the client has asked.
        if stored.is_err()
            && master.catch_up().await.is_ok()
            && let Some(read) = self.read_by_state(master, handle, stamp, &range).await
        {
            return read;
        }
        stored
    }

    async fn read_by_state(
        &self,
        master: &Master,
        handle: Handle,
        stamp: Stamp,
        range: &Range<u32>,
    ) -> Option<Result<Bytes, Fault>> {
        let wanted = range.clone();
        let pieces =
            master.group.look(move |state| pieces(state, handle, stamp, &wanted)).await??;
        let read_all = async {
            let mut parts = Vec::new();
            for piece in pieces {
                parts.push(match piece {
                    Piece::Logged(bytes) => bytes,
                    Piece::Stored(source, range, true) => self.read_source(&source, range).await?,
                    // The client sees only this member, and would wait in vain for its timeout.
                    Piece::Stored(_, _, false) => return Err(Fault::Damaged),
                });
            }
            Ok(join(parts, range.len()))
        };
        Some(read_all.await)
    }

    /// Reads from this server's replica if that is intact, and from the other holders otherwise.
    pub(crate) async fn read_source(
        &self,
        source: &Chunk,
        range: Range<u32>,
    ) -> Result<Bytes, Fault> {
        let Chunk { handle, stamp, .. } = *source;
        let part = range.clone();
        if source.holders.contains(&self.id)
            && let Ok(bytes) = self.disk.run(move |store| store.read(handle, stamp, part)).await
        {
            return Ok(bytes);
        }
        self.master.links().read(source, range).await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::disk_queue::tests::open;
    use crate::journal::tests::{empty, write};
    use crate::master_link::tests::alone;

    #[tokio::test]
    async fn reads_of_replicas_wait_for_their_memory_and_not_for_composite_chunks() {
        let dir = tempfile::tempdir().unwrap();
        let disk = open(dir.path());
        let Chunk { handle, stamp, .. } = write(disk.store(), empty(1), b"abc");
        let reader = Reader::new(NodeId(1), disk, alone(), 3);

        let _composite = reader.reserve(Stamp { serial: 0, ..stamp }, 3).await;
        let _memory = reader.reserve(stamp, 3).now_or_never().unwrap();
        assert!(reader.reserve(stamp, 1).now_or_never().is_none());
        assert_eq!(
            reader.read(handle, stamp, 0..3).await,
            Ok((synod_codec::hash(b"abc"), "abc".into()))
        );
    }
}
