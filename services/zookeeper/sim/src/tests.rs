//! Seeded runs, injected bugs, and the lab's scenario.

use synod_engine::{Sometimes, Without};
use synod_sim::{Plan, Report, Verdict};

use crate::history::EPHEMERALS_END;
use crate::{LAB, MIXES, POINTS, RULES, TRANSPORTS, run};

fn report(seed: u64, disabled: &[&str]) -> Report {
    let mix = MIXES[seed as usize % MIXES.len()].clone();
    let transport = TRANSPORTS[seed as usize / MIXES.len() % TRANSPORTS.len()];
    let plan = Plan { seed, mix, transport, ..Plan::default() };
    run(plan, Without::named(RULES, disabled).unwrap()).report
}

#[test]
fn runs_are_sound_and_reach_every_point() {
    let mut sometimes = Sometimes::default();
    for seed in 0..24 {
        let report = report(seed, &[]);
        assert!(report.verdict.is_sound(), "{report}");
        sometimes.merge(&report.sometimes);
    }
    for point in POINTS {
        assert!(sometimes.count(point) > 0, "{point}");
    }
}

#[test]
fn a_seed_gives_the_same_run_twice() {
    assert_eq!(report(1, &[]), report(1, &[]));
}

#[test]
fn each_injected_bug_breaks_its_guarantee() {
    for (rule, broken) in [
        ("new_leader_times_sessions", EPHEMERALS_END),
        ("restored_watches_catch_up", "An Event Precedes Its Data"),
        ("handshake_waits_for_log", "A Session Never Goes Back"),
    ] {
        let is_found = |seed| matches!(report(seed, &[rule]).verdict, Verdict::Violated(violation) if violation.invariant == broken);
        assert!((0..100).any(is_found), "{rule}");
    }
}

#[test]
fn the_scenario_matches_its_text() {
    synod_lab::verify(&LAB);
}
