//! One client connection: HTTP/2 for gRPC and the gateway, or HTTP/1 for the gateway.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::HeaderValue;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use synod_http::{BufferCharge, ConnectionSlot};
use synod_tls::Stream;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::call::{Api, Call, Peer};
use crate::http2::{self, Fields, Part, RequestBody};
use crate::limits::{CALL_BYTES, MAX_STREAMS};
use crate::{gateway, grpc};

/// The start of the HTTP/2 preface.
const PREFACE: &[u8] = b"PRI ";

/// Time after which an HTTP/1 connection without a request is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Time for calls in flight when the node stops or needs the slot.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

struct Connection {
    api: Arc<Api>,
    peer: Arc<Peer>,
    slot: ConnectionSlot,
    /// Asks the protocol to take no further requests.
    stop: Notify,
}

/// Serves a connection until it ends, is evicted, or the node stops.
pub(crate) async fn serve(api: Arc<Api>, mut stream: Stream, slot: ConnectionSlot) {
    let is_http2 = stream.peek(PREFACE.len()).await.is_ok_and(|first| first.starts_with(PREFACE));
    slot.set_idle(true);
    let peer = Arc::new(Peer::of(&stream, &api.http));
    let connection = Arc::new(Connection { api, peer, slot, stop: Notify::new() });
    let serving = async {
        match is_http2 {
            true => connection.serve_http2(stream).await,
            // Boxed, so that its size does not add to the memory of every gRPC connection.
            false => Box::pin(connection.serve_http1(stream)).await,
        }
    };
    tokio::select! {
        biased;
        () = connection.expired() => {}
        () = serving => {}
    }
}

impl Connection {
    /// Waits until the connection must be closed at once.
    async fn expired(&self) {
        let drained = async {
            tokio::select! {
                () = self.slot.evicted() => {}
                () = self.api.http.stopping() => {}
            }
            self.stop.notify_one();
            sleep(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            () = self.peer.buffers.evicted() => {}
            () = drained => {}
        }
    }

    async fn serve_http2(&self, stream: Stream) {
        // A client queues further calls, so their number alone never gets it evicted.
        let buffers = self.peer.buffers.clone();
        let max_streams = (buffers.limit_bytes() / 2 / CALL_BYTES).min(MAX_STREAMS as usize);
        http2::serve(stream, self, buffers, max_streams as u32, self.stop.notified()).await;
    }

    async fn serve_http1(self: &Arc<Self>, stream: Stream) {
        let service = service_fn(|request| answer(InFlight::new(self.clone()), request));
        let builder = synod_net::http::connection_builder(Some(IDLE_TIMEOUT));
        let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            // An error means that the client has left or broken the protocol.
            _ = serving.as_mut() => return,
            () = self.stop.notified() => {}
        }
        serving.as_mut().graceful_shutdown();
        serving.await.ok();
    }
}

enum Http2Response {
    Grpc(grpc::serve::Response),
    Other(gateway::http2::Response),
}

impl http2::Service for &Connection {
    type Response = Http2Response;

    fn start(&mut self, head: &Fields, body: RequestBody) -> Http2Response {
        let call = Call::new(self.api.clone(), self.peer.clone(), |name| head.get(name));
        match grpc::serve::is_grpc(head) {
            true => Http2Response::Grpc(grpc::serve::Response::start(call, head, body)),
            false => Http2Response::Other(gateway::http2::Response::start(call, head, body)),
        }
    }

    fn set_idle(&mut self, is_idle: bool) {
        self.slot.set_idle(is_idle);
    }
}

impl http2::Response for Http2Response {
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<Part> {
        match self {
            Self::Grpc(response) => response.poll_part(context),
            Self::Other(response) => response.poll_part(context),
        }
    }
}

/// Answers a request of HTTP/1.
async fn answer(
    in_flight: InFlight,
    request: Request<Incoming>,
) -> Result<hyper::Response<Answer>, Infallible> {
    let Connection { api, peer, .. } = &*in_flight.0;
    let header = |name: &str| request.headers().get(name).map(HeaderValue::as_bytes);
    let call = Call::new(api.clone(), peer.clone(), header);
    let head_bytes: usize = request.headers().values().map(HeaderValue::len).sum();
    let charge = peer.buffers.charge(CALL_BYTES + head_bytes);
    let response = gateway::serve(call, request.map(axum::body::Body::new)).await;
    Ok(response.map(|content| Answer { content, _in_flight: in_flight, _charge: charge }))
}

/// Keeps a connection of HTTP/1, which has one request at a time, from counting as idle.
struct InFlight(Arc<Connection>);

impl InFlight {
    fn new(connection: Arc<Connection>) -> Self {
        connection.slot.set_idle(false);
        Self(connection)
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.slot.set_idle(true);
    }
}

/// The body of a response over HTTP/1.
struct Answer {
    content: axum::body::Body,
    _in_flight: InFlight,
    _charge: BufferCharge,
}

impl Body for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.content).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}
