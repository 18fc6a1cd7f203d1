//! The service on the node's HTTP server: its status, import and export, and its health.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde_json::{Map, Value, json};
use synod_engine::NodeId;
use synod_http::backup::external::ExternalData;
use synod_http::{
    AnnouncedPort, Caller, Hosted, Lifecycle, Needs, Page, ReadinessProbe, RequestContext,
    Security, Service, refuse,
};
use synod_io::sync::lock;
use synod_lifecycle::{ClusterState, Departure, DiskUsage, Health, Placement, Problem};
use synod_rights::Kind;
use synod_runtime::{MemoryQuota, NodeControl, NodeStatus};
use synod_zookeeper_client::{Offered, Server, Status};
use synod_zookeeper_core::ensemble::{Ensemble, node_id};
use synod_zookeeper_core::jute::Reader;
use synod_zookeeper_core::{Error, Import, Mode};

use crate::adoption::{self, NotImported};
use crate::host::Facts;
use crate::placement::{self, PLACEMENT, SEAT, STANDING};
use crate::settings::PortTls;
use crate::{NAME, console, sources, words};

const STATUS: &str = "/zookeeper/status";

pub(crate) fn shown(facts: Arc<Facts>) -> Hosted {
    let hosted = Hosted::new(Routes(facts.clone())).with_lifecycle(Operations(facts.clone()));
    hosted.with_ports(move || {
        let port = |address| AnnouncedPort::for_clients("zookeeper client", address);
        facts.address().map(port).into_iter().collect()
    })
}

struct Routes(Arc<Facts>);

impl Service for Routes {
    fn name(&self) -> &str {
        NAME
    }

    fn status(&self) -> NodeStatus {
        self.0.shared.log().status()
    }

    fn twins(&self) -> Vec<NodeId> {
        self.0.shared.log().twins()
    }

    fn node_control(&self) -> Option<&NodeControl> {
        Some(self.0.shared.log().node())
    }

    fn health(&self) -> Option<&synod_runtime::Health> {
        Some(self.0.shared.log().health())
    }

    fn ignores_faults(&self, path: &str) -> bool {
        [STATUS, STANDING, PLACEMENT, SEAT, sources::ROUTE].contains(&path)
    }

    fn memory(&self) -> Option<MemoryQuota> {
        Some(self.0.shared.log().memory().clone())
    }

    fn ask(&self, probe: ReadinessProbe) {
        let facts = self.0.clone();
        synod_io::task::spawn(async move {
            // A port that cannot be opened is reported as a problem, and keeps no other service out.
            let is_serving =
                *facts.mode.borrow() == Mode::Serving || lock(&facts.failure).is_some();
            // While all disks hang, the port shows as closed, but existing sessions still read.
            let keeps_sessions = facts.shared.log().health().is_disk_hung()
                && facts.shared.lock().server.mode() == Mode::Serving;
            if (is_serving || keeps_sessions) && facts.shared.is_current().await {
                probe.answered();
            }
        });
    }

    fn state(&self) -> Map<String, Value> {
        let nodes = self.0.shared.lock().server.state().tree.node_count();
        Map::from_iter([("nodes".into(), json!(nodes))])
    }

    fn routes(&self) -> Router {
        Router::new()
            .route("/status", get(status))
            .route("/read", post(console::read))
            .route("/standing", get(standing))
            .route("/placement", get(own_placement))
            .route("/sources", get(own_sources))
            .route("/seat", post(claim_seat))
            .route("/import", post(import))
            .with_state(self.0.clone())
    }

    fn streams(&self) -> Router {
        Router::new().route("/zookeeper/export", get(export)).with_state(self.0.clone())
    }

    /// Import and export pass by all ACLs.
    fn needs(&self, path: &str) -> Option<Needs> {
        Some(if [STATUS, STANDING, PLACEMENT, sources::ROUTE, console::ROUTE].contains(&path) {
            Needs::User
        } else {
            Needs::Right(Kind::Admin)
        })
    }
}

async fn status(
    State(facts): State<Arc<Facts>>,
    Extension(context): Extension<RequestContext>,
) -> impl IntoResponse {
    let (zxid, ensemble) = {
        let inner = facts.shared.lock();
        (inner.server.state().zxid, Ensemble::of(&inner.server.state().tree))
    };
    let leader = facts.shared.log().status().log.leader;
    let own = |id| facts.address().filter(|_| id == facts.file.id());
    let describe = |id: NodeId, address, observer| Server {
        id: id.0,
        address,
        observer,
        leader: Some(id) == leader,
        state: None,
    };
    let mut servers = Vec::from_iter(ensemble.members.iter().map(|(id, member)| {
        describe(node_id(*id), own(node_id(*id)).or(member.reachable_client()), member.is_observer)
    }));
    // The list is published a moment after the start.
    if !ensemble.members.keys().any(|id| node_id(*id) == facts.file.id()) {
        servers.push(describe(facts.file.id(), own(facts.file.id()), false));
    }

    let figures = serde_json::from_value(Value::from_iter(words::figures(&facts)));
    let figures = figures.expect("every server has the figures that `Figures` names");
    let settings = offered(&facts, context.server().security());
    let status = json!(Status { id: facts.file.id, zxid, servers, settings, figures });
    ([(CONTENT_TYPE, "application/json")], format!("{status}\n"))
}

fn offered(facts: &Facts, security: &Security) -> Offered {
    let settings = &facts.settings;
    // The users of a secure cluster count as users of SASL, and its TLS covers this port.
    let has_users = security.has_node_certificate();
    let requires_tls = has_users && security.tls_mode() == Some(synod_tls::Mode::Require);
    Offered {
        max_request_bytes: settings.max_request_bytes,
        max_session_timeout_ms: settings.max_session_timeout_ms,
        required_schemes: settings.required_schemes.clone(),
        skip_acl: settings.skip_acl,
        users: has_users,
        sasl: has_users || settings.sasl_file.is_some(),
        tls: has_users || facts.tls.is_some(),
        plain: !requires_tls && settings.tls != PortTls::Require,
    }
}

async fn standing(State(facts): State<Arc<Facts>>) -> String {
    json!(placement::standing(&facts, None)).to_string()
}

/// `doctor` asks this, because servers under `zoo.cfg` need other advice than nodes.
async fn own_placement(State(facts): State<Arc<Facts>>) -> Response {
    if facts.settings.ensemble().is_none() {
        return refuse(StatusCode::NOT_FOUND, "this node does not run under `zookeeper serve`");
    }
    let placement = Placement { node: facts.file.id, waits: placement::waits(&facts) };
    json!(placement).to_string().into_response()
}

async fn own_sources(Extension(caller): Extension<Caller>) -> String {
    json!(sources::answer(caller.address())).to_string()
}

/// The body has a cluster and the id of a server that claims its seat there.
async fn claim_seat(State(facts): State<Arc<Facts>>, body: Bytes) -> Response {
    let Ok((cluster, server)) = serde_json::from_slice::<(u64, u64)>(&body) else {
        return refuse(StatusCode::BAD_REQUEST, "this is no claim of a seat");
    };
    let claimant = (cluster == facts.file.cluster).then_some(server);
    json!(placement::standing(&facts, claimant)).to_string().into_response()
}

/// The body has the number of the upload. A piece adds its own number and its bytes.
async fn import(State(facts): State<Arc<Facts>>, body: Bytes) -> Response {
    let mut input = Reader(&body);
    let step = match (input.unsigned(), input.unsigned()) {
        (Ok(upload), Ok(number)) => Import::Piece { upload, number, bytes: input.0 },
        (Ok(upload), Err(_)) if input.0.is_empty() => Import::Finish { upload },
        _ => return refuse(StatusCode::BAD_REQUEST, "this is no step of an import"),
    };
    let Err(error) = adoption::propose(&facts.shared, step).await else {
        return "{}\n".into_response();
    };
    let status = match error {
        NotImported::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        NotImported::Full(_) => StatusCode::INSUFFICIENT_STORAGE,
        NotImported::Refused(Error::Marshalling) => StatusCode::BAD_REQUEST,
        NotImported::Refused(_) => StatusCode::CONFLICT,
    };
    refuse(status, error)
}

async fn export(State(facts): State<Arc<Facts>>) -> Response {
    if !facts.shared.is_current().await || *facts.mode.borrow() != Mode::Serving {
        return refuse(StatusCode::SERVICE_UNAVAILABLE, NotImported::Unavailable);
    }
    let pieces = facts.shared.lock().server.state().pieces();
    Body::from_stream(futures_util::stream::iter(pieces.map(Ok::<_, Infallible>))).into_response()
}

/// All data is in the log, so only the health is the service's own.
struct Operations(Arc<Facts>);

/// After `recover` the state notices the new identity at the next handshake.
impl Lifecycle for Operations {
    fn external_data() -> Option<ExternalData> {
        None
    }

    async fn health(&self) -> Health {
        let (facts, mut health) = (&self.0, Health::default());
        let (state, refused) = {
            let inner = facts.shared.lock();
            health.gauge(
                "connections",
                "Connections of this node's clients",
                inner.clients.len() as u64,
            );
            health.gauge(
                "watches",
                "Watches of this node's clients",
                inner.server.watch_count() as u64,
            );
            (inner.server.state().clone(), inner.server.counters.refused_handshakes)
        };
        health.gauge("nodes", "Nodes in the tree", state.tree.node_count() as u64);
        health.gauge("ephemerals", "Ephemeral nodes", state.tree.ephemeral_count() as u64);
        health.gauge(
            "data_bytes",
            "The size of all paths and data",
            state.tree.data_bytes() as u64,
        );
        health.gauge("sessions", "Sessions in the whole cluster", state.sessions.len() as u64);
        health.gauge(
            "refused_handshakes",
            "Handshakes of clients that had seen a later zxid",
            refused,
        );

        let node = facts.file.id;
        if let Some(why) = lock(&facts.failure).as_ref() {
            let what = format!("node {node} serves no ZooKeeper clients: {why}");
            health.problems.push(Problem::error(
                "not_serving",
                what,
                "remove the cause; the node tries again",
            ));
        }
        for unmoved in [&facts.unmoved, &facts.placement.unmoved] {
            let Some(why) = lock(unmoved).clone() else { continue };
            let what =
                format!("node {node} does not have the port that `reconfig` has listed: {why}");
            let advice = "remove the cause, and the server moves by itself; or list another port";
            health.problems.push(Problem::error("port_not_moved", what, advice));
        }
        // A server without a majority cannot have the first data either, so its obstacle is the cause.
        let obstacle = placement::problem(facts);
        health.problems.extend(obstacle.or_else(|| adoption::problem(facts, state.origin())));
        if let Some(warning) = facts.tls.as_ref().and_then(|tls| tls.first_to_expire().warning()) {
            health.problems.push(Problem::warning(
                "certificate",
                format!("node {node}: {warning}"),
                "renew it",
            ));
        }
        let exceeded = state.tree.exceeded_quotas();
        if !exceeded.is_empty() && matches!(words::role(facts), "leader" | "standalone") {
            let advice = "delete nodes, or raise the limit with `setquota`";
            let problem =
                Problem::warning("quota_exceeded", "paths are above their quotas", advice);
            health.problems.push(problem.affecting(exceeded.len() as u64, exceeded));
        }
        health
    }

    async fn departure(&self, _: NodeId) -> Option<Departure> {
        Some(Departure::default())
    }

    async fn follow(&self, _: &ClusterState) {}

    async fn disk_usage(&self) -> DiskUsage {
        DiskUsage::default()
    }

    async fn reclaim(&self) {}

    fn page(&self) -> Option<Page> {
        let modules = &[("zookeeper-tree.js", include_str!("zookeeper-tree.js"))];
        Some(Page::new("ZooKeeper", include_str!("page.js")).with_modules(modules))
    }
}
