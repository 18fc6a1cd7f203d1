//! The checks shared by all trials. `synod-trials` defines the run of each seed.

use synod_engine::{Sometimes, Without};
use synod_sim::Plan;
use synod_trials::{Trial, fle};

fn named(name: &str) -> Trial {
    Trial::named(name).expect("a trial of this name")
}

/// Asserts that the invariants hold for `seeds` seeds, and that the runs reach all coverage points.
pub(crate) fn holds(name: &str, seeds: u64) {
    let trial = named(name);
    let mut sometimes = Sometimes::default();
    for seed in synod_skip::seeds(seeds) {
        let report = trial.run(trial.plan(seed)).report;
        assert!(report.verdict.is_sound(), "{}: {report}", report.mix);
        sometimes.merge(&report.sometimes);
    }
    if synod_skip::has_all_seeds() {
        for point in trial.points {
            assert!(sometimes.count(point) > 0, "never: {point}");
        }
    }
}

/// Asserts that disabling each rule causes a failure within the given number of seeds, under
/// frequent crashes. The rules in `by_scenario` have their own tests.
pub(crate) fn misses<const N: usize>(name: &str, missed: [(&str, u64); N], by_scenario: &[&str]) {
    let trial = named(name);
    let rules = trial.rules.iter().filter(|rule| !by_scenario.contains(rule));
    assert!(rules.eq(missed.iter().map(|(rule, _)| rule)), "all rules, in their order");
    for (rule, seeds) in missed {
        let rules = Without::named(trial.rules, &[rule]).expect("its rule");
        let is_missed = |seed| {
            let plan = Plan { mix: fle::CRASHES, ..trial.plan(seed) };
            !trial.run_without(rules, plan).report.verdict.is_sound()
        };
        let found = (0..seeds).find(|seed| is_missed(*seed));
        assert!(found.is_some(), "{rule} is not missed in {seeds} seeds");
    }
}

/// Equal seeds give equal runs.
pub(crate) fn repeats(name: &str) {
    let trial = named(name);
    for seed in 0..20 {
        assert_eq!(trial.run(trial.plan(seed)).report, trial.run(trial.plan(seed)).report);
    }
}
