//! The loop of a connection at any port.
//!
//! One round reads once, runs all complete requests without leaving the thread, waits until their
//! replies may leave, and writes once.
//!
//! Next: [`Backend::dispatch`], in `durable/session.rs` for the durable mode, and in `sharded.rs`
//! for the sharded one.

mod admission;
mod departure;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use synod_http::ConnectionSlot;
use synod_redis_keyspace::{Protocol, Reply};
use synod_tls::{Stream, send_and_close};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout_at};

use self::admission::admit;
pub(crate) use self::departure::{departure, has_left, unless_gone};
use crate::client::Client;
use crate::front::Front;
use crate::resp::{Parser, ProtocolError};
use crate::wire::{End, NO_MEMORY, OUTPUT_BYTES, Wire};

/// Maximum number of requests of one connection that run before other connections get a turn.
const MAX_BATCH: u64 = 1_024;
/// Time for which requests wait for an unavailable shard. A handover or the last phase of a move
/// is normally much shorter.
const SHARD_WAIT: Duration = Duration::from_secs(2);
/// Interval between attempts to run a request on an unavailable shard.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The ports of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PortKind {
    /// Speaks Redis Cluster.
    Cluster,
    /// Looks like a single Redis server.
    Plain,
    Durable,
    /// Names the durable mode's leader, as Redis Sentinel does.
    Sentinel,
}

/// The result of [`Backend::dispatch`]. Except for `Done`, the request has had no effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    /// The request has its reply, or [is pending](Backend::is_pending).
    Done,
    /// The request needs [`Backend::run_slow`].
    Slow,
    /// The request can run once the pending ones have their replies.
    AfterPending,
    /// The request's shard may be available soon.
    Unavailable,
    /// The request's reply needs [memory](Client::needed_bytes).
    NeedsRoom,
}

/// The part of a connection that runs commands on data, in the sharded or in the durable mode.
pub(crate) trait Backend: Send + 'static {
    fn client(&mut self) -> &mut Client;

    /// Called before the requests that have arrived together.
    fn begin_batch(&mut self) {}

    /// Checks and runs one request, which has at least one argument.
    fn dispatch(&mut self, args: &[&[u8]], out: &mut Vec<u8>) -> Step;

    /// Whether requests have no reply yet.
    fn is_pending(&self) -> bool;

    /// Whether pending requests cost so much less together that the connection should look for more.
    fn prefers_long_batches(&self) -> bool {
        false
    }

    /// Appends the replies of the next pending requests. The caller sends these before it calls again.
    fn finish(
        &mut self,
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> impl Future<Output = Result<(), End>> + Send;

    fn run_slow(
        &mut self,
        args: &[&[u8]],
        socket: &TcpStream,
        out: &mut Vec<u8>,
    ) -> impl Future<Output = Result<(), End>> + Send;

    /// Whether the replies so far must wait for [`release_replies`](Self::release_replies).
    fn has_held_replies(&self) -> bool {
        false
    }

    /// Returns false if the replies must never be sent.
    fn release_replies(&mut self) -> impl Future<Output = bool> + Send {
        std::future::ready(true)
    }

    /// Reports that the output is empty again. The replies in the range `undelivered` have certainly
    /// reached no client, and the connection then ends.
    fn end_output(&mut self, _undelivered: Range<usize>) {}

    /// Answers the request whose shard has stayed unavailable.
    fn give_up(&mut self, _out: &mut Vec<u8>) {}
}

/// Passes the connections of one port to the data threads.
#[derive(Clone)]
pub(crate) struct Listener<F> {
    pub front: Arc<Front>,
    pub kind: PortKind,
    /// Creates the backend of a connection.
    pub open: F,
}

impl<B: Backend, F: Fn(Client) -> B + Clone + Send + Sync + 'static> synod_http::Protocol
    for Listener<F>
{
    async fn serve(self, socket: TcpStream, slot: ConnectionSlot) {
        let Ok(socket) = socket.into_std() else { return };
        self.front.clone().threads.serve(async move {
            if let Ok(socket) = TcpStream::from_std(socket)
                && let Some((mut stream, caller)) = admit(&self.front, socket).await
            {
                let origin = self.front.security.origin("redis", &stream);
                // The client is listed before the check, so that a later fault finds it.
                let client = Client::new(&self.front, self.kind, stream.socket(), origin, caller);
                if let Some(fault) = self.front.fault_at(self.kind) {
                    let error = format!("-LOADING {}\r\n", fault.refusal());
                    send_and_close(&mut stream, error.as_bytes()).await;
                } else {
                    serve((self.open)(client), stream).await;
                }
            }
            drop(slot);
        });
    }

    async fn turn_away(self, socket: TcpStream) {
        self.front.stats.refused_connections.fetch_add(1, Ordering::Relaxed);
        self.front.security.turn_away(socket, b"-ERR max number of clients reached\r\n").await;
    }
}

enum Pause {
    /// No complete request is left.
    NeedsInput,
    /// The batch or its replies have reached their limit, or the connection is closing.
    Full,
    /// The next request must wait.
    At(Step),
    Malformed(ProtocolError),
}

struct Connection<B> {
    wire: Wire,
    parser: Parser,
    /// The length of the request that has been parsed and has not run yet.
    current: Option<usize>,
    backend: B,
    /// Whether the output is the reply of one request, which the client does not want.
    drops_output: bool,
    /// The time until which the requests in the buffer wait for unavailable shards.
    wait_until: Option<Instant>,
    /// The time by which the client must have authenticated.
    login_deadline: Option<Instant>,
}

pub(crate) async fn serve(mut backend: impl Backend, stream: Stream) {
    let (front, mailbox) = (backend.client().front.clone(), backend.client().mailbox.clone());
    let wire = Wire::new(stream, front.budget.charge(), front.limits);
    let mut connection = Connection {
        wire,
        parser: Parser::default(),
        current: None,
        backend,
        drops_output: false,
        wait_until: None,
        login_deadline: None,
    };
    let rounds = async {
        loop {
            if let Err(end) = connection.round().await {
                break end;
            }
        }
    };
    let end = tokio::select! {
        biased;
        () = mailbox.closed() => End::Closed,
        end = rounds => end,
    };

    let Connection { mut wire, mut backend, drops_output, .. } = connection;
    let mut message = Vec::new();
    if matches!(end, End::Limit(_) | End::Malformed(_)) {
        front.stats.dropped_connections.fetch_add(1, Ordering::Relaxed);
    }
    match end {
        End::Closed => {}
        End::Unavailable(error) => {
            message = std::mem::take(&mut wire.output);
            Reply::new(&mut message, Protocol::Resp2).error(error);
        }
        _ if backend.is_pending() => {}
        End::Limit(error) => Reply::new(&mut message, Protocol::Resp2).error(error),
        End::Malformed(error) => {
            Reply::new(&mut message, Protocol::Resp2).error(&error.to_string());
        }
    }
    // A client that wants no reply has discarded its items on purpose.
    backend.end_output(if drops_output { 0..0 } else { wire.unsent() });
    backend.client().note_replies(&message, true);
    drop(backend);
    wire.close(&message).await;
}

impl<B: Backend> Connection<B> {
    async fn round(&mut self) -> Result<(), End> {
        let pause = loop {
            let mut pause = self.run_batch();
            while self.can_extend_batch(&pause) {
                pause = self.run_batch();
            }
            while self.backend.is_pending() {
                // In the durable mode, this awaits the leader's response, and so the commit.
                self.backend.finish(self.wire.stream.socket(), &mut self.wire.output).await?;
                let is_blocked = self.backend.client().mailbox.is_blocked.load(Ordering::Relaxed);
                let needs_room = self.backend.client().needed_bytes.is_some();

                // Earlier replies must neither wait behind a blocked command nor pile up.
                if self.backend.is_pending()
                    && (is_blocked || needs_room || self.wire.output.len() >= OUTPUT_BYTES)
                {
                    self.send(false).await?;
                    self.reserve_reply().await?;
                    // More requests may have arrived meanwhile.
                    if matches!(pause, Pause::NeedsInput) {
                        pause = Pause::Full;
                    }
                }
            }
            if !matches!(pause, Pause::At(Step::AfterPending)) {
                break pause;
            }
        };
        self.send(matches!(pause, Pause::NeedsInput)).await?;
        match pause {
            _ if self.backend.client().is_closing => return Err(End::Closed),
            Pause::NeedsInput => self.wait_until = None,
            // One piece in each round would let a publisher outrun a subscriber that reads promptly.
            Pause::Full if self.backend.client().has_backlog() => {}
            Pause::Full | Pause::At(Step::Done | Step::AfterPending) => {
                tokio::task::yield_now().await;
            }
            Pause::At(Step::Slow) => self.run_slow().await?,
            Pause::At(Step::Unavailable) => self.wait_for_shard().await?,
            Pause::At(Step::NeedsRoom) => self.reserve_reply().await?,
            Pause::Malformed(error) => return Err(End::Malformed(error)),
        }
        Ok(())
    }

    /// Whether more requests are at hand that can join the pending ones. The backend ends this with
    /// [`Step::AfterPending`].
    fn can_extend_batch(&mut self, pause: &Pause) -> bool {
        if !self.backend.prefers_long_batches() || !self.backend.is_pending() {
            return false;
        }
        // Messages must not overtake pending replies, and a request without a reply runs alone.
        let client = self.backend.client();
        let must_end =
            client.is_listening() || client.is_muted() || client.is_closing || self.drops_output;
        match pause {
            _ if must_end => false,
            Pause::Full => self.wire.output.len() < OUTPUT_BYTES,
            Pause::NeedsInput => self.wire.receive_more(),
            Pause::At(_) | Pause::Malformed(_) => false,
        }
    }

    /// Runs requests until one of them has to wait.
    fn run_batch(&mut self) -> Pause {
        let Self { wire, parser, current, backend, drops_output, .. } = self;
        if *drops_output && current.is_none() {
            *drops_output = false;
            wire.output.clear();
        }
        let client = backend.client();
        if *drops_output {
            client.refresh_rights();
        } else {
            client.refresh(&mut wire.output);
        }
        let limits = client.front.limits;
        wire.limits =
            if client.access.is_authenticated() { limits } else { limits.unauthenticated() };
        let limits = wire.limits.request;

        backend.begin_batch();
        let mut count = 0;
        let pause = loop {
            if count == MAX_BATCH
                || wire.output.len() >= OUTPUT_BYTES
                || backend.client().is_closing
            {
                break Pause::Full;
            }
            // A request without a reply runs alone, so that all output is its own.
            if backend.client().is_muted()
                && current.is_none()
                && (count > 0 || !wire.output.is_empty())
            {
                break Pause::Full;
            }
            let input = &mut wire.input[wire.parsed..];
            let parsed = if current.is_some() { Ok(*current) } else { parser.parse(input, limits) };
            let length = match parsed {
                Ok(Some(length)) => length,
                Ok(None) => break Pause::NeedsInput,
                Err(error) => break Pause::Malformed(error),
            };
            let step = parser.with_arguments(input, |args| {
                if current.is_none() {
                    let client = backend.client();
                    client.begin_request(args);
                    *drops_output = client.is_muted() && client.mutes(args);
                }
                if args.is_empty() { Step::Done } else { backend.dispatch(args, &mut wire.output) }
            });
            if step != Step::Done {
                *current = Some(length);
                break Pause::At(step);
            }
            backend.client().note_request(length);
            *current = None;
            wire.parsed += length;
            count += 1;
            if std::mem::take(&mut backend.client().was_slow) || *drops_output {
                break Pause::Full;
            }
        };
        if current.is_none() {
            parser.shrink();
        }
        if count > 0 {
            backend.client().note_activity();
        }
        backend.client().front.stats.commands.fetch_add(count, Ordering::Relaxed);
        pause
    }

    /// Sends the replies once replication has released them.
    async fn send(&mut self, needs_input: bool) -> Result<(), End> {
        self.exchange(needs_input).await?;
        self.backend.end_output(0..0);
        Ok(())
    }

    async fn exchange(&mut self, needs_input: bool) -> Result<(), End> {
        let has_pending = self.backend.is_pending();
        self.backend.client().note_replies(&self.wire.output, has_pending);
        if self.drops_output {
            self.wire.output.clear();
        }
        let other_bytes = self.parser.bytes() + self.backend.client().bytes();
        self.backend.client().reserved_bytes = 0;
        if self.backend.has_held_replies() {
            let fits = self.wire.charge(other_bytes);
            if !fits || !self.backend.release_replies().await {
                // The client cannot know the outcome, just as if this node had failed.
                return Err(if fits { End::Closed } else { NO_MEMORY });
            }
        }
        let client = self.backend.client();
        let needs_input = needs_input && !client.is_closing;
        if needs_input && client.is_listening() {
            return listen(&mut self.wire, client, other_bytes).await;
        }
        let exchange = self.wire.exchange(needs_input, other_bytes);
        if client.access.is_authenticated() {
            self.login_deadline = None;
            return exchange.await;
        }
        let limit = client.front.limits.stall_timeout;
        let deadline = *self.login_deadline.get_or_insert_with(|| Instant::now() + limit);
        let late = Err(End::Limit("NOAUTH timeout: the client has not authenticated"));
        if Instant::now() > deadline {
            late
        } else {
            timeout_at(deadline, exchange).await.unwrap_or(late)
        }
    }

    /// Waits for the memory of the next reply, if the backend has asked for some.
    async fn reserve_reply(&mut self) -> Result<(), End> {
        let client = self.backend.client();
        let Some(bytes) = client.needed_bytes.take() else { return Ok(()) };
        // The data may grow until the next attempt.
        client.reserved_bytes = (bytes + bytes / 8).min(client.front.limits.reply_bytes);
        Box::pin(self.wire.reserve(self.parser.bytes() + client.bytes() + client.reserved_bytes))
            .await
    }

    /// Runs the current request, which waits for something else than a shard.
    async fn run_slow(&mut self) -> Result<(), End> {
        loop {
            let Self { wire, parser, backend, .. } = self;
            let args: Vec<_> = parser.arguments(&wire.input[wire.parsed..]).collect();
            backend.run_slow(&args, wire.stream.socket(), &mut wire.output).await?;
            if backend.client().needed_bytes.is_none() {
                self.finish_request();
                return Ok(());
            }
            self.reserve_reply().await?;
            self.backend.client().refresh_rights();
        }
    }

    /// Pauses before the next attempt of the current request, or refuses it.
    async fn wait_for_shard(&mut self) -> Result<(), End> {
        if Instant::now() < *self.wait_until.get_or_insert_with(|| Instant::now() + SHARD_WAIT) {
            sleep(RETRY_PAUSE).await;
            // The client may have gone on elsewhere, and this write would undo what it does there.
            return if has_left(self.wire.stream.socket()) { Err(End::Closed) } else { Ok(()) };
        }
        self.backend.give_up(&mut self.wire.output);
        self.finish_request();
        Ok(())
    }

    fn finish_request(&mut self) {
        let length = self.current.take().expect("a request was parsed");
        self.wire.parsed += length;
        self.backend.client().note_request(length);
        self.backend.client().front.stats.commands.fetch_add(1, Ordering::Relaxed);
    }
}

/// Sends the replies, and then waits for a request, a message, or a change of the client's rights.
async fn listen(wire: &mut Wire, client: &mut Client, other_bytes: usize) -> Result<(), End> {
    // Messages stay in the mailbox while the client does not read, where their size is limited.
    let waiting = wire.input.len() - wire.parsed;
    wire.exchange(false, other_bytes).await?;
    if wire.input.len() - wire.parsed > waiting {
        return Ok(());
    }
    tokio::select! {
        received = wire.exchange(true, other_bytes) => received,
        () = client.mailbox.has_messages.notified() => Ok(()),
        () = client.access.changed() => Ok(()),
    }
}
