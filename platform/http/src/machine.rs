//! `GET /machine`: facts about the machine that the node runs on.

use std::time::Duration;

use axum::Router;
use axum::routing::get;
use futures_util::future::join_all;
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};
use synod_io::clock::{self, History};
use synod_net::http::{Client, Request, Timeouts};
use synod_tls::Connector;

use crate::pages::json;
use crate::status::Member;

const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(2), Duration::from_secs(5));
const MAX_ANSWER_BYTES: usize = 64 << 10;

/// The clock and open files of a node's machine.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Machine {
    /// The machine's clock, in milliseconds since 1970.
    pub time_ms: u64,
    /// The steps of that clock.
    pub clock: History,
    /// The number of files and sockets that the node has open, if known.
    pub open_files: Option<u64>,
    /// The limit on open files; `None` if unlimited.
    pub max_open_files: Option<u64>,
    /// Whether the node's environment lets it found a cluster whenever its directory is empty.
    #[serde(default)]
    pub founds_when_empty: bool,
}

/// The clocks of this node and of the `others` that answer; `None` if fewer than half do.
pub(crate) async fn clocks(others: Vec<Member>) -> Option<History> {
    let client = Client::new(Connector::current(), TIMEOUTS);
    let ask = async |member: Member| {
        let address = member.http.or(member.peer)?;
        let response = client.send(&address, &Request::get("/machine")).await.ok()?;
        let answer = response.success().await.ok()?.bytes(MAX_ANSWER_BYTES).await.ok()?;
        serde_json::from_slice::<Machine>(&answer).ok()
    };
    let answers = join_all(others.into_iter().map(ask)).await;
    if answers.iter().flatten().count() < answers.len() / 2 {
        return None;
    }

    let mut clocks = History::now();
    for machine in answers.into_iter().flatten() {
        clocks.merge(machine.clock);
    }
    Some(clocks)
}

pub(crate) fn routes() -> Router {
    Router::new().route("/machine", get(async || json(&inspect())))
}

fn inspect() -> Machine {
    Machine {
        open_files: std::fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64),
        max_open_files: getrlimit(Resource::Nofile).current,
        time_ms: clock::now_ms(),
        clock: History::now(),
        founds_when_empty: synod_runtime::Founding::read_variable().unwrap_or(false),
    }
}
