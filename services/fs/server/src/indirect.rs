//! Serves the chunks that have no holders: logged ones from the master's state, and composite ones
//! from their sources.

use std::ops::Range;

use bytes::Bytes;
use synod_fs_namespace::Namespace;
use synod_fs_namespace::chunks::{Chunk, Fault, Handle, Stamp};

use crate::master::Master;
use crate::server::Node;

/// The place of some bytes of such a chunk.
pub(crate) enum Piece {
    Logged(Bytes),
    /// A range of a source, and whether a holder of the source is up.
    Stored(Chunk, Range<u32>, bool),
}

/// The pieces of a range, if the chunk is logged or composite in this state.
pub(crate) fn pieces(
    state: &Namespace,
    handle: Handle,
    stamp: Stamp,
    range: &Range<u32>,
) -> Option<Vec<Piece>> {
    if let Some(contents) = state.logged(handle, stamp) {
        let [start, end] = [range.start, range.end].map(|at| contents.len().min(at as usize));
        return Some(vec![Piece::Logged(contents.slice(start.min(end)..end))]);
    }
    let reads = state.composite_reads(handle, stamp, range)?.into_iter();
    let stored = |(source, range): (Chunk, Range<u32>)| {
        let is_reachable = state.is_reachable(&source);
        Piece::Stored(source, range, is_reachable)
    };
    Some(reads.map(stored).collect())
}

/// Joins the bytes of pieces, and pads them with zeros to `length`.
pub(crate) fn join(mut parts: Vec<Bytes>, length: usize) -> Bytes {
    if matches!(&parts[..], [only] if only.len() == length) {
        return parts.remove(0);
    }
    let mut bytes = parts.concat();
    bytes.resize(length, 0);
    bytes.into()
}

impl Node {
    /// Reads a chunk that began in the master's state, and may have moved to disks since.
    pub(crate) async fn read_indirect(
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
        let stored =
            self.read_on_disk(move |store| store.read_if_current(handle, stamp, part)).await;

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
            && let Ok(bytes) = self.on_disk(move |store| store.read(handle, stamp, part)).await
        {
            return Ok(bytes);
        }
        self.client.links().read(source, range).await
    }
}
