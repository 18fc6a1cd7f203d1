//! Serves the HTTP/1 connections of a node, and routes each of their requests.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use hyper::body::Incoming;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use synod_net::http::{ErrorBody, link};
use synod_net::{Arrival, Port};
use synod_tls::{Refused, Stream, send_and_close};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::accept::{Protocol, SharedProtocol};
use crate::admission::ConnectionAuth;
use crate::download::Downloads;
use crate::http::{EVICTION_GRACE, SILENCE_MS, final_response};
use crate::shared_routes::{self, HttpConnection, SharedRoutes};
use crate::{ConnectionSlot, HttpServer, RequestContext, refuse};

/// Serves HTTP/1 connections that another protocol has accepted, in that protocol's slots.
#[derive(Clone)]
pub struct HttpConnections(Http);

impl HttpConnections {
    /// Prepares the routes of `server`.
    pub fn new(server: &HttpServer) -> Self {
        Self(Http::new(server))
    }

    /// Serves a connection until it ends. Requests that `routes` does not claim go to the node's own
    /// routes, if the node serves HTTP at the connection's IP address.
    pub fn serve(
        &self,
        stream: Stream,
        slot: ConnectionSlot,
        routes: Arc<dyn SharedRoutes>,
        idle_timeout: Duration,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let mut connection = self.0.open(&stream, Arc::new(slot), vec![routes]);
        let ports = self.0.server.security().ports();
        connection.has_node_routes =
            connection.facts.local.is_some_and(|local| ports.serves(Port::Http, local.ip()));
        connection.slot.set_idle(true);
        Box::pin(async move {
            connection.serve(stream, idle_timeout).await;
        })
    }
}

/// The protocol, for [`accept`](crate::accept()).
#[derive(Clone)]
pub(crate) struct Http {
    server: HttpServer,
    routes: TowerToHyperService<Router>,
}

impl Http {
    pub(crate) fn new(server: &HttpServer) -> Self {
        Self { server: server.clone(), routes: TowerToHyperService::new(server.routes()) }
    }

    fn open(
        &self,
        stream: &Stream,
        slot: Arc<ConnectionSlot>,
        shared_routes: Vec<Arc<dyn SharedRoutes>>,
    ) -> Connection {
        let facts = shared_routes::describe(&self.server, stream, &slot);
        Connection {
            http: self.clone(),
            auth: Arc::new(ConnectionAuth::new(facts.origin.clone())),
            facts,
            slot,
            shared_routes,
            has_node_routes: true,
            downloads: None,
        }
    }

    fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.server.common.limits.idle_timeout_ms)
    }
}

/// The state that the requests of one connection share.
struct Connection {
    http: Http,
    facts: HttpConnection,
    slot: Arc<ConnectionSlot>,
    auth: Arc<ConnectionAuth>,
    shared_routes: Vec<Arc<dyn SharedRoutes>>,
    has_node_routes: bool,
    downloads: Option<Arc<Downloads>>,
}

impl Connection {
    /// Answers requests until the connection ends or is upgraded.
    async fn serve(self, stream: Stream, idle_timeout: Duration) -> Ended {
        let stopping = self.http.server.stopping();
        let (slot, buffers) = (self.slot.clone(), self.facts.buffers.clone());
        let shared = Arc::new(self);
        let answer = service_fn(move |request: Request<Incoming>| {
            let shared = shared.clone();
            async move {
                let is_read = request.method().is_safe();
                let response = crate::faults::respond(is_read, pin!(shared.answer(request))).await;
                Ok::<_, std::convert::Infallible>(response)
            }
        });
        let http = synod_net::http::connection_builder(Some(idle_timeout));
        let mut connection =
            pin!(http.serve_connection(TokioIo::new(stream), answer).with_upgrades());
        tokio::select! {
            // An error here means that the client left mid-request, and needs no report.
            _ = connection.as_mut() => return Ended::ByProtocol,
            () = buffers.evicted() => return Ended::ByServer,
            () = slot.evicted() => {}
            () = stopping => {}
        }
        connection.as_mut().graceful_shutdown();
        while timeout(EVICTION_GRACE, connection.as_mut()).await.is_err()
            && !slot.is_idle()
            && !buffers.is_evicted()
        {}
        Ended::ByServer
    }

    async fn answer(&self, mut request: Request<Incoming>) -> Response {
        let Self { http: Http { server, routes }, facts, slot, auth, .. } = self;
        let claimant = self.shared_routes.iter().find(|other| other.claims(request.uri(), facts));
        if let Some(other) = claimant {
            return shared_routes::answer(server, &**other, request, facts, slot.clone()).await;
        }
        if !self.has_node_routes {
            let why = "the node serves no HTTP at this IP address; see `http` in its configuration";
            return refuse(StatusCode::MISDIRECTED_REQUEST, why);
        }

        if let Some(redirect) = link::open(&request, facts.origin.source) {
            return redirect.map(Into::into);
        }
        // A link holds for one request, and not for the others on its connection.
        let linked = link::enter(&mut request)
            .map(|source| Arc::new(ConnectionAuth::new(facts.origin.clone().with_source(source))));
        let auth = linked.as_ref().unwrap_or(auth);

        let context = RequestContext::new(server, slot, auth, &facts.buffers, &request);
        request.extensions_mut().insert(context);
        let method = request.method().clone();
        let Ok(response) = routes.call(request).await;
        if let Some(downloads) = &self.downloads {
            downloads.prepare(&method, &response);
        }
        response
    }
}

#[derive(PartialEq)]
enum Ended {
    /// The last response was written, the client left, or it was idle for too long.
    ByProtocol,
    /// The server refused the client, needs the slot, or stops.
    ByServer,
}

impl Protocol for Http {
    async fn serve(self, socket: TcpStream, slot: ConnectionSlot) {
        slot.set_idle(true);
        let idle = self.idle_timeout();
        let arrival = tokio::select! {
            arrival = timeout(idle, self.server.security().accept_at(Port::Http, socket)) => arrival,
            () = slot.evicted() => return,
            () = self.server.stopping() => return,
        };
        if let Ok(Some(arrival)) = arrival {
            self.serve_arrival(arrival, slot).await;
        }
    }

    async fn turn_away(self, socket: TcpStream) {
        self.server.security().turn_away(socket, &self.refusal()).await;
    }
}

impl SharedProtocol for Http {
    const PORT: Port = Port::Http;

    async fn serve_arrival(self, arrival: Arrival, slot: ConnectionSlot) {
        slot.set_idle(true);
        self.server.security().count(&arrival);
        let stream = match arrival {
            Arrival::Accepted(stream) => stream,
            Arrival::LacksTls(mut socket) => {
                let what = ErrorBody::line(Refused::PLAIN);
                let response = final_response(StatusCode::BAD_REQUEST, "", &what);
                return send_and_close(&mut socket, &response).await;
            }
        };

        let (slot, stopping) = (Arc::new(slot), self.server.stopping());
        // Without a free file descriptor the client is still served, with the short timeout.
        let downloads =
            Downloads::new(stream.socket(), Duration::from_millis(SILENCE_MS)).ok().map(Arc::new);
        let mut connection =
            self.open(&stream, slot.clone(), self.server.common.front_ends.routes());
        connection.downloads = downloads.clone();
        let ended = connection.serve(stream, self.idle_timeout()).await;
        if let Some(downloads) = downloads.filter(|_| ended == Ended::ByProtocol) {
            tokio::select! {
                _ = downloads.linger() => {}
                () = slot.evicted() => {}
                () = stopping => {}
            }
        }
    }

    fn refusal(&self) -> Vec<u8> {
        final_response(
            StatusCode::SERVICE_UNAVAILABLE,
            "retry-after: 1\r\n",
            "all connections are taken\n",
        )
    }
}
