//! One client connection of HTTP/2, for gRPC and the gateway.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use synod_http::ConnectionSlot;
use synod_tls::Stream;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::call::{Api, Call, Peer};
use crate::http2::{self, Fields, RequestBody, ResponsePiece};
use crate::limits::CALL_BYTES;
use crate::listeners::Offer;
use crate::{gateway, grpc};

/// Time for calls in flight when the node stops or needs the slot.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

struct Connection {
    api: Arc<Api>,
    peer: Arc<Peer>,
    slot: ConnectionSlot,
    offer: Offer,
    /// Asks the protocol to take no further requests.
    stop: Notify,
}

/// Serves a connection until it ends, is evicted, or the node stops. `offer` is that of its
/// listener, unless it came from the node's ports.
pub(crate) async fn serve(
    api: Arc<Api>,
    stream: Stream,
    slot: ConnectionSlot,
    offer: Option<Offer>,
) {
    slot.set_idle(true);
    let peer = Arc::new(Peer::of(&stream, &api.http, slot.is_reserved()));
    let offer = offer.unwrap_or(Offer::Everything);
    let connection = Connection { api, peer, slot, offer, stop: Notify::new() };
    tokio::select! {
        biased;
        () = connection.expired() => {}
        () = connection.serve_http2(stream) => {}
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
        let max_streams =
            (buffers.limit_bytes() / 2 / CALL_BYTES).min(self.api.options.max_streams as usize);
        let keepalive = self.api.options.keepalive;
        http2::serve(stream, self, buffers, max_streams as u32, keepalive, self.stop.notified())
            .await;
    }
}

enum Http2Response {
    Grpc(grpc::serve::Response),
    Other(gateway::http2::Response),
}

impl http2::Service for &Connection {
    type Response = Http2Response;

    fn start(&mut self, head: &Fields, body: RequestBody) -> Http2Response {
        let peer = self.peer.of_request(|name| head.get(name).is_some());
        let call = Call::new(self.api.clone(), peer, |name| head.get(name));
        match matches!(self.offer, Offer::Everything | Offer::Grpc) && grpc::serve::is_grpc(head) {
            true => Http2Response::Grpc(grpc::serve::Response::start(call, head, body)),
            false => {
                Http2Response::Other(gateway::http2::Response::start(call, self.offer, head, body))
            }
        }
    }

    fn set_idle(&mut self, is_idle: bool) {
        self.slot.set_idle(is_idle);
    }
}

impl http2::Response for Http2Response {
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<ResponsePiece> {
        match self {
            Self::Grpc(response) => response.poll_part(context),
            Self::Other(response) => response.poll_part(context),
        }
    }
}
