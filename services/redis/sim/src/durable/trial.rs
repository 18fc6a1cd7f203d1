//! The run of one seed: faults, recovery, and the check of the history.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use synod_check::{DEFAULT_MAX_STEPS, check};
use synod_engine::quorum::Voters;
use synod_engine::{NodeId, Unchecked, Violation, Without};
use synod_engines::settings::LogSettings;
use synod_engines::{EngineName, Wired, with_engine};
use synod_log::Part;
use synod_sim::{Chance, Mix, Plan, Rng, Run, Sim, Transport, Verdict};

use super::history::{Queues, Step, check_expiry, check_locks, drop_spare_calls};
use super::links::Relay;
use super::node::{Node, Shared};

/// The mixes of faults that the service survives.
pub const MIXES: &[Mix] = &[Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS];

/// The transports that the log works over.
pub const TRANSPORTS: &[Transport] = &[Transport::Sessions, Transport::Datagrams];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "blocked client served",
    "clock continued",
    "fence after a broken link",
    "gateway probed",
    "leader with a wrong wall clock",
    "log busy",
    "proposal of unknown fate",
    "read from own keys",
    "read passed to the leader",
    "reply without room",
    "snapshot installed",
];

pub(super) const LINEARIZABLE: &str = "The History Is Linearizable";
pub(super) const EXPIRY_IS_FINAL: &str = "An Expired Key Does Not Return";

/// Time in which every node must write again after the faults have stopped.
const RECOVERY: Duration = Duration::from_secs(120);

/// Runs the plan's seed without the given rules. The seed also chooses the log.
pub fn run(plan: Plan, rules: Without) -> Run {
    let mut random = Rng::new(match &plan.chance {
        Chance::Replayed(decisions) => decisions.seed,
        Chance::Drawn | Chance::Recorded => plan.seed,
    });
    let engine = [EngineName::Raft, EngineName::Paxos, EngineName::Zab][random.below(3) as usize];
    with_engine!(engine, without Log => run_on::<Log>(plan, rules, random))
}

fn run_on<L: Wired<Rules = Without>>(plan: Plan, rules: Without, mut random: Rng) -> Run {
    let count = [3, 3, 3, 5][random.below(4) as usize];
    let settings = LogSettings {
        snapshot_every: Some(random.between(10, 200)),
        keep_log_bytes: Some(2_000),
        ..LogSettings::default()
    };
    let logs = (1..=count).map(NodeId).map(|node| {
        let initial_voters = Some(Voters::new((1..=count).map(NodeId)));
        let part = Part { node, initial_voters, incarnation: None };
        (node, L::config(part, &settings, Without::default()))
    });
    // With small pieces, most batches take several entries.
    let piece_bytes = [60, 1 << 20][random.below(2) as usize];
    let shared = Rc::new(Shared {
        rules,
        piece_bytes,
        pause_ticks: random.between(1, 6),
        wall_error_ms: [0, 0, 120_000][random.below(3) as usize],
        overview: RefCell::default(),
        calls: RefCell::default(),
        messages: RefCell::default(),
        members: (1..=count).map(NodeId).collect(),
        is_calm: Cell::default(),
    });
    let mut sim: Sim<L, Node, Unchecked, Relay> =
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
    if let Err(detail) = check_locks(&history)
        && !shared.overview.borrow().has_wrong_clock
    {
        return Verdict::Violated(Violation { invariant: "A Lock Does Not Expire Early", detail });
    }
    if let Err(detail) = check_expiry(&history) {
        return Verdict::Violated(Violation { invariant: EXPIRY_IS_FINAL, detail });
    }
    history.retain(|call| {
        !matches!(call.input.step, Step::Lock | Step::Peek)
            && (call.returned.is_some() || !call.input.is_read())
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
