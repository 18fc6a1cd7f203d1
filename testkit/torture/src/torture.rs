//! A torture under way: rounds, one after the other, and the report that is written after each.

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

/// How long a cluster may take to be well before the first round.
const FIRST: Duration = Duration::from_secs(60);

/// How long the workers of a queue may be silent: longer than another leader takes to be found.
const SILENCE: Duration = Duration::from_secs(5);

/// What is to be tortured, how, and for how long.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Where the nodes keep their data, and the report is written.
    pub dir: PathBuf,
    /// Which program this is, for the report.
    pub version: String,
    /// Whether to go on with what was ended there.
    pub resume: bool,
    /// What is tortured; resumed, what it was.
    pub service: Subject,
    /// The replicated log of nodes of our own.
    pub engine: EngineName,
    /// How many nodes of our own there are to begin with.
    pub nodes: u64,
    /// Servers that run elsewhere, in place of nodes of our own.
    pub attached: Vec<Server>,
    /// The faults that are to strike.
    pub kinds: Vec<Kind>,
    /// What decides when which fault strikes whom, and what clients ask.
    pub seed: u64,
    /// For how long in all, resumed or not.
    pub time: Duration,
    /// How long faults strike before everything is mended and judged.
    pub round: Duration,
    /// Within which time all must be well again after a round.
    pub bound: Duration,
    /// How many clients, each with one call under way.
    pub clients: u64,
    /// How many calls a second all clients together aim at.
    pub rate: u64,
    /// How many keys of a store the calls of a round are about.
    pub keys: u64,
}

/// A torture under way.
pub struct Torture {
    plan: Plan,
    report: Report,
    target: Arc<Target>,
}

impl Torture {
    /// Makes the cluster, or finds what was ended; starts the nodes, and waits until they are well.
    ///
    /// # Errors
    /// If that cannot be, or not within a minute. Nothing was broken then.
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

    /// What happens, as it happens.
    #[must_use]
    pub fn timeline(&self) -> &Timeline {
        &self.target.timeline
    }

    /// What came of it so far.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Whether there is time for another round, and sense in it.
    #[must_use]
    pub fn goes_on(&self) -> bool {
        self.report.elapsed() < self.plan.time && self.report.verdict().goes_on()
    }

    /// Runs the next round, shorter once it was asked to `stop`, or if little time is left, and writes the report.
    ///
    /// # Errors
    /// If clients find no server any more, or the report cannot be written.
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

    /// Stops the nodes, if they are ours.
    pub async fn end(self) -> Report {
        if let Some(cluster) = &self.target.cluster {
            cluster.stop().await;
        }
        self.report
    }

    /// Starts the nodes and waits until they are well. A torture that was ended by force may have forgotten
    /// who belongs to the group by then: the group knows.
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

/// A number that no other round has, in this torture or an earlier one of the same cluster.
fn moment() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.unwrap_or_default().as_millis() as u64
}
