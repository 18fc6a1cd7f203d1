//! The service on the node's HTTP server: its status, its readiness and its health.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use axum::routing::get;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use serde_json::{Map, Value, json};
use synod_consensus::{MemberRole, Role};
use synod_engine::NodeId;
use synod_http::backup::external::ExternalData;
use synod_http::{AnnouncedPort, Hosted, Lifecycle, Needs, Page, ReadinessProbe, Service};
use synod_io::sync::lock;
use synod_lifecycle::{ClusterState, Departure, DiskUsage, Health, Problem};
use synod_runtime::{MemoryQuota, NodeControl, NodeStatus};
use tokio::time::timeout;

use super::NAME;
use super::node::Node;
use super::session::Session;
use crate::connection::PortKind;

/// The part of `maxmemory` from which `doctor` warns.
const FULL_PERCENT: u64 = 90;
/// Time after which the status reports that the node is not ready.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// The number of other nodes that certainly have each acknowledged write.
    pub(super) fn replicas(&self) -> usize {
        let members = self.log().status().log.members;
        members.iter().filter(|member| member.seat == MemberRole::Voter).count() / 2
    }

    /// The memory at which writes are refused. `max_bytes` is the setting `maxmemory`.
    pub(super) fn limit_bytes(&self, max_bytes: u64) -> u64 {
        let quota_bytes = self.allowance_bytes();
        if max_bytes == 0 { quota_bytes } else { max_bytes.min(quota_bytes) }
    }

    fn sentinel_problems(&self) -> Vec<Problem> {
        let (id, name) = (self.id.0, self.settings.master_name());
        let mut problems = Vec::new();
        if let Some(Err(why)) = lock(&self.directory.sentinel_port).as_ref() {
            problems.push(Problem::warning(
                "no_sentinel",
                format!("node {id} does not answer as a sentinel: {why}"),
                "free the port, or set sentinel_address in [redis]; the node tries again",
            ));
        }
        if let Some(view) = self.directory.view().filter(|view| view.leader.master_name != name) {
            let (leader, other) = (view.leader.node.0, &view.leader.master_name);
            problems.push(Problem::warning(
                "master_name_differs",
                format!(
                    "node {id} calls the master {name:?}, and node {leader} calls it {other:?}"
                ),
                "set the same master_name in [redis] on every node, and restart those that change",
            ));
        }
        problems
    }

    fn clients(&self) -> u64 {
        self.serving.get().map_or(0, |serving| lock(&serving.front.clients).len() as u64)
    }
}

pub(super) fn shown(node: &Arc<Node>) -> Hosted {
    let node = node.clone();
    Hosted::new(Routes(node.clone())).with_lifecycle(Routes(node.clone())).with_ports(move || {
        let ports = [
            ("redis client", node.serving.get().map(|serving| serving.address.clone())),
            ("redis sentinel", node.directory.sentinel_address()),
        ];
        let open = ports.into_iter().filter_map(|(name, address)| Some((name, address?)));
        open.map(|(name, address)| AnnouncedPort::for_clients(name, address)).collect()
    })
}

struct Routes(Arc<Node>);

impl Service for Routes {
    fn name(&self) -> &str {
        NAME
    }

    fn status(&self) -> NodeStatus {
        self.0.log().status()
    }

    fn twins(&self) -> Vec<NodeId> {
        self.0.log().twins()
    }

    fn node_control(&self) -> Option<&NodeControl> {
        Some(self.0.log().node())
    }

    fn health(&self) -> Option<&synod_runtime::Health> {
        Some(self.0.log().health())
    }

    fn ignores_faults(&self, path: &str) -> bool {
        path == "/redis/status"
    }

    fn memory(&self) -> Option<MemoryQuota> {
        Some(self.0.log().memory().clone())
    }

    fn ask(&self, probe: ReadinessProbe) {
        let node = self.0.clone();
        synod_io::task::spawn(async move {
            // A port that cannot be opened is reported as a problem, and keeps no other service out.
            let has_started = node.serving.get().is_some() || lock(&node.failure).is_some();
            if has_started && node.is_current().await {
                probe.answered();
            }
        });
    }

    fn state(&self) -> Map<String, Value> {
        Map::from_iter([("keys".into(), json!(self.0.figures.keys()))])
    }

    fn routes(&self) -> Router {
        let node = self.0.clone();
        let read = crate::console::route(PortKind::Durable, move || {
            let front = node.serving.get()?.front.clone();
            let node = node.clone();
            Some((front, move |client| Session::new(&node, client)))
        });
        Router::new().route("/status", get(status)).with_state(self.0.clone()).route("/read", read)
    }

    fn needs(&self, path: &str) -> Option<Needs> {
        ["/redis/status", "/redis/read"].contains(&path).then_some(Needs::User)
    }
}

async fn status(State(node): State<Arc<Node>>) -> impl IntoResponse {
    let is_ready = node.serving.get().is_some()
        && node.log().health().verdict().is_none()
        && timeout(CONFIRM_TIMEOUT, node.is_current()).await == Ok(true);
    let (used_bytes, max_bytes) = node.figures.memory();
    let status = json!({
        "ready": is_ready,
        "id": node.id.0,
        "address": node.serving.get().map(|serving| &serving.address),
        "sentinel_address": node.directory.sentinel_address(),
        "master_name": node.settings.master_name(),
        "leader": node.log().status().log.leader.map(|leader| leader.0),
        "keys": node.figures.keys(),
        "used_bytes": used_bytes,
        "max_memory_bytes": node.limit_bytes(max_bytes),
        "connections": node.clients(),
    });
    ([(CONTENT_TYPE, "application/json")], format!("{status}\n"))
}

/// All data is in the log, so only the health is the service's own.
impl Lifecycle for Routes {
    fn external_data() -> Option<ExternalData> {
        None
    }

    async fn health(&self) -> Health {
        let (node, mut health) = (&self.0, Health::default());
        let (used_bytes, max_bytes) = node.figures.memory();
        health.gauge("keys", "Keys in all databases", node.figures.keys());
        health.gauge("used_bytes", "Memory for the keys", used_bytes);
        health.gauge(
            "max_memory_bytes",
            "The memory at which writes are refused",
            node.limit_bytes(max_bytes),
        );
        health.gauge("clients", "Connections of this node's clients", node.clients());

        if let Some(why) = lock(&node.failure).as_ref() {
            let what = format!("node {} serves no Redis clients: {why}", node.id.0);
            health.problems.push(Problem::error(
                "not_serving",
                what,
                "remove the cause; the node tries again",
            ));
        }
        health.problems.extend(node.sentinel_problems());
        // The node reports its own quota.
        if max_bytes > 0
            && used_bytes >= max_bytes / 100 * FULL_PERCENT
            && node.log().status().log.role == Role::Leader
        {
            let what = format!(
                "the keys take {used_bytes} bytes, and writes are refused from {max_bytes} on"
            );
            let report = if used_bytes < max_bytes { Problem::warning } else { Problem::error };
            health.problems.push(report(
                "memory_full",
                what,
                "delete keys, or raise the limit with `CONFIG SET maxmemory`",
            ));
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
        Some(
            Page::new("Redis", include_str!("../redis-page.js"))
                .with_modules(crate::console::MODULES),
        )
    }
}

/// Reads the counters of the data thread at each scrape.
pub(super) struct Counters(pub Arc<Node>);

impl Collector for Counters {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(serving) = self.0.serving.get() else { return Ok(()) };
        crate::hosting::encode_counters(NAME, serving.front.stats.rows(), &mut encoder)
    }
}

impl fmt::Debug for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the counters of the durable mode")
    }
}
