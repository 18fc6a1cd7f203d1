//! The failure scenarios that the guide describes, one test each.

use std::time::Duration;

use synod_engine::{Context, Effect, Engine, Input, Instant, NodeId, Random, Sound, TaskId};
use synod_vm::{Config, Done, Message, Notice, Position, Suspicion, Task, Vm};

use crate::machine::Outside;
use crate::simulation::{CONFIG, QUIET, Run};

const SECOND: Duration = Duration::from_secs(1);

/// A long run, at its twentieth entry.
fn begin(config: Config) -> (Run, [NodeId; 2]) {
    let mut run =
        Run::new(1, QUIET, config, Outside { requests_per_client: 300, ..Outside::default() });
    let pair = run.run_to(0, 20).unwrap();
    (run, pair)
}

impl Run {
    fn answers_within(&mut self, time: Duration) -> u64 {
        let before = self.outside.borrow().answers;
        self.sim.run_for(time);
        self.outside.borrow().answers - before
    }

    fn count(&self, is: impl Fn(&Notice) -> bool) -> usize {
        self.outside.borrow().notices.iter().filter(|notice| is(notice)).count()
    }

    fn ends_well(&mut self) {
        let report = self.end();
        assert!(report.verdict.is_sound(), "{report}");
    }
}

#[test]
fn sides_that_are_cut_off_from_each_other_wait_for_the_arbiter_and_then_one_halts() {
    let (mut run, _) = begin(CONFIG);
    run.outside.borrow_mut().arbiter_is_down = true;
    assert!(run.answers_within(SECOND / 10) > 0, "a pair needs no arbiter");
    run.sim.star(Vm::RELAY);
    run.sim.run_for(SECOND / 10);
    assert_eq!(run.answers_within(10 * SECOND), 0);
    assert_eq!(run.count(|it| matches!(it, Notice::NoArbiter(_))), 2);
    run.outside.borrow_mut().arbiter_is_down = false;
    assert!(run.answers_within(SECOND / 4) > 0);
    assert_eq!(run.count(|it| *it == Notice::Live), 1);
    assert_eq!(run.count(|it| matches!(it, Notice::Halts(why) if why.contains("test-and-set"))), 1);
    run.ends_well();
}

#[test]
fn a_false_suspicion_costs_nothing_while_the_arbiter_is_out_of_reach() {
    let (mut run, [_, backup]) = begin(CONFIG);
    run.outside.borrow_mut().arbiter_is_down = true;
    run.sim.pause(backup, SECOND / 4);
    run.sim.run_for(SECOND / 2);
    assert_eq!(run.count(|it| *it == Notice::Suspects(backup, Suspicion::Silent)), 1);
    assert!(run.answers_within(SECOND / 2) > 20);
    run.ends_well();
}

#[test]
fn a_slow_backup_slows_the_primary_and_the_user_is_told() {
    let by_size = Config { buffer_bytes: 500, max_lag_ms: 3_600_000, ..CONFIG };
    let unbounded = Config { max_lag_ms: 3_600_000, ..CONFIG };
    for (config, is_bounded) in [(CONFIG, true), (by_size, true), (unbounded, false)] {
        let (mut run, [_, backup]) = begin(config);
        run.outside.borrow_mut().slow.insert(backup, SECOND / 100);
        assert!(run.answers_within(8 * SECOND) > 100);
        assert_eq!(run.outside.borrow().most_unread_bytes < 2_000, is_bounded);
        assert_eq!(run.count(|it| *it == Notice::Slowed(backup)), usize::from(is_bounded));
        assert_eq!(run.count(|it| matches!(it, Notice::Suspects(..))), 0);
        run.outside.borrow_mut().slow.clear();
        run.ends_well();
    }
}

#[test]
fn a_backup_whose_guest_stands_still_is_replaced() {
    let (mut run, [primary, backup]) = begin(CONFIG);
    run.outside.borrow_mut().slow.insert(backup, 1_000 * SECOND);
    run.sim.run_for(4 * SECOND);
    assert_eq!(run.count(|it| *it == Notice::Suspects(backup, Suspicion::TooSlow)), 1);
    assert!(Run::pair(&run.sim).is_some_and(|pair| pair[0] == primary && pair[1] != backup));
    run.ends_well();
}

#[test]
fn a_new_backup_that_is_no_faster_than_the_primary_catches_up_all_the_same() {
    let (mut run, [primary, _]) = begin(CONFIG);
    // All guests are busy all the time.
    run.outside.borrow_mut().slow.extend((1..=5).map(|id| (NodeId(id), SECOND / 200)));
    run.sim.run_for(SECOND);
    run.sim.crash(primary);
    run.sim.run_for(SECOND / 2);
    assert!(Run::pair(&run.sim).is_none());
    assert!(run.sim.run_until(8 * SECOND, |sim| Run::pair(sim).is_some()));
    assert!(!run.outside.borrow().has_ended);
    run.ends_well();
}

#[test]
fn heartbeats_vouch_for_a_silent_logging_channel_for_four_timeouts() {
    let primary = NodeId(1);
    let from_primary = |message| Input::Message { from: primary, message };
    for (hears_heartbeats, ticks) in [(false, 6), (true, 21)] {
        let (mut backup, mut random) = (Vm::new((NodeId(2), CONFIG, Sound)), Random::new(0));
        let mut claims = |input| {
            let mut effects = Vec::new();
            backup.step(&mut Context::new(Instant::START, &mut random, &mut effects), input);
            effects.iter().any(|it| matches!(it, Effect::StartTask { task: Task::Claim(1), .. }))
        };
        claims(Input::Message { from: Vm::RELAY, message: Message::Follow(primary) });
        claims(Input::TaskDone { id: TaskId(1), output: Done::Booted(Position::default()) });
        claims(from_primary(Message::Log {
            first: 0,
            entries: Vec::new(),
            delivered: 0,
            epoch: Some(0),
        }));
        let claimed_at = (1..100).find(|_| {
            hears_heartbeats && claims(from_primary(Message::Heartbeat)) || claims(Input::Timer(()))
        });
        assert_eq!(claimed_at, Some(ticks));
    }
}
