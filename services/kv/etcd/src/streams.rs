//! The messages of a call, as handlers and transports see them.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::decoding::decode;
use crate::grpc::framing::{self, Deframer};
use crate::limits::CHUNK_BYTES;
use crate::messages::Message;
use crate::{Code, Status};

pub(crate) const NOT_ONE_REQUEST: Status =
    Status::constant(Code::Internal, "grpc: the method takes one request message");

/// The encoded requests of a call, without prefixes.
pub(crate) type Inbound = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// The requests that a streaming handler receives.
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
pub(crate) struct Responses<M>(mpsc::Sender<Bytes>, PhantomData<fn(M)>);

impl<M: Message> Responses<M> {
    pub(crate) async fn send(&self, message: &M) -> Result<(), Status> {
        self.send_framed(framing::frame(message)).await
    }

    /// Sends `out`, the next bytes of a sequence of framed messages, and leaves it empty.
    pub(crate) async fn flush(&self, out: &mut Vec<u8>) -> Result<(), Status> {
        if out.is_empty() { Ok(()) } else { self.send_framed(std::mem::take(out).into()).await }
    }

    /// Like [`flush`](Self::flush), once `out` has the size of a chunk.
    pub(crate) async fn flush_if_full(&self, out: &mut Vec<u8>) -> Result<(), Status> {
        if out.len() < CHUNK_BYTES { Ok(()) } else { self.flush(out).await }
    }

    /// Sends the next bytes of a sequence of framed messages.
    pub(crate) async fn send_framed(&self, chunk: Bytes) -> Result<(), Status> {
        self.0.send(chunk).await.map_err(|_| Status::new(Code::Canceled, "context canceled"))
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
    pub(crate) fn spawn<M, F>(produce: impl FnOnce(Responses<M>) -> F) -> Self
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let (sender, chunks) = mpsc::channel(1);
        Self::Produced(chunks, Producer(tokio::spawn(produce(Responses(sender, PhantomData)))))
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
    pub(crate) fn messages(self) -> OutboundMessages {
        OutboundMessages { outbound: self, deframer: Deframer::new(usize::MAX) }
    }
}

/// The encoded responses of a call, without prefixes.
pub(crate) struct OutboundMessages {
    outbound: Outbound,
    deframer: Deframer,
}

impl OutboundMessages {
    /// The next response. `Ok(None)` or an error ends the call. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.deframer.next()? {
                return Ok(Some(message));
            }
            match poll_fn(|context| self.outbound.poll_chunk(context)).await? {
                Some(chunk) => self.deframer.push(chunk),
                None => return Ok(None),
            }
        }
    }
}
