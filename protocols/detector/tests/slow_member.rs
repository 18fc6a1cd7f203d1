//! Simulation of a group with one member behind a slow link. `synod-trials` defines the runs.

use synod_engine::Without;
use synod_sim::{Mix, Plan};
use synod_trials::Trial;

/// The reports of the failed runs of a trial under the mix `slow-member`, without these rules.
fn failures(name: &str, seeds: impl Iterator<Item = u64>, without: &[&str]) -> Vec<String> {
    let trial = Trial::named(name).expect("the trial exists");
    let rules = Without::named(trial.rules, without).expect("the rules exist");
    let plans = seeds.map(|seed| Plan { mix: Mix::SLOW_MEMBER, ..trial.plan(seed) });
    let reports = plans.map(|plan| trial.run_without(rules, plan).report);
    reports.filter(|report| !report.verdict.is_sound()).map(|report| report.to_string()).collect()
}

#[test]
fn healthy_members_are_not_declared_dead_for_a_slow_one() {
    assert_eq!(failures("swim", synod_skip::seeds(50), &[]), [""; 0]);
}

#[test]
fn a_healthy_member_that_does_not_refute_the_slow_one_is_found_dead() {
    let failures = failures("swim", 0..10, &["members_refute"]);
    assert!(failures.iter().any(|failure| failure.contains(" dead, though only")), "{failures:#?}");
}
