//! The HTTP routes of every node, for monitoring systems and operators.
//!
//! | route | answers |
//! |---|---|
//! | `/healthz` | 200 while the thread that serves clients answers and the node is not removed; else 503 |
//! | `/readyz` | 200 while the node is ready for traffic; else 503 with the reason |
//! | `/metrics` | all counters, in Prometheus's text format |
//! | `/status` | the state of the node and its services, as JSON |
//! | `/members` | the members of the cluster, as JSON |
//! | `/health/services` | the problems and the disk usage of every service, as JSON |
//! | `/health/replicas` | `POST` compares the replicas of every service |
//! | `/health/connections` | the ports of other members that this node cannot reach, as JSON |
//! | `/health/addresses` | the ports that this node publishes to clients, as JSON |

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde::Serialize;
use synod_runtime::{Disk, NodeStatus, Unfit};

use crate::connections::{ports_for_clients, probe_connections};
use crate::http::HttpServer;
use crate::metrics::Sample;
use crate::readiness::Unready;
use crate::status::{Log, Member, Peer, ServiceStatus, Status};
use crate::{Caller, Hosted, founding};

pub(crate) fn routes(server: &HttpServer) -> Router {
    Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .route("/status", get(status))
        .route("/members", get(members))
        .route("/health/services", get(health))
        .route("/health/replicas", post(crate::comparisons::compare))
        .route("/health/connections", get(connections))
        .route("/health/addresses", get(addresses))
        .route("/debug/router", get(router))
        .with_state(server.clone())
}

/// Describes the assembled router, from which the test of access takes the routes. axum lists them
/// only in its debug output, so the format is not promised.
async fn router(State(server): State<HttpServer>) -> String {
    format!("{:?}\n", server.routes())
}

async fn healthz(State(server): State<HttpServer>) -> (StatusCode, String) {
    match server.check_health().await {
        None => (StatusCode::OK, "ok\n".to_owned()),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

/// The option is a header because a protocol that shares the port may claim `/readyz?…`.
async fn readyz(State(server): State<HttpServer>, headers: HeaderMap) -> (StatusCode, String) {
    let is_for_writes = match headers.get("synod-ready-for").map(HeaderValue::as_bytes) {
        None | Some(b"reads") => false,
        Some(b"writes") => true,
        Some(_) => {
            let why = "synod-ready-for must be `reads` or `writes`\n";
            return (StatusCode::BAD_REQUEST, why.into());
        }
    };
    let lacks_room = is_for_writes && server.services.first().service.status().disk == Disk::Low;
    let low = lacks_room.then(|| "its disk is low: it refuses writes until there is room".into());
    let is_hung = is_for_writes && server.services.first().health().is_disk_hung();
    let hung = is_hung.then(|| Unfit::DiskHung.to_string());

    // A load balancer would otherwise take all nodes away from the services that still work.
    let works = |hosted: &Hosted| !hosted.health().has_stopped_everywhere();
    let is_any_working = server.services.present().any(works);
    let unready = server.check_readiness_of(&|hosted| works(hosted) || !is_any_working).await;
    match unready.or_else(|| server.unfinished_restore()).or(hung).or(low) {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

async fn health(
    State(server): State<HttpServer>,
    Extension(caller): Extension<Caller>,
) -> Response {
    json(&server.health(&caller).await)
}

async fn connections(State(server): State<HttpServer>) -> Response {
    json(&probe_connections(server.other_members(), &server.services).await)
}

async fn addresses(State(server): State<HttpServer>) -> Response {
    let own = list_members(&server).into_iter().find(|member| member.node == server.common.node.0);
    json(&ports_for_clients(own, &server.services).await)
}

async fn metrics(State(server): State<HttpServer>, headers: HeaderMap) -> Response {
    server.metrics_page(&headers).await
}

async fn status(State(server): State<HttpServer>) -> Response {
    let why = server.check_readiness().await;
    let first = &server.services.first().service;
    let (twins, NodeStatus { incarnation, disk, peers, log, .. }) = (first.twins(), first.status());
    let unrestored = server.unrestored();
    let own = server.services.present().map(|hosted| {
        let service = &hosted.service;
        let awaits_data = unrestored.contains(service.name());
        let why = hosted.unready().or(awaits_data.then_some(Unready::Unrestored));
        let own = ServiceStatus {
            log: Log::of(&service.status().log),
            ready: why.is_none(),
            reason: why.map(|why| why.to_string()),
            state: service.state(),
        };
        (service.name().to_owned(), own)
    });
    json(&Status {
        cluster: format!("{:016x}", server.common.cluster.0),
        founding: server.founding_name(),
        node: server.common.node.0,
        incarnation: format!("{:016x}", incarnation.0),
        log: Log::of(&log),
        ready: why.is_none(),
        reason: why,
        disk: match disk {
            Disk::Ample => "ample".into(),
            Disk::Low => "low".into(),
        },
        peers: peers
            .iter()
            .map(|peer| Peer {
                node: peer.node.0,
                connected: peer.version.is_some(),
                version: peer.version,
                doubled: twins.contains(&peer.node),
            })
            .collect(),
        state: first.state(),
        tls: server.security().state(),
        insecure: server.security().is_insecure(),
        unrestored: Vec::from_iter(unrestored.clone()),
        restored_from: server.common.backups.restored_from(),
        pid: std::process::id(),
        version: env!("CARGO_PKG_VERSION").into(),
        uptime_ms: server.common.started.elapsed().as_millis() as u64,
        services: own.collect(),
    })
}

async fn members(State(server): State<HttpServer>) -> Response {
    json(&list_members(&server))
}

pub(crate) fn list_members(server: &HttpServer) -> Vec<Member> {
    let first = &server.services.first().service;
    let log = first.status().log;
    let members = log.members.iter().map(|member| {
        let located = server.nodes.get(&member.node).cloned().unwrap_or_default();
        let contact = member.contact.as_ref();
        let hidden = contact.is_some_and(|contact| !contact.serves_clients());
        Member {
            node: member.node.0,
            seat: member.seat.name().into(),
            priority: member.priority,
            leads: log.leader == Some(member.node),
            peer: contact.map(|contact| contact.address.clone()).or(located.peer),
            client: match contact {
                Some(contact) => Some(contact.client_address.clone()).filter(|_| !hidden),
                None => located.client,
            },
            http: first.http_address(member.node).or(located.http),
            ports: match member.node == server.common.node {
                true => {
                    let of_services = server.services.present().flat_map(|hosted| (hosted.ports)());
                    of_services.chain(server.common.front_ends.ports()).collect()
                }
                false => Vec::new(),
            },
            hidden,
            incarnation: contact.map(|contact| format!("{:016x}", contact.incarnation.0)),
        }
    });
    members.collect()
}

pub(crate) fn json(value: &impl Serialize) -> Response {
    match serde_json::to_string(value) {
        Ok(json) => ([(header::CONTENT_TYPE, "application/json")], json + "\n").into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

impl HttpServer {
    /// The response of `/metrics`, without a check of the caller. It is in OpenMetrics if the request's
    /// `headers` accept that, and otherwise in the older text format.
    pub async fn metrics_page(&self, headers: &HeaderMap) -> Response {
        // Without this, a node that gets no other readiness checks would never count as ready.
        self.services.present().for_each(Hosted::ask_again);
        let is_ready = self.services.present().all(|hosted| hosted.unready().is_none())
            && self.unfinished_restore().is_none();
        let sample = Sample {
            is_ready,
            disk_size_bytes: self.common.environment.disk_size_bytes().unwrap_or(0),
            level: self.cluster().level,
            services: self.service_health().await,
        };
        self.common.metrics.page(sample, headers)
    }

    /// Returns the reason why the node must get no requests, not even those that need no leader.
    async fn check_health(&self) -> Option<Unready> {
        if !self.common.run_state.answers().await {
            return Some(Unready::Stuck);
        }

        // A liveness probe must not restart a node that joins. Such a node knows no members at
        // first, and then follows a leader through earlier memberships.
        let first = &self.services.first().service;
        let log = first.status().log;
        let may_be_joining = log.members.is_empty() || log.leader.is_some();
        (first.is_removed() && !may_be_joining).then_some(Unready::Unfit(Unfit::Removed))
    }

    /// Checks readiness now. Returns the first reason why any service is not ready.
    pub(crate) async fn check_readiness(&self) -> Option<String> {
        self.check_readiness_of(&|_| true).await.or_else(|| self.unfinished_restore())
    }

    /// The reason why the node is not ready, if one of its services waits for a restore.
    fn unfinished_restore(&self) -> Option<String> {
        let unrestored = self.unrestored();
        let mut names = self.services.present().map(|hosted| hosted.service.name());
        let name = names.find(|name| unrestored.contains(*name))?;
        Some(format!("{name}: {}", Unready::Unrestored))
    }

    /// Like [`check_readiness`](Self::check_readiness) for the services that count, apart from a restore.
    pub(crate) async fn check_readiness_of(
        &self,
        counts: &(dyn Fn(&Hosted) -> bool + Sync),
    ) -> Option<String> {
        if let Some(why) = self.check_health().await {
            return Some(why.to_string());
        }
        let unfinished =
            founding::unfinished(self.services.founding()).or_else(|| self.unfinished_rejoin());
        // The services are probed in any case, so that their last known readiness stays recent.
        unfinished.or(self.services.check_readiness(counts).await)
    }

    pub(crate) fn other_members(&self) -> Vec<Member> {
        let mut others = list_members(self);
        others.retain(|member| member.node != self.common.node.0);
        others
    }
}
