//! The run of one seed: faults, recovery, and the check of the history.

use std::rc::Rc;
use std::time::Duration;

use synod_check::{DEFAULT_MAX_STEPS, check};
use synod_engine::{NodeId, Unchecked, Violation, Without};
use synod_raft::{Config, Raft};
use synod_sim::{Chance, Mix, Plan, Rng, Run, Sim, Transport, Verdict};

use super::history::{Queues, Step, check_locks, drop_spare_calls};
use super::links::Relay;
use super::node::{Node, Shared};

/// The mixes of faults that the service survives.
pub const MIXES: &[Mix] = &[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS];

/// The transports that the log works over.
pub const TRANSPORTS: &[Transport] = &[Transport::Sessions, Transport::Datagrams];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "blocked client served",
    "fence after a broken link",
    "log busy",
    "proposal of unknown fate",
    "reply without room",
    "snapshot installed",
];

pub(super) const LINEARIZABLE: &str = "The History Is Linearizable";

/// Time in which every node must write again after the faults have stopped.
const RECOVERY: Duration = Duration::from_secs(120);

/// Runs the plan's seed without the given rules.
#[must_use]
pub fn run(plan: Plan, rules: Without) -> Run {
    let mut random = Rng::new(match &plan.chance {
        Chance::Replayed(decisions) => decisions.seed,
        Chance::Drawn | Chance::Recorded => plan.seed,
    });
    let (count, snapshot_every) = ([3, 3, 3, 5][random.below(4) as usize], random.between(10, 200));
    let logs = (1..=count).map(NodeId).map(|node| {
        let mut config = Config::new(node, (1..=count).map(NodeId));
        (config.bounds.snapshot_every, config.bounds.keep_log_bytes) = (snapshot_every, 2_000);
        (node, config)
    });
    // With small pieces, most batches take several entries.
    let piece_bytes = [60, 1 << 20][random.below(2) as usize];
    let (calls, is_calm) = Default::default();
    let shared =
        Rc::new(Shared { rules, piece_bytes, pause_ticks: random.between(1, 6), calls, is_calm });
    let mut sim: Sim<Raft, Node, Unchecked, Relay> =
        Sim::new(plan, logs, shared.clone(), Unchecked, Relay(shared.clone()));

    sim.run_events();
    shared.is_calm.set(true);
    sim.recover(RECOVERY, |sim| {
        let stuck =
            sim.nodes().iter().find(|node| sim.app(**node).is_none_or(|node| !node.has_recovered));
        stuck.map(|node| format!("the clients of node {} cannot write", node.0))
    });
    sim.check_history();
    sim.made()
}

pub(super) fn verdict(shared: &Shared) -> Verdict {
    let mut history = Vec::from_iter(shared.calls.borrow().iter().flatten().cloned());
    if let Err(detail) = check_locks(&history) {
        return Verdict::Violated(Violation { invariant: "A Lock Does Not Expire Early", detail });
    }
    history.retain(|call| {
        call.input.step != Step::Lock && (call.returned.is_some() || !call.input.is_read())
    });
    drop_spare_calls(&mut history);
    match check(&Queues, &history, DEFAULT_MAX_STEPS) {
        synod_check::Verdict::Ok => Verdict::Sound,
        synod_check::Verdict::Illegal(counterexample) => Verdict::Violated(Violation {
            invariant: LINEARIZABLE,
            detail: counterexample.explain(&history).to_string(),
        }),
        synod_check::Verdict::Unknown { about, why } => {
            Verdict::Undecided(format!("{about}: {why}"))
        }
    }
}
