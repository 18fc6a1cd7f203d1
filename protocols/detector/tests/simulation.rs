//! Simulation of membership under all faults: the invariants hold, and the removal of each rule is
//! detected. `synod-trials` defines the runs.

use synod_engine::{Sometimes, Without};
use synod_trials::swim::TRIAL;

#[test]
fn invariants_hold_and_the_group_recovers_under_faults() {
    let mut sometimes = Sometimes::default();
    for seed in synod_skip::seeds(100) {
        let report = TRIAL.run(TRIAL.plan(seed)).report;
        assert!(report.verdict.is_sound(), "{report}");
        sometimes.merge(&report.sometimes);
    }
    if synod_skip::has_all_seeds() {
        for point in TRIAL.points {
            assert!(sometimes.count(point) > 0, "never: {point}");
        }
    }
}

#[test]
fn each_disabled_rule_is_detected() {
    for rule in TRIAL.rules {
        let rules = Without::named(TRIAL.rules, &[rule]).unwrap();
        let fails = |seed| !TRIAL.run_without(rules, TRIAL.plan(seed)).report.verdict.is_sound();
        assert!((0..100).any(fails), "{rule} is not missed");
    }
}
