//! Either side is killed at every entry of the log, on networks good and bad; and each rule is taken out.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{NodeId, Without};
use synod_sim::{Dice, Mix, Odds, Often, Plan, Report, Sim, Span, Swarm, Verdict};
use synod_vm::{Checks, Config, RULES, Standing, Vm};

use crate::machine::{Machine, Outside};

/// An upper bound on the log length of an undisturbed run.
const ENTRIES: u64 = 50;
const REPLICAS: u64 = 5;

pub(crate) const CONFIG: Config =
    Config { replicated: true, timeout_ms: 100, max_lag_ms: 50, buffer_bytes: 8 << 20 };

pub(crate) const QUIET: Mix =
    Mix { notice: Span::millis(0, 150), reconnect: Span::millis(1, 3), ..Mix::CALM };

/// A fault mix without crashes. The test injects those itself: the relay must not crash, and a pair
/// survives only one at a time.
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

pub(crate) struct Run {
    pub(crate) sim: Sim<Vm<Without>, Machine, Checks, ()>,
    pub(crate) outside: Rc<RefCell<Outside>>,
}

impl Run {
    pub(crate) fn new(seed: u64, mix: Mix, config: Config, outside: Outside) -> Self {
        let nodes = (0..=REPLICAS)
            .map(|id| (NodeId(id), (NodeId(id), config, outside.rules)))
            .collect::<Vec<_>>();
        let outside = Rc::new(RefCell::new(outside));
        let sim = Sim::new(
            Plan { seed, mix, ..Plan::default() },
            nodes,
            outside.clone(),
            Checks::default(),
            (),
        );
        Self { sim, outside }
    }

    /// Primary and backup, if either would survive the other.
    pub(crate) fn pair(sim: &Sim<Vm<Without>, Machine, Checks, ()>) -> Option<[NodeId; 2]> {
        use synod_engine::Engine;
        sim.engines().find_map(|(primary, engine)| {
            let own = engine.view();
            let Standing::Primary { follower: Some(backup), .. } = own.standing else {
                return None;
            };
            let other = sim.engine(backup)?.view();
            (other.standing == Standing::Backup && !own.is_claiming && !other.is_claiming)
                .then_some([primary, backup])
        })
    }

    /// Runs until one side of a pair has consumed `entries` entries, and returns the pair. `None`
    /// if the guest ends first.
    pub(crate) fn run_to(&mut self, side: usize, entries: u64) -> Option<[NodeId; 2]> {
        let outside = self.outside.clone();
        self.sim.run_until(Duration::from_secs(2), |sim| {
            let outside = outside.borrow();
            let is_there = |node| outside.guests[&node].world.position().entries >= entries;
            outside.has_ended || Self::pair(sim).is_some_and(|pair| is_there(pair[side]))
        });
        Self::pair(&self.sim).filter(|_| !outside.borrow().has_ended)
    }

    /// Ends all faults, and requires the guest to finish.
    pub(crate) fn end(&mut self) -> Report {
        self.outside.borrow_mut().arbiter_is_down = false;
        self.sim.calm();
        let outside = self.outside.clone();
        let has_ended = self.sim.run_until(Duration::from_secs(20), |_| outside.borrow().has_ended);
        if outside.borrow().guests.values().all(|guest| guest.world.position().entries == 0) {
            self.sim.reached("no backup to start with");
        } else if !has_ended && self.sim.verdict().is_sound() {
            self.sim.stuck(format!(
                "the guest stands still after {} answers",
                outside.borrow().answers
            ));
        }
        self.sim.finish();
        self.sim.report()
    }
}

/// Runs one seed, which selects the side to kill and the entry. Also returns the side and the entry
/// of the actual kill.
fn run(seed: u64, without: &[&str]) -> (Report, Option<(usize, u64)>) {
    let (entry, side, round) = (seed % ENTRIES, (seed / ENTRIES % 2) as usize, seed / ENTRIES / 2);
    let mut dice = Dice::new(seed);
    let slow = (NodeId(dice.between(1, REPLICAS)), Duration::from_micros(dice.below(15_000)));
    let outside = Outside {
        rules: Without::named(RULES, without).unwrap(),
        requests_per_client: 5,
        takes_snapshots: dice.chance(400_000),
        slow: [slow].into(),
        ..Outside::default()
    };
    let config = Config { buffer_bytes: [200, 8 << 20][dice.below(2) as usize], ..CONFIG };
    let mut run = Run::new(seed, if round % 2 == 0 { QUIET } else { ROUGH }, config, outside);
    let mut killed = None;
    if let Some(pair) = run.run_to(side, entry) {
        killed = Some((side, run.outside.borrow().guests[&pair[side]].world.position().entries));
        run.sim.crash(pair[side]);
        run.sim.reached(["primary killed", "backup killed"][side]);
        run.outside.borrow_mut().arbiter_is_down = dice.chance(100_000);
        run.sim.run_for(Duration::from_millis(dice.below(200)));
        run.outside.borrow_mut().arbiter_is_down = false;
    }
    if let Some(pair) = run.run_to(0, entry + dice.below(30)) {
        run.sim.reached("fault with a new backup");
        match dice.below(4) {
            0 => run.sim.star(Vm::RELAY),
            1 => run.sim.pause(pair[0], Duration::from_millis(300)),
            2 => run.sim.request(Vm::RELAY, synod_engine::Token(0), synod_vm::Request::Move),
            _ => run.sim.crash(pair[dice.below(2) as usize]),
        }
        let outside = run.outside.clone();
        run.sim.run_until(Duration::from_millis(400), |_| outside.borrow().has_ended);
    }
    (run.end(), killed)
}

fn holds(runs: u64) {
    let (killed_at, kills) = std::sync::mpsc::channel();
    let summary = Swarm::new(0..runs).run(|seed| {
        let (report, killed) = run(seed, &[]);
        killed_at.send(killed).unwrap();
        report
    });
    println!("{summary}");
    assert!(summary.failures.is_empty());
    let points = [
        "fault with a new backup",
        "backup from a snapshot",
        "stored log read",
        "primary slowed",
        "test-and-set lost",
    ];
    assert_eq!(summary.missed(&points), [""; 0]);
    assert!(summary.sometimes.count("no backup to start with") < runs / 100);
    let kills: BTreeSet<_> = kills.try_iter().flatten().collect();
    assert!(
        (0..2).all(|side| (0..ENTRIES).all(|entry| kills.contains(&(side, entry)))),
        "{kills:?}"
    );
}

#[test]
fn clients_notice_nothing_whichever_side_is_killed_at_whichever_entry() {
    holds(10_000);
}

#[test]
#[ignore = "takes minutes"]
fn nor_do_they_in_many_more_runs() {
    holds(300_000);
}

#[test]
fn every_rule_that_is_taken_out_is_missed() {
    let expected: [(&str, &[&str]); 4] = [
        ("output_waits_for_the_backup", &["one output", "exactly once"]),
        ("backup_consumes_the_log_first", &["one output", "exactly once"]),
        ("clocks_go_on_from_the_log", &["one past"]),
        ("only_the_winner_goes_live", &["one primary"]),
    ];
    assert_eq!(RULES, expected.map(|(rule, _)| rule));
    for (rule, invariants) in expected {
        let breaks = |seed: &u64| matches!(run(*seed, &[rule]).0.verdict, Verdict::Violated(it) if invariants.contains(&it.invariant));
        let seed = (0..2_000).find(breaks);
        println!("without {rule}: seed {seed:?}");
        assert!(seed.is_some(), "nothing breaks without {rule}");
    }
}
