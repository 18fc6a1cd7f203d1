//! One client connection: HTTP/2 for gRPC, or HTTP/1 for the gateway.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use synod_http::{BufferCharge, ConnectionSlot};
use synod_tls::Stream;
use tokio::time::timeout;

use crate::call::{Api, Call, Peer};
use crate::grpc::coalescing::Coalescing;
use crate::grpc::serve::{ResponseBody, is_grpc};
use crate::limits::{CALL_BYTES, CONNECTION_WINDOW_BYTES, MAX_STREAMS, STREAM_WINDOW_BYTES};
use crate::{gateway, grpc};

/// The start of the HTTP/2 preface.
const PREFACE: &[u8] = b"PRI ";

/// Time after which an HTTP/1 connection without a request is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Time for calls in flight when the node stops or needs the slot.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Memory of a response that has only headers, with its HTTP/2 stream.
const REFUSAL_BYTES: usize = 2 << 10;

struct Connection {
    api: Arc<Api>,
    peer: Arc<Peer>,
    slot: ConnectionSlot,
    calls_in_flight: AtomicUsize,
}

/// Serves a connection until it ends, is evicted, or the node stops.
pub(crate) async fn serve(api: Arc<Api>, mut stream: Stream, slot: ConnectionSlot) {
    let is_http2 = stream.peek(PREFACE.len()).await.is_ok_and(|first| first.starts_with(PREFACE));
    slot.set_idle(true);
    let peer = Arc::new(Peer::of(&stream, &api.http));
    // A client queues further calls, so their number alone never gets it evicted.
    let max_streams = (peer.buffers.limit_bytes() / 2 / CALL_BYTES).min(MAX_STREAMS as usize);
    let connection = Arc::new(Connection { api, peer, slot, calls_in_flight: 0.into() });
    let service = service_fn({
        let connection = connection.clone();
        move |request| answer(InFlight::new(connection.clone()), request)
    });
    if is_http2 {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .max_concurrent_streams(max_streams as u32)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            // By default, a client that cancels many calls loses its connection and its watches.
            .max_pending_accept_reset_streams(MAX_STREAMS as usize)
            .max_local_error_reset_streams(None)
            .auto_date_header(false);
        let serving = builder.serve_connection(TokioIo::new(Coalescing::new(stream)), service);
        connection.run(serving, http2::Connection::graceful_shutdown).await;
    } else {
        let builder = synod_net::http::connection_builder(Some(IDLE_TIMEOUT));
        let serving = builder.serve_connection(TokioIo::new(stream), service);
        connection.run(serving, http1::Connection::graceful_shutdown).await;
    }
}

impl Connection {
    async fn run<F: Future>(&self, serving: F, shut_down: impl FnOnce(Pin<&mut F>)) {
        let mut serving = pin!(serving);
        tokio::select! {
            // An error means that the client has left or broken the protocol.
            _ = serving.as_mut() => return,
            () = self.peer.buffers.evicted() => return,
            () = self.slot.evicted() => {}
            () = self.api.http.stopping() => {}
        }
        shut_down(serving.as_mut());
        timeout(DRAIN_TIMEOUT, serving).await.ok();
    }
}

async fn answer(
    in_flight: InFlight,
    request: Request<Incoming>,
) -> Result<Response<Answer>, Infallible> {
    let Connection { api, peer, .. } = &*in_flight.0;
    let call = Call::new(api.clone(), peer.clone(), request.headers());
    let head_bytes: usize = request.headers().values().map(HeaderValue::len).sum();
    let charge = peer.buffers.charge(CALL_BYTES + head_bytes);
    let response = match is_grpc(&request) {
        true => grpc::serve::serve(call, request).await.map(Content::Grpc),
        // Boxed, so that its size does not add to the cost of every gRPC call.
        false => Box::pin(gateway::serve(call, request)).await.map(Content::Other),
    };
    let buffers = peer.buffers.clone();
    let mut response =
        response.map(|content| Answer { content, _in_flight: in_flight, _charge: charge });

    // HTTP/2 queues a refusal without waiting for the client. It has no data, so a header is counted.
    if response.body().is_end_stream()
        && let Some(value) = response.headers_mut().get_mut(CONTENT_TYPE)
    {
        let held = buffers.charge(REFUSAL_BYTES).attach(Bytes::copy_from_slice(value.as_bytes()));
        *value = HeaderValue::from_maybe_shared(held).expect("the value is unchanged");
    }
    Ok(response)
}

/// Keeps a connection from counting as idle.
struct InFlight(Arc<Connection>);

impl InFlight {
    fn new(connection: Arc<Connection>) -> Self {
        connection.calls_in_flight.fetch_add(1, Ordering::Relaxed);
        connection.slot.set_idle(false);
        Self(connection)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        if self.0.calls_in_flight.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.0.slot.set_idle(true);
        }
    }
}

/// The body of a response.
struct Answer {
    content: Content,
    _in_flight: InFlight,
    _charge: BufferCharge,
}

enum Content {
    Grpc(ResponseBody),
    Other(axum::body::Body),
}

impl Body for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        match &mut self.content {
            Content::Grpc(body) => Pin::new(body).poll_frame(context).map_err(axum::Error::new),
            Content::Other(body) => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Grpc(body) => body.is_end_stream(),
            Content::Other(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Grpc(body) => body.size_hint(),
            Content::Other(body) => body.size_hint(),
        }
    }
}
