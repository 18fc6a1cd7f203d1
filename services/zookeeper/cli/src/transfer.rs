//! `import` and `export`. The files are read and written here, and the state travels in pieces over HTTP.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::print_json;
use synod_cli::{note, outln};
use synod_net::http::{Client, Request, Response, Timeouts};
use synod_net::{Error, Outcome};
use synod_tls::Connector;
use synod_zookeeper_core::State;
use synod_zookeeper_core::jute::Writer;
use synod_zookeeper_files::{Directory, write_snapshot};
use tokio::time::{Instant, sleep};

use crate::target::{TargetArgs, http_failure};

/// The last step of an import builds the whole tree.
const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(3), Duration::from_secs(120));
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Minimum time for which one request is repeated. It outlasts an election.
const MIN_RETRY_TIME: Duration = Duration::from_secs(30);

/// Sends requests that may be repeated, to any node.
struct Nodes {
    http: Client,
    addresses: Vec<String>,
    retry_time: Duration,
}

impl Nodes {
    async fn of(target: &TargetArgs) -> Result<Self> {
        let addresses = target.nodes()?;
        let connector = Connector::current();
        synod_zookeeper_client::status(&addresses, &connector).await.map_err(http_failure)?;
        Ok(Self {
            http: Client::new(connector, TIMEOUTS),
            addresses,
            retry_time: target.timeout().max(MIN_RETRY_TIME),
        })
    }

    async fn send(&mut self, request: &Request) -> std::result::Result<Response, Error> {
        let deadline = Instant::now() + self.retry_time;
        loop {
            let sent = async { self.http.send(&self.addresses[0], request).await?.success().await };
            match sent.await {
                Err(error)
                    if !matches!(error.outcome, Outcome::Refused | Outcome::Denied)
                        && Instant::now() < deadline => {}
                result => return result,
            }
            self.addresses.rotate_left(1);
            sleep(RETRY_PAUSE).await;
        }
    }
}

fn unusable(why: impl std::fmt::Display) -> Failure {
    Failure::new(Exit::Data, format!("{why}; nothing was changed"))
}

fn report(target: &TargetArgs, done: &str, state: &State, file: Option<&Path>) -> Exit {
    let (nodes, sessions, zxid) =
        (state.tree.node_count(), state.sessions.len(), format!("0x{:x}", state.zxid));
    let place = file.map(|file| format!(" to {}", file.display())).unwrap_or_default();
    match target.cluster.json {
        true => {
            print_json(
                &json!({ "nodes": nodes, "sessions": sessions, "zxid": zxid, "file": file }),
            );
        }
        false => outln!("{done} {nodes} nodes and {sessions} sessions as of zxid {zxid}{place}"),
    }
    Exit::Done
}

pub(crate) async fn import(
    target: &TargetArgs,
    data_dir: &Path,
    log_dir: Option<&Path>,
    without_log: bool,
) -> Result<Exit> {
    let mut nodes = Nodes::of(target).await?;
    let directory = Directory::list(data_dir, log_dir).map_err(unusable)?;
    // Without its log, a snapshot lacks up to 100,000 acknowledged writes.
    if !directory.has_log() && (!without_log || directory.is_empty()) {
        return Err(unusable(format!(
            "{} has no transaction log of ZooKeeper; name its dataLogDir with --log-dir, or accept a snapshot alone \
             with --without-log",
            log_dir.unwrap_or(data_dir).display()
        )));
    }
    let (state, damaged) = directory.read().map_err(unusable)?;
    // Reading has shown that the logs begin with the first transaction, so the tree is whole.
    if !directory.has_snapshot() {
        note!("warning: {} has no snapshot; only the logs were used", data_dir.display());
    }
    damaged
        .iter()
        .for_each(|why| note!("warning: {why}; an older snapshot and the logs were used"));

    let upload = synod_io::random::u64();
    let step = |rest: &[&[u8]]| {
        Request::post("/zookeeper/import", [&upload.to_be_bytes()[..], &rest.concat()].concat())
    };
    for (number, piece) in (0..).zip(state.pieces()) {
        nodes.send(&step(&[Vec::new().unsigned(number), &piece])).await.map_err(http_failure)?;
    }
    nodes.send(&step(&[])).await.map_err(|error| match error.outcome {
        Outcome::Refused | Outcome::Denied => http_failure(error),
        _ => Failure::new(
            Exit::Unknown,
            format!("{error}; `synod zookeeper ls` shows whether the tree was imported"),
        ),
    })?;
    Ok(report(target, "imported", &state, None))
}

pub(crate) async fn export(target: &TargetArgs, data_dir: &Path) -> Result<Exit> {
    let mut response = Nodes::of(target)
        .await?
        .send(&Request::get("/zookeeper/export"))
        .await
        .map_err(http_failure)?;
    let mut pieces = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(http_failure)? {
        pieces.push(piece);
    }
    let state = State::from_pieces(pieces.into_iter());
    let state = state.map_err(|_| Failure::unreachable("the node has not sent the whole tree"))?;
    let file = write_snapshot(&state, data_dir).map_err(unusable)?;
    Ok(report(target, "exported", &state, Some(&file)))
}
