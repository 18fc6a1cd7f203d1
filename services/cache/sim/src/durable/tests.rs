//! Seeded runs, and injected bugs.

use synod_check::Operation;
use synod_engine::{Sometimes, Without};
use synod_sim::{Plan, Report, Verdict};

use super::history::{Answer, Call, Step, check_locks};
use super::trial::LINEARIZABLE;
use super::{MIXES, POINTS, RULES, TRANSPORTS, run};

fn report(seed: u64, disabled: &[&str]) -> Report {
    let mix = MIXES[seed as usize % MIXES.len()].clone();
    let transport = TRANSPORTS[seed as usize / MIXES.len() % TRANSPORTS.len()];
    let plan = Plan { seed, mix, transport, ..Plan::default() };
    run(plan, Without::named(RULES, disabled).unwrap()).report
}

#[test]
fn runs_are_sound_and_reach_every_point() {
    let mut sometimes = Sometimes::default();
    for seed in 0..16 {
        let report = report(seed, &[]);
        assert!(report.verdict.is_sound(), "{report}");
        sometimes.merge(&report.sometimes);
    }
    for point in POINTS {
        assert!(sometimes.count(point) > 0, "{point}");
    }
}

#[test]
fn a_queue_with_many_calls_of_unknown_outcome_is_decided() {
    let report = report(7470, &[]);
    assert!(report.verdict.is_sound(), "{report}");
}

#[test]
fn a_seed_gives_the_same_run_twice() {
    assert_eq!(report(1, &[]), report(1, &[]));
}

#[test]
fn each_injected_bug_breaks_linearizability() {
    for rule in RULES {
        let is_found = |seed| matches!(report(seed, &[rule]).verdict, Verdict::Violated(violation) if violation.invariant == LINEARIZABLE);
        assert!((0..200).any(is_found), "{rule}");
    }
}

#[test]
fn a_lock_that_is_granted_twice_within_its_lifetime_is_found() {
    let grant = |second: u64| {
        let at = second * 1_000_000_000;
        Operation::returned(
            second,
            at..=at + 1,
            Call { queue: 0, step: Step::Lock },
            Answer::of(b"+OK\r\n"),
        )
    };
    assert_eq!(check_locks(&[grant(1), grant(4)]), Ok(()));
    assert!(check_locks(&[grant(1), grant(3)]).is_err());
}
