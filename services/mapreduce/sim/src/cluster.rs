//! Simulation of a cluster: the production state machine, duties and workers, on Raft.
//!
//! The plan's mix breaks the nodes, their disks and the network. `machines` adds workers that die
//! or are cut off, fetches that fail, and tasks that fail or are slow. Then all faults stop, and
//! every job must finish with each input record in its result once.

pub(crate) mod lab;
mod leader;
mod machines;
mod steps;

use std::time::Duration;

use synod_consensus::{Options, Scripted};
use synod_engine::{NodeId, Random, Sound, Unchecked, Without};
use synod_mapreduce_core::cluster::{Jobs, Stage};
pub use synod_mapreduce_core::rules::{MEANINGS, RULES};
use synod_raft::Raft;
use synod_sim::replicated::{Fronted, Replicated};
use synod_sim::{Chance, Mix, Plan, Run, Sim, Transport};

use leader::{CheckedDuty, Server};
use machines::Machines;

/// The mixes of faults that jobs survive.
pub const MIXES: &[Mix] = &[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS];

pub const TRANSPORTS: &[Transport] = &[Transport::Sessions];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "a job ran under a second leader",
    "a worker died",
    "a worker was cut off",
    "a fetch failed",
    "a worker had no room",
    "a failed job was resumed",
    "a segment was fetched before its reduce began",
    "a finished map ran again",
    "an attempt was stopped",
    "a result was published",
    "a folder was removed",
    "partition",
];

/// A run has up to 30 s of faults for each this many events of the plan.
const EVENTS_PER_UNIT: u64 = 20_000;

type Node = Fronted<Jobs, CheckedDuty, Server>;
type Cluster = Sim<Raft, Node, Unchecked, Machines>;

/// Runs the plan's seed without the given rules.
pub fn run(mut plan: Plan, rules: Without) -> Run {
    // The seed chooses the jobs and the workers. All later draws are the simulator's.
    let mut random = Random::new(match &plan.chance {
        Chance::Replayed(decisions) => decisions.seed,
        Chance::Drawn | Chance::Recorded => plan.seed,
    });
    let units = (plan.max_events / EVENTS_PER_UNIT).clamp(1, 100);
    let fault_time = random.duration(Duration::ZERO, Duration::from_secs(30 * units));
    plan.max_time = plan.max_time.min(fault_time);
    let founders = [1, 2, 3].map(NodeId);
    let options = Options::from([("snapshot_every".into(), random.between(10, 100))]);
    let config = |node| {
        (node, Raft::founded(node, &founders, &options, Sound).expect("the options are valid"))
    };
    let machines = Machines::new(&mut random, units, rules);
    let app = Replicated::new(Jobs::with_rules(rules));
    let mut cluster = Cluster::new(plan, founders.map(config), app, Unchecked, machines);
    cluster.run_events();
    cluster.workload_mut().is_calm = true;
    cluster.recover(Duration::from_secs(300 * units), |cluster| {
        let ended = |jobs: &Jobs| jobs.count(Stage::Done) + jobs.count(Stage::Cancelled);
        let is_over = states(cluster).any(|jobs| ended(jobs) == cluster.workload().jobs());
        (!is_over).then(|| "not all jobs have finished".to_owned())
    });
    let newest = states(&cluster).min_by_key(|jobs| jobs.count(Stage::Running)).cloned();
    cluster.workload_mut().state = newest;
    cluster.check_history();
    cluster.made()
}

fn states(cluster: &Cluster) -> impl Iterator<Item = &Jobs> {
    cluster.nodes().iter().filter_map(|node| Some(cluster.app(*node)?.replica().state()))
}
