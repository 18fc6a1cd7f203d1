//! The loop of a connection at either port.
//!
//! One round reads once, runs all complete requests without leaving the thread, waits until their
//! replies may leave, and writes once.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use synod_cache_keyspace::{Protocol, Reply};
use synod_http::{Caller, ConnectionSlot, Origin, Unidentified};
use synod_tls::{Mode, Refused, Stream, send_and_close};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::host::Host;
use crate::plain::Proxy;
use crate::resp::{Parser, ProtocolError};
use crate::session::{Refusal, Session, Step};
use crate::wire::{End, NO_MEMORY, OUTPUT_BYTES, Wire};

/// Maximum number of requests of one connection that run before other connections get a turn.
const MAX_BATCH: u64 = 1_024;
/// Time for which requests wait for an unavailable shard. A handover or the last phase of a move
/// is normally much shorter.
const SHARD_WAIT: Duration = Duration::from_secs(2);
/// Interval between attempts to run a request on an unavailable shard.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// Interval between checks whether the client of a blocked command has left.
const DEPARTURE_CHECK: Duration = Duration::from_secs(1);

/// The two ports of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PortKind {
    /// Speaks Redis Cluster.
    Cluster,
    /// Looks like a single Redis server.
    Plain,
}

/// Passes the connections of one port to the data threads.
#[derive(Clone)]
pub(crate) struct Listener {
    pub host: Arc<Host>,
    pub kind: PortKind,
}

impl synod_http::Protocol for Listener {
    async fn serve(self, socket: TcpStream, slot: ConnectionSlot) {
        let Ok(socket) = socket.into_std() else { return };
        self.host.threads.choose().clone().spawn(async move {
            if let Ok(socket) = TcpStream::from_std(socket)
                && let Some((stream, caller)) = admit(&self.host, socket).await
            {
                Connection::new(&self.host, self.kind, stream, caller).serve().await;
            }
            drop(slot);
        });
    }

    async fn turn_away(self, socket: TcpStream) {
        self.host.stats.refused_connections.fetch_add(1, Ordering::Relaxed);
        self.host.security.turn_away(socket, b"-ERR max number of clients reached\r\n").await;
    }
}

/// Makes the TLS handshake if the client starts one, and identifies a client that needs no `AUTH`.
async fn admit(host: &Host, socket: TcpStream) -> Option<(Stream, Option<Caller>)> {
    let is_open = host.security.tls_mode() != Some(Mode::Require);
    if is_open {
        // A pool may open a connection long before it sends a command.
        socket.readable().await.ok()?;
    }
    let mut stream = match timeout(host.limits.stall_timeout, host.security.accept(socket)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(Refused::Plain(mut socket))) => {
            let error = b"-ERR this port speaks TLS only: use rediss:// or --tls\r\n";
            send_and_close(&mut socket, error).await;
            return None;
        }
        Ok(Err(Refused::Gone | Refused::Handshake(_))) | Err(_) => return None,
    };
    if !is_open && stream.certificate().is_none() {
        return Some((stream, None));
    }
    match host.security.identify(&Origin::of(&stream), None).await {
        Ok(caller) => Some((stream, Some(caller))),
        Err(Unidentified::Denied(_)) => Some((stream, None)),
        Err(error @ Unidentified::NotYet) => {
            send_and_close(&mut stream, format!("-LOADING {error}\r\n").as_bytes()).await;
            None
        }
    }
}

/// The reason why a batch of requests has ended.
enum Pause {
    /// No complete request is left.
    NeedsInput,
    /// The batch or its replies have reached their limit, or the connection is closing.
    Full,
    /// The next request must wait.
    At(Step),
    Malformed(ProtocolError),
}

struct Connection {
    wire: Wire,
    parser: Parser,
    /// The length of the request that has been parsed and has not run yet.
    current: Option<usize>,
    session: Session,
    /// Runs the commands on data at the plain port.
    proxy: Option<Proxy>,
    /// The time until which the requests in the buffer wait for unavailable shards.
    wait_until: Option<Instant>,
    /// The time by which the client must have authenticated.
    login_deadline: Option<Instant>,
}

impl Connection {
    fn new(host: &Arc<Host>, kind: PortKind, stream: Stream, caller: Option<Caller>) -> Self {
        Self {
            session: Session::new(host, kind, &stream, caller),
            wire: Wire::new(stream, host.budget.charge(), host.limits),
            parser: Parser::default(),
            current: None,
            proxy: (kind == PortKind::Plain).then(|| Proxy::new(host)),
            wait_until: None,
            login_deadline: None,
        }
    }

    async fn serve(mut self) {
        let end = loop {
            if let Err(end) = self.round().await {
                break end;
            }
        };
        let Self { wire, session, proxy, .. } = self;
        let owes_replies = proxy.is_some_and(|proxy| proxy.is_pending());
        let mut message = Vec::new();
        if end != End::Closed {
            session.host.stats.dropped_connections.fetch_add(1, Ordering::Relaxed);
        }
        match end {
            End::Closed => {}
            _ if owes_replies => {}
            End::Limit(error) => Reply::new(&mut message, Protocol::Resp2).error(error),
            End::Malformed(error) => {
                Reply::new(&mut message, Protocol::Resp2).error(&error.to_string());
            }
        }
        drop(session);
        wire.close(&message).await;
    }

    async fn round(&mut self) -> Result<(), End> {
        let pause = loop {
            let mut pause = self.run_batch();
            while let Some(proxy) = self.proxy.as_mut().filter(|proxy| proxy.is_pending()) {
                let finish = proxy.finish(&mut self.session, &mut self.wire.output);
                unless_gone(&self.wire.stream, finish).await?;
                if proxy.is_pending() && self.wire.output.len() >= OUTPUT_BYTES {
                    self.send(false).await?;
                    // More requests may have arrived meanwhile.
                    if matches!(pause, Pause::NeedsInput) {
                        pause = Pause::Full;
                    }
                }
            }
            if !matches!(pause, Pause::At(Step::AfterForwarded)) {
                break pause;
            }
        };
        self.send(matches!(pause, Pause::NeedsInput)).await?;
        match pause {
            _ if self.session.is_closing => return Err(End::Closed),
            Pause::NeedsInput => self.wait_until = None,
            Pause::Full | Pause::At(Step::Done | Step::AfterForwarded) => {
                tokio::task::yield_now().await;
            }
            Pause::At(Step::Slow) => self.run_slow().await?,
            Pause::At(Step::Unavailable(refusal)) => self.wait_for_shard(refusal).await,
            Pause::Malformed(error) => return Err(End::Malformed(error)),
        }
        Ok(())
    }

    /// Runs requests until one of them has to wait.
    fn run_batch(&mut self) -> Pause {
        let Self { wire, parser, current, session, proxy, .. } = self;
        let (view, mut count) = (session.begin_batch(), 0);
        let limits = session.host.limits;
        wire.limits = if session.is_authenticated() { limits } else { limits.unauthenticated() };
        let limits = wire.limits.request;
        let pause = loop {
            if count == MAX_BATCH || wire.output.len() >= OUTPUT_BYTES || session.is_closing {
                break Pause::Full;
            }
            let input = &mut wire.input[wire.parsed..];
            let parsed = if current.is_some() { Ok(*current) } else { parser.parse(input, limits) };
            let length = match parsed {
                Ok(Some(length)) => length,
                Ok(None) => break Pause::NeedsInput,
                Err(error) => break Pause::Malformed(error),
            };
            let run =
                |args: &[&[u8]]| session.dispatch(&view, args, proxy.as_mut(), &mut wire.output);
            let step = parser.with_arguments(input, run);
            if step != Step::Done {
                *current = Some(length);
                break Pause::At(step);
            }
            (*current, wire.parsed, count) = (None, wire.parsed + length, count + 1);
            if std::mem::take(&mut session.was_slow) {
                break Pause::Full;
            }
        };
        if current.is_none() {
            parser.shrink();
        }
        session.host.stats.commands.fetch_add(count, Ordering::Relaxed);
        pause
    }

    /// Sends the replies once replication has released them.
    async fn send(&mut self, needs_input: bool) -> Result<(), End> {
        let other_bytes = self.parser.bytes() + self.session.bytes();
        if self.session.has_held_replies() {
            let fits = self.wire.charge(other_bytes);
            if !fits || !self.session.release_replies().await {
                // The client cannot know the outcome, just as if this node had failed.
                return Err(if fits { End::Closed } else { NO_MEMORY });
            }
        }
        let exchange = self.wire.exchange(needs_input && !self.session.is_closing, other_bytes);
        if self.session.is_authenticated() {
            self.login_deadline = None;
            return exchange.await;
        }
        let limit = self.session.host.limits.stall_timeout;
        let deadline = *self.login_deadline.get_or_insert_with(|| Instant::now() + limit);
        let late = Err(End::Limit("NOAUTH timeout: the client has not authenticated"));
        if Instant::now() > deadline {
            late
        } else {
            timeout_at(deadline, exchange).await.unwrap_or(late)
        }
    }

    /// Runs the current request, which waits for something else than a shard.
    async fn run_slow(&mut self) -> Result<(), End> {
        let Self { wire, parser, session, proxy, .. } = self;
        let args: Vec<_> = parser.arguments(&wire.input[wire.parsed..]).collect();
        let run = session.run_slow(&args, proxy.as_mut(), &mut wire.output);
        unless_gone(&wire.stream, run).await?;
        self.finish_request();
        Ok(())
    }

    /// Pauses before the next attempt of the current request, or refuses it.
    async fn wait_for_shard(&mut self, refusal: Refusal) {
        if Instant::now() < *self.wait_until.get_or_insert_with(|| Instant::now() + SHARD_WAIT) {
            return sleep(RETRY_PAUSE).await;
        }
        let view = self.session.host.view();
        self.session.give_up(&view, refusal, &mut self.wire.output);
        self.finish_request();
    }

    fn finish_request(&mut self) {
        self.wire.parsed += self.current.take().expect("a request was parsed");
        self.session.host.stats.commands.fetch_add(1, Ordering::Relaxed);
    }
}

/// Awaits `work`, unless it takes long and the client closes the connection meanwhile.
async fn unless_gone(stream: &Stream, work: impl Future<Output = ()>) -> Result<(), End> {
    let departure = async {
        loop {
            sleep(DEPARTURE_CHECK).await;
            let state = stream.socket().ready(Interest::READABLE).await;
            if !state.is_ok_and(|state| !state.is_read_closed()) {
                return;
            }
        }
    };
    tokio::select! {
        biased;
        () = work => Ok(()),
        () = departure => Err(End::Closed),
    }
}
