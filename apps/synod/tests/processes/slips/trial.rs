//! One case on a copy of the prepared cluster: the slip, writes, the undo, and the checks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::pin::pin;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use futures_util::future::join_all;
use rustix::process::Signal;
use tokio::time::timeout;

use super::advice::Advice;
use super::case::{self, Case, Slip, USER};
use super::writes::{Endpoint, services};
use crate::cluster::{Cluster, Ran, run, synod_of, until};
use crate::operations::SERVICES;
use crate::operations::site::eventually;

/// The folder of the prepared cluster, in the temporary folder.
pub(super) const PREPARED: &str = "prepared";
const WRITES_FILE: &str = "writes.json";
const NODES: [usize; 3] = [1, 2, 3];
/// One round of writes that may fail. It is longer than the election timeout.
const OFFER_TIME: Duration = Duration::from_secs(3);
const MAX_OFFER_ROUNDS: usize = 5;
/// Without a majority, `doctor` waits for most of its timeout.
pub(super) const DOCTOR: &str = "doctor --timeout-ms 3000";
/// Timeout of a call that is repeated until it succeeds.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Rare heartbeats and small files make a case cheap. Frequent snapshots fill `blobs/`.
const SETTINGS: &str = "s3.buckets = ['box']
[log]
heartbeat_ms = 400
election_timeout_min_ms = 1500
election_timeout_max_ms = 2500
snapshot_every = 10
[limits]
disk_reserve_bytes = 4194304
log_segment_bytes = 16777216";

/// The names of acknowledged writes, by service.
type Writes = BTreeMap<String, Vec<String>>;

/// Creates the cluster that the cases copy.
pub(super) async fn prepare() {
    let hosted = Vec::from_iter(SERVICES.into_iter().filter(|service| *service != "auth"));
    let settings = format!("services = {hosted:?}\n{}{SETTINGS}", crate::conformance::free_ports());
    let mut trial = Trial::new(Cluster::make(3, &settings), Writes::new());
    fs::write(trial.cluster.path("words"), "a b a\n").unwrap();
    case::hand_over(&trial.home());

    trial.start(NODES).await;
    trial.insist("node --config node1.toml --found").await;
    trial.wait_until_ready().await;
    trial.write(NODES).await;
    for words in [
        // A node saves its cache only if it has a key. These belong to three shards.
        "cache set a value",
        "cache set b value",
        "cache set c value",
        "cache status --wait",
        "fs put --force words /words",
        "job count synod:///words --run-on cluster",
    ] {
        trial.insist(words).await;
    }
    trial.check().await;

    // Only a graceful stop saves the cache.
    NODES.into_iter().for_each(|node| trial.cluster.signal(node, Signal::TERM));
    for node in NODES {
        assert_eq!(trial.cluster.ended(node).await, Some(0));
    }
    fs::write(trial.cluster.path(WRITES_FILE), serde_json::to_vec(&trial.writes).unwrap()).unwrap();
    case::copy(&trial.home(), &env::temp_dir().join(PREPARED));
}

pub(super) async fn run_case(case: &Case) {
    let mut trial = Trial::slip(case).await;
    let advice = Advice::collect(&trial);
    advice.try_inspections(&trial);

    trial.kill(case.affected());
    if !advice.correct_permissions() {
        case.undo(&trial.home());
    }
    trial.start(case.affected()).await;
    if case.count == 1 {
        trial.write([2]).await;
    }
    trial.check().await;

    // A needless rejoin can end well, but the node has given up its vote and an intact log.
    for log in NODES.map(|node| trial.log(node)) {
        let rejoin = log.lines().find(|line| line.contains("synod_cluster::rejoin::damaged"));
        assert_eq!(rejoin, None, "a node has taken the slip for damage");
    }
    drop(trial);

    // Advice for a loss is the alternative to the undo, so it needs a copy of its own.
    if advice.covers_loss(case) {
        let mut trial = Trial::slip(case).await;
        Advice::collect(&trial).accept_loss(&mut trial, case).await;
        trial.check().await;
    }
}

/// Three nodes of an unprivileged user, and the writes that they have acknowledged.
pub(super) struct Trial {
    pub(super) cluster: Cluster,
    writes: RefCell<Writes>,
    attempts: Cell<usize>,
    /// The start of the names of this trial's writes.
    prefix: &'static str,
}

impl Trial {
    fn new(cluster: Cluster, writes: Writes) -> Self {
        let prefix = if writes.is_empty() { "old" } else { "new" };
        Self { cluster, writes: writes.into(), attempts: Cell::new(0), prefix }
    }

    /// Copies the prepared cluster, makes the slip, starts the nodes and writes.
    async fn slip(case: &Case) -> Self {
        let dir = tempfile::tempdir().unwrap();
        case::copy(&env::temp_dir().join(PREPARED), dir.path());
        case::shell(r#"rm "$1"/node?.log"#, &[dir.path()]);
        case.apply(dir.path());
        let writes = serde_json::from_slice(&fs::read(dir.path().join(WRITES_FILE)).unwrap());
        let mut trial = Self::new(Cluster::adopt(dir), writes.unwrap());

        let before = trial.acknowledged();
        if case.slip == Slip::EmptyAlone {
            trial.start(case.affected()).await;
            trial.offer_lone_writes(case).await;
        }
        trial.start(case.count + 1..=3).await;
        if case.slip != Slip::EmptyAlone {
            trial.start(case.affected()).await;
        }

        if case.count == 1 {
            trial.write([2, 3]).await;
        }
        trial.offer_writes(if case.count == 1 { &[1] } else { &NODES }).await;
        let exits = NODES.into_iter().filter(|node| trial.cluster.has_ended(*node)).count();
        println!("\nnote: {exits} exits, {} writes", trial.acknowledged() - before);
        trial
    }

    /// Offers writes to emptied nodes, until well after they have stopped waiting for silent peers.
    async fn offer_lone_writes(&mut self, case: &Case) {
        let nodes = Vec::from_iter(case.affected());
        self.offer_writes(&nodes).await;
        self.offer_writes(&nodes).await;
    }

    pub(super) fn home(&self) -> PathBuf {
        self.cluster.path("")
    }

    fn command(&self) -> Command {
        let mut command = synod_of(&env::temp_dir().join("synod"), &self.home());
        command.uid(USER).gid(USER).env("HOME", self.home()).env("XDG_STATE_HOME", self.home());
        command.env_remove("SYNOD_FOUND_WHEN_EMPTY");
        command
    }

    /// Runs `synod WORDS` as the nodes' user.
    pub(super) fn synod(&self, words: &str) -> Ran {
        let file = self.cluster.path("cluster.toml");
        run(self.command().env("SYNOD_CLUSTER", file).args(words.split(' ')))
    }

    /// Repeats `synod WORDS` until it succeeds. Returns its standard output.
    pub(super) async fn insist(&self, words: &str) -> String {
        eventually(async || {
            let Ran { code, out, err } = self.synod(words);
            let lines = Vec::from_iter(out.lines().filter(|line| !line.starts_with("ok ")));
            let failure = format!("`synod {words}` fails: {err}{}", lines.join("\n"));
            if code == Some(0) { Ok(out) } else { Err(failure) }
        })
        .await
    }

    /// Starts nodes, and waits until each answers or has exited.
    pub(super) async fn start(&mut self, nodes: impl IntoIterator<Item = usize> + Clone) {
        for node in nodes.clone() {
            self.cluster.run_command(node, self.command());
        }
        for node in nodes {
            let endpoint = Endpoint::new(&self.cluster, node, "kv");
            until(&format!("node {node} answers or exits"), async || {
                // An error status is an answer too.
                let answer = timeout(CALL_TIMEOUT, endpoint.http("GET /healthz", "")).await.ok()?;
                let is_silent = answer.is_err_and(|error| error.is::<std::io::Error>());
                (!is_silent || self.cluster.has_ended(node)).then_some(())
            })
            .await;
        }
    }

    pub(super) fn kill(&mut self, nodes: impl IntoIterator<Item = usize>) {
        nodes.into_iter().for_each(|node| self.cluster.kill(node));
    }

    fn acknowledged(&self) -> usize {
        self.writes.borrow().values().map(Vec::len).sum()
    }

    /// Writes to every service through each of these nodes.
    async fn write(&self, nodes: impl IntoIterator<Item = usize>) {
        let pairs = nodes.into_iter().flat_map(|node| services().map(move |name| (node, name)));
        join_all(pairs.map(|(node, service)| self.write_to(node, service))).await;
    }

    async fn write_to(&self, node: usize, service: &'static str) {
        let endpoint = Endpoint::new(&self.cluster, node, service);
        let name = eventually(async || {
            // A new name keeps an attempt apart from an earlier one whose outcome is unknown.
            self.attempts.set(self.attempts.get() + 1);
            let name = format!("{}{:06}", self.prefix, self.attempts.get());
            match timeout(CALL_TIMEOUT, endpoint.write(&name)).await {
                Ok(Ok(())) => Ok(name),
                failure => Err(format!("node {node} takes no write to {service}: {failure:?}")),
            }
        })
        .await;
        self.writes.borrow_mut().entry(service.into()).or_default().push(name);
    }

    /// Like [`Self::write`], for nodes that may refuse. Whatever they acknowledge must be kept.
    async fn offer_writes(&mut self, nodes: &[usize]) {
        let mut running = nodes.to_vec();
        running.retain(|node| !self.cluster.has_ended(*node));
        let mut writing = pin!(self.write(running));

        // A node that still logs may be about to serve, as after a repair.
        let progress = || (self.acknowledged(), self.log(nodes[0]).len());
        for _ in 0..MAX_OFFER_ROUNDS {
            let before = progress();
            if timeout(OFFER_TIME, &mut writing).await.is_ok() || progress() == before {
                break;
            }
        }
    }

    pub(super) fn log(&self, node: usize) -> String {
        self.cluster.log(node)
    }

    async fn wait_until_ready(&mut self) {
        for node in NODES {
            let endpoint = Endpoint::new(&self.cluster, node, "kv");
            eventually(async || {
                assert!(!self.cluster.has_ended(node), "node {node} has exited");
                let answer = endpoint.http("GET /readyz", "").await;
                answer.map_err(|error| format!("node {node} is not ready: {error}"))
            })
            .await;
        }
    }

    /// Checks that all nodes serve, and that no acknowledged write is lost.
    async fn check(&mut self) {
        self.wait_until_ready().await;
        join_all(services().map(|service| self.check_writes(service))).await;
        assert_ne!(self.insist("job list --json --run-on cluster").await, "", "the job is lost");
        self.write([1]).await;

        // `doctor` also compares the replicas, so each write needs to be read at one node only.
        self.insist("doctor").await;
    }

    async fn check_writes(&self, service: &'static str) {
        let names = self.writes.borrow()[service].clone();
        for (name, node) in names.iter().zip(NODES.into_iter().cycle()) {
            let endpoint = Endpoint::new(&self.cluster, node, service);
            let found =
                eventually(async || match timeout(CALL_TIMEOUT, endpoint.read(name)).await {
                    Ok(Ok(found)) => Ok(found),
                    failure => {
                        Err(format!("node {node} cannot read {name} of {service}: {failure:?}"))
                    }
                })
                .await;
            assert!(found.contains(name), "node {node} has lost {name} of {service}: {found:?}");
        }
    }
}
