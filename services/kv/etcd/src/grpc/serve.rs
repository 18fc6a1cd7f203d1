//! Serves one gRPC call: reads its requests, runs the handler, and sends responses and trailers.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::Stream;
use hyper::body::{Body, Frame, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::{HeaderMap, Request, Response};
use synod_http::BufferCharge;
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};

use super::framing::Deframer;
use super::headers;
use crate::call::{Call, Peer};
use crate::dispatch;
use crate::streams::Outbound;
use crate::{Code, Status};

const DEADLINE_EXCEEDED: Status =
    Status::constant(Code::DeadlineExceeded, "context deadline exceeded");

/// Whether a request is a gRPC call.
pub(crate) fn is_grpc(request: &Request<Incoming>) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE);
    request.version() == hyper::Version::HTTP_2
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// Answers a call. Dropping the future or the response cancels the handler.
pub(crate) async fn serve(call: Call, request: Request<Incoming>) -> Response<ResponseBody> {
    let (body, outcome) = match start(call, request).await {
        Ok(body) => (body, None),
        Err(status) => (ResponseBody { outbound: None, deadline: None }, Some(status)),
    };
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, headers::GRPC);
    if let Some(status) = outcome {
        headers::put_outcome(Err(status), response.headers_mut());
    }
    response
}

async fn start(call: Call, request: Request<Incoming>) -> Result<ResponseBody, Status> {
    let (head, body) = request.into_parts();
    let Some(method) = dispatch::method(head.uri.path()) else {
        let message = format!("unknown method {}", head.uri.path());
        return Err(Status::new(Code::Unimplemented, message));
    };
    let deadline = headers::timeout(&head.headers)?.map(|timeout| Instant::now() + timeout);
    let peer = call.peer.clone();
    drop(head);
    let answer =
        method.call(call, body, |body, max_bytes| RequestBody::new(body, max_bytes, peer.clone()));
    let mut outbound = match deadline {
        Some(deadline) => timeout_at(deadline, answer).await.map_err(|_| DEADLINE_EXCEEDED)??,
        None => answer.await?,
    };
    if let Outbound::Ready(message) = &mut outbound {
        *message = message.take().map(|message| peer.buffers.hold(message));
    }
    let deadline = deadline.filter(|_| method.is_streaming()).map(|at| Box::pin(sleep_until(at)));
    Ok(ResponseBody { outbound: Some(outbound), deadline })
}

/// The request messages of a call.
struct RequestBody {
    body: Incoming,
    deframer: Deframer,
    peer: Arc<Peer>,
    /// The memory of the incomplete message.
    reserved: Option<BufferCharge>,
}

impl RequestBody {
    fn new(body: Incoming, max_bytes: usize, peer: Arc<Peer>) -> Self {
        Self { body, deframer: Deframer::new(max_bytes), peer, reserved: None }
    }

    /// Counts the incomplete message. Waiting for room could deadlock,
    /// because a waiting stream holds part of its connection's window.
    fn reserve(&mut self) -> Result<(), Status> {
        self.reserved = None;
        if let bytes @ 1.. = self.deframer.buffered_bytes() {
            self.reserved = Some(self.peer.reserve(bytes)?);
        }
        Ok(())
    }
}

impl Stream for RequestBody {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(message) = self.deframer.next()? {
                return Poll::Ready(Some(Ok(message)));
            }
            self.reserve()?;
            let error = match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => {
                    self.deframer.push(frame.into_data().unwrap_or_default());
                    continue;
                }
                None if self.reserved.is_none() => return Poll::Ready(None),
                None => Status::new(Code::Internal, "grpc: the stream ends within a message"),
                Some(Err(error)) => Status::new(Code::Canceled, error.to_string()),
            };
            return Poll::Ready(Some(Err(error)));
        }
    }
}

/// The response messages of a call, followed by its trailers.
pub(crate) struct ResponseBody {
    /// `None` after the outcome has been sent.
    outbound: Option<Outbound>,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Self { outbound: slot, deadline } = self.get_mut();
        let Some(outbound) = slot else { return Poll::Ready(None) };
        let is_late = deadline.as_mut().is_some_and(|at| at.as_mut().poll(context).is_ready());
        let outcome = match is_late {
            true => Err(DEADLINE_EXCEEDED),
            false => match ready!(outbound.poll_chunk(context)) {
                Ok(Some(chunk)) => return Poll::Ready(Some(Ok(Frame::data(chunk)))),
                end => end.map(drop),
            },
        };
        *slot = None;
        let mut trailers = HeaderMap::new();
        headers::put_outcome(outcome, &mut trailers);
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.outbound.is_none()
    }
}
