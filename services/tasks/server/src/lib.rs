//! The master of the cluster manager in a node. This crate translates requests, and [`synod_tasks_core`]
//! makes the decisions.
//!
//! ```text
//!  /api/v1/scheduler   scheduler ─┐
//!  /api/v1             operator  ─┼─▶ pump ──────────── inputs ─────────────▶ the leader's duties
//!  /tasks/…            people    ─┤     ◀───────────── outputs ──────────────
//!  /state, /slaves, …  legacy    ─┤
//!  /tasks/link         agents    ─┘
//! ```
//!
//! Every route is on the node's HTTP port. A node that does not lead redirects to the leader
//! (`request`). Responses are rendered from a copy of the master's view, on other threads (`state`,
//! `overview`). `access` checks the permissions on apps, and `owners` handles those of removed users. `leader` follows the registry for fixed ports and
//! schedules, and `dns` serves the names of apps at a port of its own.

mod access;
mod accounts;
mod agents;
mod changes;
mod dns;
mod exec;
mod files;
mod forwarding;
mod leader;
mod legacy;
mod lifecycle;
mod maintenance;
mod operator;
mod operator_routes;
mod overview;
mod owners;
mod periodic;
mod piece_folder;
mod probes;
mod pump;
mod quota;
mod request;
mod scheduler;
mod secrets;
mod service;
mod show;
mod state;
mod updates;
mod watch;

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn;
use axum::routing::{get, post};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use synod_engine::{NodeId, SmallMap};
use synod_http::{JsonService, Needs, follow_redirect};
use synod_runtime::{Handle, Oneshot};
use synod_tasks_agent::Config;
use synod_tasks_client::app_task::{LOGIN_ROUTE, SECRET_ROUTE};
use synod_tasks_client::exec::{AGENT_ROUTE, ROUTE as EXEC_ROUTE};
use synod_tasks_client::link;
use synod_tasks_core::Replicated;

use lifecycle::TasksLifecycle;
use pump::{Front, MasterHandle};
pub use service::DECLARATION;

/// The Mesos API version. Clients parse it, so it contains only numbers.
const VERSION: &str = "1.11.0";

/// Starts the server on the current tokio runtime. Returns the routes for the node's HTTP server,
/// and the lifecycle of the node whose data is in `dir`.
///
/// `addresses` has the configured HTTP addresses of the nodes. `master` comes from
/// [`connect_duties`](synod_runtime::AnySeed::connect_duties) on the seed of `group`.
fn start(
    me: NodeId,
    addresses: SmallMap<NodeId, String>,
    group: Handle<Replicated, Oneshot<Replicated>>,
    master: MasterHandle,
    dir: PathBuf,
) -> (JsonService<Replicated>, TasksLifecycle) {
    let (front, inbox) = Front::new(me, addresses, group);
    synod_io::task::spawn(front.clone().pump(master, inbox));
    // The node does not start with invalid settings.
    let files = files::start(&front, Config::read(&dir).unwrap_or_default().files());
    (routes(front.clone()).streaming(files), TasksLifecycle::new(front, dir))
}

fn routes(front: Arc<Front>) -> JsonService<Replicated> {
    raise_file_limit();
    synod_io::task::spawn(leader::run(front.clone()));
    let for_people = Router::new()
        .route("/tasks/overview", get(operator_routes::overview))
        .route("/tasks/addresses", get(operator_routes::addresses))
        .route("/tasks/explain", get(operator_routes::explain))
        .route("/tasks/log", get(operator_routes::log))
        .route("/tasks/times", get(operator_routes::times))
        .route("/tasks/run", post(operator_routes::run))
        .route("/tasks/scale", post(operator_routes::scale))
        .route("/tasks/delete", post(operator_routes::delete))
        .route("/tasks/watch", get(watch::watch))
        .route("/tasks/apply", post(updates::apply))
        .route("/tasks/rollback", post(updates::rollback))
        .route("/tasks/restart", post(updates::restart))
        .route("/tasks/show", get(show::show))
        .route_layer(from_fn(follow_redirect))
        // An upgrade cannot be passed on to the master, so it is redirected.
        .route(EXEC_ROUTE, post(exec::open))
        .route_layer(from_fn(access::require_some));
    let for_operators = Router::new()
        .route("/tasks/drain", get(updates::drain_progress).post(updates::drain))
        .route("/tasks/undrain", post(updates::undrain))
        .route("/tasks/adopt", post(owners::adopt_all))
        .route_layer(from_fn(follow_redirect));
    let routes = Router::new()
        .route("/api/v1/scheduler", post(scheduler::call))
        .route("/api/v1", post(operator::call))
        // Mesos accepts any longer path for the operator API, and pymesos relies on that.
        .route("/api/v1/operator", post(operator::call))
        .route("/version", get(async || request::json(&json!({ "version": VERSION }))))
        .merge(legacy::routes())
        .route("/metrics/snapshot", get(state::snapshot))
        // No GET, since an agent does more than read.
        .route(link::ROUTE, post(agents::upgrade))
        .route(AGENT_ROUTE, post(exec::join))
        .route(SECRET_ROUTE, get(secrets::secret))
        .route(LOGIN_ROUTE, get(secrets::login))
        .merge(for_people)
        .merge(for_operators);
    let shows = |state: &Replicated| {
        let registry = state.registry();
        json!({ "agents": registry.agents.len(), "frameworks": registry.frameworks.len(), "apps": registry.apps.len() })
    };
    let service =
        JsonService::new("tasks", front.group.clone(), ()).shows(shows).running_programs();
    let service =
        access::BY_NAME.iter().fold(service, |service, path| service.needs(path, Needs::User));
    // The handlers of these routes check their callers, and must see which agent calls.
    let service = service.needs(SECRET_ROUTE, Needs::User).needs(LOGIN_ROUTE, Needs::User);
    let service =
        access::FOR_AGENTS.iter().fold(service, |service, path| service.for_workers(path));
    service.streaming(routes.with_state(front))
}

/// Raises the limit of open files, because each agent's link needs one.
fn raise_file_limit() {
    let Rlimit { current: Some(current), maximum } = getrlimit(Resource::Nofile) else { return };
    let wanted = (current + agents::MAX_LINKS as u64).min(maximum.unwrap_or(u64::MAX));
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }) {
        tracing::warn!(%error, current, "the limit of open files cannot be raised, which limits the number of agents");
    }
}
