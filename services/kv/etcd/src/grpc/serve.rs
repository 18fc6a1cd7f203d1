//! Serves one gRPC call: reads its requests, runs the handler, and sends responses and trailers.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::Stream;
use futures_util::future::BoxFuture;
use hyper::body::Body;
use synod_http::BufferCharge;
use tokio::time::{Instant, Sleep, sleep_until};

use super::framing::Deframer;
use super::headers;
use crate::call::{Call, Peer};
use crate::dispatch;
use crate::http2::{self, Fields, RequestBody, ResponsePiece};
use crate::streams::Outbound;
use crate::{Code, Status};

const DEADLINE_EXCEEDED: Status =
    Status::constant(Code::DeadlineExceeded, "context deadline exceeded");

pub(crate) fn is_grpc(head: &Fields) -> bool {
    head.get("content-type").is_some_and(|value| value.starts_with(b"application/grpc"))
}

/// The response to a call. Dropping it cancels the handler.
pub(crate) struct Response {
    state: State,
    deadline: Option<Pin<Box<Sleep>>>,
}

enum State {
    /// No headers have been sent.
    Starting(BoxFuture<'static, Result<Outbound, Status>>),
    Sending(Outbound),
    /// The request is no POST. Proxies repeat a GET at will, so it must have no effect.
    WrongMethod,
}

impl Response {
    pub(crate) fn start(call: Call, head: &Fields, body: RequestBody) -> Self {
        if head.get(":method") != Some(b"POST") {
            return Self { state: State::WrongMethod, deadline: None };
        }
        Self::try_start(call, head, body).unwrap_or_else(|status| Self {
            state: State::Starting(Box::pin(std::future::ready(Err(status)))),
            deadline: None,
        })
    }

    fn try_start(call: Call, head: &Fields, body: RequestBody) -> Result<Self, Status> {
        let path = head.get(":path").unwrap_or_default();
        let Some(method) = str::from_utf8(path).ok().and_then(dispatch::method) else {
            let message = format!("unknown method {}", path.escape_ascii());
            return Err(Status::new(Code::Unimplemented, message));
        };
        let timeout = headers::timeout(head)?;
        let uses_gzip = headers::uses_gzip(head)?;

        let peer = call.peer.clone();
        let answer = method.call(call, body, move |body, max_bytes| {
            let mut deframer = Deframer::new(max_bytes);
            deframer.takes_gzip = uses_gzip;
            Requests { body, deframer, peer, reserved: None }
        });
        let deadline = timeout.map(|timeout| Box::pin(sleep_until(Instant::now() + timeout)));
        Ok(Self { state: State::Starting(Box::pin(answer)), deadline })
    }
}

impl http2::Response for Response {
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<ResponsePiece> {
        let Self { state, deadline } = self;
        let mut is_late = |context: &mut Context<'_>| {
            deadline.as_mut().is_some_and(|at| at.as_mut().poll(context).is_ready())
        };
        let outbound = match state {
            State::Starting(answer) => {
                // An answer that is there counts, even after the deadline.
                let outcome = match answer.as_mut().poll(context) {
                    Poll::Ready(outcome) => outcome,
                    Poll::Pending if is_late(context) => Err(DEADLINE_EXCEEDED),
                    Poll::Pending => return Poll::Pending,
                };
                return Poll::Ready(match outcome {
                    Ok(outbound) => {
                        *state = State::Sending(outbound);
                        ResponsePiece::Head(headers::HEAD)
                    }
                    Err(status) => ResponsePiece::End(Some(headers::refusal(&status))),
                });
            }
            State::Sending(outbound) => outbound,
            State::WrongMethod => {
                return Poll::Ready(ResponsePiece::End(Some(headers::wrong_method())));
            }
        };

        let is_produced = matches!(outbound, Outbound::Produced(..));
        if is_produced && is_late(context) {
            return Poll::Ready(ResponsePiece::End(Some(headers::trailers(Err(
                DEADLINE_EXCEEDED,
            )))));
        }
        Poll::Ready(match ready!(outbound.poll_chunk(context)) {
            Ok(Some(chunk)) if is_produced => ResponsePiece::Counted(chunk),
            Ok(Some(chunk)) => ResponsePiece::Data(chunk),
            end => ResponsePiece::End(Some(headers::trailers(end.map(drop)))),
        })
    }
}

struct Requests {
    body: RequestBody,
    deframer: Deframer,
    peer: Arc<Peer>,
    /// The memory of the incomplete message.
    reserved: Option<BufferCharge>,
}

impl Requests {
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

impl Stream for Requests {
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
