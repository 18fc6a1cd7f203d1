//! The storage nodes of a run with `--storage-nodes`: their processes, their disks, and the data that
//! fills these. The members then hold no chunks.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use synod_cluster::layout::CLUSTER_FILE;
use synod_engine::{NodeId, Random};
use synod_error::{Context, ErrorMessage, message};
use synod_fs_client::disks::DiskState;
use synod_fs_client::{Client, Error, Layout, Path};
use synod_io::process::{Monitor, Signal};
use synod_io::sync::lock;
use synod_kit::torture::{
    Cluster, Nodes, POLL_INTERVAL, Plan, Program, START_TIMEOUT, Target, Verdict, cannot_use,
    describe_end,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::balance::{self, Fill};
use super::{LAYOUT, connect, join};

/// The sizes of a node's disks in units, by the node's number.
const DISK_UNITS: [&[u64]; 3] = [&[3], &[1, 2], &[2]];
/// With fewer nodes, one could have a third of the capacity. Three copies on three hosts could then
/// not fill it like the others.
pub(crate) const MIN_NODES: u64 = 5;
/// The number of the ballast's chunks that fill one unit.
const CHUNKS_PER_UNIT: u64 = 64;
/// The share of the capacity that the ballast takes, with its copies.
const BALLAST_PERCENT: u64 = 40;
/// The number of files of the ballast, which are written at the same time.
const BALLAST_FILES: u64 = 8;
/// Timeout of each write of the ballast, while many processes start.
const BALLAST_TIMEOUT_MS: u32 = 60_000;
/// Capacity for each call of a round. The clients' data then takes a small part of it.
const BYTES_PER_CALL: u64 = 32 << 10;

/// The members' `fs.toml`. Failures are noticed within a round, and replaced files free their space.
const MEMBER_SETTINGS: &str = "capacity_bytes = 0\nsilence_ms = 3000\ntrash_ms = 3000\n";

/// A directory that a storage node serves.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    pub(super) dir: PathBuf,
    pub(super) units: u64,
}

impl Disk {
    pub(super) fn id(&self) -> Option<u64> {
        let owner = std::fs::read_to_string(self.dir.join("owner")).ok()?;
        owner.split(' ').nth(1)?.parse().ok()
    }
}

/// All storage nodes. Each has a number, and is the only node of the host `host-NUMBER`.
pub(crate) struct Storage {
    program: Program,
    unit_bytes: u64,
    /// The length of each file of the ballast, which stays for the whole run.
    ballast_file_bytes: u64,
    /// The nodes that a fault may reserve.
    pub(super) nodes: Nodes,
    disks: Mutex<BTreeMap<u64, Vec<Disk>>>,
    /// The processes that must keep running.
    processes: Mutex<BTreeMap<u64, Monitor>>,
    last_node: AtomicU64,
    last_disk: AtomicU64,
}

pub(super) fn host(node: u64) -> String {
    format!("host-{node}")
}

impl Storage {
    /// Sizes the disks of `count` nodes, and keeps the members, which do not run yet, from taking chunks.
    pub(crate) fn prepare(
        program: &Program,
        cluster: &Cluster,
        plan: &Plan,
        count: u64,
    ) -> synod_kit::torture::Result<Self> {
        for dir in cluster.nodes().map(|member| cluster.data(member)) {
            std::fs::create_dir_all(dir).map_err(cannot_use(dir))?;
            std::fs::write(dir.join("fs.toml"), MEMBER_SETTINGS).map_err(cannot_use(dir))?;
        }
        let units: u64 = (1..=count).flat_map(|node| DISK_UNITS[node as usize % 3]).sum();
        let calls = plan.rate.saturating_mul(plan.round.min(plan.time).as_secs());
        let total_bytes = calls.saturating_mul(BYTES_PER_CALL).clamp(64 << 20, 8 << 30);
        let min_unit_bytes = CHUNKS_PER_UNIT * u64::from(LAYOUT.chunk_bytes);
        let unit_bytes = (total_bytes / units).next_multiple_of(min_unit_bytes);
        let ballast_bytes = units * unit_bytes * BALLAST_PERCENT / 100 / u64::from(LAYOUT.copies);
        Ok(Self {
            program: program.clone(),
            unit_bytes,
            ballast_file_bytes: ballast_bytes / BALLAST_FILES,
            nodes: Nodes::new([]),
            disks: Mutex::default(),
            processes: Mutex::default(),
            last_node: 0.into(),
            last_disk: 0.into(),
        })
    }

    /// Starts `count` nodes, waits for their disks, and writes the ballast.
    pub(crate) async fn begin(&self, count: u64, target: &Target) -> Result<(), ErrorMessage> {
        for _ in 0..count {
            self.add_node().map_err(|verdict| verdict.details().to_owned())?;
        }
        let (client, started) = (connect(&target.servers(), BALLAST_TIMEOUT_MS), Instant::now());
        while let Err(why) = self.fills(&client).await {
            match self.unexpected_exit() {
                Some(exit) => return Err(exit.into()),
                None if started.elapsed() > START_TIMEOUT => return Err(why),
                None => sleep(POLL_INTERVAL).await,
            }
        }
        self.write_ballast(&client).await.context("the disks cannot be filled")
    }

    /// Starts a new node with empty disks.
    pub(super) fn add_node(&self) -> Result<u64, Verdict> {
        let node = self.last_node.fetch_add(1, Relaxed) + 1;
        DISK_UNITS[node as usize % 3].iter().try_for_each(|units| self.add_disk(node, *units))?;
        self.start(node)?;
        self.nodes.admit(node);
        Ok(node)
    }

    /// Makes an empty disk, which `node` serves from its next start on.
    pub(super) fn add_disk(&self, node: u64, units: u64) -> Result<(), Verdict> {
        let number = self.last_disk.fetch_add(1, Relaxed) + 1;
        let dir = self.program.dir.join(format!("storage/{}/disk-{number}", host(node)));
        std::fs::create_dir_all(&dir)
            .map_err(|error| Verdict::Died(format!("{} cannot be made: {error}", dir.display())))?;
        lock(&self.disks).entry(node).or_default().push(Disk { dir, units });
        Ok(())
    }

    /// Deletes a disk that was removed from the cluster, and that no process serves.
    pub(super) fn discard_disk(&self, node: u64, disk: &Disk) {
        lock(&self.disks).entry(node).or_default().retain(|other| other.dir != disk.dir);
        // A destroyed disk has no directory.
        std::fs::remove_dir_all(&disk.dir).ok();
    }

    pub(super) fn disks(&self, node: u64) -> Vec<Disk> {
        lock(&self.disks).get(&node).cloned().unwrap_or_default()
    }

    /// Starts the process of a node. Each start takes other ports.
    pub(super) fn start(&self, node: u64) -> Result<(), Verdict> {
        let (name, parent) = (host(node), std::process::id().to_string());
        let disks = self.disks(node).into_iter().map(|disk| {
            [disk.dir.display().to_string(), (disk.units * self.unit_bytes).to_string()]
        });
        let disks: Vec<[String; 2]> = disks.collect();
        let mut arguments = vec!["fs", "serve", "--cluster", CLUSTER_FILE, "--host", &name];
        arguments.extend(["--listen", "127.0.0.1:0", "--parent", &parent]);
        arguments
            .extend(disks.iter().flat_map(|[dir, bytes]| ["--disk", dir, "--capacity", bytes]));
        let process = (self.program.spawn(&arguments, &self.log(node)))
            .map_err(|error| Verdict::Died(format!("{name} cannot be started: {error}")))?;
        let before = lock(&self.processes).insert(node, process);
        assert!(before.is_none(), "{name} was started twice");
        Ok(())
    }

    /// The process of a reserved node.
    pub(super) fn process(&self, node: u64) -> Monitor {
        lock(&self.processes).get(&node).expect("a reserved node is running").clone()
    }

    /// Takes the process of a reserved node, which may then exit.
    pub(super) fn take_process(&self, node: u64) -> Monitor {
        lock(&self.processes).remove(&node).expect("a reserved node is running")
    }

    /// Describes a node that exited unexpectedly, if there is one.
    pub(super) fn unexpected_exit(&self) -> Option<String> {
        lock(&self.processes).iter().find_map(|(node, process)| {
            Some(describe_end(&host(*node), process.status()?, &self.log(*node)))
        })
    }

    /// Kills all nodes, and waits until they have exited.
    pub(crate) async fn stop(&self) {
        let processes = std::mem::take(&mut *lock(&self.processes));
        for process in processes.values() {
            end(process, Signal::KILL).await;
        }
    }

    /// Runs `synod fs` with these arguments. Returns its output if it fails.
    pub(super) async fn command(&self, arguments: &[&str]) -> Result<(), ErrorMessage> {
        let arguments = [&["fs", "--cluster", CLUSTER_FILE], arguments].concat();
        Ok(self.program.run(&arguments).await.map(drop)?)
    }

    fn log(&self, node: u64) -> PathBuf {
        self.program.dir.join(format!("storage/{}.log", host(node)))
    }

    /// The fill level of each disk. Fails unless exactly the disks of the nodes take chunks.
    pub(super) async fn fills(&self, client: &Client) -> Result<Vec<Fill>, ErrorMessage> {
        let mut servers = client.space().await.map_err(ErrorMessage::new)?.servers;
        let disks: Vec<Disk> = lock(&self.disks).values().flatten().cloned().collect();
        let fills = disks.iter().map(|disk| {
            let found = disk.id().and_then(|id| Some((NodeId(id), servers.remove(&NodeId(id))?)));
            let (id, found) = found
                .filter(|(_, found)| found.server.is_up && found.state == DiskState::Active)
                .ok_or_else(|| format!("the disk {} is not up", disk.dir.display()))?;
            let capacity_bytes = disk.units * self.unit_bytes;
            Ok(Fill { disk: id.0, used_bytes: found.load.bytes, capacity_bytes })
        });
        let fills = fills.collect::<Result<_, ErrorMessage>>()?;
        match servers.iter().find(|(_, other)| other.load.chunks > 0) {
            Some((id, other)) => Err(message!("node {} holds {} chunks", id.0, other.load.chunks)),
            None => Ok(fills),
        }
    }

    /// Checks that the disks are balanced, and that every copy of every chunk is intact.
    pub(super) async fn check_disks(&self, client: &Client) -> Result<(), ErrorMessage> {
        let range = balance::check(&self.fills(client).await?)?;
        self.command(&["check", "--verify"]).await?;
        info!("{range}");
        Ok(())
    }

    /// The paths and contents of the ballast's files.
    fn ballast(&self) -> impl Iterator<Item = (Path, Vec<u8>)> {
        (0..BALLAST_FILES).map(|number| {
            let mut random = Random::new(number);
            let words = (0..self.ballast_file_bytes / 8).map(|_| random.bits().to_le_bytes());
            let bytes = words.collect::<Vec<_>>().into_flattened();
            (join(&Path::root(), &format!("ballast-{number}")), bytes)
        })
    }

    async fn write_ballast(&self, client: &Client) -> Result<(), Error> {
        let layout = Layout { chunk_bytes: (self.unit_bytes / CHUNKS_PER_UNIT) as u32, ..LAYOUT };
        let mut writes = JoinSet::new();
        for (path, bytes) in self.ballast() {
            let client = client.clone();
            writes.spawn(async move { client.create(&path, layout).await?.write(0, bytes).await });
        }
        writes.join_all().await.into_iter().collect()
    }

    /// Checks that the ballast reads as it was written.
    pub(super) async fn check_ballast(&self, client: &Client) -> Result<(), Verdict> {
        for (path, expected) in self.ballast() {
            match async { client.open(&path).await?.read(0..u64::MAX).await }.await {
                Ok(bytes) if bytes == expected => {}
                Ok(_) => return Err(Verdict::Violation(format!("{path} has changed"))),
                Err(error @ Error::Unavailable(_)) => {
                    return Err(Verdict::Stalled(format!("{path}: {error}")));
                }
                Err(error) => return Err(Verdict::Violation(format!("{path}: {error}"))),
            }
        }
        Ok(())
    }
}

/// Sends a signal to a process, unless it has exited, and waits for its exit.
pub(super) async fn end(process: &Monitor, signal: Signal) {
    process.signal(signal);
    // The status does not matter: a node may also exit because its last disk is gone.
    process.wait().await.ok();
}
