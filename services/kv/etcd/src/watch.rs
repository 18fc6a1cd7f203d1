//! The Watch service.
//!
//! A [`Hub`](synod_kv_server::Hub) notes the revisions that each watch has yet to receive. The task of
//! a stream reads them from the feed, as fast as its client reads (`delivery`). A stream that falls
//! behind the history has its watches cancelled as compacted.

mod delivery;

use std::collections::BTreeMap;
use std::future::ready;

use bytes::Bytes;
use futures_util::stream;
use prost::Message;
use synod_error::{ErrorMessage, bail};
use synod_http::BufferCharge;
use synod_kv_core::message::{Revision, Span};
use synod_kv_server::{Compacted, Subscription, WatchId};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::auth::{self, OpenCall};
use crate::call::Call;
use crate::grpc::framing::{decode, put_frame};
use crate::kv::convert::span;
use crate::limits::WATCH_BYTES;
use crate::messages::{FilterType, WatchAction, WatchCreateRequest, WatchRequest, WatchResponse};
use crate::streams::{Outbound, Requests, Responses};
use crate::{Code, Status};

/// The id in a response that concerns no watch, or all watches.
const NO_WATCH: WatchId = -1;

struct Watch {
    keys: Span,
    /// The first revision to deliver.
    start: Revision,
    skips_puts: bool,
    skips_deletions: bool,
    wants_previous: bool,
    allows_fragments: bool,
    wants_progress: bool,
    /// Whether no event was sent since the last periodic notification was due.
    is_quiet: bool,
    /// A compacted watch delivers nothing, and keeps its id until the client cancels it.
    is_compacted: bool,
    _charge: BufferCharge,
}

struct Stream {
    call: Call,
    responses: Responses<WatchResponse>,
    /// Framed responses that have not been sent yet.
    out: Vec<u8>,
    subscription: Subscription,
    watches: BTreeMap<WatchId, Watch>,
    next_id: WatchId,
    caller: OpenCall,
    /// The revision that the answer to an open progress request must reach.
    progress_wanted: Option<Revision>,
}

/// Serves a stream. Its watches continue after the client has sent its last request.
pub(crate) async fn watch(
    call: Call,
    mut requests: Requests<WatchRequest>,
    responses: Responses<WatchResponse>,
) -> Result<(), Status> {
    call.api.prepare().await?;
    let period = call.api.config.progress_interval;
    let mut notifications = interval_at(Instant::now() + period, period);
    notifications.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut stream = Stream {
        caller: OpenCall::new(&call).await?,
        subscription: call.api.hub.subscribe(),
        call,
        responses,
        out: Vec::new(),
        watches: BTreeMap::new(),
        next_id: 0,
        progress_wanted: None,
    };
    let mut rejections = stream.call.api.store.feed().rejections();
    let mut is_open = true;
    loop {
        let mut is_notification_due = false;
        tokio::select! {
            biased;
            () = stream.caller.changed() => {}
            Ok(()) = rejections.changed() => stream.end_all_as_compacted(),
            request = requests.next(), if is_open => match request? {
                Some(request) => stream.handle(request).await,
                None => is_open = false,
            },
            _ = notifications.tick() => is_notification_due = true,
            () = stream.subscription.changed() => {}
        }
        // A lost permission takes effect before further events are sent.
        if let Err(status) = stream.check_permissions().await {
            stream.responses.flush(&mut stream.out).await?;
            return Err(status);
        }
        let through = stream.deliver().await?;
        stream.report_progress(through, is_notification_due);
        stream.responses.flush(&mut stream.out).await?;
    }
}

/// Answers a caller who is not identified. Clients expect the reason in a cancelled watch.
pub(crate) fn refuse(call: &Call, status: Status) -> Outbound {
    let response = WatchResponse {
        header: call.api.current_header(),
        watch_id: NO_WATCH,
        created: true,
        canceled: true,
        cancel_reason: status.to_string(),
        ..WatchResponse::default()
    };
    Outbound::spawn(call, |responses: Responses<WatchResponse>| async move {
        responses.send(&response).await.and(Err(status))
    })
}

/// Waits for the first events of a watch, on behalf of another handler's caller.
pub(crate) async fn next_events(
    call: &Call,
    request: WatchCreateRequest,
) -> Result<WatchResponse, Status> {
    let request = WatchRequest { request_union: Some(WatchAction::Create(request)) };
    let requests = Requests::new(Box::pin(stream::once(ready(Ok(request.encode_to_vec().into())))));
    let outbound = Outbound::spawn(call, |sink| watch(call.clone(), requests, sink));
    let mut responses = outbound.messages(call.peer.buffers.clone());
    loop {
        let response: WatchResponse = decode(responses.next().await?.ok_or(Status::STOPPED)?)?;
        if response.compact_revision != 0 {
            return Err(Status::COMPACTED);
        } else if response.canceled {
            return Err(Status::new(Code::Aborted, response.cancel_reason));
        } else if !response.events.is_empty() {
            return Ok(response);
        }
    }
}

impl Stream {
    async fn handle(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(WatchAction::Create(request)) => {
                let start = request.start_revision;
                let (watch_id, revision, cancel_reason) = match self.create(request).await {
                    Ok((id, revision)) => (id, revision, String::new()),
                    Err(reason) => (NO_WATCH, self.call.api.store.revision(), reason.into()),
                };
                let (created, canceled) = (true, !cancel_reason.is_empty());
                let notice = self.notice(watch_id, revision);
                self.queue(&WatchResponse { created, canceled, cancel_reason, ..notice });
                // The feed briefly keeps compacted events, but only for watches that are open.
                let compacted = self.call.api.store.feed().compacted();
                if !canceled && (1..=compacted).contains(&(start as Revision)) {
                    self.end_as_compacted(watch_id, compacted);
                }
            }
            Some(WatchAction::Cancel(request)) => self.cancel(request.watch_id, String::new()),
            Some(WatchAction::Progress(_)) => {
                let revision = self.call.api.store.revision();
                self.progress_wanted = Some(revision);
                self.subscription.wake_at(revision);
            }
            None => {}
        }
    }

    /// Starts a watch. Returns its id and the store's revision, or etcd's reason for refusing it.
    async fn create(
        &mut self,
        request: WatchCreateRequest,
    ) -> Result<(WatchId, Revision), ErrorMessage> {
        let start = Revision::try_from(request.start_revision)
            .map_err(|_| ErrorMessage::new(Status::COMPACTED.message))?;
        // The keys are copied, because the request shares a receive buffer of the connection.
        let key = Bytes::copy_from_slice(if request.key.is_empty() { &[0] } else { &request.key });
        let range_end = Bytes::copy_from_slice(&request.range_end);
        let permissions = auth::permissions(&self.call).await.map_err(ErrorMessage::new)?;
        permissions.check_read(&key, &range_end).map_err(ErrorMessage::new)?;
        let keys = span(&key, &range_end).expect("the key is not empty");
        if matches!(&keys, Span::Range { start, end: Some(end) } if start >= end) {
            bail!("mvcc: watcher range is empty");
        }
        let id = match request.watch_id {
            0 => self.free_id(),
            id if id == NO_WATCH || self.watches.contains_key(&id) => {
                bail!("mvcc: duplicate watch ID provided on the WatchStream");
            }
            id => id,
        };
        let revision = self.call.api.store.revision();
        let start = if start == 0 { revision + 1 } else { start };
        let charge = self.call.peer.reserve(WATCH_BYTES + key.len() + range_end.len());
        let charge = charge.map_err(ErrorMessage::new)?;
        self.subscription.add(id, &keys, start);
        let watch = Watch {
            keys,
            start,
            skips_puts: request.filters.contains(&(FilterType::NoPut as i32)),
            skips_deletions: request.filters.contains(&(FilterType::NoDelete as i32)),
            wants_previous: request.prev_kv,
            allows_fragments: request.fragment,
            wants_progress: request.progress_notify,
            is_quiet: true,
            is_compacted: false,
            _charge: charge,
        };
        self.watches.insert(id, watch);
        Ok((id, revision))
    }

    fn free_id(&mut self) -> WatchId {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// Ends a watch. As in etcd, an unknown id gets no response.
    fn cancel(&mut self, id: WatchId, cancel_reason: String) {
        if self.watches.remove(&id).is_some() {
            self.subscription.remove(id);
            let notice = self.notice(id, self.call.api.store.revision());
            self.queue(&WatchResponse { canceled: true, cancel_reason, ..notice });
        }
    }

    /// Cancels the watches that the caller may no longer read. Fails if the caller has ended.
    async fn check_permissions(&mut self) -> Result<(), Status> {
        let refreshed = self.caller.refresh().await;
        if refreshed == Ok(false) {
            return Ok(());
        }

        let denied = self.watches.iter().filter_map(|(id, Watch { keys, .. })| {
            let (key, range_end): (_, &[u8]) = match keys {
                Span::One(key) => (key, &[]),
                Span::Range { start, end } => (start, end.as_deref().unwrap_or(&[0])),
            };
            let permissions = refreshed.clone().map(|_| &self.caller.permissions);
            Some((*id, permissions.and_then(|granted| granted.check_read(key, range_end)).err()?))
        });
        for (id, status) in Vec::from_iter(denied) {
            self.cancel(id, status.to_string());
        }
        refreshed.map(drop)
    }

    /// Sends the pending events of all watches. Returns the revision up to which they are complete.
    async fn deliver(&mut self) -> Result<Revision, Status> {
        let (through, mut pending) = self.subscription.take();
        pending.retain(|id, revisions| {
            let Some(watch) = self.watches.get(id) else { return false };
            // The hub also notes events before the start of a watch.
            revisions.first = revisions.first.max(watch.start);
            !watch.is_compacted && revisions.first <= revisions.last
        });

        let sink = (&self.responses, &mut self.out);
        delivery::send_shared(&self.call, &mut self.watches, &mut pending, sink).await?;
        for (id, revisions) in pending {
            let watch = self.watches.get_mut(&id).expect("pending revisions have a watch");
            let sink = (&self.responses, &mut self.out);
            let sent = delivery::send(&self.call, id, watch, revisions, sink).await?;
            if let Err(Compacted(compacted)) = sent {
                self.end_as_compacted(id, compacted);
            }
        }
        Ok(through)
    }

    fn end_all_as_compacted(&mut self) {
        let revision = self.call.api.store.revision();
        let live = self.watches.iter().filter(|(_, watch)| !watch.is_compacted);
        for id in Vec::from_iter(live.map(|(id, _)| *id)) {
            self.end_as_compacted(id, revision);
        }
    }

    /// Tells the client that the events of a watch up to revision `compacted` are lost.
    fn end_as_compacted(&mut self, id: WatchId, compacted: Revision) {
        self.watches.entry(id).and_modify(|watch| watch.is_compacted = true);
        let compact_revision = compacted as i64 + 1;
        // etcd's header has no revision here.
        self.queue(&WatchResponse { canceled: true, compact_revision, ..self.notice(id, 0) });
    }

    /// Tells the client that its watches have received all events up to `through`.
    fn report_progress(&mut self, through: Revision, is_notification_due: bool) {
        // A client resumes after the reported revision, which must not precede a watch's start.
        let has_started = |watch: &Watch| watch.start <= through + 1;
        if self.progress_wanted.take_if(|wanted| *wanted <= through).is_some() {
            let mut live = self.watches.values().filter(|watch| !watch.is_compacted).peekable();
            if live.peek().is_some() && live.all(has_started) {
                self.queue(&self.notice(NO_WATCH, through));
            }
        }
        if is_notification_due {
            let notice = self.notice(NO_WATCH, through);
            for (id, watch) in &mut self.watches {
                let was_quiet = std::mem::replace(&mut watch.is_quiet, true);
                if was_quiet && watch.wants_progress && !watch.is_compacted && has_started(watch) {
                    put_frame(&WatchResponse { watch_id: *id, ..notice.clone() }, &mut self.out);
                }
            }
        }
    }

    fn notice(&self, watch_id: WatchId, revision: Revision) -> WatchResponse {
        WatchResponse { header: self.call.api.header(revision), watch_id, ..Default::default() }
    }

    fn queue(&mut self, response: &WatchResponse) {
        put_frame(response, &mut self.out);
    }
}
