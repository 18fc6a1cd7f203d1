//! A local cluster: creates the nodes' files, and starts, signals and stops their processes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Mutex, MutexGuard};

use synod_client::Options;
use synod_cluster::config::{self, Listen, Member, Node, Services, resolve};
use synod_cluster::layout::{self, CLUSTER_FILE};
use synod_cluster::lock::{DirLock, acquire};
use synod_cluster::{Error, Kind, ports};
use synod_engine::ClusterId;
use synod_error::ErrorMessage;
use synod_harness::workload::Server;
use synod_io::process::{Monitor, Signal};
use synod_io::sync::lock;
use synod_network::Network;

use crate::torture::disk::Disk;
use crate::torture::program::{Program, describe_end};
use crate::torture::{self, Driver, Plan, confinement, preload};

type Result<T> = std::result::Result<T, Error>;

/// A cluster of child processes, and the network between them.
#[derive(Debug)]
pub struct Cluster {
    program: Program,
    described: config::Cluster,
    network: Network,
    processes: Mutex<BTreeMap<u64, Process>>,
    /// The data directory of each node.
    data: BTreeMap<u64, PathBuf>,
    /// Each node's own disk, if any. Unmounted after the processes are dropped.
    disks: BTreeMap<u64, Disk>,
    /// The command in front of the program, for each node that has limits or a library.
    wrappers: Mutex<BTreeMap<u64, Vec<String>>>,
    _hold: DirLock,
}

/// A node that was started.
#[derive(Debug)]
struct Process {
    child: Monitor,
    /// Whether an exit is expected, because the node was signalled or its data was damaged.
    exit_expected: bool,
}

impl Cluster {
    /// Creates the files of a new cluster, with one spare node, in the program's directory. If
    /// `wants_disks` is set, gives each node its own disk, or returns the reason why that failed.
    pub(crate) fn make(
        program: &Program,
        plan: &Plan,
        driver: &dyn Driver,
        wants_disks: bool,
    ) -> Result<(Self, Option<String>)> {
        let Plan { service, engine, nodes: founders, .. } = *plan;
        let dir = &program.dir;
        let cannot = cannot_use(dir);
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
        let cluster = u64::from(std::process::id()) << 32 | u64::from(ports[0]);
        let no_disks =
            wants_disks.then(|| make_disks(dir, count).err()).flatten().map(String::from);
        let has_disks = wants_disks && no_disks.is_none();
        for (member, listen) in nodes.iter().zip(listens) {
            let join = member.id > founders;
            let known = nodes.iter().filter(|other| join || other.id <= founders);
            let mut node = Node {
                tls: None,
                id: member.id,
                dir: match has_disks {
                    true => mount(dir, member.id).join("data"),
                    false => dir.join(format!("node{}", member.id)),
                },
                cluster,
                join,
                insecure: false,
                local_users: Vec::new(),
                trusted_hosts: Vec::new(),
                listen,
                engine,
                log: Default::default(),
                services: Services::default().with(&[service.name.to_owned()]),
                limits: Default::default(),
                nodes: known.cloned().collect(),
            };
            tune(&mut node, plan);
            driver.configure(&mut node);
            layout::assign_ports(&mut node)?;
            let file = layout::node_file(dir, member.id);
            std::fs::write(file, node.to_toml()).map_err(&cannot)?;
        }
        let described = config::Cluster { tls: None, cluster, engine, nodes };
        std::fs::write(dir.join(CLUSTER_FILE), described.to_toml()).map_err(&cannot)?;
        Ok((Self::open(program)?, no_disks))
    }

    /// Opens the cluster in the program's directory without starting any node.
    pub(crate) fn open(program: &Program) -> Result<Self> {
        let (program, dir) = (program.clone(), program.dir.clone());
        let described = config::Cluster::read(&dir.join(CLUSTER_FILE))?;
        let hold = acquire(&dir, false)?;
        let network = Network::start().map_err(cannot_use(&dir))?;
        let (mut data, mut disks) = (BTreeMap::new(), BTreeMap::new());
        for member in &described.nodes {
            if image(&dir, member.id).exists() {
                let disk = Disk::open(&image(&dir, member.id), &mount(&dir, member.id));
                let disk = disk.map_err(|why| Error::new(Kind::Data, why.to_string()))?;
                disks.insert(member.id, disk);
            }
            let file = Node::read(&layout::node_file(&dir, member.id))?;
            let (at, to) = (resolve(&member.peer)?, resolve(file.listen().1)?);
            add_proxy(&network, member.id, at, to)?;
            let addresses = member.http.iter().chain([&member.client]).map(|at| resolve(at));
            let addresses = addresses.collect::<Result<Vec<_>>>()?;
            ports::keep(addresses.into_iter().chain([at, to]).map(|at| at.port()));
            data.insert(member.id, file.dir);
        }
        let processes = Mutex::default();
        let wrappers = Mutex::default();
        Ok(Self { program, described, network, processes, data, disks, wrappers, _hold: hold })
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// All ids, that of the spare included.
    pub fn nodes(&self) -> impl Iterator<Item = u64> {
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
        member.expect("the node belongs to this cluster")
    }

    /// Client options for this cluster.
    pub(crate) fn options(&self) -> Options {
        Options { cluster: Some(ClusterId(self.described.cluster)), ..Options::default() }
    }

    /// The data directory of a node.
    pub fn data(&self, node: u64) -> &Path {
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
        layout::node_file(&self.program.dir, node)
    }

    /// Limits the memory, disk and open files of a node from its next start on.
    pub(crate) fn confine(&self, node: u64) -> Result<()> {
        let data = self.data(node);
        std::fs::create_dir_all(data).map_err(cannot_use(data))?;
        let arguments = confinement::arguments(data).map_err(|why| {
            let what = format!(
                "the nodes cannot get disks of their own ({why}); no node was started; run as \
                 root, or allow user namespaces"
            );
            Error::new(Kind::Usage, what)
        })?;
        lock(&self.wrappers).insert(node, [vec!["unshare".into()], arguments].concat());
        Ok(())
    }

    /// Loads the library for hung and failing syncs into all nodes. Fails with the reason.
    pub(crate) fn preload(&self) -> std::result::Result<(), ErrorMessage> {
        preload::build(&self.program)?;
        for node in self.nodes() {
            preload::reset(self.dir(), node);
            lock(&self.wrappers).insert(node, preload::wrapper(self.dir(), node));
        }
        Ok(())
    }

    /// Prepares the disks for power cuts, before any node runs. Fails with the reason.
    pub(crate) fn try_power_cuts(&self) -> std::result::Result<(), ErrorMessage> {
        self.disks.values().try_for_each(Disk::try_power_cut)
    }

    /// The directory of the run.
    pub(crate) fn dir(&self) -> &Path {
        &self.program.dir
    }

    /// Starts a node. Its output is appended to its log file.
    pub fn start(&self, node: u64) -> Result<()> {
        let config = self.file(node).display().to_string();
        let arguments = ["node", "--config", &config, "--parent", &std::process::id().to_string()];
        let child = match lock(&self.wrappers).get(&node) {
            None => self.program.spawn(&arguments, &self.log(node)),
            Some(words) => {
                let wrapper = Program { executable: (&words[0]).into(), ..self.program.clone() };
                let synod = self.program.executable.to_string_lossy();
                let all = words[1..].iter().map(String::as_str).chain([&*synod]).chain(arguments);
                wrapper.spawn(&Vec::from_iter(all), &self.log(node))
            }
        };
        let child = child.map_err(|error| {
            Error::new(Kind::System, format!("node {node} cannot be started: {error}"))
        })?;
        let before = self.lock().insert(node, Process { child, exit_expected: false });
        assert!(before.is_none(), "node {node} was started twice");
        Ok(())
    }

    /// The process id of a node that was started.
    pub fn pid(&self, node: u64) -> Option<u32> {
        self.lock().get(&node).map(|process| process.child.pid())
    }

    /// The nodes that were started and not ended.
    pub(crate) fn running(&self) -> Vec<u64> {
        self.lock().keys().copied().collect()
    }

    /// Sends a signal to a node, unless it has exited.
    pub(crate) fn signal(&self, node: u64, signal: Signal) {
        if let Some(process) = self.lock().get(&node) {
            process.child.signal(signal);
        }
    }

    /// Marks an exit of this node as expected.
    pub(crate) fn expect_exit(&self, node: u64) {
        if let Some(process) = self.lock().get_mut(&node) {
            process.exit_expected = true;
        }
    }

    /// Waits for a node to exit and returns its status.
    pub(crate) async fn ended(&self, node: u64) -> Option<ExitStatus> {
        let child = self.lock().get(&node)?.child.clone();
        let status = child.wait().await.ok();
        self.lock().remove(&node);
        status
    }

    /// Ends a node with this signal.
    pub async fn end(&self, node: u64, signal: Signal) -> Option<ExitStatus> {
        self.expect_exit(node);
        self.signal(node, signal);
        self.ended(node).await
    }

    /// Describes a node that exited unexpectedly, if there is one.
    pub(crate) fn unexpected_exit(&self) -> Option<String> {
        let processes = self.lock();
        let mut running = processes.iter().filter(|(_, process)| !process.exit_expected);
        running.find_map(|(node, process)| Some(self.describe_exit(*node, process.child.status()?)))
    }

    /// Describes a node's exit status and its last log line.
    pub(crate) fn describe_exit(&self, node: u64, status: ExitStatus) -> String {
        describe_end(&format!("node {node}"), status, &self.log(node))
    }

    /// Runs a `synod` command against this cluster. Returns its error message if it fails.
    pub(crate) async fn synod(&self, arguments: &[&str]) -> std::result::Result<(), ErrorMessage> {
        let mut command = self.program.command(arguments);
        command.env("SYNOD_CLUSTER", self.program.dir.join(CLUSTER_FILE));
        match command.output().await {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => Err(ErrorMessage::new(String::from_utf8_lossy(&output.stderr))),
            Err(error) => Err(ErrorMessage::new(error)),
        }
    }

    /// Sends SIGTERM to all nodes and waits until they exit.
    pub(crate) async fn stop(&self) {
        for node in self.running() {
            self.expect_exit(node);
            self.signal(node, Signal::CONT);
            self.signal(node, Signal::TERM);
        }
        for node in self.running() {
            self.ended(node).await;
        }
    }

    pub(crate) fn log(&self, node: u64) -> PathBuf {
        layout::log_file(&self.program.dir, node)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Process>> {
        lock(&self.processes)
    }
}

/// Makes the node do in a short run what it otherwise does rarely.
fn tune(node: &mut Node, plan: &Plan) {
    let mut limits = serde_json::Map::new();
    // An earlier release would refuse this setting.
    if plan.program.is_none() {
        limits.insert("compare_interval_ms".into(), 3_000.into());
    }
    if plan.kinds.iter().any(|kind| matches!(kind, torture::Kind::Bitflip | torture::Kind::Power)) {
        node.log.snapshot_every = Some(150);
        limits.insert("log_segment_bytes".into(), (16 << 20).into());
    }
    node.limits = serde_json::from_value(limits.into()).expect("these limits exist");
}

/// Creates a disk for each node. On failure, removes them all and returns the reason.
fn make_disks(dir: &Path, count: u64) -> std::result::Result<(), ErrorMessage> {
    // `Cluster::open` mounts them again.
    let made =
        (1..=count).try_for_each(|node| Disk::make(&image(dir, node), &mount(dir, node)).map(drop));
    if made.is_err() {
        for node in 1..=count {
            // Some of the disks were never created.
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

fn add_proxy(network: &Network, node: u64, at: SocketAddr, to: SocketAddr) -> Result<()> {
    network.forward(node as usize, at, to).map(drop).map_err(|error| {
        let what = format!("the proxy of node {node} cannot listen on {at}: {error}");
        Error::new(Kind::Address, what)
    })
}

/// Returns a function that describes an I/O error in `dir`.
pub fn cannot_use(dir: &Path) -> impl Fn(std::io::Error) -> Error {
    let dir = dir.display().to_string();
    move |error| {
        Error::new(Kind::Data, format!("{dir} cannot be used: {error}; nothing was changed"))
    }
}
