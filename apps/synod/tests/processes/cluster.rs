//! A [`Testbed`] in a temporary directory, with the waits, clients and commands of tests.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use synod_client::{KvClient, NodeReport, Options, Reads, status_of};
use synod_cluster::{Links, Testbed, ports};
use synod_consensus::Role;
use synod_engines::EngineName;
use tempfile::TempDir;

use crate::signals;
use synod_network::Network;

/// Longest wait for anything; far beyond what any of it takes.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// The time limit of a command that must succeed: the usual one is over after three slow syncs.
pub(crate) const AMPLE: [&str; 2] = ["--timeout-ms", "30000"];

/// The id of every cluster that [`Cluster::make`] creates.
const CLUSTER: u64 = 0xc1;

/// Settings with long timeouts, so that a busy machine causes no election. For tests that need one
/// leader throughout.
pub(crate) fn steady(engine: EngineName) -> &'static str {
    match engine {
        EngineName::Raft | EngineName::Paxos => STEADY,
        EngineName::Zab => "[log]\nsync_limit_ms = 3000\ninit_limit_ms = 6000",
    }
}

/// The [`steady`] settings of the default engine.
pub(crate) const STEADY: &str =
    "[log]\nelection_timeout_min_ms = 3000\nelection_timeout_max_ms = 4500";

pub(crate) struct Cluster {
    /// The cluster id that is written into new files.
    pub(crate) id: u64,
    pub(crate) clients: Vec<String>,
    pub(crate) https: Vec<String>,
    testbed: Testbed,
    dir: TempDir,
    /// The proxy network between the nodes, if links can be cut.
    network: Option<Arc<Network>>,
}

impl Cluster {
    /// Creates the files of `nodes` nodes, each with `settings`, and starts none.
    pub(crate) fn make(nodes: usize, settings: &str) -> Self {
        Self::make_on(EngineName::Raft, nodes, settings)
    }

    pub(crate) fn make_on(engine: EngineName, nodes: usize, settings: &str) -> Self {
        Self::make_in(None, engine, nodes, settings)
    }

    fn make_in(
        network: Option<Arc<Network>>,
        engine: EngineName,
        nodes: usize,
        settings: &str,
    ) -> Self {
        allow_many_ports();
        let dir = tempfile::tempdir().unwrap();
        let links = if network.is_some() { Links::Proxied } else { Links::Direct };
        let mut testbed = Testbed::new(dir.path(), CLUSTER, engine, links);
        testbed.found(nodes as u64, settings).unwrap();
        Self::of(testbed, dir, network)
    }

    /// Takes over the files that `synod up` or `synod restore` wrote into `dir`. Starts no node.
    pub(crate) fn adopt(dir: TempDir) -> Self {
        let cluster = Self::of(Testbed::open(dir.path(), Links::Direct).unwrap(), dir, None);
        cluster.keep_ports();
        cluster
    }

    /// Claims all ports in the nodes' files. Those that another process chose lose their claims when
    /// it ends, and another test could then take one while its node restarts.
    pub(crate) fn keep_ports(&self) {
        for node in self.testbed.nodes() {
            let file = std::fs::read_to_string(self.testbed.file(node)).unwrap_or_default();
            let addresses = file.split('"').filter_map(|text| text.parse::<SocketAddr>().ok());
            ports::keep(addresses.map(|address| address.port()));
        }
    }

    fn of(testbed: Testbed, dir: TempDir, network: Option<Arc<Network>>) -> Self {
        let nodes = Vec::from_iter(testbed.nodes());
        let id = testbed.described.cluster;
        let mut cluster =
            Self { id, clients: Vec::new(), https: Vec::new(), testbed, dir, network };
        nodes.into_iter().for_each(|node| cluster.enlist(node));
        cluster
    }

    /// Lists the addresses of a new node, and starts its proxy if there is a network.
    fn enlist(&mut self, node: u64) {
        let member = self.testbed.member(node);
        self.clients.push(member.client.clone());
        self.https.push(member.http.clone().unwrap());
        if let Some(network) = &self.network {
            self.testbed.start_proxy(node, |node, at, to| network.forward(node, at, to)).unwrap();
        }
    }

    /// Starts another node, which waits to be added. Returns its id.
    pub(crate) fn join(&mut self) -> usize {
        self.join_with("")
    }

    pub(crate) fn join_with(&mut self, settings: &str) -> usize {
        let id = self.prepare_join(settings);
        self.run(id);
        id
    }

    /// Writes the file of one more node, which will wait to be added. Returns its id.
    pub(crate) fn prepare_join(&mut self, settings: &str) -> usize {
        self.testbed.described.cluster = self.id;
        let node = self.testbed.add_joiner(settings).unwrap();
        self.enlist(node);
        node as usize
    }

    /// Starts `nodes` nodes and waits until one leads and all are ready.
    pub(crate) async fn start(nodes: usize) -> Self {
        Self::start_with(nodes, "").await
    }

    pub(crate) async fn start_with(nodes: usize, settings: &str) -> Self {
        Self::start_on(EngineName::Raft, nodes, settings).await
    }

    pub(crate) async fn start_on(engine: EngineName, nodes: usize, settings: &str) -> Self {
        let mut cluster = Self::make_on(engine, nodes, settings);
        cluster.run_all();
        cluster.ready().await;
        cluster
    }

    /// Like `start_on`, with a network that can be cut.
    pub(crate) async fn start_in_network(engine: EngineName, nodes: usize, settings: &str) -> Self {
        let network = Some(Arc::new(Network::start().unwrap()));
        let mut cluster = Self::make_in(network, engine, nodes, settings);
        cluster.run_all();
        cluster.ready().await;
        cluster
    }

    pub(crate) fn network(&self) -> &Arc<Network> {
        self.network.as_ref().expect("it was started in one")
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn config(&self, node: usize) -> PathBuf {
        self.testbed.file(node as u64)
    }

    /// The text that a node has logged so far.
    pub(crate) fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.testbed.log(node as u64)).unwrap()
    }

    pub(crate) fn run_all(&mut self) {
        (1..=self.clients.len()).for_each(|node| self.run(node));
    }

    /// Starts a node.
    pub(crate) fn run(&mut self, node: usize) {
        self.run_program(node, &program());
    }

    /// Starts a node under the default rule: with an empty directory, it waits for `--found`.
    pub(crate) fn run_by_default(&mut self, node: usize) {
        let mut command = synod(self.dir.path());
        command.env_remove("SYNOD_FOUND_WHEN_EMPTY");
        self.run_command(node, command);
    }

    /// Starts a node with another program than the one under test.
    pub(crate) fn run_program(&mut self, node: usize, program: &Path) {
        self.run_command(node, synod_of(program, self.dir.path()));
    }

    /// Starts a node by appending `node --config FILE` to `command`.
    pub(crate) fn run_command(&mut self, node: usize, command: Command) {
        let log = self.testbed.log(node as u64);
        let log = std::fs::File::options().create(true).append(true).open(log).unwrap();
        self.spawn(node, command, "info", log.into());
    }

    /// Starts a node with this log level and log destination.
    pub(crate) fn run_logging(
        &mut self,
        node: usize,
        program: &Path,
        level: &str,
        log: impl Into<Stdio>,
    ) {
        self.spawn(node, synod_of(program, self.dir.path()), level, log.into());
    }

    fn spawn(&mut self, node: usize, mut command: Command, level: &str, log: Stdio) {
        command.env("SYNOD_LOG", level).stdout(Stdio::null()).stderr(log);
        self.testbed.spawn(node as u64, &mut command, &[]).unwrap();
    }

    /// Nodes that are down get other addresses, which the files of these nodes name, and no others.
    pub(crate) fn relocate(&mut self, nodes: &[usize], files: &[usize]) {
        for node in nodes {
            let client: SocketAddr = self.clients[node - 1].parse().unwrap();
            let first = three_ports();
            let moves: Vec<_> = (0..3)
                .map(|next| {
                    let [old, new] = [client.port(), first].map(|port| port + next);
                    (format!("127.0.0.1:{old}\""), format!("127.0.0.1:{new}\""))
                })
                .collect();
            for file in files.iter().map(|file| self.config(*file)) {
                let mut text = std::fs::read_to_string(&file).unwrap();
                moves.iter().for_each(|(old, new)| text = text.replace(old, new));
                std::fs::write(file, text).unwrap();
            }
            let [client, _, http] = [0, 1, 2].map(|next| format!("127.0.0.1:{}", first + next));
            (self.clients[node - 1], self.https[node - 1]) = (client, http);
        }
    }

    pub(crate) fn pid(&self, node: usize) -> u32 {
        self.testbed.pid(node as u64).expect("the node runs")
    }

    pub(crate) fn signal(&self, node: usize, signal: Signal) {
        let pid = Pid::from_raw(self.pid(node) as i32).unwrap();
        signals::send(pid, signal).unwrap();
    }

    /// kill -9.
    pub(crate) fn kill(&mut self, node: usize) {
        self.testbed.kill(node as u64);
    }

    pub(crate) fn kill_all(&mut self) {
        self.testbed.running().into_iter().for_each(|node| self.testbed.kill(node));
    }

    /// Whether a node that was started has ended by itself.
    pub(crate) fn has_ended(&mut self, node: usize) -> bool {
        self.testbed.process(node as u64).expect("the node was started").status().is_some()
    }

    /// Waits for a node to exit by itself. Returns its exit code.
    pub(crate) async fn ended(&mut self, node: usize) -> Option<i32> {
        let status = tokio::time::timeout(TIMEOUT, self.testbed.ended(node as u64)).await;
        status.expect("the node ends").expect("the node was started").code()
    }

    /// The reports of all running nodes, or `None` if one does not answer.
    async fn reports(&self) -> Option<Vec<NodeReport>> {
        let mut reports = Vec::new();
        for node in self.testbed.running() {
            reports.push(self.status(node as usize).await?);
        }
        Some(reports)
    }

    /// Waits until all running nodes are ready and one leads. Returns the leader.
    pub(crate) async fn ready(&mut self) -> usize {
        until("a node leads and all are ready", async || {
            let reports = self.reports().await?;
            let leader = reports.iter().rfind(|report| report.log.role == Role::Leader)?;
            reports.iter().all(|report| report.is_ready).then_some(leader.log.node.0 as usize)
        })
        .await
    }

    /// Waits until a node leads, ready or not.
    pub(crate) async fn led(&self) {
        until("a node leads", async || {
            for node in self.testbed.running() {
                if self.status(node as usize).await?.log.role == Role::Leader {
                    return Some(());
                }
            }
            None
        })
        .await;
    }

    /// Waits until a node has applied all committed entries and acknowledged them to its leader.
    pub(crate) async fn caught_up(&self, node: usize) {
        until("the node has all that is committed", async || {
            let logs = Vec::from_iter(self.reports().await?.into_iter().map(|report| report.log));
            let commit = logs.iter().map(|log| log.commit.0).max()?;
            let own = logs.iter().find(|log| log.node.0 == node as u64)?;
            let mut peers = logs.iter().flat_map(|log| &log.peers);
            let keeps = peers.any(|peer| peer.node == own.node && peer.matched.0 >= commit);
            (own.applied.0 >= commit && (keeps || own.role == Role::Leader)).then_some(())
        })
        .await;
    }

    pub(crate) async fn status(&self, node: usize) -> Option<NodeReport> {
        status_of(&self.clients[node - 1], &Options::default()).await.ok()
    }

    /// A client with such a time limit for each call.
    pub(crate) async fn kv(&self, timeout: Duration) -> KvClient {
        let options = Options { timeout_ms: timeout.as_millis() as u64, ..Options::default() };
        connect(&self.clients, &options).await
    }

    /// A client that is given only this node, and reads through it linearizably while the node
    /// allows that.
    pub(crate) async fn reader(&self, node: usize, timeout: Duration) -> KvClient {
        let options = Options { timeout_ms: timeout.as_millis() as u64, ..Options::default() };
        let kv = connect(&self.clients[node - 1..node], &options).await;
        kv.with_reads(Reads::LinearizableAnywhere)
    }

    /// Runs a command against this cluster, blocking the test's other tasks.
    pub(crate) fn synod(&self, arguments: &[&str]) -> Ran {
        run(&mut self.command(arguments))
    }

    /// Like `synod`, with a time limit that the command should never reach.
    pub(crate) fn synod_with_long_timeout(&self, arguments: &[&str]) -> Ran {
        self.synod(&[&AMPLE[..], arguments].concat())
    }

    /// Runs a command against this cluster without blocking the test's other tasks.
    pub(crate) async fn synod_aside(&self, arguments: &[&str]) -> Ran {
        let mut command = self.command(arguments);
        tokio::task::spawn_blocking(move || run(&mut command)).await.unwrap()
    }

    /// A command about this cluster.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = synod(self.dir.path());
        command.env("SYNOD_CLUSTER", self.testbed.cluster_file()).args(arguments);
        command
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in self.testbed.nodes() {
                let log = std::fs::read_to_string(self.testbed.log(node));
                eprintln!("== node {node}\n{}", log.unwrap_or_default());
            }
        }
        self.kill_all();
        crate::panics::assert_none_logged(self.dir.path());
    }
}

/// A client, once a node has the time and the room to welcome it.
async fn connect(addresses: &[String], options: &Options) -> KvClient {
    until("a node welcomes the client", async || {
        KvClient::connect(addresses.to_vec(), options.clone()).await.ok()
    })
    .await
}

/// The exit code and output of a command.
#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// The first of three ports in a row that are free, each given out once.
pub(crate) fn three_ports() -> u16 {
    allow_many_ports();
    ports::free(3).unwrap()[0]
}

/// Each port is claimed by an open file until all tests have ended: more than the usual 1,024.
fn allow_many_ports() {
    synod_cluster::listening::allow_connections(10_000);
}

/// The program of the nodes: the one under test, unless `SYNOD_TEST_PROGRAM` names another.
pub(crate) fn program() -> PathBuf {
    std::env::var_os("SYNOD_TEST_PROGRAM").map_or(env!("CARGO_BIN_EXE_synod").into(), Into::into)
}

/// The binary, in a directory, knowing of no cluster.
pub(crate) fn synod(dir: &Path) -> Command {
    synod_of(Path::new(env!("CARGO_BIN_EXE_synod")), dir)
}

/// Like [`synod`], for another program.
pub(crate) fn synod_of(program: &Path, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(dir).env("XDG_RUNTIME_DIR", dir);
    command.env("XDG_STATE_HOME", dir.join(".local/state"));
    command.env_remove("SYNOD_CLUSTER").env_remove("SYNOD_LOG").stdin(Stdio::null());
    command
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command to its end.
pub(crate) fn run(command: &mut Command) -> Ran {
    Ran::of(command.output().unwrap())
}

impl Ran {
    pub(crate) fn of(Output { status, stdout, stderr }: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self { code: status.code(), out: text(stdout), err: text(stderr) }
    }

    #[track_caller]
    pub(crate) fn expect_code(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{self:?}");
        self
    }
}

/// Checks a command's exit code, and that each of `texts` is in its output or its errors.
#[track_caller]
pub(crate) fn expect(ran: &Ran, code: i32, texts: &[&str]) {
    let has_all = texts.iter().all(|text| ran.out.contains(text) || ran.err.contains(text));
    assert!(ran.code == Some(code) && has_all, "{ran:?}");
}

/// Waits until `look` finds something; fails the test if it never does.
pub(crate) async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(start.elapsed() < TIMEOUT, "waited in vain until {what}");
        // A look often starts a process. The pause grows, to leave the processor to the nodes.
        let pause = Duration::from_millis(10) + start.elapsed() / 10;
        tokio::time::sleep(pause.min(Duration::from_millis(200))).await;
    }
}
