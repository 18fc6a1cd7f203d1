//! Runs the rounds of a torture and writes the report after each.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_engines::EngineName;
use synod_workload::Server;
use synod_workload::queue::Tasks;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::kv::Kv;
use crate::load::Habits;
use crate::nemesis::Kind;
use crate::report::Report;
use crate::round::{Outcome, Round};
use crate::service::Subject;
use crate::store::Store;
use crate::target::{ASK_EVERY, Target};
use crate::timeline::Timeline;

/// Time limit for the cluster to become healthy before the first round.
const FIRST: Duration = Duration::from_secs(60);

/// Timeout of the queue's workers. Longer than a leader election takes.
const SILENCE: Duration = Duration::from_secs(5);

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
    /// Number of keys that a round uses, for the stores.
    pub keys: u64,
}

/// A torture run in progress.
pub struct Torture {
    plan: Plan,
    report: Report,
    target: Arc<Target>,
}

impl Torture {
    /// Creates or reopens the cluster, starts the nodes, and waits until they are healthy.
    ///
    /// # Errors
    /// If setup fails, or the cluster is not healthy within a minute. No fault has been injected
    /// then.
    pub async fn begin(plan: Plan) -> Result<Self> {
        let is_own = plan.attached.is_empty();
        let new = |engine, nodes| {
            Report::new(plan.service, (engine, nodes), plan.seed, plan.version.clone())
        };
        let (mut report, cluster, no_disks) = match (plan.resume, is_own) {
            (true, _) => {
                let report = Report::read(&plan.dir)?;
                let cluster = is_own.then(|| Cluster::open(&plan.dir)).transpose()?;
                (report, cluster, None)
            }
            (false, true) => {
                let wants_disks = plan.kinds.contains(&Kind::Disk);
                let (cluster, no_disks) = Cluster::make(
                    &plan.dir,
                    plan.service.name(),
                    plan.engine,
                    plan.nodes,
                    wants_disks,
                )?;
                let mut report = new(Some(plan.engine), plan.nodes);
                report.members = (1..=plan.nodes).collect();
                (report, Some(cluster), no_disks)
            }
            (false, false) => {
                std::fs::create_dir_all(&plan.dir).map_err(|error| {
                    let what = format!("{}: {error}", plan.dir.display());
                    synod_cluster::Error::new(synod_cluster::Kind::Data, what)
                })?;
                (new(None, plan.attached.len() as u64), None, None)
            }
        };
        report.choose(&plan.kinds, |kind| match &cluster {
            None if kind.needs_processes() => Some("the processes are not ours".into()),
            Some(cluster) if kind == Kind::Disk && !cluster.has_disks() => Some(
                no_disks.clone().unwrap_or_else(|| "the nodes have no disks of their own".into()),
            ),
            None | Some(_) => None,
        });
        let timeline = Timeline::resume(report.record.clone(), report.elapsed());
        let target = match cluster {
            Some(cluster) => Target::of(cluster, report.members.clone(), timeline),
            None => Target::at(plan.attached.clone(), timeline),
        };
        let torture = Self { plan, report, target: Arc::new(target) };
        torture.start().await?;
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
    pub fn goes_on(&self) -> bool {
        self.report.elapsed() < self.plan.time && self.report.verdict().goes_on()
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
            habits: Habits { clients, rate, seed },
            kinds: &self.report.kinds,
            time: self.plan.round.min(left),
            bound: self.plan.bound,
            kept: &kept,
        };
        let outcome = match self.report.service {
            Subject::Kv => {
                let prefix = format!("torture-{:x}-{number}/", moment());
                let store = Kv::new(prefix, keys, self.target.options.clone());
                round.run(store, &self.target, stop).await?
            }
            Subject::Store => {
                let store = Store::new(format!("torture-{:x}-{number}/", moment()), keys);
                round.run(store, &self.target, stop).await?
            }
            Subject::Queue => {
                let tasks = Tasks::new(moment(), SILENCE, SILENCE);
                round.run(tasks, &self.target, stop).await?
            }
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
        if let Some(cluster) = &self.target.cluster {
            cluster.stop().await;
        }
        self.report
    }

    /// Starts the nodes and waits until they are healthy. Takes the membership from the leader,
    /// because the report of a killed run may be out of date.
    async fn start(&self) -> Result<()> {
        let mut missing = String::new();
        let well = async {
            let Some(cluster) = &self.target.cluster else {
                self.target.well(&mut missing).await;
                return Ok(());
            };
            for node in &self.report.members {
                cluster.start(*node)?;
            }
            let members = loop {
                if let Some(leader) = self.target.leader().await {
                    break leader.log.members;
                }
                tokio::time::sleep(ASK_EVERY).await;
            };
            let members: Vec<u64> = members.iter().map(|member| member.node.0).collect();
            for node in members.iter().filter(|node| !self.report.members.contains(node)) {
                cluster.start(*node)?;
                self.target.nodes.admit(*node);
            }
            for node in self.report.members.iter().filter(|node| !members.contains(node)) {
                self.target.nodes.dismiss(*node);
                cluster.end(*node, rustix::process::Signal::KILL).await;
            }
            self.target.well(&mut missing).await;
            Ok(())
        };
        timeout(FIRST, well).await.unwrap_or_else(|_| {
            let what =
                format!("the cluster is not well after {FIRST:?}: {missing}; nothing was broken");
            Err(Error::NotWell(what))
        })
    }
}

/// The current Unix time in milliseconds, used as a round id that is unique across runs on a
/// cluster.
fn moment() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.unwrap_or_default().as_millis() as u64
}
