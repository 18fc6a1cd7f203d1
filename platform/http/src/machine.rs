//! `GET /machine`: facts about the machine that the node runs on.

use axum::Router;
use axum::routing::get;
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};
use synod_io::clock;

use crate::pages::json;

/// The clock and open files of a node's machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Machine {
    /// The machine's clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// The number of files and sockets that the node has open, if known.
    pub open_files: Option<u64>,
    /// The limit on open files; `None` if unlimited.
    pub max_open_files: Option<u64>,
    /// Whether the node's environment lets it found a cluster whenever its directory is empty.
    #[serde(default)]
    pub founds_when_empty: bool,
}

pub(crate) fn routes() -> Router {
    Router::new().route("/machine", get(async || json(&inspect())))
}

fn inspect() -> Machine {
    Machine {
        open_files: std::fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64),
        max_open_files: getrlimit(Resource::Nofile).current,
        time_ms: clock::now_ms(),
        founds_when_empty: synod_runtime::Founding::read_variable().unwrap_or(false),
    }
}
