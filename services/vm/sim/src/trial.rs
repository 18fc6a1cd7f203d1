//! The run of one seed: the primary or the backup crashes at some entry of the log. Once a new
//! backup has caught up, a second fault follows. Clients must notice neither. In some runs the relay
//! dies or is paused before that, and a new relay serves new clients.

use std::time::Duration;

use synod_engine::{NodeId, Token, Without};
use synod_sim::{
    Chance, ClientId, Mix, Odds, Often, Outside, Plan, Run, Span, Transport, Verdict, Workload,
};
use synod_vm_core::{Config, Request, Vm};

use crate::cluster::{CONFIG, Cluster, REPLICAS, Side};
use crate::machine::{Environment, Machine};

/// The mixes of faults that the virtual machine survives. They have no random crashes: a relay
/// needs a user to replace it, and a pair survives only one crash at a time. [`run`] injects those.
pub const MIXES: &[Mix] = &[QUIET, ROUGH];

/// The transports that the virtual machine works over. Its links must keep messages in order.
pub const TRANSPORTS: &[Transport] = &[Transport::Sessions];

/// Coverage points that a set of runs must reach.
pub const POINTS: &[&str] = &[
    "primary killed",
    "backup killed",
    "fault with a new backup",
    "backup from a snapshot",
    "stored log read",
    "primary slowed",
    "test-and-set lost",
    "partition",
    "relay killed",
    "relay replaced",
    "old relay refused",
    "new backup without a relay",
    "handover to a reachable backup",
    "connection taken over",
];

const QUIET: Mix =
    Mix { name: "quiet", notice: Span::millis(0, 150), reconnect: Span::millis(1, 3), ..Mix::CALM };

const ROUGH: Mix = Mix {
    name: "rough",
    delay: Span::micros(50, 5_000),
    jitter: Span::micros(0, 5_000),
    late: Odds { runs_ppm: 500_000, low_ppm: 1_000, high_ppm: 20_000 },
    late_by: Span::millis(1, 150),
    loss: Odds { runs_ppm: 500_000, low_ppm: 1_000, high_ppm: 500_000 },
    session_loss: Odds { runs_ppm: 500_000, low_ppm: 1_000, high_ppm: 10_000 },
    partition: Often {
        runs_ppm: 400_000,
        gap: Span::millis(300, 1_000),
        length: Span::millis(10, 300),
    },
    clog: Often { runs_ppm: 300_000, gap: Span::millis(100, 500), length: Span::millis(10, 200) },
    pause: Often { runs_ppm: 300_000, gap: Span::millis(200, 800), length: Span::millis(10, 300) },
    busy: Span::micros(0, 300),
    batch: (1, 16),
    ..QUIET
};

/// Each client sends five requests for each this many events of the plan.
const EVENTS_PER_UNIT: u64 = 20_000;
/// Maximum number of such units. The faults of a longer run would use up the spare replicas.
const MAX_UNITS: u64 = 10;
/// Length of the log for five requests per client, without faults.
const ENTRIES_PER_UNIT: u64 = 50;

/// The injected faults of a run. As a workload, it draws them from the simulator before the first
/// event, so that they are recorded and shrunk with all other draws.
#[derive(Clone, Copy, Default)]
pub struct FaultScript {
    takes_snapshots: bool,
    slow_replica: u64,
    slow_entry_us: u64,
    crashes_backup: bool,
    /// The position of the crash in the log, in thousandths of the log's length.
    crash_permille: u64,
    /// The time for which the arbiter is unreachable after the crash, if at all.
    arbiter_outage_ms: Option<u64>,
    entries_between_faults: u64,
    second_fault: Option<Fault>,
    relay_fault: Option<RelayFault>,
    /// The time between the relay's fault and the crash of a replica.
    relay_lead_ms: u64,
}

/// A fault of the relay, which comes shortly before the crash of a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RelayFault {
    /// The relay dies, and is replaced at once.
    Replace,
    /// The relay dies, and is replaced only after the replicas have recovered from the crash.
    Kill,
    /// The relay is paused for this many milliseconds, and is replaced meanwhile.
    Pause(u64),
}

#[derive(Clone, Copy)]
enum Fault {
    /// Each replica reaches only the relay.
    Partition,
    PausePrimary,
    Move,
    /// The relay reaches only the backup.
    CutRelayFromPrimary,
    Crash(Side),
}

type Context<'a> = Outside<'a, Vm, Machine>;

impl Workload<Vm, Machine> for FaultScript {
    fn begin(&mut self, context: &mut Context<'_>) {
        let random = context.rng();
        *self = Self {
            takes_snapshots: random.chance(400_000),
            slow_replica: random.between(1, REPLICAS),
            slow_entry_us: random.below(15_000),
            crashes_backup: random.chance(500_000),
            crash_permille: random.below(1_000),
            arbiter_outage_ms: random.chance(100_000).then(|| random.below(200)),
            entries_between_faults: random.below(30),
            second_fault: match random.below(10) {
                0 => None,
                1 | 2 => Some(Fault::Move),
                3 | 4 => Some(Fault::PausePrimary),
                5 | 6 => Some(Fault::Partition),
                7 => Some(Fault::Crash(Side::Backup)),
                8 => Some(Fault::Crash(Side::Primary)),
                _ => Some(Fault::CutRelayFromPrimary),
            },
            relay_fault: match random.below(8) {
                5 => Some(RelayFault::Replace),
                6 => Some(RelayFault::Kill),
                7 => Some(RelayFault::Pause(random.below(200))),
                _ => None,
            },
            relay_lead_ms: random.below(40),
        };
    }

    fn woken(&mut self, _: &mut Context<'_>, _: ClientId) {}
    fn answered(&mut self, _: &mut Context<'_>, _: ClientId, _: u64, (): ()) {}
}

/// Runs the plan's seed without the given rules. Faults stop after `plan.max_events` events at the
/// latest.
///
/// Other mixes than [`MIXES`] may leave no relay or crash both replicas, and datagrams may lose inputs.
/// Such a run is still checked for safety, and is undecided if its guest does not finish.
pub fn run(plan: Plan, rules: Without) -> Run {
    let seed = match &plan.chance {
        Chance::Replayed(decisions) => decisions.seed,
        Chance::Drawn | Chance::Recorded => plan.seed,
    };
    let units = (plan.max_events / EVENTS_PER_UNIT).clamp(1, MAX_UNITS);
    let must_finish = plan.mix.crash.runs_ppm == 0 && TRANSPORTS.contains(&plan.transport);
    if seed % 5 == 4 {
        return crate::takeover::run(plan, rules, must_finish);
    }
    // The engines' settings are needed before the simulator exists, so the seed selects them.
    let has_small_buffer = seed / MIXES.len() as u64 % 2 == 1;
    let config = if has_small_buffer { Config { buffer_bytes: 200, ..CONFIG } } else { CONFIG };
    let mut cluster = Cluster::new(plan, config, Environment::new(rules, 5 * units));
    let result = Verdict::guard(|| {
        inject_faults(&mut cluster, units);
        cluster.finish(Duration::from_secs(20 * units));
    });
    let mut run = cluster.sim.made();
    match (result, &run.report.verdict) {
        (Err(panicked), _) => run.report.verdict = panicked,
        (Ok(()), Verdict::Stuck(detail)) if !must_finish => {
            let reason = "the virtual machine need not survive random crashes or unordered links";
            run.report.verdict = Verdict::Undecided(format!("{detail}; {reason}"));
        }
        (Ok(()), _) => {}
    }
    if let Some(decisions) = &mut run.decisions {
        decisions.ended = run.report.verdict.name();
    }
    run
}

fn inject_faults(cluster: &mut Cluster, units: u64) {
    let (script, time) = (*cluster.sim.workload(), Duration::from_secs(2 * units));
    let environment = cluster.environment.clone();
    environment.borrow_mut().takes_snapshots = script.takes_snapshots;
    let entry_time = Duration::from_micros(script.slow_entry_us);
    environment.borrow_mut().slow.insert(NodeId(script.slow_replica), entry_time);

    let side = if script.crashes_backup { Side::Backup } else { Side::Primary };
    let entry = ENTRIES_PER_UNIT * units * script.crash_permille / 1_000;
    let mut pair = cluster.run_to(side, entry, time);
    if let (Some(_), Some(fault)) = (pair, script.relay_fault) {
        break_relay(cluster, fault);
        cluster.run_until(Duration::from_millis(script.relay_lead_ms), &|_| false);
        pair = cluster.run_to(side, 0, time);
    }
    if let Some(pair) = pair {
        cluster.sim.crash(pair[side as usize]);
        cluster.sim.reached(["primary killed", "backup killed"][side as usize]);
        if let Some(outage_ms) = script.arbiter_outage_ms {
            environment.borrow_mut().is_arbiter_down = true;
            cluster.run_until(Duration::from_millis(outage_ms), &|_| false);
            environment.borrow_mut().is_arbiter_down = false;
        }
    }

    if cluster.sim.engine(cluster.relay()).is_none() && script.relay_fault == Some(RelayFault::Kill)
    {
        if cluster.run_to(Side::Primary, 0, Duration::from_secs(1)).is_some() {
            cluster.sim.reached("new backup without a relay");
        }
        cluster.start_relay();
    }

    let pair = cluster.run_to(Side::Primary, entry + script.entries_between_faults, time);
    let (Some(pair), Some(fault)) = (pair, script.second_fault) else { return };
    cluster.sim.reached("fault with a new backup");
    let relay = cluster.relay();
    match fault {
        Fault::Partition => cluster.sim.star(relay),
        Fault::CutRelayFromPrimary => cluster.sim.chain(&[relay, pair[1], pair[0]]),
        Fault::PausePrimary => cluster.sim.pause(pair[0], Duration::from_millis(300)),
        Fault::Move => cluster.sim.request(relay, Token(0), Request::Move),
        Fault::Crash(side) => cluster.sim.crash(pair[side as usize]),
    }
    cluster.run_until(Duration::from_millis(500), &|_| false);
}

fn break_relay(cluster: &mut Cluster, fault: RelayFault) {
    if let RelayFault::Pause(length_ms) = fault {
        cluster.sim.pause(Vm::RELAY, Duration::from_millis(length_ms));
    } else {
        cluster.sim.crash(Vm::RELAY);
        cluster.sim.reached("relay killed");
    }
    if fault != RelayFault::Kill {
        cluster.start_relay();
    }
}
