//! Reads the events of a stream's watches from the feed, and encodes their responses in chunks.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use synod_kv_core::message::{Event, Revision};
use synod_kv_core::mvcc::KeyValue;
use synod_kv_server::{ByKey, Compacted, Events, Revisions, WatchId, shared_revisions};
use tokio::task::coop::consume_budget;

use super::Watch;
use crate::Status;
use crate::call::Call;
use crate::grpc::framing::put_prefix;
use crate::kv::encoding::{KeyFields, field_bytes, put_field_start, put_number};
use crate::limits::{CHUNK_BYTES, MAX_RESPONSE_BYTES};
use crate::messages::{EventType, WatchResponse};
use crate::retained::Retained;
use crate::streams::Responses;

/// Room in a message for the fields besides the events.
const ENVELOPE_BYTES: usize = 128;

/// The responses of a stream, and the bytes that are not sent yet.
type Sink<'a> = (&'a Responses<WatchResponse>, &'a mut Vec<u8>);

/// Sends the events of `watch` within `revisions`.
pub(super) async fn send(
    call: &Call,
    watch_id: WatchId,
    watch: &mut Watch,
    revisions: Revisions,
    (responses, out): Sink<'_>,
) -> Result<Result<(), Compacted>, Status> {
    let mut after = revisions.first - 1;
    while after < revisions.last {
        let part = match EventBatch::read(call, after, revisions.last) {
            Ok(part) => part,
            Err(compacted) => return Ok(Err(compacted)),
        };
        after = part.batch.through();
        part.send(watch_id, watch, part.batch.iter(), after, (responses, &mut *out)).await?;
    }
    Ok(Ok(()))
}

/// Sends the pending events for as long as many watches need the same revisions. The others stay in
/// `pending`.
pub(super) async fn send_shared(
    call: &Call,
    watches: &mut BTreeMap<WatchId, Watch>,
    pending: &mut BTreeMap<WatchId, Revisions>,
    (responses, out): Sink<'_>,
) -> Result<(), Status> {
    while let Some(all) = shared_revisions(pending.values().copied()) {
        // A compaction may concern only some watches, so each must find that out itself.
        let Ok(part) = EventBatch::read(call, all.first - 1, all.last) else { return Ok(()) };
        let events = Vec::from_iter(part.batch.iter());
        let by_key = ByKey::new(part.batch.iter().map(Event::key));

        for (id, revisions) in pending.iter_mut() {
            if revisions.first > part.batch.through() {
                continue;
            }
            let watch = watches.get_mut(id).expect("pending revisions have a watch");
            let through = revisions.last.min(part.batch.through());
            let mut own =
                Vec::from_iter(by_key.positions(&watch.keys).iter().map(|at| events[*at]));
            own.retain(|event| (revisions.first..=through).contains(&event.revision()));
            part.send(*id, watch, own.into_iter(), through, (responses, &mut *out)).await?;
            revisions.first = through + 1;
        }
        pending.retain(|_, revisions| revisions.first <= revisions.last);
    }
    Ok(())
}

/// The events of some revisions, on their way to a client.
struct EventBatch<'a> {
    call: &'a Call,
    batch: Events,
    /// Set if the batch may have a large value, which responses share with the history.
    retained: Option<Arc<Retained>>,
}

impl<'a> EventBatch<'a> {
    fn read(call: &'a Call, after: Revision, last: Revision) -> Result<Self, Compacted> {
        let batch = call.api.store.feed().read(after, last)?;
        let batch_bytes: usize = batch.iter().map(Event::size_bytes).sum();
        let retained = (batch_bytes > CHUNK_BYTES).then(|| call.retain(after, batch_bytes));
        Ok(Self { call, batch, retained })
    }

    /// Sends those of `events` that the watch selects. They are complete up to revision `through`.
    async fn send<'b>(
        &self,
        watch_id: WatchId,
        watch: &mut Watch,
        mut events: impl Iterator<Item = &'b Event> + Clone,
        through: Revision,
        (responses, out): Sink<'_>,
    ) -> Result<(), Status> {
        let Self { call, batch, retained } = self;
        // Without fragments, a revision is split only if it exceeds the limit of gRPC.
        let max_bytes = if watch.allows_fragments {
            call.api.options.max_message_bytes()
        } else {
            MAX_RESPONSE_BYTES
        };

        while let Some((count, bytes, fragment)) = measure(watch, batch, events.clone(), max_bytes)
        {
            let header = call.api.header(through);
            let envelope = WatchResponse { header, watch_id, fragment, ..Default::default() };
            put_prefix(envelope.encoded_len() + bytes, out);
            envelope.encode_raw(out);
            for _ in 0..count {
                let event = events.find(|event| watch.selects(event)).expect("it was counted");
                Change::of(event, batch, watch).send(responses, retained.as_ref(), out).await?;
            }
            watch.is_quiet = false;
        }
        consume_budget().await;
        Ok(())
    }
}

/// The number and the size of the events of the next response, and whether more follow. `None` if
/// there are none.
fn measure<'a>(
    watch: &Watch,
    batch: &Events,
    events: impl Iterator<Item = &'a Event>,
    max_bytes: usize,
) -> Option<(usize, usize, bool)> {
    let (mut count, mut total) = (0, 0);
    for event in events {
        if watch.selects(event) {
            let bytes = field_bytes(Change::of(event, batch, watch).content_bytes());
            if count > 0 && total + bytes + ENVELOPE_BYTES > max_bytes {
                return Some((count, total, true));
            }
            (count, total) = (count + 1, total + bytes);
        }
    }
    (count > 0).then_some((count, total, false))
}

impl Watch {
    fn selects(&self, event: &Event) -> bool {
        let is_skipped =
            if event.entry().is_some() { self.skips_puts } else { self.skips_deletions };
        !is_skipped && self.keys.contains(event.key())
    }
}

/// The key of `event` as it was before the event's revision.
fn before_revision(event: &Event, batch: &Events) -> Option<KeyValue> {
    let previous = event.prev_key_value()?;
    if previous.mod_revision() < event.revision() {
        return Some(previous);
    }
    // One transaction has set the key and then deleted it.
    let is_same =
        |other: &&Event| other.revision() == event.revision() && other.key() == event.key();
    batch.iter().find(is_same)?.prev_key_value()
}

/// An event as one watch sees it.
struct Change<'a> {
    event: &'a Event,
    /// `None` for a deletion.
    current: Option<KeyValue>,
    previous: Option<KeyValue>,
}

impl<'a> Change<'a> {
    fn of(event: &'a Event, batch: &Events, watch: &Watch) -> Self {
        let previous = if watch.wants_previous { before_revision(event, batch) } else { None };
        Self { event, current: event.key_value(), previous }
    }

    fn key(&self) -> KeyFields<'_> {
        let deleted = || KeyFields::deleted(self.event.key(), self.event.revision());
        self.current.as_ref().map_or_else(deleted, KeyFields::of)
    }

    fn content_bytes(&self) -> usize {
        let kind_bytes = if self.current.is_some() { 0 } else { 2 };
        let previous = self.previous.as_ref().map(KeyFields::of);
        kind_bytes + self.key().size_bytes() + previous.map_or(0, |key| key.size_bytes())
    }

    /// Sends the event as a field of a `WatchResponse`. A batch with a large value is `retained`.
    async fn send(
        &self,
        responses: &Responses<WatchResponse>,
        retained: Option<&Arc<Retained>>,
        out: &mut Vec<u8>,
    ) -> Result<(), Status> {
        let kind = if self.current.is_some() { EventType::Put } else { EventType::Delete };
        put_field_start(11, self.content_bytes(), out);
        put_number(1, kind as u64, out);
        if self.current.is_none() {
            self.key().put(2, out);
        }
        for (tag, key) in [(2, &self.current), (3, &self.previous)] {
            match (key, retained) {
                (Some(key), Some(retained)) if key.value().len() > CHUNK_BYTES => {
                    responses.send_shared(tag, key, retained, out).await?;
                }
                (Some(key), _) => KeyFields::of(key).put(tag, out),
                (None, _) => {}
            }
        }
        responses.flush_if_full(out).await
    }
}
