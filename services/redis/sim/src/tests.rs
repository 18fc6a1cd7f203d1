//! Seeded runs, injected bugs, and scenarios of a cluster.

mod election;
mod scenarios;

use synod_engine::Without;
use synod_sim::{Kind, Plan, Report, Swarm};

use crate::{MIXES, POINTS, RULES, run};

fn plan(seed: u64) -> Plan {
    Plan { seed, mix: MIXES[seed as usize % MIXES.len()].clone(), ..Plan::default() }
}

fn report(seed: u64, disabled: &[&str]) -> Report {
    run(plan(seed), Without::named(RULES, disabled).unwrap()).report
}

/// Repeats the runs that found a bug.
fn stay_sound(seeds: &[u64]) {
    for &seed in seeds {
        let report = report(seed, &[]);
        assert!(report.verdict.is_sound(), "{report}");
    }
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn runs_are_sound_and_reach_every_point() {
    let summary = Swarm::new(0..100).run(|seed| report(seed, &[]));
    assert!(summary.failures.is_empty(), "{summary}");
    assert_eq!(summary.missed(POINTS), [""; 0]);
}

/// Two equal copies stood at the same tick, voted for each other, and retried in step.
#[test]
fn candidates_that_restart_together_do_not_split_the_votes_forever() {
    stay_sound(&[274, 1244, 2235, 7024]);
}

/// A stalled disk delays an empty copy's promotion until its successor has taken writes.
#[test]
fn a_promotion_that_arrives_after_the_next_epoch_is_harmless() {
    stay_sound(&[1774, 7869, 8382]);
}

/// The target of a move opens a second connection while the source still serves the first.
#[test]
fn a_move_survives_a_stale_connection() {
    stay_sound(&[2266]);
}

#[test]
fn a_seed_repeats_its_run() {
    assert_eq!(report(3, &[]), report(3, &[]));
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn each_injected_bug_is_found() {
    for rule in RULES {
        let mut reports = (0..1000).map(|seed| report(seed, &[rule]));
        let found = reports.find(|report| report.verdict.kind() == Kind::Safety);
        assert!(found.is_some(), "{rule}");
    }
}
