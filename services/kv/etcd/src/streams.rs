//! The messages of a call, as handlers and transports see them.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use synod_http::{BufferCharge, Buffers};
use synod_io::panic::tolerate_future;
use synod_kv_core::mvcc::KeyValue;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::call::{Call, Peer};
use crate::decoding::decode;
use crate::grpc::framing::{self, Deframer};
use crate::kv::encoding::KeyFields;
use crate::limits::CHUNK_BYTES;
use crate::messages::Message;
use crate::metrics::calls::{count_received, count_sent};
use crate::retained::Retained;
use crate::{Code, Status};

pub(crate) const NOT_ONE_REQUEST: Status =
    Status::constant(Code::Internal, "grpc: the method takes one request message");

const CANCELED: Status = Status::constant(Code::Canceled, "context canceled");
const RESPONSE_TOO_LARGE: Status = Status::constant(
    Code::ResourceExhausted,
    "synod: the request was executed, but its response exceeds this node's buffers; ask for fewer keys, or use gRPC",
);

/// Memory of a queued message or chunk, beside its bytes.
const QUEUED_BYTES: usize = 256;

/// The encoded requests of a call, without prefixes.
pub(crate) type Inbound = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// Receives requests also while their handler waits, as long as the future is polled. They would
/// otherwise stay in the buffers of HTTP/2, where they are not counted.
pub(crate) fn read_ahead(
    mut inbound: Inbound,
    peer: Arc<Peer>,
) -> (Inbound, impl Future<Output = Infallible>) {
    let (sender, mut queue) = mpsc::unbounded_channel();
    let receiving = async move {
        while let Some(request) = inbound.next().await {
            // A copy does not keep the connection's buffer alive.
            let counted = request.and_then(|request| {
                count_received(request.len());
                let charge = peer.reserve(QUEUED_BYTES + request.len())?;
                Ok(charge.attach(Bytes::copy_from_slice(&request)))
            });
            let is_last = counted.is_err();
            if sender.send(counted).is_err() || is_last {
                break;
            }
        }
        drop((inbound, sender));
        pending().await
    };
    (Box::pin(stream::poll_fn(move |context| queue.poll_recv(context))), receiving)
}

pub(crate) struct Requests<M>(Inbound, PhantomData<fn() -> M>);

impl<M: Message> Requests<M> {
    pub(crate) fn new(inbound: Inbound) -> Self {
        Self(inbound, PhantomData)
    }

    /// The next request, or `None` once the client has closed its side. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<M>, Status> {
        self.0.next().await.transpose()?.map(decode).transpose()
    }

    /// The request of a method that streams only its responses.
    pub(crate) async fn single(mut self) -> Result<M, Status> {
        self.next().await?.ok_or(NOT_ONE_REQUEST)
    }
}

/// The sink for the responses of a handler. Sending waits while the client does not read.
pub(crate) struct Responses<M> {
    chunks: mpsc::Sender<Bytes>,
    buffers: Buffers,
    message: PhantomData<fn(M)>,
}

impl<M: Message> Responses<M> {
    pub(crate) async fn send(&self, message: &M) -> Result<(), Status> {
        self.send_framed(self.buffers.hold(framing::frame(message))).await
    }

    /// Sends `out`, the next bytes of a sequence of framed messages, and leaves it empty.
    pub(crate) async fn flush(&self, out: &mut Vec<u8>) -> Result<(), Status> {
        if out.is_empty() {
            return Ok(());
        }
        let charge = self.buffers.charge(QUEUED_BYTES + out.capacity());
        self.send_framed(charge.attach(std::mem::take(out).into())).await
    }

    /// Like [`flush`](Self::flush), once `out` has the size of a chunk.
    pub(crate) async fn flush_if_full(&self, out: &mut Vec<u8>) -> Result<(), Status> {
        if out.len() < CHUNK_BYTES { Ok(()) } else { self.flush(out).await }
    }

    /// Sends `out`, and then `key` as the field `tag`. Its value is not copied, so a large value
    /// takes memory only once, however many calls send it.
    pub(crate) async fn send_shared(
        &self,
        tag: u32,
        key: &KeyValue,
        retained: &Arc<Retained>,
        out: &mut Vec<u8>,
    ) -> Result<(), Status> {
        KeyFields::of(key).put_up_to_value(tag, out);
        self.flush(out).await?;
        let value = SharedValue { key: key.clone(), _retained: retained.clone() };
        self.send_framed(Bytes::from_owner(value)).await
    }

    async fn send_framed(&self, chunk: Bytes) -> Result<(), Status> {
        // Thousands of handlers may run before the task that closes the connection. An error could
        // still reach the client, in the middle of a message, so this one waits to be aborted.
        if self.buffers.is_evicted() {
            drop(chunk);
            self.chunks.closed().await;
            return Err(CANCELED);
        }
        count_sent(chunk.len());
        self.chunks.send(chunk).await.map_err(|_| CANCELED)
    }
}

/// A value in the store's own memory.
struct SharedValue {
    key: KeyValue,
    _retained: Arc<Retained>,
}

impl AsRef<[u8]> for SharedValue {
    fn as_ref(&self) -> &[u8] {
        self.key.value()
    }
}

/// The framed responses of a call, as a transport reads them.
pub(crate) enum Outbound {
    /// The only response. `None` once it has been read.
    Ready(Option<Bytes>),
    /// The output of a task.
    Produced(mpsc::Receiver<Bytes>, Producer),
}

/// A task that sends responses. Dropping this aborts the task.
pub(crate) struct Producer(JoinHandle<Result<(), Status>>);

impl Drop for Producer {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<M: Message> From<M> for Outbound {
    fn from(message: M) -> Self {
        Self::Ready(Some(framing::frame(&message)))
    }
}

impl Outbound {
    /// Runs `produce` as a task, which stays at most one chunk ahead of the reader.
    pub(crate) fn spawn<M, F>(call: &Call, produce: impl FnOnce(Responses<M>) -> F) -> Self
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (sender, chunks) = mpsc::channel(1);
        let responses =
            Responses { chunks: sender, buffers: call.peer.buffers.clone(), message: PhantomData };
        let task = tolerate_future(Box::pin(produce(responses)));
        let task = tokio::spawn(async { task.await.unwrap_or(Err(Status::BUG)) });
        Self::Produced(chunks, Producer(task))
    }

    /// The next bytes. `Ok(None)` or an error ends the call, and must not be followed by a poll.
    pub(crate) fn poll_chunk(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        let (chunks, Producer(task)) = match self {
            Self::Ready(message) => return Poll::Ready(Ok(message.take())),
            Self::Produced(chunks, producer) => (chunks, producer),
        };
        if let Some(chunk) = ready!(chunks.poll_recv(context)) {
            return Poll::Ready(Ok(Some(chunk)));
        }
        let outcome = ready!(Pin::new(task).poll(context)).unwrap_or(Err(Status::STOPPED));
        Poll::Ready(outcome.map(|()| None))
    }

    /// Reads whole messages instead of chunks.
    pub(crate) fn messages(self, buffers: Buffers) -> OutboundMessages {
        OutboundMessages {
            outbound: self,
            deframer: Deframer::new(usize::MAX),
            buffers,
            incomplete: None,
        }
    }
}

/// The encoded responses of a call, without prefixes.
pub(crate) struct OutboundMessages {
    outbound: Outbound,
    deframer: Deframer,
    buffers: Buffers,
    /// The memory of the message that is being assembled.
    incomplete: Option<BufferCharge>,
}

impl OutboundMessages {
    /// The next response. `Ok(None)` or an error ends the call. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        Ok(self.next_counted().await?.map(|(message, _)| message))
    }

    /// Like [`next`](Self::next), with a charge that also covers a converted copy of the response.
    pub(crate) async fn next_counted(&mut self) -> Result<Option<(Bytes, BufferCharge)>, Status> {
        const COPIES: usize = 3;
        loop {
            if let Some(message) = self.deframer.next()? {
                let charge = self.incomplete.take();
                let charge = charge.unwrap_or_else(|| self.buffers.charge(COPIES * message.len()));
                return Ok(Some((message, charge)));
            }
            // The producer pauses after its first chunks, until there is room for the whole.
            if let (None, Some(bytes)) = (&self.incomplete, self.deframer.expected_bytes()) {
                if bytes > self.buffers.limit_bytes() / 8 * 3 {
                    return Err(RESPONSE_TOO_LARGE);
                }
                self.incomplete = Some(self.buffers.reserve(COPIES * bytes).await);
                self.deframer.allocate();
            }
            match poll_fn(|context| self.outbound.poll_chunk(context)).await? {
                Some(chunk) => self.deframer.push(chunk),
                None => return Ok(None),
            }
        }
    }
}
