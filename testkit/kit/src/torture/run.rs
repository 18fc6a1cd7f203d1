//! Runs the rounds of a torture and writes the report after each.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use synod_engines::EngineName;
use synod_harness::workload::Server;
use synod_io::clock;
use synod_io::process::Signal;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::torture::alarms;
use crate::torture::cluster::{Cluster, cannot_use};
use crate::torture::error::{Error, Result};
use crate::torture::load::LoadConfig;
use crate::torture::nemesis::Kind;
use crate::torture::program::Program;
use crate::torture::report::Report;
use crate::torture::round::{Outcome, Round};
use crate::torture::service::Service;
use crate::torture::subject::{Driver, Pending, Subject};
use crate::torture::target::{POLL_INTERVAL, Target};
use crate::torture::timeline::Timeline;
use crate::torture::together::BITS;
use crate::torture::verdict::Verdict;

/// Time limit for the cluster to become healthy before the first round.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct Plan {
    /// The directory for the nodes' data and the report.
    pub dir: PathBuf,
    /// The program version, for the report.
    pub version: String,
    /// The program under test, if it is not the one that runs the torture.
    pub program: Option<PathBuf>,
    /// Whether to resume the run in `dir`.
    pub resume: bool,
    /// The service under test. A resumed run must name its original service.
    pub service: &'static Subject,
    /// The values of the service's own [flags](Subject::flags) that were given, by name.
    pub flags: BTreeMap<&'static str, u64>,
    /// The replicated log that the started nodes use.
    pub engine: EngineName,
    /// Number of founding members to start.
    pub nodes: u64,
    /// Servers of an external cluster to use instead of starting nodes.
    pub attached: Vec<Server>,
    /// The kinds of faults to inject.
    pub kinds: Vec<Kind>,
    /// The greeds to inject, as services, resources or `SERVICE:RESOURCE`. Empty for all.
    pub greeds: Vec<String>,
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

/// A round that lacks only its service.
pub struct NextRound<'a> {
    /// A name for the round's data. It is unique across runs on one external cluster.
    pub name: String,
    /// Number of keys or files that the clients use at a time.
    pub keys: u64,
    pub seed: u64,
    pub target: &'a Arc<Target>,
    pub(super) program: &'a Program,
    pub(super) round: Round<'a>,
    pub(super) stop: watch::Receiver<u32>,
}

impl NextRound<'_> {
    /// The program in the run's subdirectory `name`, which is emptied or created.
    pub fn new_dir(&self, name: &str) -> Result<Program> {
        Ok(self.program.in_new_dir(name).map_err(cannot_use(&self.program.dir))?)
    }

    /// Runs the round with the workload, faults and checks of `service`.
    pub fn run<S: Service>(&self, service: S) -> Pending<'_, Result<Outcome>> {
        Box::pin(self.round.run(service, self.target, self.stop.clone()))
    }
}

/// A torture run in progress.
pub struct Torture {
    plan: Plan,
    program: Program,
    report: Report,
    target: Arc<Target>,
    driver: Box<dyn Driver>,
}

impl Torture {
    /// Creates or reopens the cluster, starts the nodes, and waits until they are healthy.
    /// Fails if the service does not support the plan, setup fails, or the cluster is not healthy within
    /// a minute. No fault has been injected then.
    pub async fn begin(plan: Plan) -> Result<Self> {
        let mut report = if plan.resume { Report::read(&plan.dir)? } else { Report::new(&plan) };
        let mut driver = (plan.service.driver)();
        driver.check_plan(&plan, &mut report)?;
        check_support(&plan, &report)?;
        driver.check_program(&executable(&plan)?).await?;

        let program = prepare_dir(&plan)?;
        let has_cluster = plan.attached.is_empty() && plan.service.runs_on_nodes;
        let (cluster, no_disks) = match (has_cluster, plan.resume) {
            (false, _) => (None, None),
            (true, true) => (Some(Cluster::open(&program)?), None),
            (true, false) => {
                let wants_disks = plan.kinds.iter().any(|kind| kind.needs_disks());
                let made = Cluster::make(&program, &plan, &*driver, wants_disks)?;
                (Some(made.0), made.1)
            }
        };
        choose_faults(&plan, &mut report, cluster.as_ref(), no_disks);
        let file_kinds = driver.file_kinds();
        if let Some(cluster) = &cluster {
            driver.prepare(&plan, &program, cluster)?;
        }

        let timeline = Timeline::resume(report.record.clone(), report.elapsed());
        let mut target = match cluster {
            Some(cluster) => Target::local(cluster, report.members.clone(), timeline),
            None => Target::external(plan.attached.clone(), timeline),
        };
        target.file_kinds = file_kinds;
        let torture = Self { plan, program, report, target: Arc::new(target), driver };
        if torture.plan.service.runs_on_nodes {
            torture.start().await?;
        }
        torture.driver.begin(&torture.plan, &torture.target).await?;
        Ok(torture)
    }

    pub fn timeline(&self) -> &Timeline {
        &self.target.timeline
    }

    /// The report of the rounds so far.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Whether another round should run: time or bits remain, and no round has failed.
    pub fn has_next_round(&self) -> bool {
        let has_work = match self.plan.flags.get(BITS.name) {
            // A run that flips no bit at all is undecided, and would never end.
            Some(bits) => {
                self.target.timeline.flipped_bits() < *bits
                    && self.report.rounds.len() < *bits as usize
            }
            None => self.report.elapsed() < self.plan.time,
        };
        has_work && self.report.verdict().allows_next_round()
    }

    /// Runs the next round and writes the report. The round is shortened by a `stop` request or if
    /// little time remains.
    /// Fails if the clients cannot reach any server, or the report cannot be written.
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
            barrier: None,
        };
        let name = format!("torture-{:x}-{number}", clock::now_ms());
        let (target, program) = (&self.target, &self.program);
        let next = NextRound { name, keys, seed, target, program, round, stop };
        let outcome = self.driver.round(&next).await?;

        self.report.rounds.push(outcome);
        self.report.record = self.target.timeline.record();
        self.report.elapsed_ms = self.target.timeline.now().as_millis() as u64;
        self.report.members = self.target.nodes.members();
        self.check_logs();
        self.report.write(&self.plan.dir).map_err(|error| {
            let what =
                format!("the report cannot be written to {}: {error}", self.plan.dir.display());
            Error::Untold(what)
        })?;
        Ok(&self.report.rounds[number as usize - 1])
    }

    /// Stops the nodes that this run started, and returns the report.
    pub async fn end(mut self) -> Report {
        self.driver.end().await;
        if let Some(cluster) = &self.target.cluster {
            cluster.stop().await;
        }

        // A node can also panic while it stops. The caller prints the verdict in any case.
        self.check_logs();
        if !self.report.rounds.is_empty() {
            self.report.write(&self.plan.dir).ok();
        }
        self.report
    }

    /// Corrects the verdict of the last round by what the nodes have logged.
    fn check_logs(&mut self) {
        let flips = self.report.record.flips();
        let is_unnoticed =
            !flips.is_empty() && flips.values().all(|flips| flips.faults_reported == 0);
        let Some(Outcome { verdict, .. }) = self.report.rounds.last_mut() else { return };
        let alarm = self.target.cluster.as_ref().and_then(|cluster| alarms::find(cluster.dir()));
        match (&*verdict, alarm) {
            // An alarm explains the other failures, but excuses no violation.
            (Verdict::Violation(_), _) => {}
            (_, Some(alarm)) => *verdict = alarm,
            (Verdict::Ok, None) if is_unnoticed => {
                let why = "no node has reported a flipped bit, so the run proves too little";
                *verdict = Verdict::Undecided(why.into());
            }
            (_, None) => {}
        }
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
            unmet = "no node leads".into();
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
            // A new cluster refuses most services' commands until it has raised its level.
            self.target.wait_for_feature_level(&mut unmet).await;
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

/// Prepares the cluster for the plan's faults. Records which of them are possible, and why the others are not.
fn choose_faults(
    plan: &Plan,
    report: &mut Report,
    cluster: Option<&Cluster>,
    no_disks: Option<String>,
) {
    let Some(cluster) = cluster else {
        let is_impossible = |kind: Kind| !plan.attached.is_empty() && kind.needs_processes();
        return report.choose(&plan.kinds, |kind| {
            is_impossible(kind).then(|| "the cluster is external".into())
        });
    };
    let no_disks = no_disks.unwrap_or_else(|| "the nodes have no disks of their own".into());
    let needs_library = plan.kinds.iter().any(|kind| kind.needs_library());
    let no_library = needs_library.then(|| cluster.preload().err().map(String::from));
    let node_count = report.nodes;
    report.choose(&plan.kinds, |kind| match kind {
        _ if kind.needs_disks() && !cluster.has_disks() => Some(no_disks.clone()),
        _ if kind.needs_library() => no_library.clone().flatten(),
        Kind::Power => cluster.try_power_cuts().err().map(String::from),
        Kind::Bitflip if node_count < 3 => {
            Some("a damaged node needs a majority without it".into())
        }
        _ => None,
    });
}

/// Refuses a plan that its service does not support.
fn check_support(plan: &Plan, report: &Report) -> Result<()> {
    let Subject { name, faults, flags, can_attach, .. } = *plan.service;
    let is_foreign = |given: &&str| flags.iter().all(|flag| flag.name != *given);
    let refusal = if report.service != name {
        format!("the run in {} is of {}, not of {name}", plan.dir.display(), report.service)
    } else if let Some(flag) = plan.flags.keys().copied().find(is_foreign) {
        format!("torture {name} does not support --{flag}")
    } else if let Some(kind) = plan.kinds.iter().find(|kind| !faults.contains(kind)) {
        let supported: Vec<&str> = faults.iter().map(|kind| kind.name()).collect();
        format!("torture {name} has no fault `{kind}`; its faults are {}", supported.join(", "))
    } else if !plan.attached.is_empty() && !can_attach {
        format!("torture {name} does not support --attach")
    } else {
        return Ok(());
    };
    Err(Error::usage(refusal))
}

/// The absolute path of the program under test.
fn executable(plan: &Plan) -> Result<PathBuf> {
    if let Some(program) = &plan.program {
        return Ok(program.canonicalize().map_err(cannot_use(program))?);
    }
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
    Ok(Program { executable: executable(plan)?, dir: dir.canonicalize().map_err(&cannot)? })
}
