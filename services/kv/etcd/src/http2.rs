//! The server side of HTTP/2 (RFC 9113), built for many small calls.
//!
//! One task serves a connection and runs its responses. A turn of that task decodes every frame
//! that has arrived, polls the responses that were woken, and sends their frames in one write. A
//! call therefore costs no task, no map of headers and no system call of its own.
//!
//! `receive` handles the client's frames and `send` those of responses. There is no server push,
//! and priorities are ignored, as the RFC allows.

mod body;
mod frame;
mod hpack;
mod huffman;
mod keepalive;
mod receive;
mod send;
#[cfg(test)]
mod tests;
mod validate;

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use synod_http::{BufferCharge, Buffers};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::coop::unconstrained;
use tokio::time::timeout;

use crate::limits::{CALL_BYTES, CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
pub(crate) use body::RequestBody;
use body::{Inbox, Signals};
use frame::{ErrorCode, Setting, StreamId};
pub(crate) use hpack::{Fields, put_field};
pub(crate) use keepalive::Keepalive;
use keepalive::Pinger;

/// Maximum number of bytes that one turn reads, so that other connections get their turn.
const READ_BYTES: usize = 64 << 10;
/// Amount of unsent output at which responses wait.
const FULL_BYTES: usize = 128 << 10;
/// Maximum size of a request's headers. Larger ones end their stream.
const MAX_HEAD_BYTES: usize = 16 << 10;
/// Time for which a closing connection waits for its client.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) trait Service {
    type Response: Response;

    /// Starts a response. Dropping it cancels the request.
    fn start(&mut self, head: &Fields, body: RequestBody) -> Self::Response;

    /// Reports that the first stream was opened, or the last one closed.
    fn set_idle(&mut self, is_idle: bool);
}

/// A response in progress. It is polled only while its earlier data has been sent.
pub(crate) trait Response {
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<ResponsePiece>;
}

/// The next part of a response. Headers are encoded with [`put_field`].
pub(crate) enum ResponsePiece {
    Head(Bytes),
    /// Data that already counts towards the connection's buffers.
    Counted(Bytes),
    /// Data that is counted if it has to wait.
    Data(Bytes),
    /// The end, with trailers or with the only headers.
    End(Option<Bytes>),
    /// The response has failed halfway.
    Abort,
}

struct Stream<R> {
    response: R,
    inbox: Arc<Inbox>,
    waker: Waker,
    /// The number of bytes that the client may still send. `None` once it has ended its side.
    receive_window: Option<u32>,
    /// The number of bytes that the body still lacks, if the client has announced its length.
    missing_bytes: Option<u64>,
    /// The number of bytes that the client accepts. New settings can make it negative.
    send_window: i64,
    /// Data that waits for a window, or for room in the output.
    unsent: Bytes,
    /// Whether the stream is in the connection's queue `blocked`.
    is_blocked: bool,
    charge: BufferCharge,
}

/// The state of a connection, without its socket.
struct Connection<S: Service> {
    service: S,
    buffers: Buffers,
    max_streams: usize,
    streams: BTreeMap<StreamId, Box<Stream<S::Response>>>,
    signals: Arc<Signals>,
    receiving: receive::State,
    /// The streams whose data waits for the connection's window, or for room in the output.
    blocked: VecDeque<StreamId>,
    send_window: i64,
    initial_send_window: i64,
    /// Whether the next headers must confirm the client's limit on its table of headers.
    must_resize_table: bool,
    /// Whether new streams are ignored.
    is_closing: bool,
    is_idle: bool,
    pinger: Option<Pinger>,
    input: Vec<u8>,
    output: Vec<u8>,
    /// The number of bytes of `output` that the socket has taken.
    written_bytes: usize,
    /// The memory of the connection's buffers between turns.
    charge: BufferCharge,
}

/// Serves a connection until the client leaves. After `stop`, only the open streams are served.
pub(crate) async fn serve<S: Service>(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    service: S,
    buffers: Buffers,
    max_streams: u32,
    keepalive: Option<Keepalive>,
    stop: impl Future<Output = ()>,
) {
    let mut connection = Connection::new(service, buffers, max_streams);
    connection.pinger = keepalive.map(Pinger::new);
    let mut stop = pin!(stop);
    let turns = poll_fn(|context| {
        if !connection.is_closing && stop.as_mut().poll(context).is_ready() {
            connection.go_away(ErrorCode::NoError);
        }
        connection.poll_turn(&mut socket, context)
    });
    // Tokio's budget would interrupt a turn after 128 calls. A turn bounds its own work.
    if unconstrained(turns).await.is_err() {
        return;
    }

    // Closing a socket with unread input resets it, and the client could lose the last frames.
    let output = connection.output.split_off(connection.written_bytes);
    drop(connection);
    let close = async {
        socket.write_all(&output).await?;
        socket.shutdown().await?;
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
    };
    timeout(CLOSE_TIMEOUT, close).await.ok();
}

impl<S: Service> Connection<S> {
    fn new(service: S, buffers: Buffers, max_streams: u32) -> Self {
        let mut output = Vec::new();
        let settings = [
            (Setting::MAX_CONCURRENT_STREAMS, max_streams),
            (Setting::INITIAL_WINDOW_SIZE, STREAM_WINDOW_BYTES),
            (Setting::MAX_HEADER_LIST_SIZE, MAX_HEAD_BYTES as u32),
        ];
        frame::put_settings(&settings, &mut output);
        frame::put_window_update(0, CONNECTION_WINDOW_BYTES - frame::DEFAULT_WINDOW, &mut output);
        Self {
            service,
            charge: buffers.charge(0),
            buffers,
            max_streams: max_streams as usize,
            streams: BTreeMap::new(),
            signals: Arc::default(),
            receiving: receive::State::default(),
            blocked: VecDeque::new(),
            send_window: frame::DEFAULT_WINDOW.into(),
            initial_send_window: frame::DEFAULT_WINDOW.into(),
            must_resize_table: false,
            is_closing: false,
            is_idle: true,
            pinger: None,
            input: Vec::new(),
            output,
            written_bytes: 0,
        }
    }

    /// Reads, runs responses, and writes. `Ok` asks for an orderly close.
    fn poll_turn(
        &mut self,
        socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        self.signals.register(context.waker());

        // Reading continues while the socket is full. Otherwise both sides could wait.
        let old_bytes = self.input.len();
        let has_more_input = self.read(socket, context)?;
        if let Some(pinger) = &mut self.pinger {
            if self.input.len() > old_bytes {
                pinger.received();
            }
            if pinger.poll_dead(context, &mut self.output).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        if let Err(code) = self.receive() {
            self.go_away(code);
            return Poll::Ready(Ok(()));
        }
        self.run_responses();

        let is_flushed = self.poll_write(socket, context)?.is_ready();
        if self.streams.is_empty() && self.is_closing && is_flushed {
            return Poll::Ready(Ok(()));
        }
        if self.streams.is_empty() && !std::mem::replace(&mut self.is_idle, true) {
            self.service.set_idle(true);
        }

        // Ten thousand idle connections must not each keep a buffer. What remains is counted, so a
        // client that provokes frames without reading them is evicted.
        if !has_more_input {
            self.input.shrink_to_fit();
        }
        self.charge.set(self.input.capacity() + self.output.capacity() + self.receiving.bytes());

        let can_send_more = is_flushed && self.send_window > 0 && !self.blocked.is_empty();
        if has_more_input || can_send_more {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Appends to the input. Returns whether the socket may have more.
    fn read(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
    ) -> io::Result<bool> {
        self.input.reserve_exact(READ_BYTES);
        while self.input.len() < self.input.capacity() {
            match pin!(socket.read_buf(&mut self.input)).poll(context)? {
                Poll::Pending => return Ok(false),
                Poll::Ready(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Poll::Ready(_) => {}
            }
        }
        Ok(true)
    }

    fn poll_write(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        // Behind a slow client the output may never be empty, so its sent part is dropped here.
        if self.written_bytes >= FULL_BYTES.max(self.output.len() / 2) {
            self.output.drain(..std::mem::take(&mut self.written_bytes));
        }
        while let unsent @ [_, ..] = &self.output[self.written_bytes..] {
            match ready!(Pin::new(&mut *socket).poll_write(context, unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.written_bytes += count,
            }
        }
        self.output = Vec::new();
        self.written_bytes = 0;
        Pin::new(socket).poll_flush(context)
    }

    /// Names the last stream that may have had an effect. The client can repeat later ones.
    fn go_away(&mut self, code: ErrorCode) {
        self.is_closing = true;
        frame::put_go_away(self.receiving.last_started, code, &mut self.output);
    }

    fn open(&mut self, id: StreamId, has_body: bool, missing_bytes: Option<u64>) {
        if std::mem::take(&mut self.is_idle) {
            self.service.set_idle(false);
        }
        let head = &self.receiving.head;
        let inbox = Inbox::new(id, self.signals.clone(), has_body);
        let stream = Stream {
            charge: self.buffers.charge(CALL_BYTES + head.size_bytes()),
            response: self.service.start(head, RequestBody::new(inbox.clone())),
            waker: inbox.clone().into(),
            inbox,
            receive_window: has_body.then_some(STREAM_WINDOW_BYTES),
            missing_bytes,
            send_window: self.initial_send_window,
            unsent: Bytes::new(),
            is_blocked: false,
        };
        self.streams.insert(id, Box::new(stream));
        self.receiving.runnable.push(id);
    }

    /// Ends a stream, and cancels its response.
    fn reset(&mut self, id: StreamId, code: ErrorCode) {
        self.streams.remove(&id);
        frame::put_reset(id, code, &mut self.output);
    }
}

impl<R> Drop for Stream<R> {
    fn drop(&mut self) {
        self.inbox.close();
    }
}
