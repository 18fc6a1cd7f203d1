//! The run of one seed: three masters, three to five chunk servers, five clients and an operator.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use synod_consensus::{Options, Scripted};
use synod_engine::{NodeId, Random, Sound, Unchecked, Without};
use synod_error::ErrorMessage;
use synod_fs_namespace::{Namespace, Policy};
use synod_raft::Raft;
use synod_sim::replicated::Replicated;
use synod_sim::{Mix, Plan, Run, Sim, Transport};

use crate::master::{MASTERS, Master, MasterNode};
use crate::world::Environment;

/// The mixes of faults that the file system survives. Its safety does not depend on clocks.
pub const MIXES: &[Mix] = &[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::BAD_CLOCKS];

/// The transports between the masters. Chunk servers are always reached through connections.
pub const TRANSPORTS: &[Transport] = &[Transport::Sessions, Transport::Datagrams];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "write acknowledged",
    "write found done by the master",
    "write left in doubt",
    "write failed without effect",
    "writes share a round",
    "bytes forwarded along a chain",
    "chunk padded",
    "snapshot read",
    "chunk read block by block",
    "chunk located again",
    "chunk copied on write",
    "replica replaced during a write",
    "replica repaired",
    "mutation fenced",
    "power lost during a write",
    "stale replica refused",
    "damaged replica refused",
    "damage found by the scrub",
    "garbage collected",
    "snapshot installed",
    "chunk moved with its stamp",
    "replicas offered",
    "drain begun",
    "drain cancelled",
    "planned restart",
    "upgraded",
    "extended",
    "file truncated",
    "logged chunk read",
    "report accepted",
    "composite chunk read",
    "files packed",
    "pack dissolved",
    "parts joined",
    "object undeleted",
    "object copied",
    "condition failed",
    "staged contents committed",
    "spare refused",
    "chunk restored from the journal",
    "journal full",
    "lock granted under a delegation",
    "delegation recalled",
    "change made under a lock",
    "change stopped by the mount's fence",
    "change of an ended session refused",
];

/// Time after the last fault within which all damage must be repaired.
const RECOVERY_TIME: Duration = Duration::from_secs(200);
/// Interval between checks for recovery, each of which reads every replica.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Cluster = Sim<Raft, MasterNode, Unchecked, Environment>;

/// The run of the plan's seed, with the given rules disabled.
pub fn run(plan: Plan, rules: Without) -> Run {
    let snapshot_every = Random::new(plan.seed).between(20, 110);
    let options =
        Options::from([("snapshot_every".into(), snapshot_every), ("keep_log_bytes".into(), 500)]);
    let config = |id| Raft::founded(id, &MASTERS, &options, Sound).expect("the options are valid");
    let policy = Policy { silence_ms: 2_000, trash_ms: 1_000, ..Policy::default() };
    let master = Replicated::new(Master(Namespace::with_rules(policy, rules)));
    let environment = Environment::new(&plan, rules);
    let mut cluster =
        Cluster::new(plan, MASTERS.map(|id| (id, config(id))), master, Unchecked, environment);
    cluster.run_events();
    if cluster.verdict().is_sound() {
        recover(&mut cluster);
    }
    cluster.check_history();
    let run = cluster.made();
    Run { trace: run.trace.map(|trace| cluster.workload().0.merge_trace(&trace)), ..run }
}

fn recover(cluster: &mut Cluster) {
    cluster.workload().0.is_calm.set(true);
    let (next_check, missing) = (Cell::new(Duration::ZERO), RefCell::new(None));
    cluster.recover(RECOVERY_TIME, |cluster| {
        if cluster.now() >= next_check.get() {
            next_check.set(cluster.now() + CHECK_INTERVAL);
            missing.replace(check_recovered(cluster).err().map(String::from));
        }
        missing.borrow().clone()
    });
}

fn check_recovered(cluster: &Cluster) -> Result<(), ErrorMessage> {
    let running = MASTERS.iter().filter_map(|id: &NodeId| cluster.app(*id));
    let newest = running.max_by_key(|node| node.applied()).ok_or("no master runs")?;
    cluster.workload().0.check_recovered(&newest.state().0)
}
