//! The cluster of a run: a [`Testbed`] with a proxy network, and with disks and limits for its nodes.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Mutex;

use synod_client::Options;
use synod_cluster::config::{Member, Node, Services};
use synod_cluster::lock::{DirLock, acquire};
use synod_cluster::{Error, Kind, Links, Testbed};
use synod_engine::ClusterId;
use synod_error::ErrorMessage;
use synod_harness::workload::Server;
use synod_io::process::Signal;
use synod_io::sync::lock;
use synod_network::Network;

use crate::torture::disk::Disk;
use crate::torture::program::{Program, describe_end, open_log};
use crate::torture::{self, Driver, Plan, confinement, preload};

type Result<T> = std::result::Result<T, Error>;

/// A cluster of child processes, and the network between them.
#[derive(Debug)]
pub struct Cluster {
    program: Program,
    testbed: Testbed,
    network: Network,
    /// The data directory of each node.
    data: BTreeMap<u64, PathBuf>,
    /// Each node's own disk, if any. Unmounted after the processes are dropped.
    disks: BTreeMap<u64, Disk>,
    /// The command in front of the program, for each node that has limits or a library.
    wrappers: Mutex<BTreeMap<u64, Vec<String>>>,
    _lock: DirLock,
}

impl Deref for Cluster {
    type Target = Testbed;

    fn deref(&self) -> &Testbed {
        &self.testbed
    }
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
        let dir = &program.dir;
        let mut testbed = Testbed::new(dir, synod_io::random::u64(), plan.engine, Links::Proxied);
        testbed.found(plan.nodes, "")?;
        let last = testbed.add_joiner("")?;

        let no_disks = wants_disks.then(|| make_disks(dir, last).err()).flatten().map(String::from);
        for id in testbed.nodes() {
            testbed.configure(id, |node| {
                if wants_disks && no_disks.is_none() {
                    node.dir = mount(dir, id).join("data");
                }
                node.services = Services::default().with(&[plan.service.name.to_owned()]);
                tune(node, plan);
                driver.configure(node);
            })?;
        }
        Ok((Self::open(program)?, no_disks))
    }

    /// Opens the cluster in the program's directory without starting any node.
    pub(crate) fn open(program: &Program) -> Result<Self> {
        let dir = &program.dir;
        let testbed = Testbed::open(dir, Links::Proxied)?;
        let _lock = acquire(dir, false)?;
        let network = Network::start().map_err(cannot_use(dir))?;

        let mut data = BTreeMap::new();
        let mut disks = BTreeMap::new();
        for node in testbed.nodes() {
            if image(dir, node).exists() {
                let disk = Disk::open(&image(dir, node), &mount(dir, node));
                disks.insert(node, disk.map_err(|why| Error::new(Kind::Data, why))?);
            }
            testbed.start_proxy(node, |node, at, to| network.forward(node, at, to))?;
            data.insert(node, Node::read(&testbed.file(node))?.dir);
        }
        let wrappers = Mutex::default();
        Ok(Self { program: program.clone(), testbed, network, data, disks, wrappers, _lock })
    }

    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    pub(crate) fn client(&self, node: u64) -> &str {
        &self.member(node).client
    }

    /// The client and HTTP addresses of a node.
    pub(crate) fn server(&self, node: u64) -> Server {
        let Member { client, http, .. } = self.member(node).clone();
        Server { client, http }
    }

    /// Client options for this cluster.
    pub(crate) fn options(&self) -> Options {
        Options { cluster: Some(ClusterId(self.described.cluster)), ..Options::default() }
    }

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

    /// Starts a node. Its output is appended to its log file.
    pub fn start(&self, node: u64) -> Result<()> {
        let mut command = match lock(&self.wrappers).get(&node) {
            None => self.program.command(&[]).into_std(),
            Some(words) => {
                let wrapper = Program { executable: (&words[0]).into(), ..self.program.clone() };
                let mut command = wrapper.command(&[]).into_std();
                command.args(&words[1..]).arg(&self.program.executable);
                command
            }
        };
        let started = open_log(&self.log(node)).and_then(|log| {
            command.stdout(log.try_clone()?).stderr(log);
            self.spawn(node, &mut command, &["--parent", &std::process::id().to_string()])
        });
        started.map_err(|error| {
            Error::new(Kind::System, format!("node {node} cannot be started: {error}"))
        })
    }

    /// Describes a node that exited unexpectedly, if there is one.
    pub(crate) fn unexpected_exit(&self) -> Option<String> {
        let describe =
            |node| Some(self.describe_exit(node, self.process(node)?.unexpected_exit()?));
        self.running().into_iter().find_map(describe)
    }

    /// Describes a node's exit status and its last log line.
    pub(crate) fn describe_exit(&self, node: u64, status: ExitStatus) -> String {
        describe_end(&format!("node {node}"), status, &self.log(node))
    }

    /// Runs a `synod` command against this cluster. Returns its error message if it fails.
    pub(crate) async fn synod(&self, arguments: &[&str]) -> std::result::Result<(), ErrorMessage> {
        let mut command = self.program.command(arguments);
        command.env("SYNOD_CLUSTER", self.cluster_file());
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
}

/// Makes the node do in a short run what it otherwise does rarely.
fn tune(node: &mut Node, plan: &Plan) {
    let mut limits = serde_json::Map::new();
    limits.insert("compare_interval_ms".into(), 3_000.into());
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

/// Returns a function that describes an I/O error in `dir`.
pub fn cannot_use(dir: &Path) -> impl Fn(std::io::Error) -> Error {
    let dir = dir.display().to_string();
    move |error| {
        Error::new(Kind::Data, format!("{dir} cannot be used: {error}; nothing was changed"))
    }
}
