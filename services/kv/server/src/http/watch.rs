//! Streams a watch as lines of JSON.
//!
//! Each stream has its own [`Watches`], as a native connection does. Events are taken from the feed
//! only when the client reads, so a slow client costs no memory.

use std::convert::Infallible;
use std::pin::Pin;
use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use bytes::BytesMut;
use futures_util::stream::unfold;
use serde_json::{Value, json};
use synod_client::wire::FromServer;
use synod_client::{Reads, WatchError};
use synod_http::{Buffers, RequestContext};
use synod_kv_core::limits::MAX_VALUE_BYTES;
use synod_kv_core::message::{Event, Revision};
use synod_kv_core::wire::{Ended, Watch, WatchMessage};
use synod_runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep_until};

use super::Gateway;
use super::response::{Refusal, bytes_json, data_headers, entry_json};
use crate::outbox::ReplyTo;
use crate::permit::Permit;
use crate::watched::Watched;
use crate::watches::Watches;

/// Longest silence of a stream. Clients can thus distinguish an idle watch from a dead one.
const HEARTBEAT: Duration = Duration::from_secs(5);

pub(super) async fn serve(
    gateway: &Gateway,
    permit: Permit,
    mut watch: Watch,
    context: &RequestContext,
) -> Result<Response, Refusal> {
    permit.watch(&watch.keys)?;
    let slot = gateway.watches.clone().try_acquire_owned().map_err(|_| {
        Refusal::unavailable("this node has too many watches (a quarter of max_http_connections)")
    })?;
    // A node that is behind would otherwise report old writes as new.
    watch.seen = gateway.revision(Reads::Linearizable).await?;
    let mut stream = Stream {
        watches: Watches::new(gateway.hub.clone(), gateway.limits),
        handle: gateway.handle.clone(),
        stopping: Box::pin(context.stopping()),
        buffers: context.buffers().clone(),
        lines: String::new(),
        through: 0,
        had_leader: true,
        has_ended: false,
        _slot: slot,
    };
    let mut frames = Vec::new();
    stream.watches.begin(0, watch, &mut frames);
    stream.translate(&frames)?;
    let chunks = unfold(stream, |mut stream| async move {
        Some((Ok::<_, Infallible>(stream.next_chunk().await?), stream))
    });
    Ok((data_headers("application/x-ndjson"), Body::from_stream(chunks)).into_response())
}

struct Stream {
    watches: Watches,
    handle: Handle<Watched, ReplyTo>,
    stopping: Pin<Box<dyn Future<Output = ()> + Send>>,
    buffers: Buffers,
    /// Output that is not sent yet.
    lines: String,
    /// All events up to this revision are sent, or in `lines`.
    through: Revision,
    /// Whether the node knew a leader at the last heartbeat.
    had_leader: bool,
    has_ended: bool,
    _slot: OwnedSemaphorePermit,
}

impl Stream {
    async fn next_chunk(&mut self) -> Option<String> {
        if self.has_ended {
            return None;
        }
        if let Err(refusal) = self.fill().await {
            self.has_ended = true;
            self.push(&json!({ "error": refusal.why }));
        }
        Some(std::mem::take(&mut self.lines))
    }

    /// Waits until there are lines to send. An error ends the watch.
    async fn fill(&mut self) -> Result<(), Refusal> {
        let heartbeat = Instant::now() + HEARTBEAT;
        while self.lines.is_empty() {
            // Each watcher gets its own copy of an event. The server counts the lines once they exist.
            if self.buffers.is_congested() {
                drop(self.buffers.reserve(MAX_VALUE_BYTES).await);
            }
            let mut frames = Vec::new();
            self.watches.write_updates(&mut frames);
            self.translate(&frames)?;
            tokio::select! {
                biased;
                () = &mut self.stopping => return Err(resume_elsewhere("the node is stopping")),
                () = std::future::ready(()), if !self.lines.is_empty() => {}
                () = sleep_until(heartbeat) => self.beat()?,
                () = self.watches.filled() => {}
            }
        }
        Ok(())
    }

    /// Reports progress. A node that is cut off receives no events, so its watches end.
    fn beat(&mut self) -> Result<(), Refusal> {
        let has_leader = self.handle.status().log.leader.is_some();
        if !std::mem::replace(&mut self.had_leader, has_leader) && !has_leader {
            return Err(resume_elsewhere("this node knows no leader"));
        }
        self.progress(self.through);
        Ok(())
    }

    /// Converts frames of the native protocol into lines.
    fn translate(&mut self, frames: &[u8]) -> Result<(), Refusal> {
        let mut frames = BytesMut::from(frames);
        while let Some(frame) = FromServer::read(&mut frames).map_err(Refusal::unavailable)? {
            match frame {
                FromServer::Watch(_, WatchMessage::Begun { from }) => {
                    self.through = from - 1;
                    self.push(&json!({ "watching": from }));
                }
                FromServer::Watch(_, WatchMessage::Events { through, events }) => {
                    events.iter().for_each(|event| self.push(&event_json(event)));
                    self.progress(through);
                }
                FromServer::Watch(_, WatchMessage::Ended(ended)) => {
                    let is_compacted = matches!(ended, Ended::Compacted { .. });
                    let code =
                        if is_compacted { StatusCode::GONE } else { StatusCode::BAD_REQUEST };
                    return Err(Refusal::new(code, WatchError::from(ended)));
                }
                FromServer::Progress(through) => self.progress(through),
                _ => unreachable!("watches write only their own frames"),
            }
        }
        Ok(())
    }

    fn progress(&mut self, through: Revision) {
        self.through = self.through.max(through);
        self.push(&json!({ "through": self.through }));
    }

    fn push(&mut self, line: &Value) {
        self.lines += &format!("{line}\n");
    }
}

fn resume_elsewhere(why: &str) -> Refusal {
    Refusal::new(
        StatusCode::SERVICE_UNAVAILABLE,
        format!("{why}; resume the watch at another node"),
    )
}

fn event_json(event: &Event) -> Value {
    let key = event.key();
    let (mut object, kind) = match event.entry() {
        Some(entry) => {
            (entry_json(key, entry), if event.is_create() { "create" } else { "change" })
        }
        None => (json!({ "key": bytes_json(key), "mod_revision": event.revision() }), "delete"),
    };
    object["event"] = kind.into();
    if let Some(prev) = event.prev() {
        object["prev"] = entry_json(key, prev);
    }
    object
}
