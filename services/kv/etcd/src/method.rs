//! A method of the API: a typed handler behind an interface of encoded messages, so that gRPC and
//! the gateway share it.

use std::future::ready;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};

use crate::Status;
use crate::call::Call;
use crate::grpc::framing::decode;
use crate::messages::{Message, Rpc, Schema};
use crate::streams::{Inbound, NOT_ONE_REQUEST, Outbound, Requests, Responses};

pub(crate) struct Method {
    pub(crate) path: &'static str,
    pub(crate) request: &'static Schema,
    pub(crate) response: &'static Schema,
    handler: Handler,
}

type Answer = BoxFuture<'static, Result<Outbound, Status>>;

enum Handler {
    Unary(Box<dyn Fn(Call, Bytes) -> Answer + Send + Sync>),
    Streaming(Box<dyn Fn(Call, Inbound) -> Outbound + Send + Sync>),
}

impl Method {
    /// A method with one request and one response.
    pub(crate) fn unary<Q, R, F>(handler: fn(Call, Q) -> F) -> Self
    where
        Q: Rpc,
        R: Into<Outbound> + 'static,
        F: Future<Output = Result<R, Status>> + Send + 'static,
    {
        Self::new::<Q>(Handler::Unary(Box::new(move |call, request| match decode(request) {
            Ok(request) => Box::pin(async move { handler(call, request).await.map(Into::into) }),
            Err(status) => Box::pin(ready(Err(status))),
        })))
    }

    /// A method that streams its responses, and possibly its requests.
    pub(crate) fn streaming<Q, F>(
        handler: fn(Call, Requests<Q>, Responses<Q::Response>) -> F,
    ) -> Self
    where
        Q: Rpc,
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        Self::new::<Q>(Handler::Streaming(Box::new(move |call, inbound| {
            Outbound::spawn(|responses| {
                call.clone().run_stream(handler(call, Requests::new(inbound), responses))
            })
        })))
    }

    fn new<Q: Rpc>(handler: Handler) -> Self {
        Self { path: Q::PATH, request: Q::schema(), response: Q::Response::schema(), handler }
    }

    /// Serves the method under another path than that of its request type.
    pub(crate) fn at(self, path: &'static str) -> Self {
        Self { path, ..self }
    }

    pub(crate) fn is_streaming(&self) -> bool {
        matches!(self.handler, Handler::Streaming(_))
    }

    /// Starts a call. Dropping the future or its result cancels the handler.
    pub(crate) async fn call(
        &self,
        call: Call,
        mut requests: impl Stream<Item = Result<Bytes, Status>> + Send + Unpin + 'static,
    ) -> Result<Outbound, Status> {
        call.api.metrics.calls.inc();
        call.check_leader()?;
        let handler = match &self.handler {
            Handler::Streaming(handler) => return Ok(handler(call, Box::pin(requests))),
            Handler::Unary(handler) => handler,
        };
        let request = requests.next().await.ok_or(NOT_ONE_REQUEST)??;
        // Answering before the end of the request would reset its HTTP/2 stream.
        if requests.next().await.transpose()?.is_some() {
            return Err(NOT_ONE_REQUEST);
        }
        handler(call, request).await
    }
}
