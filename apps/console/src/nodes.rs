//! `/console/nodes/ID`: the status and metrics of a member, fetched by this node for the caller.
//!
//! The browser asks for each member separately, so a member that hangs delays no other.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::Method;
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use serde_json::{Value, json};
use synod_engine::NodeId;
use synod_http::status::Member;
use synod_http::{Caller, RequestContext};
use synod_net::http::{Client, Request, Timeouts};
use synod_rights::{CLUSTER, Kind, Names};
use synod_tls::Connector;

use crate::json_response;

/// A node that has just lost its majority takes up to 0.8 s per service to report its status.
const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(2), Duration::from_secs(6))
    .keep_idle(Duration::from_secs(10));
const MAX_PAGE_BYTES: usize = 4 << 20;

/// The prefixes of the metrics that the overview and the page of a node use.
const METRICS: &[&str] = &[
    "synod_cache_commands_total",
    "synod_client_requests_total",
    "synod_commit_seconds_bucket",
    "synod_disk_",
    "synod_entries_committed_total",
    "synod_etcd_calls_total",
    "synod_memory_",
    "synod_redis_commands_total",
    "synod_s3_requests_total",
    "synod_service_disk_bytes",
    "synod_store_calls_done_total",
];

pub(crate) fn routes() -> Router {
    let client = Client::new(Connector::current(), TIMEOUTS);
    Router::new()
        .route("/console/nodes/{id}", get(report))
        .route("/console/nodes/{id}/ports", get(ports))
        .with_state(client)
}

/// A member that does not answer is a result and no failure: the response then has `error`.
async fn report(
    State(client): State<Client>,
    Extension(context): Extension<RequestContext>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<u64>,
) -> Response {
    let Some(address) = context.server().http_addresses().remove(&NodeId(id)) else {
        return json_response(&json!({ "error": "its HTTP address is unknown" }));
    };
    // The member would log a denial at each poll.
    let may_read_metrics = caller.has(Kind::Read.on(CLUSTER, Names::All));
    let metrics = async {
        if may_read_metrics {
            fetch(&client, &caller, &address, "/metrics").await.ok()
        } else {
            None
        }
    };
    let (status, metrics) = tokio::join!(fetch(&client, &caller, &address, "/status"), metrics);
    let status = status.map_err(|error| error.reason).and_then(|page| {
        serde_json::from_slice::<Value>(&page).map_err(|_| "it is not a synod node".into())
    });
    json_response(&match status {
        Ok(status) => json!({ "status": status, "metrics": metrics.as_deref().map(select) }),
        Err(why) => json!({ "error": why }),
    })
}

/// Only a member itself knows the ports of its services. The list is empty if it does not answer.
async fn ports(
    State(client): State<Client>,
    Extension(context): Extension<RequestContext>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<u64>,
) -> Response {
    let ports = async {
        let address = context.server().http_addresses().remove(&NodeId(id))?;
        let page = fetch(&client, &caller, &address, "/members").await.ok()?;
        let members: Vec<Member> = serde_json::from_slice(&page).ok()?;
        Some(members.into_iter().find(|member| member.node == id)?.ports)
    };
    json_response(&json!(ports.await.unwrap_or_default()))
}

async fn fetch(
    client: &Client,
    caller: &Caller,
    address: &str,
    path: &str,
) -> Result<Bytes, synod_net::Error> {
    let request = Request::new(Method::GET, path.into(), caller.forwarding_headers(), Bytes::new());
    let response = client.send(address, &request).await?;
    response.success().await?.bytes(MAX_PAGE_BYTES).await
}

/// Converts the wanted lines of a `/metrics` page into an object.
fn select(page: &[u8]) -> Value {
    let page = String::from_utf8_lossy(page);
    let wanted = page.lines().filter(|line| METRICS.iter().any(|name| line.starts_with(name)));
    let samples = wanted.filter_map(|line| line.rsplit_once(' '));
    samples.filter_map(|(name, value)| Some((name, value.parse::<f64>().ok()?))).collect()
}
