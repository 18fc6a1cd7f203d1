//! A local cluster: creates the nodes' files, and starts, signals and stops their processes.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, Signal, kill_process};
use synod_clerk::Options;
use synod_engine::ClusterId;
use tokio::process::Command;
use tokio::sync::watch;

use synod_cluster::config::{self, Listen, Member, Node, Services, resolve};
use synod_cluster::hold::{Hold, hold};
use synod_cluster::layout::{self, CLUSTER_FILE};
use synod_cluster::{Error, Kind, ports};
use synod_engines::EngineName;
use synod_network::Network;
use synod_workload::Server;

use crate::disk::Disk;

type Result<T> = std::result::Result<T, Error>;

/// A cluster of child processes, and the network between them.
#[derive(Debug)]
pub(crate) struct Cluster {
    dir: PathBuf,
    program: PathBuf,
    described: config::Cluster,
    network: Network,
    processes: Mutex<BTreeMap<u64, Process>>,
    /// The data directory of each node.
    data: BTreeMap<u64, PathBuf>,
    /// Each node's own disk, if any. Unmounted after the processes are dropped.
    disks: BTreeMap<u64, Disk>,
    _hold: Hold,
}

/// A node that was started.
#[derive(Clone, Debug)]
struct Process {
    pid: u32,
    ended: watch::Receiver<Option<ExitStatus>>,
    /// Whether an exit is expected, because the node was signalled or its data was damaged.
    may_end: bool,
}

impl Cluster {
    /// Creates the files of a new cluster in `dir`, with one spare node. If `wants_disks` is set,
    /// gives each node its own disk, or returns the reason why that failed.
    pub(crate) fn make(
        dir: &Path,
        service: &str,
        engine: EngineName,
        founders: u64,
        wants_disks: bool,
    ) -> Result<(Self, Option<String>)> {
        let cannot = cannot_use(dir);
        if dir.exists() && std::fs::read_dir(dir).map_err(&cannot)?.next().is_some() {
            let what = format!(
                "{} is not empty; nothing was changed; go on there with --resume, or choose another \
                 directory with --dir",
                dir.display()
            );
            return Err(Error::new(Kind::Data, what));
        }
        let count = founders + 1;
        let ports = ports::free(4 * count as usize)?;
        let address = |port: u16| format!("127.0.0.1:{port}");
        let mut nodes = Vec::new();
        let mut listens = Vec::new();
        for (id, ports) in (1..=count).zip(ports.chunks(4)) {
            let [client, peer, http, listen] =
                [ports[0], ports[1], ports[2], ports[3]].map(address);
            nodes.push(Member { id, client, peer, http: Some(http) });
            listens.push(Listen { peer: Some(listen), ..Listen::default() });
        }
        std::fs::create_dir_all(dir).map_err(&cannot)?;
        let dir = &dir.canonicalize().map_err(&cannot)?;
        let cluster = u64::from(std::process::id()) << 32 | u64::from(ports[0]);
        let no_disks = wants_disks.then(|| make_disks(dir, count).err()).flatten();
        let has_disks = wants_disks && no_disks.is_none();
        for (member, listen) in nodes.iter().zip(listens) {
            let join = member.id > founders;
            let known = nodes.iter().filter(|other| join || other.id <= founders);
            let node = Node {
                tls: None,
                id: member.id,
                dir: match has_disks {
                    true => mount(dir, member.id).join("data"),
                    false => dir.join(format!("node{}", member.id)),
                },
                cluster,
                join,
                listen,
                engine,
                log: Default::default(),
                services: Services::default().with(&[service.to_owned()]),
                limits: Default::default(),
                nodes: known.cloned().collect(),
            };
            let file = layout::node_file(dir, member.id);
            std::fs::write(file, node.to_toml()).map_err(&cannot)?;
        }
        let described = config::Cluster { tls: None, cluster, engine, nodes };
        std::fs::write(dir.join(CLUSTER_FILE), described.to_toml()).map_err(&cannot)?;
        Ok((Self::open(dir)?, no_disks))
    }

    /// Opens the cluster in `dir` without starting any node.
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        let dir = dir.canonicalize().map_err(cannot_use(dir))?;
        let described = config::Cluster::read(&dir.join(CLUSTER_FILE))?;
        let hold = hold(&dir, false)?;
        let program = std::env::current_exe().map_err(cannot_use(&dir))?;
        let network = Network::start().map_err(cannot_use(&dir))?;
        let (mut data, mut disks) = (BTreeMap::new(), BTreeMap::new());
        for member in &described.nodes {
            if image(&dir, member.id).exists() {
                let disk = Disk::open(&image(&dir, member.id), &mount(&dir, member.id));
                let disk = disk.map_err(|why| Error::new(Kind::Data, why))?;
                disks.insert(member.id, disk);
            }
            let file = Node::read(&layout::node_file(&dir, member.id))?;
            let (at, to) = (resolve(&member.peer)?, resolve(file.listen().1)?);
            lead(&network, member.id, at, to)?;
            let serves = member.http.iter().chain([&member.client]).map(|at| resolve(at));
            let serves = serves.collect::<Result<Vec<_>>>()?;
            ports::keep(serves.into_iter().chain([at, to]).map(|at| at.port()));
            data.insert(member.id, file.dir);
        }
        let processes = Mutex::default();
        Ok(Self { dir, program, described, network, processes, data, disks, _hold: hold })
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// All ids, that of the spare included.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = u64> {
        self.described.nodes.iter().map(|member| member.id)
    }

    /// The client address of a node.
    pub(crate) fn client(&self, node: u64) -> &str {
        &self.member(node).client
    }

    /// The client and HTTP addresses of a node.
    pub(crate) fn server(&self, node: u64) -> Server {
        let Member { client, http, .. } = self.member(node).clone();
        Server { client, http }
    }

    fn member(&self, node: u64) -> &Member {
        let member = self.described.nodes.iter().find(|member| member.id == node);
        member.expect("only nodes of this cluster are asked for")
    }

    /// Client options for this cluster.
    pub(crate) fn options(&self) -> Options {
        Options { cluster: Some(ClusterId(self.described.cluster)), ..Options::default() }
    }

    /// The data directory of a node.
    pub(crate) fn data(&self, node: u64) -> &Path {
        &self.data[&node]
    }

    /// The disk of a node, if it has one of its own.
    pub(crate) fn disk(&self, node: u64) -> Option<&Disk> {
        self.disks.get(&node)
    }

    /// Whether all nodes have disks of their own.
    pub(crate) fn has_disks(&self) -> bool {
        !self.disks.is_empty()
    }

    /// A node's configuration.
    pub(crate) fn file(&self, node: u64) -> PathBuf {
        layout::node_file(&self.dir, node)
    }

    /// Starts a node. Its stderr is appended to its log file.
    pub(crate) fn start(&self, node: u64) -> Result<()> {
        let log = layout::log_file(&self.dir, node);
        let cannot = |error: std::io::Error| {
            Error::new(Kind::System, format!("node {node} cannot be started: {error}"))
        };
        let log = OpenOptions::new().append(true).create(true).open(log).map_err(cannot)?;
        let mut command = self.program();
        command.args(["node", "--config"]).arg(layout::node_file(&self.dir, node));
        command.args(["--parent", &std::process::id().to_string()]);
        let mut child = command.stdout(Stdio::null()).stderr(log).spawn().map_err(cannot)?;
        let pid = child.id().expect("it has not been waited for");
        let (tell, ended) = watch::channel(None);
        tokio::spawn(async move {
            // No other task waits for this child, so waiting cannot fail.
            let status = child.wait().await.unwrap_or_default();
            tell.send_replace(Some(status));
        });
        let before = self.lock().insert(node, Process { pid, ended, may_end: false });
        assert!(before.is_none(), "node {node} was started twice");
        Ok(())
    }

    /// The nodes that were started and not ended.
    pub(crate) fn running(&self) -> Vec<u64> {
        self.lock().keys().copied().collect()
    }

    /// Sends a signal to a node that runs.
    pub(crate) fn signal(&self, node: u64, signal: Signal) {
        if let Some(process) = self.lock().get(&node)
            && process.ended.borrow().is_none()
            && let Some(pid) = Pid::from_raw(process.pid as i32)
        {
            // The process may be exiting right now.
            kill_process(pid, signal).ok();
        }
    }

    /// Marks an exit of this node as expected.
    pub(crate) fn let_end(&self, node: u64) {
        if let Some(process) = self.lock().get_mut(&node) {
            process.may_end = true;
        }
    }

    /// Waits for a node to exit and returns its status.
    pub(crate) async fn ended(&self, node: u64) -> Option<ExitStatus> {
        let mut process = self.lock().get(&node)?.clone();
        let status = *process.ended.wait_for(Option::is_some).await.ok()?;
        self.lock().remove(&node);
        status
    }

    /// Ends a node with this signal.
    pub(crate) async fn end(&self, node: u64, signal: Signal) -> Option<ExitStatus> {
        self.let_end(node);
        self.signal(node, signal);
        self.ended(node).await
    }

    /// Describes a node that exited unexpectedly, if there is one.
    pub(crate) fn casualty(&self) -> Option<String> {
        let processes = self.lock();
        let (node, process) = processes
            .iter()
            .find(|(_, process)| !process.may_end && process.ended.borrow().is_some())?;
        Some(self.obituary(*node, (*process.ended.borrow())?))
    }

    /// Describes a node's exit status and its last log line.
    pub(crate) fn obituary(&self, node: u64, status: ExitStatus) -> String {
        let how = match (status.code(), status.signal()) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("signal {signal}"),
            (None, None) => status.to_string(),
        };
        let said = layout::last_line(&layout::log_file(&self.dir, node)).unwrap_or_default();
        format!("node {node} ended with {how}: {said}")
    }

    /// Runs a `synod` command against this cluster.
    pub(crate) async fn synod(&self, arguments: &[&str]) -> std::io::Result<Output> {
        let mut command = self.program();
        command.env("SYNOD_CLUSTER", self.dir.join(CLUSTER_FILE)).args(arguments);
        command.kill_on_drop(true).output().await
    }

    /// Sends SIGTERM to all nodes and waits until they exit.
    pub(crate) async fn stop(&self) {
        for node in self.running() {
            self.let_end(node);
            self.signal(node, Signal::CONT);
            self.signal(node, Signal::TERM);
        }
        for node in self.running() {
            self.ended(node).await;
        }
    }

    /// A command that runs this executable in the cluster's directory.
    fn program(&self) -> Command {
        let mut command = Command::new(&self.program);
        // A separate process group keeps Ctrl-C from reaching the child directly.
        command.current_dir(&self.dir).stdin(Stdio::null()).process_group(0);
        command
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Process>> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.running() {
            self.signal(node, Signal::KILL);
        }
    }
}

/// Creates a disk for each node. On failure, removes them all and returns the reason.
fn make_disks(dir: &Path, count: u64) -> std::result::Result<(), String> {
    // `Cluster::open` mounts them again.
    let made =
        (1..=count).try_for_each(|node| Disk::make(&image(dir, node), &mount(dir, node)).map(drop));
    if made.is_err() {
        for node in 1..=count {
            // Some of them were never made.
            std::fs::remove_file(image(dir, node)).ok();
            std::fs::remove_dir(mount(dir, node)).ok();
        }
    }
    made
}

fn image(dir: &Path, node: u64) -> PathBuf {
    dir.join(format!("disk{node}.img"))
}

fn mount(dir: &Path, node: u64) -> PathBuf {
    dir.join(format!("disk{node}"))
}

fn lead(network: &Network, node: u64, at: SocketAddr, to: SocketAddr) -> Result<()> {
    let led = network.lead(node as usize, at, to);
    led.map(drop).map_err(|error| {
        let what = format!("the way to node {node} cannot begin at {at}: {error}");
        Error::new(Kind::Address, what)
    })
}

fn cannot_use(dir: &Path) -> impl Fn(std::io::Error) -> Error {
    let dir = dir.display().to_string();
    move |error| {
        Error::new(Kind::Data, format!("{dir} cannot be used: {error}; nothing was changed"))
    }
}
