//! `synod torture all`: the workloads of all [tenants](super::tenant) run on one cluster, while one
//! after the other is greedy, or while the disks fail.
//!
//! | part | purpose |
//! |---|---|
//! | `schedule` | the order of the greeds |
//! | `fault` | one greed from its start to its verdict |
//! | `disks` | one disk fault, and the data that must outlast all of them |
//! | `greedy`, `bystanders` | the clients of the greedy service, and of the others |
//! | `caller` | timeouts and retries for both |
//! | `symptoms` | exits and elections of the nodes |

mod bystanders;
mod caller;
mod disks;
mod fault;
mod greedy;
mod schedule;
mod symptoms;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rustix::process::{Resource::Nofile, Rlimit, getrlimit, setrlimit};
use synod_cluster::config::{Node, Services};
use synod_engine::Random;
use synod_engines::EngineName;
use tokio::sync::{Barrier, watch};
use tokio::time::Instant;

use super::confinement::OPEN_FILES;
use super::round::Round;
use super::tenant::{Endpoint, Tenant};
use super::{
    Cluster, Driver, Error, FileKind, Flag, Kind, NextRound, Outcome, Pending, Plan, Program,
    Report, Result, START_TIMEOUT, Subject, Target, Verdict,
};
use schedule::Schedule;

const GREED_SECONDS: Flag = Flag {
    name: "greed-seconds",
    help: "For all: time after which a greed that has not met its limit ends [default: 40]",
    range: 1..=3_600,
    default_faults: None,
};

const ELECTION_TIMEOUT_MS: Flag = Flag {
    name: "election-timeout-ms",
    help: "For all: a longer election timeout, for a busy machine. Leases, sessions and writes get \
           8 times as long, and at least 10 s",
    range: 300..=5_000,
    default_faults: None,
};

pub(super) const BITS: Flag = Flag {
    name: "bits",
    help: "For all: end the run once this many bits have flipped, in place of --duration. The fault is then \
           bitflip, unless --faults names more",
    range: 1..=1_000_000,
    default_faults: Some(&[Kind::Bitflip]),
};

/// The usual lifetime of a bystander's lease or session, and the longest pause in its writes.
const MIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The driver of `synod torture all`.
pub struct Together {
    subjects: Vec<&'static Subject>,
    /// Known once the plan is checked.
    election_timeout_ms: OnceLock<u64>,
    /// The drivers of `subjects`, until `prepare` moves them into `run`.
    drivers: Vec<Box<dyn Driver>>,
    run: Option<Arc<Run>>,
}

/// A tenant with its name.
type Named = (&'static str, &'static Tenant);

/// The state that all rounds share.
struct Run {
    tenants: Vec<Named>,
    drivers: Vec<Box<dyn Driver>>,
    endpoints: Vec<Endpoint>,
    schedule: Schedule,
    greed_time: Duration,
    recovery_time: Duration,
    /// Whether the fault is greed. Otherwise the faults are those of disks.
    is_greedy: bool,
    /// The number of flipped bits at which the run ends.
    bits: Option<u64>,
}

impl Together {
    /// The subject. Its `driver` must call [`Together::new`].
    pub const fn subject(driver: fn() -> Box<dyn Driver>) -> Subject {
        Subject {
            can_attach: false,
            faults: &[Kind::Greed, Kind::Bitflip, Kind::Hang, Kind::Errors, Kind::Power],
            clients: 3,
            rate: Some(30),
            flags: &[GREED_SECONDS, ELECTION_TIMEOUT_MS, BITS],
            ..Subject::new(
                "all",
                "Several services on one cluster, while one is greedy or disks fail",
                driver,
            )
        }
    }

    /// Combines those of `subjects` that are tenants.
    pub fn new(mut subjects: Vec<&'static Subject>) -> Self {
        subjects.retain(|subject| subject.tenant.is_some());
        let drivers = subjects.iter().map(|subject| (subject.driver)()).collect();
        Self { subjects, election_timeout_ms: Default::default(), drivers, run: None }
    }

    fn tenants(&self) -> Vec<Named> {
        self.subjects.iter().filter_map(|subject| Some((subject.name, subject.tenant?))).collect()
    }

    fn run(&self) -> Arc<Run> {
        self.run.clone().expect("the cluster is local, so the run was prepared")
    }
}

impl Driver for Together {
    fn check_plan(&self, plan: &Plan, _: &mut Report) -> Result<()> {
        let is_greedy = plan.kinds.contains(&Kind::Greed);
        let has_greed_flags =
            !plan.greeds.is_empty() || plan.flags.contains_key(GREED_SECONDS.name);
        let refusals = [
            (plan.resume, "torture all cannot be resumed"),
            (
                is_greedy && plan.kinds.iter().any(|kind| *kind != Kind::Greed),
                "the fault `greed` works with no other, because its disks end with the nodes",
            ),
            (has_greed_flags && !is_greedy, "--greeds and --greed-seconds need the fault `greed`"),
            (
                plan.flags.contains_key(BITS.name)
                    && !(plan.kinds.contains(&Kind::Bitflip) && plan.nodes >= 3),
                "--bits needs the fault `bitflip`, and at least 3 nodes",
            ),
        ];
        if let Some((_, what)) = refusals.into_iter().find(|(applies, _)| *applies) {
            return Err(Error::usage(what.into()));
        }
        Schedule::new(&self.tenants(), &plan.greeds, plan.seed)?;
        if let Some(timeout_ms) = plan.flags.get(ELECTION_TIMEOUT_MS.name) {
            self.election_timeout_ms.get_or_init(|| *timeout_ms);
        }

        if !is_greedy {
            return Ok(());
        }

        // The nodes must run out of descriptors before this process does.
        let needed = (plan.nodes + 1) * OPEN_FILES;
        let limit = Rlimit { current: Some(needed), ..getrlimit(Nofile) };
        setrlimit(Nofile, limit).map_err(|_| {
            Error::usage(format!("torture all needs {needed} open files; raise `ulimit -Hn`"))
        })
    }

    fn configure(&self, node: &mut Node) {
        // "all" itself is no service.
        let names = Vec::from_iter(self.subjects.iter().map(|subject| subject.name.to_owned()));
        node.services = Services::default().with(&names);
        self.drivers.iter().for_each(|driver| driver.configure(node));

        let Some(&timeout_ms) = self.election_timeout_ms.get() else { return };
        if node.engine == EngineName::Zab {
            node.log.sync_limit_ms = Some(timeout_ms);
            node.log.init_limit_ms = Some(2 * timeout_ms);
        } else {
            node.log.election_timeout_min_ms = Some(timeout_ms);
            node.log.election_timeout_max_ms = Some(timeout_ms * 3 / 2);
        }
    }

    fn file_kinds(&self) -> Vec<&'static FileKind> {
        self.drivers.iter().flat_map(|driver| driver.file_kinds()).collect()
    }

    fn prepare(&mut self, plan: &Plan, program: &Program, cluster: &Cluster) -> Result<()> {
        let mut drivers = std::mem::take(&mut self.drivers);
        drivers.iter_mut().try_for_each(|driver| driver.prepare(plan, program, cluster))?;

        let election_timeout = Duration::from_millis(*self.election_timeout_ms.get().unwrap_or(&0));
        let timeout = MIN_TIMEOUT.max(8 * election_timeout);
        let is_greedy = plan.kinds.contains(&Kind::Greed);
        let mut endpoints = Vec::new();
        for id in 1..=plan.nodes {
            if is_greedy {
                cluster.confine(id)?;
            }
            endpoints.push(Endpoint { node: Node::read(&cluster.file(id))?, timeout });
        }

        self.run = Some(Arc::new(Run {
            tenants: self.tenants(),
            drivers,
            endpoints,
            schedule: Schedule::new(&self.tenants(), &plan.greeds, plan.seed)?,
            greed_time: Duration::from_secs(*plan.flags.get(GREED_SECONDS.name).unwrap_or(&40)),
            recovery_time: plan.bound,
            is_greedy,
            bits: plan.flags.get(BITS.name).copied(),
        }));
        Ok(())
    }

    fn begin<'a>(&'a self, plan: &'a Plan, target: &'a Target) -> Pending<'a, Result<()>> {
        Box::pin(async move {
            let run = self.run();
            for driver in &run.drivers {
                driver.begin(plan, target).await?;
            }
            let not_well = |failure: Verdict| {
                Error::NotWell(format!("{}; no fault was injected", failure.details()))
            };
            bystanders::write_everywhere(&run.tenants, &run.endpoints, START_TIMEOUT)
                .await
                .map_err(not_well)?;
            if !run.is_greedy {
                disks::write_ballast(&run).await.map_err(not_well)?;
            }
            Ok(())
        })
    }

    fn round<'a>(&self, next: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>> {
        let run = self.run();
        Box::pin(async move { run.round(next).await })
    }

    fn end(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            for driver in &self.run().drivers {
                driver.end().await;
            }
        })
    }
}

impl Run {
    async fn round(&self, next: &NextRound<'_>) -> Result<Outcome> {
        let cluster = next.target.cluster();
        let from_ms = next.target.timeline.now().as_millis() as u64;
        let mut total = Outcome {
            number: next.round.number,
            from_ms,
            calm_ms: from_ms,
            recovery_ms: 0,
            operations: 0,
            unknown: 0,
            verdict: Verdict::Ok,
        };

        let barrier = Barrier::new(self.tenants.len() + 1);
        let failure = tokio::select! {
            ended = self.run_workloads(next, &barrier, &mut total) => ended.map(|()| None)?,
            Err(failure) = self.inject_faults(next, &barrier) => Some(failure),
            failure = symptoms::wait_for_exit(cluster) => Some(failure),
        };

        // A crash explains the other failures, but excuses no violation.
        if let Some(failure) = cluster.unexpected_exit().map(Verdict::Died).or(failure)
            && !matches!(total.verdict, Verdict::Violation(_))
        {
            total.verdict = failure;
        }
        if !self.is_greedy
            && total.verdict.allows_next_round()
            && let Err(failure) = disks::verify_ballast(self).await
        {
            total.verdict = failure;
        }
        Ok(total)
    }

    /// Runs the usual round of each service, until all have ended or one has failed.
    async fn run_workloads(
        &self,
        next: &NextRound<'_>,
        barrier: &Barrier,
        total: &mut Outcome,
    ) -> Result<()> {
        let rounds = self.tenants.iter().zip(&self.drivers).map(|((name, _), driver)| async move {
            let kept = next.round.kept.with_extension(format!("{name}.jsonl"));
            let round = Round {
                config: next.round.config.clone(),
                kinds: &[],
                time: Duration::ZERO,
                kept: &kept,
                barrier: Some(barrier),
                ..next.round
            };
            // Only `inject_faults` reacts to an interruption, because the final checks need calm.
            let (_sender, stop) = watch::channel(0);
            let own = NextRound { name: next.name.clone(), round, stop, ..*next };
            (*name, driver.round(&own).await)
        });

        let mut rounds = FuturesUnordered::from_iter(rounds);
        while total.verdict.allows_next_round()
            && let Some((name, outcome)) = rounds.next().await
        {
            add_outcome(total, name, outcome?);
        }
        Ok(())
    }

    /// Injects at least one fault, and further ones until the round's time is over.
    async fn inject_faults(
        &self,
        next: &NextRound<'_>,
        barrier: &Barrier,
    ) -> std::result::Result<(), Verdict> {
        barrier.wait().await;
        let deadline = Instant::now() + next.round.time;
        let timeline = &next.target.timeline;
        let mut random = Random::new(next.seed);

        // The kinds take turns, also across rounds.
        while let Some(&kind) = next.round.kinds.iter().min_by_key(|kind| timeline.count(**kind)) {
            match kind {
                Kind::Greed => fault::inject(self, self.schedule.next(), next.target).await?,
                _ => disks::inject(self, kind, next.target, &mut random).await?,
            }
            let has_all_bits = self.bits.is_some_and(|bits| timeline.flipped_bits() >= bits);
            if has_all_bits || Instant::now() >= deadline || *next.stop.borrow() > 0 {
                break;
            }
        }
        barrier.wait().await;
        Ok(())
    }
}

/// Adds the outcome of one service to that of the whole round.
fn add_outcome(total: &mut Outcome, service: &str, own: Outcome) {
    total.calm_ms = total.calm_ms.max(own.calm_ms);
    total.recovery_ms = total.recovery_ms.max(own.recovery_ms);
    total.operations += own.operations;
    total.unknown += own.unknown;
    if own.verdict != Verdict::Ok {
        total.verdict = own.verdict.about(service);
    }
}
