//! Runs the rounds of a torture and writes the report after each.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use synod_engines::EngineName;
use synod_io::clock;
use synod_io::process::Signal;
use synod_workload::{Server, queue};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::cache::Cache;
use crate::cluster::{Cluster, cannot_use};
use crate::error::{Error, Result};
use crate::fs::Fs;
use crate::fs::storage::{self, Storage};
use crate::job::Jobs;
use crate::kv::{Kv, LeasePlan};
use crate::load::LoadConfig;
use crate::nemesis::Kind;
use crate::program::Program;
use crate::report::Report;
use crate::round::{Outcome, Round};
use crate::store::Store;
use crate::subject::Subject;
use crate::target::{POLL_INTERVAL, Target};
use crate::tasks::Tasks;
use crate::timeline::Timeline;
use crate::vm::{self, Vm};

/// Time limit for the cluster to become healthy before the first round.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of the queue's workers. Longer than a leader election takes.
const WORKER_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings of a torture run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The directory for the nodes' data and the report.
    pub dir: PathBuf,
    /// The program version, for the report.
    pub version: String,
    /// Whether to resume the run in `dir`.
    pub resume: bool,
    /// The service under test. A resumed run keeps its original service.
    pub service: Subject,
    /// The replicated log that the started nodes use.
    pub engine: EngineName,
    /// Number of founding members to start.
    pub nodes: u64,
    /// Servers of an external cluster to use instead of starting nodes.
    pub attached: Vec<Server>,
    /// The kinds of faults to inject.
    pub kinds: Vec<Kind>,
    /// The seed of the fault schedule and the client calls.
    pub seed: u64,
    /// Total running time, including the time before a resume.
    pub time: Duration,
    /// Duration of the fault phase of each round.
    pub round: Duration,
    /// Time limit for recovery after each fault phase.
    pub bound: Duration,
    /// Number of clients, each with one call in flight.
    pub clients: u64,
    /// Target rate of all clients together, in calls per second.
    pub rate: u64,
    /// Number of keys or files that the clients use at a time.
    pub keys: u64,
}

/// A torture run in progress.
pub struct Torture {
    plan: Plan,
    program: Program,
    report: Report,
    target: Arc<Target>,
    storage: Option<Arc<Storage>>,
}

impl Torture {
    /// Creates or reopens the cluster, starts the nodes, and waits until they are healthy.
    ///
    /// # Errors
    /// If the service does not support the plan, setup fails, or the cluster is not healthy within
    /// a minute. No fault has been injected then.
    pub async fn begin(plan: Plan) -> Result<Self> {
        Self::begin_with_storage_nodes(plan, 0).await
    }

    /// Like [`begin`](Self::begin), with this many storage nodes that hold all chunks of the file
    /// system. With none, the members hold them.
    ///
    /// # Errors
    /// As for `begin`.
    pub async fn begin_with_storage_nodes(plan: Plan, storage_nodes: u64) -> Result<Self> {
        let mut report = match plan.resume {
            true => Report::read(&plan.dir)?,
            false => Report { storage_nodes, ..Report::new(&plan) },
        };
        if storage_nodes > 0 || report.storage_nodes > 0 {
            check_storage_support(&plan, storage_nodes)?;
        }
        check_support(&plan, report.service).await?;
        let program = prepare_dir(&plan)?;
        let has_cluster = plan.attached.is_empty() && report.service.runs_on_nodes();
        let (cluster, no_disks) = match (has_cluster, plan.resume) {
            (false, _) => (None, None),
            (true, true) => (Some(Cluster::open(&program)?), None),
            (true, false) => {
                let (name, wants_disks) = (plan.service.name(), plan.kinds.contains(&Kind::Disk));
                let made = Cluster::make(&program, name, plan.engine, plan.nodes, wants_disks)?;
                (Some(made.0), made.1)
            }
        };
        let node_count = report.nodes;
        report.choose(&plan.kinds, |kind| match &cluster {
            None if !plan.attached.is_empty() && kind.needs_processes() => {
                Some("the cluster is external".into())
            }
            Some(cluster) if kind == Kind::Disk && !cluster.has_disks() => Some(
                no_disks.clone().unwrap_or_else(|| "the nodes have no disks of their own".into()),
            ),
            Some(_) if kind == Kind::Bitflip && node_count == 1 => {
                Some("a single node holds the only copy".into())
            }
            None | Some(_) => None,
        });
        let storage = (cluster.as_ref().filter(|_| storage_nodes > 0))
            .map(|cluster| Storage::prepare(&program, cluster, &plan, storage_nodes).map(Arc::new))
            .transpose()?;
        let timeline = Timeline::resume(report.record.clone(), report.elapsed());
        let target = match cluster {
            Some(cluster) => Target::local(cluster, report.members.clone(), timeline),
            None => Target::external(plan.attached.clone(), timeline),
        };
        let torture = Self { plan, program, report, target: Arc::new(target), storage };
        if torture.report.service.runs_on_nodes() {
            torture.start().await?;
        }
        if let Some(storage) = &torture.storage {
            let started = storage.begin(storage_nodes, &torture.target).await;
            started.map_err(|why| Error::NotWell(format!("{why}; no fault was injected")))?;
        }
        Ok(torture)
    }

    /// The live timeline of the run.
    #[must_use]
    pub fn timeline(&self) -> &Timeline {
        &self.target.timeline
    }

    /// The report of the rounds so far.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Whether another round should run: time remains and no round has failed.
    #[must_use]
    pub fn has_next_round(&self) -> bool {
        self.report.elapsed() < self.plan.time && self.report.verdict().allows_next_round()
    }

    /// Runs the next round and writes the report. The round is shortened by a `stop` request or if
    /// little time remains.
    ///
    /// # Errors
    /// If the clients cannot reach any server, or the report cannot be written.
    pub async fn round(&mut self, stop: watch::Receiver<u32>) -> Result<&Outcome> {
        let number = self.report.rounds.len() as u64 + 1;
        let kept = self.plan.dir.join(format!("kept/round-{number}.jsonl"));
        let Plan { clients, rate, keys, .. } = self.plan;
        let seed = self.report.seed.wrapping_mul(1 << 20).wrapping_add(number);
        let left = self.plan.time.saturating_sub(self.report.elapsed());
        let round = Round {
            number,
            config: LoadConfig { clients, rate, seed },
            kinds: &self.report.kinds,
            time: self.plan.round.min(left),
            bound: self.plan.bound,
            kept: &kept,
        };
        // The time makes the name unique across runs on one external cluster.
        let name = format!("torture-{:x}-{number}", clock::now_ms());
        let (target, program) = (&self.target, &self.program);
        let new_dir = |name| program.in_new_dir(name).map_err(cannot_use(&program.dir));
        let outcome = match self.report.service {
            service @ (Subject::Kv | Subject::Etcd) => {
                let (uses_etcd, is_external) = (service == Subject::Etcd, target.cluster.is_none());
                let leases = LeasePlan { uses_etcd, is_external, seed };
                let store = Kv::new(format!("{name}/"), keys, target.options.clone(), leases);
                round.run(store, target, stop).await?
            }
            Subject::Store => round.run(Store::new(format!("{name}/"), keys), target, stop).await?,
            Subject::Cache => round.run(Cache::new(format!("{name}/"), keys), target, stop).await?,
            Subject::Queue => {
                let queue = queue::Tasks::new(clock::now_ms(), WORKER_TIMEOUT, WORKER_TIMEOUT);
                round.run(queue, target, stop).await?
            }
            Subject::Fs => {
                round.run(Fs::new(&name, keys, self.storage.clone()), target, stop).await?
            }
            Subject::Tasks => {
                round.run(Tasks::new(name, &new_dir("tasks")?.dir), target, stop).await?
            }
            Subject::Job => round.run(Jobs::new(new_dir("job")?), target, stop).await?,
            Subject::Vm => round.run(Vm::new(new_dir("vm")?), target, stop).await?,
        };
        self.report.rounds.push(outcome);
        self.report.record = self.target.timeline.record();
        self.report.elapsed_ms = self.target.timeline.now().as_millis() as u64;
        self.report.members = self.target.nodes.members();
        self.report.write(&self.plan.dir).map_err(|error| {
            let what =
                format!("the report cannot be written to {}: {error}", self.plan.dir.display());
            Error::Untold(what)
        })?;
        Ok(&self.report.rounds[number as usize - 1])
    }

    /// Stops the nodes that this run started, and returns the report.
    pub async fn end(self) -> Report {
        if let Some(storage) = &self.storage {
            storage.stop().await;
        }
        if let Some(cluster) = &self.target.cluster {
            cluster.stop().await;
        }
        self.report
    }

    /// Starts the nodes and waits until they are healthy. Takes the membership from the leader,
    /// because the report of a killed run may be out of date.
    async fn start(&self) -> Result<()> {
        let mut unmet = String::new();
        let healthy = async {
            let Some(cluster) = &self.target.cluster else {
                self.target.wait_until_healthy(&mut unmet).await;
                return Ok(());
            };
            for node in &self.report.members {
                cluster.start(*node)?;
            }
            let members = loop {
                if let Some(leader) = self.target.leader().await {
                    break leader.log.members;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            };
            let members: Vec<u64> = members.iter().map(|member| member.node.0).collect();
            for node in members.iter().filter(|node| !self.report.members.contains(node)) {
                cluster.start(*node)?;
                self.target.nodes.admit(*node);
            }
            for node in self.report.members.iter().filter(|node| !members.contains(node)) {
                self.target.nodes.dismiss(*node);
                cluster.end(*node, Signal::KILL).await;
            }
            self.target.wait_until_healthy(&mut unmet).await;
            Ok(())
        };
        timeout(START_TIMEOUT, healthy).await.unwrap_or_else(|_| {
            let what = format!(
                "the cluster is not healthy after {START_TIMEOUT:?}: {unmet}; no fault was injected"
            );
            Err(Error::NotWell(what))
        })
    }
}

/// Refuses a plan that `service` or this build does not support.
async fn check_support(plan: &Plan, service: Subject) -> Result<()> {
    let name = service.name();
    let refusal =
        if let Some(kind) = plan.kinds.iter().find(|kind| !service.faults().contains(kind)) {
            let supported: Vec<&str> = service.faults().iter().map(|kind| kind.name()).collect();
            format!("torture {name} has no fault `{kind}`; its faults are {}", supported.join(", "))
        } else if !plan.attached.is_empty() && !service.can_attach() {
            format!("torture {name} does not support --attach")
        } else if service == Subject::Vm
            && let Err(why) = vm::check_engine(&this_executable()?).await
        {
            format!("torture vm cannot run: {why}")
        } else {
            return Ok(());
        };
    Err(synod_cluster::Error::new(synod_cluster::Kind::Usage, refusal).into())
}

/// Refuses a plan that does not work with `count` storage nodes.
fn check_storage_support(plan: &Plan, count: u64) -> Result<()> {
    let (name, faults) = (plan.service.name(), plan.service.storage_faults());
    let refusal = if plan.resume {
        "a run with --storage-nodes cannot be resumed".into()
    } else if faults.is_empty() {
        format!("torture {name} does not support --storage-nodes")
    } else if !plan.attached.is_empty() {
        "--storage-nodes does not work with --attach".into()
    } else if count < storage::MIN_NODES {
        format!("--storage-nodes must be at least {}", storage::MIN_NODES)
    } else if let Some(kind) = plan.kinds.iter().find(|kind| !faults.contains(kind)) {
        let supported: Vec<&str> = faults.iter().map(|kind| kind.name()).collect();
        format!(
            "the fault `{kind}` does not work with --storage-nodes; these do: {}",
            supported.join(", ")
        )
    } else {
        return Ok(());
    };
    Err(synod_cluster::Error::new(synod_cluster::Kind::Usage, refusal).into())
}

/// The program under test, which is the one that runs the torture.
fn this_executable() -> Result<PathBuf> {
    Ok(std::env::current_exe().map_err(cannot_use(Path::new("this program's executable")))?)
}

/// Creates the directory of the run. A new run that starts processes needs an empty one.
fn prepare_dir(plan: &Plan) -> Result<Program> {
    let (dir, cannot) = (&plan.dir, cannot_use(&plan.dir));
    std::fs::create_dir_all(dir).map_err(&cannot)?;
    let must_be_empty = !plan.resume && plan.attached.is_empty();
    if must_be_empty && std::fs::read_dir(dir).map_err(&cannot)?.next().is_some() {
        let what = format!(
            "{} is not empty; nothing was changed; continue that run with --resume, or choose \
             another directory with --dir",
            dir.display()
        );
        return Err(synod_cluster::Error::new(synod_cluster::Kind::Data, what).into());
    }
    Ok(Program { executable: this_executable()?, dir: dir.canonicalize().map_err(&cannot)? })
}
