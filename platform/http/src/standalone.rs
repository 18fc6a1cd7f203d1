//! The HTTP server of a process that is not a member of the cluster, such as a storage node.
//!
//! Such a process has a node's certificate, but no list of users. Its routes get the [`Origin`] of
//! each request as an `Extension`, and ask a member to [identify](crate::Caller::identify_client)
//! the caller.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use prometheus_client::registry::Registry;
use synod_io::sync::lock;
use synod_net::http::{Client, ErrorBody, Request, Timeouts};
use synod_tls::{CertificateId, Connector, Refused, Tls, send_and_close};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::certificates::REVOKED_ROUTE;
use crate::exposition::Format;
use crate::http::{MIN_IDLE_MS, SILENCE_MS, final_response};
use crate::{ConnectionSlot, ConnectionSlots, HttpLimits, Origin, Protocol, Security, SlotLimits};

const REVOCATION_INTERVAL: Duration = Duration::from_secs(2);
const REVOCATION_TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(2), Duration::from_secs(5));
/// More than the ids of all certificates that a cluster can revoke.
const MAX_REVOKED_BYTES: usize = 32 << 20;

/// The TLS and the connection limit that the ports of a process share. Clones refer to the same
/// server.
#[derive(Clone)]
pub struct StandaloneServer {
    security: Arc<Security>,
    slots: Arc<ConnectionSlots>,
    registry: Arc<Mutex<Registry>>,
}

impl StandaloneServer {
    /// Creates a server, which reloads the files of `tls` when they change.
    /// Fails if the thread that reloads the files cannot be started.
    pub fn new(tls: Option<Tls>) -> io::Result<Self> {
        let (security, mut registry) = (Arc::<Security>::default(), Registry::default());
        if let Some(tls) = tls {
            security.begin(tls, &mut registry)?;
        }
        let slots = ConnectionSlots::new(SlotLimits {
            max: HttpLimits::default().max_connections,
            min_rest_ms: MIN_IDLE_MS,
            patience_ms: 1_000,
            silence_ms: SILENCE_MS,
        });
        Ok(Self { security, slots, registry: Arc::new(Mutex::new(registry)) })
    }

    /// The TLS state and the audit log.
    pub fn security(&self) -> &Security {
        &self.security
    }

    /// Takes over the revocations of these members while this future is polled, because the process's own
    /// list may be missing or old.
    pub async fn follow_revocations(&self, members: &[String]) {
        let Some(tls) = self.security.tls() else { return };
        let client = Client::new(Connector::new(tls.clone()), REVOCATION_TIMEOUTS);
        let mut counts = vec![0; members.len()];
        for turn in (0..members.len()).cycle() {
            let request = Request::post(REVOKED_ROUTE, counts[turn].to_string());
            let answer = async {
                let response = client.send(&members[turn], &request).await?;
                let is_forbidden = response.status() == StatusCode::FORBIDDEN;
                if is_forbidden {
                    Ok(None)
                } else {
                    response.success().await?.bytes(MAX_REVOKED_BYTES).await.map(Some)
                }
            };
            match answer.await {
                // A worker from `synod join` has no right to ask, and follows the roster instead.
                Ok(None) => return,
                Ok(Some(ids)) if !ids.is_empty() => {
                    counts[turn] = ids.len() / size_of::<CertificateId>();
                    tls.revoke(ids.as_chunks().0.iter().copied());
                }
                // The next member is asked soon.
                Ok(Some(_)) | Err(_) => {}
            }
            sleep(REVOCATION_INTERVAL).await;
        }
    }

    /// The server's own metrics, in Prometheus's text format.
    pub fn metrics(&self) -> String {
        Format::Plain.encode(&lock(&self.registry)).unwrap_or_default()
    }

    /// Serves `routes` while this future is polled. The routes must answer quickly or upgrade their
    /// connection, because any other connection may be evicted.
    pub async fn serve(&self, listener: TcpListener, routes: Router) {
        self.accept_all(listener, routes).await;
    }

    /// The accept loop. It is boxed so that it shares this crate's copy of hyper's server.
    fn accept_all(
        &self,
        listener: TcpListener,
        routes: Router,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let routes = TowerToHyperService::new(routes);
        let http = Http { security: self.security.clone(), routes };
        Box::pin(crate::accept(listener, &self.slots, http))
    }
}

#[derive(Clone)]
struct Http {
    security: Arc<Security>,
    routes: TowerToHyperService<Router>,
}

impl Http {
    async fn answer(self, socket: TcpStream) {
        let idle = Duration::from_millis(HttpLimits::default().idle_timeout_ms);
        let stream = match timeout(idle, self.security.accept(socket)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(Refused::Plain(mut socket))) => {
                let why = ErrorBody::line(Refused::PLAIN);
                let response = final_response(StatusCode::BAD_REQUEST, "", &why);
                return send_and_close(&mut socket, &response).await;
            }
            Ok(Err(Refused::Gone | Refused::Handshake(_))) | Err(_) => return,
        };
        let origin = Origin::of(&stream);
        let answer = service_fn(move |mut request: hyper::Request<_>| {
            let origin = origin.of_request(request.headers());
            request.extensions_mut().insert(origin);
            self.routes.call(request)
        });
        let http = synod_net::http::connection_builder(Some(idle));
        // An error means that the client left in the middle of a request.
        http.serve_connection(TokioIo::new(stream), answer).with_upgrades().await.ok();
    }
}

impl Protocol for Http {
    async fn serve(self, socket: TcpStream, slot: ConnectionSlot) {
        slot.set_idle(true);
        tokio::select! {
            () = self.answer(socket) => {}
            () = slot.evicted() => {}
        }
    }

    async fn turn_away(self, socket: TcpStream) {
        let why = "all connections are taken\n";
        let response = final_response(StatusCode::SERVICE_UNAVAILABLE, "retry-after: 1\r\n", why);
        self.security.turn_away(socket, &response).await;
    }
}
