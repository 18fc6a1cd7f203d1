//! The run of one seed: a coordinator and one to six workers run a job under faults. Then the
//! faults stop, and the job must finish with each input record in its output once.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{NodeId, Random, Without};
use synod_mapreduce_core::invariants::Safety;
use synod_mapreduce_core::{Config, End, Node, Storage, Tasks};
use synod_sim::{Chance, Mix, Plan, Run, Sim, Transport};

use crate::checker::Checker;
use crate::machine::{Job, Machine};

/// Number of rules that apply on one machine. Those of a cluster follow them.
const LOCAL_RULES: usize = 4;

pub const RULES: &[&str] = synod_mapreduce_core::rules::RULES.split_at(LOCAL_RULES).0;

pub const MEANINGS: &[&str] = synod_mapreduce_core::rules::MEANINGS.split_at(LOCAL_RULES).0;

/// The mixes of faults that a job survives.
pub const MIXES: &[Mix] = &[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS, Mix::CALM];

/// The transports that a job works over.
pub const TRANSPORTS: &[Transport] = &[Transport::Sessions, Transport::Datagrams];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "coordinator restarted",
    "map output lost",
    "task failed",
    "job finished",
    "duplicate attempt dropped",
    "crash between write and sync",
    "partition",
];

pub(crate) const COORDINATOR: NodeId = NodeId(1);
/// A job has up to 12 maps and 40 s of faults for each this many events of the plan.
const EVENTS_PER_UNIT: u64 = 20_000;
/// Maximum number of such units. Every reduce reads every map, so larger jobs only cost time.
const MAX_UNITS: u64 = 100;

type Cluster = Sim<Node, Machine, Safety, Checker>;

/// Runs the plan's seed without the given rules. Faults stop after `plan.max_events` events, or at
/// a time that the seed chooses, so that recovery begins in every phase of a job.
pub fn run(mut plan: Plan, rules: Without) -> Run {
    // The seed chooses the job and the cluster. All later draws are the simulator's.
    let mut random = Random::new(match &plan.chance {
        Chance::Replayed(decisions) => decisions.seed,
        Chance::Drawn | Chance::Recorded => plan.seed,
    });
    let units = (plan.max_events / EVENTS_PER_UNIT).clamp(1, MAX_UNITS);
    let fault_time = random.duration(Duration::ZERO, Duration::from_secs(40 * units));
    plan.max_time = plan.max_time.min(fault_time);
    let reduces = random.between(1, 5) as u32;
    let storage = [Storage::Shared, Storage::Own][random.below(2) as usize];
    let job = Job {
        fail_ppm: random.between(0, 100_000) as u32,
        slow_ppm: random.between(0, 200_000) as u32,
        ..Job::new(reduces, storage)
    };
    let maps = random.between(0, 12 * units);
    let sizes = (0..maps).map(|_| random.between(1, 1_000));
    let config = Config {
        storage: job.storage,
        silence_ms: 3_000,
        // Injected failures must not end the job.
        max_failures: 1_000,
        max_deaths: 1_000,
        rules,
        ..Config::new(COORDINATOR, COORDINATOR, sizes, job.reduces)
    };
    let nodes = (1..=random.between(2, 7)).map(NodeId);
    let engines = nodes.map(|node| (node, Config { node, ..config.clone() }));
    let job = Rc::new(RefCell::new(job));
    let checker = Checker { job: job.clone(), tasks: None };
    let mut cluster = Cluster::new(plan, engines, job, Safety::default(), checker);
    cluster.run_events();
    cluster.recover(Duration::from_secs(600 * units), |cluster| {
        let end = tasks(cluster).and_then(Tasks::end);
        (end != Some(&End::Done)).then(|| format!("the job did not finish; its end is {end:?}"))
    });
    cluster.workload_mut().tasks = tasks(&cluster).cloned();
    cluster.check_history();
    cluster.made()
}

fn tasks(cluster: &Cluster) -> Option<&Tasks> {
    cluster.engine(COORDINATOR).and_then(Node::tasks)
}
