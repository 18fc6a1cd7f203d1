//! Serves one client connection: reads requests, writes replies, and enforces the limits.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use synod_client::wire::{HELLO, Opening, write_goodbye, write_welcome};
use synod_http::{Buffers, ConnectionSlot, Origin, Unidentified, send_and_close};
use synod_kv_core::wire::{self, Affiliation, Garbled, Goodbye, Limits, Welcome};
use synod_net::hello::Version;
use synod_net::{Arrival, Port};
use synod_tls::{Credential, DENIED, Refused, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::input::Input;
use crate::outbox::Overflowed;
use crate::permit::Permit;
use crate::queue::Queue;
use crate::requests::{MAX_REQUEST_BYTES, follow_rights, hand_over, submit};
use crate::server::Shared;
use crate::watches::Watches;

pub(crate) enum End {
    /// The client disconnected, or the network failed.
    Gone,
    Part(Goodbye),
    /// The client speaks none of the server's versions.
    OtherVersion,
    /// The client does not read what it is sent.
    Stalled,
}

/// Accepts a connection at the client port. Returns it unless it has ended or moved to HTTP.
pub(crate) async fn accept(shared: &Shared, socket: TcpStream) -> Option<Arrival> {
    let deadline = hello_deadline(shared);
    // A client that sends nothing gets the goodbye without TLS.
    if timeout_at(deadline, socket.peek(&mut [0])).await.is_err() {
        shared.metrics.garbled.inc();
        part(socket.into(), HELLO.oldest, late()).await;
        return None;
    }
    timeout_at(deadline, shared.http.security().accept_at(Port::Client, socket)).await.ok()?
}

fn hello_deadline(shared: &Shared) -> Instant {
    Instant::now() + Duration::from_millis(shared.limits.hello_timeout_ms)
}

fn late() -> Goodbye {
    Goodbye::Malformed("no hello came in time".into())
}

/// Serves one client until either side closes, or the idle connection is evicted for a new one.
pub(crate) async fn run(shared: &Arc<Shared>, arrival: Arrival, place: &ConnectionSlot) {
    shared.http.security().count(&arrival);
    let deadline = hello_deadline(shared);
    let mut stream = match arrival {
        Arrival::Accepted(stream) => stream,
        Arrival::LacksTls(stream) => return deny_without_tls(stream, deadline).await,
    };
    let buffers = shared.http.buffers_of("kv", &Origin::of(&stream));
    let mut version = HELLO.oldest;
    let serve = async {
        let mut input = Input::new(&buffers);
        let welcomed = welcome(shared, &mut stream, &mut input, &mut version);
        let permit = timeout_at(deadline, welcomed).await.map_err(|_| End::Part(late()))??;
        converse(shared, &mut stream, &mut input, version, permit, place, &buffers).await
    };
    let (Ok(end) | Err(end)) = tokio::select! {
        end = serve => end,
        // A reply may be half sent, so no goodbye can follow. A client repeats its requests.
        () = buffers.evicted() => Ok(End::Stalled),
    };
    match end {
        End::Gone => {}
        End::Stalled => {
            shared.metrics.stalled.inc();
        }
        End::OtherVersion => {
            // The client finds the mismatch in the same way, and reports it.
            let mut hello = Vec::new();
            HELLO.write_frame(&mut hello);
            send_and_close(&mut stream, &hello).await;
        }
        End::Part(goodbye) => {
            if matches!(goodbye, Goodbye::Malformed(_) | Goodbye::Denied { .. }) {
                shared.metrics.garbled.inc();
                tracing::debug!(%goodbye, "closing a client's connection");
            }
            // The audit log has each denial. This text never varies, so the log folds its repeats.
            if matches!(goodbye, Goodbye::Malformed(_))
                && let Ok(from) = stream.socket().peer_addr()
            {
                tracing::warn!(
                    address = %from.ip(),
                    "a caller at the client port does not speak its protocol"
                );
            }
            part(stream, version, goodbye).await;
        }
    }
}

async fn deny_without_tls(mut stream: Stream, deadline: Instant) {
    let opening = timeout_at(deadline, read_opening(&mut stream, &mut BytesMut::new())).await;
    let hello = opening.ok().and_then(|opening| opening.ok()?.hello());
    let version = HELLO.agree(hello).unwrap_or(HELLO.oldest);
    let reason = format!("{DENIED}: {}", Refused::PLAIN);
    part(stream, version, Goodbye::Denied { reason, is_lasting: true }).await;
}

async fn part(mut stream: Stream, version: Version, goodbye: Goodbye) {
    let mut words = Vec::new();
    write_goodbye(version, goodbye, &mut words);
    send_and_close(&mut stream, &words).await;
}

/// Finds out who the client is. Over TLS, a password or a token may come before the hello.
async fn identify(shared: &Shared, stream: &mut Stream, input: &mut Input) -> Result<Permit, End> {
    let mut authorization = None;
    if stream.is_secure() {
        let mut first = [0; Credential::MARK.len()];
        stream.read_exact(&mut first).await?;
        match first {
            Credential::MARK => authorization = Some(Credential::read_header(stream).await?),
            _ => input.bytes.extend_from_slice(&first),
        }
    }
    let security = shared.http.security();
    let caller = security.identify(&security.origin("kv", stream), authorization.as_deref()).await;
    caller.map(Permit::new).map_err(|why| {
        let is_lasting = !matches!(why, Unidentified::NotYet);
        End::Part(Goodbye::Denied { reason: why.to_string(), is_lasting })
    })
}

async fn read_opening(stream: &mut Stream, input: &mut BytesMut) -> Result<Opening, End> {
    loop {
        if let Some(opening) = Opening::read(input)? {
            return Ok(opening);
        }
        if stream.read_buf(input).await? == 0 {
            return Err(End::Gone);
        }
    }
}

/// Performs the handshake, and sets `version` as soon as it is known. Returns the client's permissions.
async fn welcome(
    shared: &Shared,
    stream: &mut Stream,
    input: &mut Input,
    version: &mut Version,
) -> Result<Permit, End> {
    // A denial waits for the hello, so that it is sent in a version that the client reads.
    let permit = identify(shared, stream, input).await;
    let opening = match read_opening(stream, input.prepare(0)).await {
        Ok(opening) => opening,
        Err(end) => return permit.and(Err(end)),
    };
    *version = HELLO.agree(opening.hello()).map_err(|_| End::OtherVersion)?;
    let permit = permit?;
    if let Opening::WithoutHello(greeting) = opening {
        greeting.check(shared.cluster).map_err(End::Part)?;
    }

    let limits = Limits {
        max_request_bytes: MAX_REQUEST_BYTES as u64,
        max_in_flight: shared.limits.max_in_flight,
    };
    let welcome = Welcome {
        cluster: shared.cluster,
        affiliation: affiliation(shared),
        node: shared.node,
        leader: shared.leader(),
        limits,
    };
    let mut output = Vec::new();
    write_welcome(*version, &welcome, &mut output);
    stream.write_all(&output).await?;
    Ok(permit)
}

fn affiliation(shared: &Shared) -> Affiliation {
    let founding = shared.handle.node().founding();
    if founding.is_pending() {
        return Affiliation::Pending;
    }
    founding.id().map_or(Affiliation::Unknown, Affiliation::Of)
}

/// Sends updates of the member addresses to a client.
struct Members {
    known: watch::Receiver<Arc<[String]>>,
    has_changed: bool,
}

impl Members {
    fn write_updates(&mut self, output: &mut Vec<u8>) {
        if std::mem::take(&mut self.has_changed) {
            wire::write_members(&self.known.borrow_and_update(), output);
        }
    }

    async fn changed(&mut self) {
        // The sender is dropped only with the server, so an error needs no update.
        self.has_changed |= self.known.changed().await.is_ok();
    }
}

async fn converse(
    shared: &Shared,
    stream: &mut Stream,
    input: &mut Input,
    version: Version,
    mut permit: Permit,
    place: &ConnectionSlot,
    buffers: &Buffers,
) -> Result<End, End> {
    let outbox = Arc::new(shared.outbox(buffers.clone()).for_client(version, permit.veil.clone()));
    let mut stopping = pin!(shared.stopping());
    let mut failed = pin!(shared.handle.health().failed());
    let stall_timeout = Duration::from_millis(shared.limits.stall_timeout_ms);
    let mut drained_by = None;
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut watches = Watches::new(shared.hub.clone(), shared.limits);
    let mut members = Members { known: shared.members(), has_changed: true };
    let (mut queue, mut output) = (Queue::default(), Vec::new());
    let (mut sent, mut progress) = (0, Instant::now());
    submit(shared, &outbox, &mut permit, &mut watches, &mut queue, input, &mut output)?;
    loop {
        if sent == output.len() {
            output.clear();
            sent = 0;
        }
        // Read before the answers are taken: none may come in between and be left behind.
        let in_flight = outbox.in_flight();
        let is_paused = !watches.is_empty() && outbox.is_congested();
        if output.is_empty() {
            queue.drained(outbox.take(&mut output)?);
            write_updates(&mut permit, &mut watches, is_paused, &mut members, &mut output);
            outbox.begin_batch(output.len());
        }
        hand_over(shared, &outbox, &mut queue);
        let unsent = &output[sent..];
        if drained_by.is_some() && in_flight == 0 && unsent.is_empty() {
            return Ok(End::Part(Goodbye::ShuttingDown));
        }
        let is_listening = drained_by.is_none()
            && in_flight < shared.limits.max_in_flight
            && unsent.len().max(queue.size_bytes()) < shared.limits.max_unread_bytes;
        let rests = in_flight == 0 && unsent.is_empty() && watches.is_empty();
        place.set_idle(rests);
        let (wake, is_owed) = (drained_by.unwrap_or(progress + stall_timeout), !unsent.is_empty());
        let room = input.prepare(queue.size_bytes() + watches.size_bytes());
        tokio::select! {
            count = writer.write(unsent), if !unsent.is_empty() => {
                sent += count?;
                buffers.progress();
                progress = Instant::now();
            }
            count = reader.read_buf(room), if is_listening => {
                if count? == 0 {
                    return Ok(End::Gone);
                }
                if !is_owed {
                    buffers.progress();
                }
                submit(shared, &outbox, &mut permit, &mut watches, &mut queue, input, &mut output)?;
            }
            () = place.evicted(), if rests => return Ok(evicted(shared)),
            () = outbox.filled(is_paused) => {}
            () = permit.caller.changed(), if unsent.is_empty() && !watches.is_empty() => {}
            () = members.changed(), if unsent.is_empty() => {}
            () = watches.filled(), if unsent.is_empty() && !watches.is_empty() && !is_paused => {}
            () = &mut stopping, if drained_by.is_none() => drained_by = Some(drain_deadline(shared)),
            _ = &mut failed, if drained_by.is_none() && !watches.is_empty() => {
                drained_by = Some(drain_deadline(shared));
            }
            () = sleep_until(wake), if drained_by.is_some() || !unsent.is_empty() => {
                return Ok(drained_by.map_or(End::Stalled, |_| End::Part(Goodbye::ShuttingDown)));
            }
        }
        // Time without pending output does not count as a stall.
        if !is_owed {
            progress = Instant::now();
        }
    }
}

/// Appends the news that the client has not asked for. The events of paused watches wait.
fn write_updates(
    permit: &mut Permit,
    watches: &mut Watches,
    is_paused: bool,
    members: &mut Members,
    output: &mut Vec<u8>,
) {
    follow_rights(permit, watches, output);
    if !is_paused {
        watches.write_updates(output);
    }
    members.write_updates(output);
}

fn evicted(shared: &Shared) -> End {
    End::Part(Goodbye::TooManyConnections { max: shared.limits.max_connections })
}

fn drain_deadline(shared: &Shared) -> Instant {
    Instant::now() + Duration::from_millis(shared.limits.drain_ms)
}

impl From<io::Error> for End {
    fn from(_: io::Error) -> Self {
        Self::Gone
    }
}

impl From<Garbled> for End {
    fn from(garbled: Garbled) -> Self {
        Self::Part(Goodbye::Malformed(garbled.to_string()))
    }
}

impl From<Overflowed> for End {
    fn from(_: Overflowed) -> Self {
        Self::Stalled
    }
}
