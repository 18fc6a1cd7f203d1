//! `import` and `export`. The files are read and written here, and the state travels in pieces over HTTP.
//!
//! An import has three steps: `check` names the gaps, the state is uploaded, and `compare` reads it back.

mod check;
mod compare;

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::moving::{self, Findings, MoveArgs, Progress};
use synod_cli::output::print_json;
use synod_cli::{note, outln};
use synod_net::http::{Client, Request, Response, Timeouts};
use synod_net::{Error, Outcome};
use synod_tls::Connector;
use synod_zookeeper_client::Client as Session;
use synod_zookeeper_core::jute::Writer;
use synod_zookeeper_core::{Error as CallError, Request as Call, State, Tree};
use synod_zookeeper_server::files::{Directory, write_snapshot};
use tokio::time::{Instant, sleep};

use crate::target::{TargetArgs, http_failure};

/// The last step of an import builds the whole tree.
const TIMEOUTS: Timeouts = Timeouts::new(Duration::from_secs(3), Duration::from_secs(120));
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Minimum time for which one request is repeated. It outlasts an election.
const MIN_RETRY_TIME: Duration = Duration::from_secs(30);
const MAX_METRICS_BYTES: usize = 16 << 20;
/// Number of deletions that are sent together, and so share their syncs.
const BATCH_DELETIONS: usize = 1_000;
const UNCHANGED: &str = "nothing was changed";

#[derive(Args, Debug)]
pub(crate) struct ImportArgs {
    /// ZooKeeper's dataDir; its files are only read
    data_dir: PathBuf,
    /// ZooKeeper's dataLogDir [default: DATA_DIR]
    #[arg(long, value_name = "DIR")]
    log_dir: Option<PathBuf>,
    /// Accept a snapshot without transaction logs, as `export` writes it
    #[arg(long, conflicts_with = "log_dir")]
    without_log: bool,
    /// ZooKeeper's zoo.cfg, whose logins, TLS and limits are then checked too
    #[arg(long, value_name = "FILE", conflicts_with = "compare")]
    config: Option<PathBuf>,
    #[command(flatten)]
    moving: MoveArgs,
}

/// Sends requests that may be repeated, to any node.
struct Nodes {
    http: Client,
    addresses: Vec<String>,
    /// The answer of one node to `/zookeeper/status`, at the start of the command.
    status: synod_zookeeper_client::Status,
    retry_time: Duration,
}

impl Nodes {
    async fn of(target: &TargetArgs) -> Result<Self> {
        let addresses = target.nodes()?;
        let connector = Connector::current();
        let status =
            synod_zookeeper_client::status(&addresses, &connector).await.map_err(http_failure)?;
        Ok(Self {
            http: Client::new(connector, TIMEOUTS),
            addresses,
            status,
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

    /// Sends a step of the import with the number `upload`.
    async fn step(&mut self, upload: u64, rest: &[&[u8]]) -> std::result::Result<(), Error> {
        let body = [&upload.to_be_bytes()[..], &rest.concat()].concat();
        self.send(&Request::post("/zookeeper/import", body)).await.map(drop)
    }

    /// Sends the state, which stays invisible. Returns the number for [`finish`](Self::finish).
    async fn upload(&mut self, state: &State) -> Result<u64> {
        let upload = synod_io::random::u64();
        let mut progress = Progress::new("copy", "bytes");
        for (number, piece) in (0..).zip(state.pieces()) {
            self.step(upload, &[Vec::new().unsigned(number), &piece])
                .await
                .map_err(http_failure)?;
            progress.advance(piece.len());
        }
        Ok(upload)
    }

    async fn finish(&mut self, upload: u64) -> Result<()> {
        self.step(upload, &[]).await.map_err(|error| match error.outcome {
            Outcome::Refused | Outcome::Denied => http_failure(error),
            _ => Failure::new(
                Exit::Unknown,
                format!("{error}; --compare shows whether the tree was imported"),
            ),
        })
    }

    async fn download(&mut self) -> Result<State> {
        let mut response =
            self.send(&Request::get("/zookeeper/export")).await.map_err(http_failure)?;
        let mut pieces = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(http_failure)? {
            pieces.push(piece);
        }
        State::from_pieces(pieces.into_iter())
            .map_err(|_| Failure::unreachable("the node has not sent the whole tree"))
    }

    /// The metrics of the first node that gives them.
    async fn metrics(&self) -> Option<String> {
        for address in &self.addresses {
            let read = async {
                let response = self.http.send(address, &Request::get("/metrics")).await?;
                response.success().await?.bytes(MAX_METRICS_BYTES).await
            };
            if let Ok(page) = read.await {
                return Some(String::from_utf8_lossy(&page).into());
            }
        }
        None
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

/// Reads ZooKeeper's files. Also returns warnings about them.
fn read(args: &ImportArgs) -> Result<(State, Vec<String>)> {
    let (data_dir, log_dir) = (&args.data_dir, args.log_dir.as_deref());
    let directory = Directory::list(data_dir, log_dir).map_err(unusable)?;
    // Without its log, a snapshot lacks up to 100,000 acknowledged writes.
    if !directory.has_log() && (!args.without_log || directory.is_empty()) {
        return Err(unusable(format!(
            "{} has no transaction log of ZooKeeper; name its dataLogDir with --log-dir, or accept a snapshot alone \
             with --without-log",
            log_dir.unwrap_or(data_dir).display()
        )));
    }
    let (mut state, damaged) = directory.read().map_err(unusable)?;
    // The import adds them too, so they are no difference.
    state.tree.add_system_nodes();

    let used = |why| format!("{why}; an older snapshot and the logs were used");
    let mut warnings = Vec::from_iter(damaged.iter().map(used));
    // Reading has shown that the logs begin with the first transaction, so the tree is whole.
    if !directory.has_snapshot() {
        warnings.push(format!("{} has no snapshot; only the logs were used", data_dir.display()));
    }
    Ok((state, warnings))
}

pub(crate) async fn import(target: &TargetArgs, args: &ImportArgs) -> Result<Exit> {
    let (moving, is_json) = (&args.moving, target.cluster.json);
    moving.validate(&check::GAPS)?;
    if let Some(config) = &args.config {
        std::fs::read(config).map_err(|why| unusable(format!("{}: {why}", config.display())))?;
    }
    let mut nodes = Nodes::of(target).await?;
    let (state, warnings) = read(args)?;
    warnings.iter().for_each(|warning| note!("warning: {warning}"));
    if moving.compare {
        return Ok(compare::run(&state, &nodes.download().await?).conclude(moving, is_json));
    }

    // Servers under `serve` that wait for their first data export nothing, and have no nodes.
    let is_empty = nodes.status.figures.znode_count == Tree::default().node_count();
    let present = if is_empty { State::default() } else { nodes.download().await? };
    let mut paths = check::added_paths(&present);
    let mut session = None;
    if moving.replaces() && !paths.is_empty() {
        // Under `serve`, this installs the connector of the ports for clients. `Nodes` keeps its own.
        let (servers, options) = target.servers().await?;
        session = Some(Session::new(servers, options));
    }
    let prepared = async {
        let exit = check(target, args, &nodes, (&state, &present), session.as_ref()).await?;
        if let (None, Some(session)) = (exit, &session) {
            clear(session, &mut paths).await?;
        }
        Ok::<_, Failure>(exit)
    };
    let prepared = prepared.await;
    if let Some(session) = &session {
        session.close().await;
    }
    if let Some(exit) = prepared? {
        return Ok(exit);
    }
    drop(present);

    // A failed request describes only its own effect, and not the deletion before it.
    let with_effect = |failure: Failure| {
        if session.is_none() || !failure.what.contains(UNCHANGED) {
            return failure;
        }
        let is_kept = matches!(failure.exit, Exit::No | Exit::NotDone);
        let what = failure.what.replace(UNCHANGED, "synod's tree is empty");
        Failure::new(if is_kept { failure.exit } else { Exit::Unknown }, what)
    };
    let upload = nodes.upload(&state).await.map_err(with_effect)?;
    // ZooKeeper may still run. Its writes must stop the import before the copy becomes visible.
    let (latest, _) = read(args).map_err(with_effect)?;
    if latest.zxid != state.zxid && !moving.live {
        let what =
            format!("ZooKeeper was written during the copy; stop it, or use --live; {UNCHANGED}");
        return Err(with_effect(Failure::new(Exit::No, what)));
    }
    nodes.finish(upload).await.map_err(with_effect)?;
    moving::report(is_json, format_args!("copy: {} nodes", state.tree.node_count()));

    let copy = nodes.download().await.map_err(|failure| {
        let why = failure.what.replace(&format!("; {UNCHANGED}"), "");
        let what = format!("the tree is imported, but NOT compared: {why}; run --compare");
        Failure::new(Exit::Unknown, what)
    })?;
    let comparison = compare::run(&latest, &copy);
    comparison.print(is_json);
    if !comparison.is_equal() && !moving.live {
        let what = "synod serves a tree that DIFFERS from ZooKeeper's; unless clients have written \
                    to synod already, repeat with --delete-extra";
        return Err(Failure::new(Exit::No, what));
    }
    Ok(report(target, "imported", &state, None))
}

/// Returns the exit code of `--check`, or `None` if the copy may begin.
async fn check(
    target: &TargetArgs,
    args: &ImportArgs,
    nodes: &Nodes,
    (state, present): (&State, &State),
    session: Option<&Session>,
) -> Result<Option<Exit>> {
    let mut findings = Findings::new(&args.moving, target.cluster.json);
    let (count, size_bytes) = (state.tree.node_count(), state.tree.data_bytes());
    findings.fact(format!(
        "ZooKeeper has {count} nodes with {size_bytes} bytes as of zxid 0x{:x}",
        state.zxid
    ));
    // The pieces of the upload stay in memory until the tree is built from them.
    findings.budgets(
        nodes.metrics().await.as_deref(),
        "zookeeper",
        state.memory_bytes() + size_bytes,
    );

    let offered = &nodes.status.settings;
    check::tree(state, offered, &mut findings);
    check::settings(args.config.as_deref(), offered, &mut findings);
    check::target((state, present), &args.moving, &mut findings);
    if let Some(session) = session {
        check::deletions(present, session, &mut findings).await?;
    }
    findings.conclude()
}

/// Splits `paths` into batches of one depth each, the deepest first. No batch has both a node and its
/// child, because calls that wait for a new connection are sent in any order.
fn batches(paths: &mut [String]) -> Vec<&[String]> {
    let depth = |path: &String| path.matches('/').count();
    paths.sort_by_cached_key(|path| Reverse(depth(path)));
    let levels = paths.chunk_by(|one, other| depth(one) == depth(other));
    levels.flat_map(|level| level.chunks(BATCH_DELETIONS)).collect()
}

/// Deletes the nodes of a rehearsal.
async fn clear(session: &Session, paths: &mut [String]) -> Result<()> {
    let mut progress = Progress::new("copy", "old nodes deleted");
    for batch in batches(paths) {
        // A `multi` would fail as a whole if one of its nodes has expired meanwhile.
        let deletions = batch
            .iter()
            .map(|path| async move { session.call(&Call::Delete { path, version: -1 }).await });
        for (path, result) in batch.iter().zip(join_all(deletions).await) {
            match result {
                Ok(_) | Err(CallError::NoNode) => progress.advance(1),
                Err(error) => {
                    let what = format!(
                        "cannot delete {path} in synod: {error}; other nodes may be deleted, and the import can be repeated"
                    );
                    return Err(Failure::new(Exit::Unknown, what));
                }
            }
        }
    }
    Ok(())
}

pub(crate) async fn export(target: &TargetArgs, data_dir: &Path) -> Result<Exit> {
    let state = Nodes::of(target).await?.download().await?;
    let file = write_snapshot(&state, data_dir).map_err(unusable)?;
    Ok(report(target, "exported", &state, Some(&file)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_node_is_deleted_in_a_later_batch_than_its_children() {
        let mut paths = ["/b/c", "/b", "/a/d/e", "/a/d", "/a"].map(String::from);
        let batches =
            Vec::from_iter(super::batches(&mut paths).iter().map(|batch| batch.join(" ")));
        assert_eq!(batches, ["/a/d/e", "/b/c /a/d", "/b /a"]);
    }
}
