//! The run of one seed: faults and changes of the members, and then recovery.
//!
//! In most mixes only the script crashes hosts, and only if each shard keeps an up-to-date copy.
//! Safe mode must then lose nothing. In a mix with random crashes it must announce each loss.

use std::time::Duration;

use synod_engine::{NodeId, SmallMap, Without};
use synod_redis_core::PlannerConfig;
use synod_sim::{Chance, Mix, Odds, Often, Plan, Rng, Run, Span, Transport, Verdict};

use crate::clients::Promise;
use crate::cluster::{Cluster, Setup};
use crate::machine::LOG;

/// The mixes of faults that the cache survives.
pub const MIXES: &[Mix] = &[Mix::CALM, ROUGH, DRIFTING, LOSSY, CRASHY];

/// The transports that the cache works over. Replication needs ordered links.
pub const TRANSPORTS: &[Transport] = &[Transport::Sessions];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "failover",
    "handover",
    "all copies lost",
    "no copy in sync",
    "full copy",
    "partial resynchronisation",
    "replica emptied for a full copy",
    "slots moved",
    "host crashed",
    "host drained",
    "dead host removed",
    "write lost outside safe mode",
];

const ROUGH: Mix =
    Mix { name: "rough", crash: Often::NEVER, failing_sync: Odds::NEVER, ..Mix::DEFAULT };

/// The default lease allows one clock to run 17 % faster than another.
const DRIFTING: Mix = Mix { name: "drifting", drift_ppm: 70_000, ..ROUGH };

const LOSSY: Mix = Mix { crash: Often::NEVER, failing_sync: Odds::NEVER, ..Mix::LOSSY };

const CRASHY: Mix =
    Mix { crash: Often { gap: Span::millis(1_000, 6_000), ..Mix::CRASHY.crash }, ..Mix::CRASHY };

/// Time in which the cache must be fully in service after the faults have stopped.
const RECOVERY: Duration = Duration::from_secs(90);

/// Runs the plan's seed without the given rules. Faults last one millisecond for each of
/// `plan.max_events`.
pub fn run(plan: Plan, rules: Without) -> Run {
    let mut random = Rng::new(match &plan.chance {
        Chance::Replayed(decisions) => decisions.seed,
        Chance::Drawn | Chance::Recorded => plan.seed,
    });
    let is_safe = random.chance(750_000);
    let has_random_crashes = plan.mix.crash.runs_ppm > 0 || plan.mix.failing_sync.runs_ppm > 0;
    // Without faults, handovers and moves must lose nothing in either mode.
    let has_faults = is_safe || plan.mix != Mix::CALM;
    let mut planner = PlannerConfig::default();
    planner.replace_after_ms = random.between(2_000, 10_000);
    let setup = Setup {
        hosts: [1, 2, 3, 3, 3, 3, 3, 3, 4, 5][random.below(10) as usize],
        spares: 1,
        is_safe,
        promise: match (is_safe, has_random_crashes) {
            (true, true) => Promise::UnlessAnnounced,
            (false, _) if has_faults => Promise::Locks,
            _ => Promise::Always,
        },
        planner,
    };
    let length = Duration::from_millis(plan.max_events).min(plan.max_time);
    let mut script = Script {
        cluster: Cluster::new(plan, setup, rules),
        random,
        has_faults,
        has_random_crashes,
        spare: Some(NodeId(setup.hosts + 1)),
        restart_at: SmallMap::new(),
        heal_at: None,
    };
    let result = Verdict::guard(|| script.run(length));
    let mut run = script.cluster.sim.made();
    if let Err(panicked) = result {
        run.report.verdict = panicked;
    }
    if let Some(decisions) = &mut run.decisions {
        decisions.ended = run.report.verdict.name();
    }
    run
}

/// The faults that depend on the cluster's state, and the operator.
struct Script {
    cluster: Cluster,
    random: Rng,
    has_faults: bool,
    has_random_crashes: bool,
    spare: Option<NodeId>,
    restart_at: SmallMap<NodeId, Duration>,
    heal_at: Option<Duration>,
}

impl Script {
    fn run(&mut self, length: Duration) {
        while self.cluster.sim.now() < length && self.cluster.sim.verdict().is_sound() {
            self.cluster.step();
            self.finish_actions();
            let holders = Vec::from_iter(self.cluster.members.holders.iter().copied());
            let host = holders[self.random.below(holders.len() as u64) as usize];
            if self.has_faults && self.random.chance(100_000) {
                self.inject_fault(host);
            }
            if self.random.chance(30_000) {
                self.change_members(host);
            }
        }
        self.cluster.members.restarting.clear();
        self.cluster.sim.calm();
        let missing = self.cluster.settle(RECOVERY);
        if let Some(missing) = missing.filter(|_| self.cluster.sim.verdict().is_sound()) {
            self.cluster.sim.stuck(missing);
        }
    }

    fn finish_actions(&mut self) {
        let (now, cluster) = (self.cluster.sim.now(), &mut self.cluster);
        for (node, _) in self.restart_at.iter().filter(|(_, at)| **at <= now) {
            cluster.members.restarting.remove(node);
            cluster.sim.restart(*node);
        }
        self.restart_at.retain(|_, at| *at > now);
        if self.heal_at.take_if(|at| *at <= now).is_some() {
            cluster.sim.heal();
        }
        let drained =
            cluster.members.draining.iter().copied().find(|host| cluster.is_drained(*host));
        if let Some(host) = drained {
            cluster.members.draining.remove(&host);
            cluster.sim.reached("host drained");
        }
    }

    fn inject_fault(&mut self, host: NodeId) {
        let length = self.random.duration(Duration::ZERO, Duration::from_secs(5));
        let end = self.cluster.sim.now() + length;
        let may_crash = self.cluster.survives_crash_of(host);
        let sim = &mut self.cluster.sim;
        let others = Vec::from_iter(sim.nodes().iter().copied().filter(|node| *node != host));
        match self.random.below(10) {
            0..=3 if may_crash => {
                sim.crash(host);
                sim.reached("host crashed");
                self.restart_at.insert(host, end);
            }
            4 => sim.pause(host, length),
            5 => {
                sim.crash(LOG);
                self.restart_at.insert(LOG, end);
            }
            kind @ 6..=9 if self.heal_at.is_none() => {
                match kind {
                    6 => sim.isolate(&[host]),
                    7 => sim.silence(&[host]),
                    8 => sim.silence(&others),
                    _ => sim.star(host),
                }
                self.heal_at = Some(end);
            }
            _ => {}
        }
    }

    fn change_members(&mut self, host: NodeId) {
        let Cluster { sim, members } = &self.cluster;
        let (now, is_down) = (sim.now(), sim.engine(host).is_none());
        let is_settled = members.draining.is_empty()
            && self.cluster.map().is_some_and(|map| map.hosts.keys().eq(&members.holders));
        let Cluster { sim, members } = &mut self.cluster;
        if is_down && is_settled && members.holders.len() > 2 && !self.has_random_crashes {
            members.holders.remove(&host);
            sim.reached("dead host removed");
            return;
        }
        match self.random.below(3) {
            0 => members.holders.extend(self.spare.take()),
            1 if is_settled && members.holders.len() > 1 => {
                members.holders.remove(&host);
                members.draining.insert(host);
            }
            _ => {
                members.restarting.insert(host);
                self.restart_at.entry(host).or_insert(now + Duration::from_secs(3));
            }
        }
    }
}
