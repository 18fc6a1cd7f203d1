//! The master of the cluster manager in a node. This crate translates requests, and [`synod_tasks`]
//! makes the decisions.
//!
//! ```text
//!  /api/v1/scheduler   scheduler ─┐
//!  /api/v1, /state     operator  ─┼─▶ pump ──a turn, as a linearizable read──▶ the leader's duties
//!  /tasks/…            people    ─┤     ◀───────────── outputs ──────────────
//!  /tasks/link         agents    ─┘
//! ```
//!
//! Every route is on the node's HTTP port. A node that does not lead redirects to the leader
//! (`request`). Responses are rendered from a copy of the master's view, on other threads (`state`,
//! `overview`).

mod agents;
mod lifecycle;
mod operator;
mod overview;
mod people;
mod pump;
mod request;
mod scheduler;
mod state;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use synod_engine::NodeId;
use synod_node::Small;
use synod_runtime::{Handle, Oneshot};
use synod_tasks::Replicated;
use synod_tasks_client::link;

pub use lifecycle::TasksLifecycle;
use pump::Front;

/// The Mesos API version. Clients parse it, so it contains only numbers.
const VERSION: &str = "1.11.0";

/// Starts the server on the current tokio runtime, and returns the routes for the node's HTTP
/// server. `addresses` has the configured HTTP addresses of the nodes.
#[must_use]
pub fn open(
    me: NodeId,
    addresses: BTreeMap<NodeId, String>,
    group: Handle<Replicated, Oneshot<Replicated>>,
) -> Small<Replicated> {
    routes(Front::start(me, addresses, group))
}

/// As [`open`], with the lifecycle of the node whose data is in `dir`.
#[must_use]
pub fn open_with_lifecycle(
    me: NodeId,
    addresses: BTreeMap<NodeId, String>,
    group: Handle<Replicated, Oneshot<Replicated>>,
    dir: PathBuf,
) -> (Small<Replicated>, TasksLifecycle) {
    let front = Front::start(me, addresses, group);
    (routes(front.clone()), TasksLifecycle::new(front, dir))
}

fn routes(front: Arc<Front>) -> Small<Replicated> {
    allow_agents();
    let routes = Router::new()
        .route("/api/v1/scheduler", post(scheduler::call))
        .route("/api/v1", post(operator::call))
        // Mesos accepts any longer path for the operator API, and pymesos relies on that.
        .route("/api/v1/operator", post(operator::call))
        .route("/version", get(async || request::json(&json!({ "version": VERSION }))))
        .route("/redirect", get(request::redirect))
        .route("/state", get(state::legacy))
        .route("/master/state", get(state::legacy))
        .route("/metrics/snapshot", get(state::snapshot))
        // No GET, since an agent does more than read.
        .route(link::ROUTE, post(agents::upgrade))
        .route("/tasks/", get(people::page))
        .route("/tasks/overview", get(people::overview))
        .route("/tasks/addresses", get(people::addresses))
        .route("/tasks/explain", get(people::explain))
        .route("/tasks/log", get(people::log))
        .route("/tasks/run", post(people::run))
        .route("/tasks/scale", post(people::scale));
    let shows = |state: &Replicated| {
        let it = state.registry();
        json!({ "agents": it.agents.len(), "frameworks": it.frameworks.len(), "apps": it.apps.len() })
    };
    Small::new("tasks", front.group.clone(), None).shows(shows).streaming(routes.with_state(front))
}

/// Raises the limit of open files, because each agent's link needs one.
fn allow_agents() {
    let Rlimit { current: Some(current), maximum } = getrlimit(Resource::Nofile) else { return };
    let wanted = (current + agents::MAX_LINKS as u64).min(maximum.unwrap_or(u64::MAX));
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }) {
        tracing::warn!(%error, current, "the limit of open files stays, and bounds the agents");
    }
}
