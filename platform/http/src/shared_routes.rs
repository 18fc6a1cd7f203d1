//! Lets a protocol with HTTP routes of its own share connections with the node's routes.
//!
//! The first bytes of a connection decide only whose slot it takes. Each request is routed by its
//! own path, because a proxy sends requests of all kinds over one connection.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use axum::http::{Method, Request, Uri};
use axum::response::Response;
use hyper::body::Incoming;
use synod_tls::Stream;

use crate::bodies::{Counted, track};
use crate::buffers::OPERATORS;
use crate::request::InFlight;
use crate::{Buffers, ConnectionSlot, HttpServer, Origin};

/// The HTTP/1 routes of a protocol that identifies its callers itself.
pub trait SharedRoutes: Send + Sync + 'static {
    /// Whether a request for `uri` belongs to the protocol.
    fn claims(&self, uri: &Uri, connection: &HttpConnection) -> bool;

    /// The service in whose share the requests count.
    fn service(&self) -> &'static str {
        OPERATORS
    }

    /// Answers a claimed request, and counts the memory of the response.
    fn answer(
        &self,
        request: Request<Incoming>,
        connection: &HttpConnection,
    ) -> Pin<Box<dyn Future<Output = Response> + Send>>;
}

#[derive(Debug)]
#[non_exhaustive]
pub struct HttpConnection {
    /// The caller.
    pub origin: Origin,
    pub buffers: Buffers,
    /// The address at which the connection arrived. `None` if the client has already left.
    pub local: Option<SocketAddr>,
    /// Whether that address is one of the node's HTTP listeners.
    pub is_at_http_port: bool,
    /// Whether the connection has a [reserved](ConnectionSlot::is_reserved) slot.
    pub is_reserved: bool,
}

pub(crate) fn describe(
    server: &HttpServer,
    stream: &Stream,
    slot: &ConnectionSlot,
) -> HttpConnection {
    let origin = server.security().origin("http", stream);
    let local = stream.socket().local_addr().ok();
    let is_at_http_port =
        local.is_some_and(|local| server.common.run_state.listens_at(local.port()));
    let buffers = server.buffers(&origin);
    HttpConnection { origin, buffers, local, is_at_http_port, is_reserved: slot.is_reserved() }
}

/// Answers a claimed request. The connection counts as busy until the response has ended.
pub(crate) async fn answer(
    server: &HttpServer,
    routes: &dyn SharedRoutes,
    request: Request<Incoming>,
    connection: &HttpConnection,
    slot: Arc<ConnectionSlot>,
) -> Response {
    let buffers = connection.buffers.in_service(routes.service());
    let connection = HttpConnection {
        buffers,
        origin: connection.origin.of_request(request.headers()),
        ..*connection
    };

    // A call may last for ever. In the node's own slots it counts like any request to a service,
    // so that a part of them stays free for probes.
    let is_limited = slot.is_of(&server.common.slots) && request.method() != Method::GET;
    let permit = match is_limited
        .then(|| server.common.requests.admit(connection.buffers.account().name()))
    {
        Some(None) => return server.common.requests.refuse(),
        permit => permit.flatten(),
    };

    let in_flight = InFlight::new(slot, permit);
    let mut response = routes.answer(request, &connection).await;
    response.extensions_mut().insert(Counted);
    track(response, connection.buffers, in_flight)
}
