//! The whole state as a stream of bytes, and back.
//!
//! ```text
//!   header                      frame 0   "synod-kv", format, then what follows is counted
//!   sessions, by rising id      frame 1   many per frame
//!   keys, in order              frame 2   many per frame
//!   history, oldest first       frame 3   one chunk per frame, but a large one is split
//!   the cluster's state         frame 4
//!   leases, by rising id        frame 5   many per frame
//!   leases that are kept alive  frame 9   likewise; from feature level 8 on
//!   an unfinished import        frame 6   its keys
//!                               frame 7   its leases
//!   trailer                     frame 8   settings and counts
//! ```
//!
//! Frames are the project's ([`synod_codec::frame`]): bounded, each with its checksum. The stream is
//! cut into pieces without regard to frames. Equal states give equal bytes.
//!
//! A reader trusts nothing: whatever a correct store could not have written is refused.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use synod_codec::{encode, frame};

use crate::keys::Keys;
use crate::leases::Fence;
use crate::limits::MAX_CHANGE_BYTES;
use crate::message::Revision;
use crate::mvcc::Settings;
use crate::rules::Rules;
use crate::store::Store;

mod events;
mod reader;

pub(crate) use reader::read;

/// Longest piece of a snapshot in bytes.
pub const PIECE_BYTES: usize = 256 << 10;

/// The format that is written. The reader also takes format 2.
const FORMAT: u8 = 3;

const NAME: &[u8; 8] = b"synod-kv";
const HEADER: u8 = 0;
const SESSIONS: u8 = 1;
const KEYS: u8 = 2;
const HISTORY: u8 = 3;
const CLUSTER: u8 = 4;
const LEASES: u8 = 5;
const STAGED_KEYS: u8 = 6;
const STAGED_LEASES: u8 = 7;
const TRAILER: u8 = 8;
const KEPT_LEASES: u8 = 9;

/// Size at which a frame accepts no more entries.
const FULL_FRAME_BYTES: usize = 32 << 10;
/// Maximum frame size. It covers a frame of keys, a history chunk filled by the largest write, and
/// the cached responses of a session.
const MAX_FRAME_BYTES: usize = 4 * MAX_CHANGE_BYTES;

/// The header's fields after the name and the format.
#[derive(Serialize, Deserialize)]
struct Summary {
    clock_ms: u64,
    revision: Revision,
    sessions: u64,
    keys: u64,
    /// The history begins after this revision.
    compacted: Revision,
}

/// The last frame.
#[derive(Serialize, Deserialize)]
struct Trailer {
    settings: Arc<Settings>,
    requested_compaction: Option<Revision>,
    fence: Option<Fence>,
    /// The id and the revision of an unfinished import.
    staged: Option<(u64, Revision)>,
    finished_import: Option<u64>,
    /// The numbers of leases, of the import's keys and of the import's leases.
    counts: [usize; 3],
}

pub(crate) fn write(store: &Store) -> impl Iterator<Item = Bytes> {
    let sessions = store
        .sessions
        .iter()
        .take(session_count(store))
        .map(|(id, session)| (64 + session.size_bytes(), (id, session)));
    let frames = iter::once(header(store))
        .chain(frames(SESSIONS, sessions))
        .chain(keys_and_history(&store.keys))
        .chain([one_frame(CLUSTER, &store.cluster)])
        .chain(last_frames(&store.keys));
    pieces(frames)
}

fn keys_and_history(keys: &Keys) -> impl Iterator<Item = Vec<u8>> {
    key_frames(KEYS, keys).chain(events::batches(keys).map(|events| one_frame(HISTORY, &events)))
}

/// The frames after the cluster's state.
fn last_frames(keys: &Keys) -> impl Iterator<Item = Vec<u8>> {
    let staged = keys.staged.as_ref().map(|staged| &staged.keys);
    let trailer = Trailer {
        settings: keys.settings.clone(),
        requested_compaction: keys.requested_compaction,
        fence: keys.leases.fence,
        staged: keys.staged.as_ref().map(|staged| (staged.id, staged.keys.revision)),
        finished_import: keys.finished_import,
        counts: [
            keys.leases.table.len(),
            staged.map_or(0, |staged| staged.records.len()),
            staged.map_or(0, |staged| staged.leases.table.len()),
        ],
    };
    let staged = staged.into_iter().flat_map(|staged| {
        key_frames(STAGED_KEYS, staged).chain(lease_frames(STAGED_LEASES, staged))
    });
    let leases = lease_frames(LEASES, keys).chain(lease_frames(KEPT_LEASES, keys));
    leases.chain(staged).chain([one_frame(TRAILER, &trailer)])
}

/// Each key is encoded like a [`KeyValue`](crate::mvcc::KeyValue).
fn key_frames(kind: u8, keys: &Keys) -> impl Iterator<Item = Vec<u8>> {
    let records = keys.records.iter().map(|(_, record)| {
        let size_bytes = 64 + record.key.len() + record.entry.value.len();
        (size_bytes, (&record.key, &record.entry, record.lease))
    });
    frames(kind, records)
}

fn lease_frames(kind: u8, keys: &Keys) -> impl Iterator<Item = Vec<u8>> {
    let all = keys.leases.table.iter();
    let leases = all.filter(move |(_, lease)| lease.is_kept_alive == (kind == KEPT_LEASES));
    frames(kind, leases.map(|lease| (40, lease)))
}

fn one_frame<T: Serialize + ?Sized>(kind: u8, content: &T) -> Vec<u8> {
    let mut out = Vec::new();
    frame::write(kind, 0, &mut out, |out| encode(content, out));
    out
}

fn header(store: &Store) -> Vec<u8> {
    let summary = Summary {
        clock_ms: store.clock_ms(),
        revision: store.revision(),
        sessions: session_count(store) as u64,
        keys: store.keys() as u64,
        compacted: store.compacted(),
    };
    let mut out = Vec::new();
    frame::write(HEADER, 0, &mut out, |out| {
        out.extend_from_slice(NAME);
        out.push(FORMAT);
        encode(&summary, out);
    });
    out
}

/// Number of sessions to include in a snapshot.
fn session_count(store: &Store) -> usize {
    if store.rules.sessions_in_snapshot() { store.sessions() } else { 0 }
}

/// Frames of `items`, each of which comes with an upper bound of its size in bytes.
fn frames<T: Serialize>(
    kind: u8,
    mut items: impl Iterator<Item = (usize, T)>,
) -> impl Iterator<Item = Vec<u8>> {
    iter::from_fn(move || {
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        while batch_bytes < FULL_FRAME_BYTES
            && let Some((size_bytes, item)) = items.next()
        {
            batch_bytes += size_bytes;
            batch.push(item);
        }
        (!batch.is_empty()).then(|| {
            let mut out = Vec::with_capacity(batch_bytes + frame::OVERHEAD_BYTES);
            frame::write(kind, 0, &mut out, |out| encode(&batch, out));
            out
        })
    })
}

fn pieces(mut frames: impl Iterator<Item = Vec<u8>>) -> impl Iterator<Item = Bytes> {
    let mut buffer = BytesMut::new();
    iter::from_fn(move || {
        while buffer.len() < PIECE_BYTES
            && let Some(frame) = frames.next()
        {
            buffer.extend_from_slice(&frame);
        }
        let piece = buffer.split_to(buffer.len().min(PIECE_BYTES));
        (!piece.is_empty()).then(|| piece.freeze())
    })
}
