//! Finds the bytes of the chunks that have no holders: logged ones in the master's state, and composite
//! ones in their sources.

use std::ops::Range;

use bytes::Bytes;
use synod_fs_namespace::Namespace;
use synod_fs_namespace::chunks::{Chunk, Handle, Stamp};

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
