//! MapReduce in a node. This crate does the I/O, and [`synod_mapreduce_core::cluster`] makes the decisions.
//!
//! | module | contents |
//! |---|---|
//! | `routes`, `access` | the requests of commands and of the console, at any node; who may make them |
//! | `owners` | cancels the jobs of removed users |
//! | `front` | the links of workers, at the leader, and their connection to its duties |
//! | [`worker`] | a worker, in a node or alone: its link, its child processes, and the shuffle |
//! | `lifecycle`, `config` | the service's part in operating a cluster; `jobs.toml` |

mod access;
mod config;
mod front;
mod lifecycle;
mod names;
mod owners;
mod routes;
mod service;
pub mod worker;

use std::path::PathBuf;

use synod_engine::{NodeId, SmallMap};
use synod_http::JsonService;
use synod_mapreduce_core::cluster::{DutyInput, Jobs, Orders, WorkerId};
use synod_runtime::{DutiesHandle, Handle, Oneshot};

use config::Config;
use lifecycle::JobsLifecycle;
pub use service::DECLARATION;

const SERVICE: &str = "jobs";

/// The server's connection to the leader's duties.
type Duties = DutiesHandle<DutyInput, (WorkerId, Orders)>;

/// Starts the server on the current tokio runtime. Returns the routes for the node's HTTP server,
/// and the lifecycle of the node whose worker uses `worker_dir`.
///
/// `addresses` has the configured HTTP addresses of the nodes.
fn start(
    me: NodeId,
    addresses: SmallMap<NodeId, String>,
    group: Handle<Jobs, Oneshot<Jobs>>,
    duties: Duties,
    worker_dir: PathBuf,
) -> (JsonService<Jobs>, JobsLifecycle) {
    let front = front::Front::new(me, addresses, group);
    synod_io::task::spawn(front.clone().serve_duties(duties));
    (routes::service(&front), JobsLifecycle::new(front, worker_dir))
}
