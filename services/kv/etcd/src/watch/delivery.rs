//! Reads the events of one watch from the feed, and encodes its responses in chunks.

use std::sync::Arc;

use prost::Message;
use synod_kv_core::message::Event;
use synod_kv_core::mvcc::KeyValue;
use synod_kv_server::Compacted;
use tokio::task::coop::consume_budget;

use super::events::Events;
use super::hub::Revisions;
use super::{Watch, WatchId};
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

/// Sends the events of `watch` within `revisions`. `out` holds the bytes that are not sent yet.
pub(super) async fn send(
    call: &Call,
    watch_id: WatchId,
    watch: &mut Watch,
    revisions: Revisions,
    (responses, out): (&Responses<WatchResponse>, &mut Vec<u8>),
) -> Result<Result<(), Compacted>, Status> {
    // Without fragments, a revision is split only if it exceeds the limit of gRPC.
    let max_bytes = if watch.allows_fragments {
        call.api.options.max_message_bytes()
    } else {
        MAX_RESPONSE_BYTES
    };
    let mut after = revisions.first.max(watch.start) - 1;
    while after < revisions.last {
        let batch = match Events::read(call.api.store.feed(), after, revisions.last) {
            Ok(batch) => batch,
            Err(compacted) => return Ok(Err(compacted)),
        };
        let batch_bytes: usize = batch.iter().map(Event::size_bytes).sum();
        let retained = (batch_bytes > CHUNK_BYTES).then(|| call.retain(after, batch_bytes));
        after = batch.through;
        let mut events = batch.iter();
        let mut has_sent = false;
        while let Some((count, bytes, fragment)) = measure(watch, &batch, events.clone(), max_bytes)
        {
            let header = call.api.header(after);
            let envelope = WatchResponse { header, watch_id, fragment, ..Default::default() };
            put_prefix(envelope.encoded_len() + bytes, out);
            envelope.encode_raw(out);
            for _ in 0..count {
                let event = events.find(|event| watch.selects(event)).expect("it was counted");
                Change::of(event, &batch, watch).send(responses, retained.as_ref(), out).await?;
            }
            has_sent = true;
        }
        watch.is_quiet &= !has_sent;
        consume_budget().await;
    }
    Ok(Ok(()))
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
