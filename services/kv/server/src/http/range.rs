//! Lists and counts the keys of a range.

use axum::response::Response;
use bytes::Bytes;
use serde_json::{Value, json};
use synod_client::Reads;
use synod_consensus::StateMachine;
use synod_io::task::spawn_read_only;
use synod_kv_core::Store;
use synod_kv_core::limits::{MAX_KEY_BYTES, MAX_RANGE_ENTRIES};
use synod_kv_core::message::{Answer, Entry, Query, Span};
use synod_kv_core::wire::Ask;
use synod_runtime::Call;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::browse::Browse;
use super::response::{Refusal, entry_json, json_response, metadata_json};
use super::{Gateway, TIMEOUT};
use crate::outbox::ReplyTo;
use crate::permit::Permit;
use crate::watched::Watched;

/// A request for the keys from `start` on and before `end`.
#[derive(PartialEq, Debug)]
pub(super) struct Range {
    pub(super) start: Bytes,
    pub(super) end: Option<Bytes>,
    pub(super) reads: Reads,
    pub(super) shape: Shape,
}

/// The contents of the response. The numbers are the maximum keys per page.
#[derive(PartialEq, Debug)]
pub(super) enum Shape {
    Entries(usize),
    Keys(usize),
    Count,
    Browse(Browse),
}

pub(super) async fn serve(
    gateway: &Gateway,
    permit: &Permit,
    range: Range,
) -> Result<Response, Refusal> {
    let Range { start, end, reads, shape } = range;
    permit.check(&Ask::Read(Query::Range { start: start.clone(), end: end.clone(), limit: 0 }))?;
    let body = match shape {
        Shape::Entries(limit) => {
            let kv = gateway.kv().await?.with_reads(reads);
            let range = kv.range(start, end, limit as u64).await?;
            page(range.revision, &range.entries, range.more, entry_json)
        }
        // The native protocol would transfer every value, so the others scan the local store.
        Shape::Keys(limit) => {
            let list = move |store: &Store| {
                let mut entries = scan(store, start, end);
                let listed: Vec<_> = entries.by_ref().take(limit).collect();
                page(store.revision(), &listed, entries.next().is_some(), key_json)
            };
            with_snapshot(gateway, reads, list).await?
        }
        Shape::Browse(browse) => {
            with_snapshot(gateway, reads, move |store| browse.page(store, start, end.as_ref()))
                .await?
        }
        Shape::Count => {
            let count = move |store: &Store| {
                let is_all = start.is_empty() && end.is_none();
                let count = if is_all { store.keys() } else { scan(store, start, end).count() };
                json!({ "revision": store.revision(), "count": count })
            };
            with_snapshot(gateway, reads, count).await?
        }
    };
    Ok(json_response(&body))
}

fn page(
    revision: u64,
    entries: &[(Bytes, Entry)],
    has_more: bool,
    to_json: fn(&Bytes, &Entry) -> Value,
) -> Value {
    let next = entries.last().filter(|_| has_more).and_then(|(last, _)| successor(last));
    let entries: Value = entries.iter().map(|(key, entry)| to_json(key, entry)).collect();
    json!({ "revision": revision, "entries": entries, "cursor": next.map(|key| format!("{key:x}")) })
}

pub(super) fn key_json(key: &Bytes, entry: &Entry) -> Value {
    let mut object = metadata_json(key, entry);
    object["size"] = entry.value.len().into();
    object
}

/// Runs `read` on a snapshot of this node's store, on another thread. The snapshot is at least as
/// new as a read with this consistency.
pub(super) async fn with_snapshot<T: Send + 'static>(
    gateway: &Gateway,
    reads: Reads,
    read: impl FnOnce(&Store) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let revision = gateway.revision(reads).await?;
    let snapshot = async {
        gateway.hub.feed().follow().wait_for(|applied| *applied >= revision).await.ok()?;
        let turn = gateway.scans.clone().acquire_owned().await.ok()?;
        let (sender, receiver) = oneshot::channel();
        // A clone takes constant time. The request may have been cancelled meanwhile.
        let look = move |watched: &Watched, _| drop(sender.send(watched.store().clone()));
        gateway.handle.call_all([Call::Consult { look: Box::new(look), reply: ReplyTo::nobody() }]);
        Some((receiver.await.ok()?, turn))
    };
    let Ok(Some((store, turn))) = timeout(TIMEOUT, snapshot).await else {
        return Err(Refusal::unavailable("this node is busy or behind the leader; try another"));
    };
    let task = spawn_read_only(move || {
        let _turn = turn;
        read(&store)
    });
    task.await.map_err(Refusal::unavailable)
}

/// All entries of a range, read page by page.
pub(super) fn scan(
    store: &Store,
    start: Bytes,
    end: Option<Bytes>,
) -> impl Iterator<Item = (Bytes, Entry)> {
    let mut next = Some(start);
    let pages = std::iter::from_fn(move || {
        let query =
            Query::Range { start: next.take()?, end: end.clone(), limit: MAX_RANGE_ENTRIES as u64 };
        let Answer::Range { entries, more, .. } = store.read(&query) else { return None };
        next = entries.last().filter(|_| more).and_then(|(last, _)| successor(last));
        Some(entries)
    });
    pages.flatten()
}

/// The smallest valid key after `key`.
fn successor(key: &Bytes) -> Option<Bytes> {
    if key.len() < MAX_KEY_BYTES {
        return Some([key, &[0][..]].concat().into());
    }
    after_prefix(key.clone())
}

/// The smallest key after all keys with this prefix.
pub(super) fn after_prefix(prefix: Bytes) -> Option<Bytes> {
    match Span::prefix(prefix) {
        Span::Range { end, .. } => end,
        Span::One(_) => None,
    }
}

/// A cursor is the first key of the next page, in hexadecimal digits.
pub(super) fn decode_cursor(cursor: &str) -> Option<Bytes> {
    let key = hex::decode(cursor).ok()?;
    (key.len() <= MAX_KEY_BYTES).then(|| key.into())
}
