//! A small swarm, and the injected bugs that its checks must catch.

use synod_engine::{Sometimes, Without};
use synod_sim::{Plan, Report};

use super::{MIXES, POINTS, RULES, TRANSPORTS, run};

fn report(seed: u64, rules: Without) -> Report {
    let mix = MIXES[seed as usize % MIXES.len()].clone();
    run(Plan { seed, mix, transport: TRANSPORTS[0], ..Plan::default() }, rules).report
}

#[test]
fn transfers_are_correct_and_reach_every_point() {
    let mut reached = Sometimes::default();
    for seed in 0..40 {
        let report = report(seed, Without::default());
        assert!(report.verdict.is_sound(), "{report}");
        reached.merge(&report.sometimes);
    }
    let missed: Vec<_> = POINTS.iter().filter(|point| reached.count(point) == 0).collect();
    assert!(missed.is_empty(), "{missed:?}");
    assert_eq!(report(1, Without::default()), report(1, Without::default()));
}

#[test]
fn a_one_way_transfer_begins_after_its_receivers_have_started() {
    for seed in [246, 944] {
        let report = report(seed, Without::default());
        assert!(report.verdict.is_sound(), "{report}");
        assert!(report.sometimes.count("one-way transfer received") > 0, "{report}");
    }
}

#[test]
fn a_short_queue_on_a_lossy_link_is_not_flooded() {
    // Each seed has a link of 10 Mbit/s with a queue of 12 datagrams and 15 % random loss.
    for seed in [662, 1642, 2124] {
        let report = report(seed, Without::default());
        assert!(report.verdict.is_sound(), "{report}");
        assert!(report.sometimes.count("queue overflowed") > 0, "{report}");
    }
}

#[test]
fn each_check_catches_an_injected_bug() {
    for (rule, verdict) in [
        ("encode_each_stripe", "safety: correct content"),
        ("obey_congestion_window", "safety: bounded overhead"),
        ("leave_deaf_receivers", "liveness"),
    ] {
        let rules = Without::named(RULES, &[rule]).unwrap();
        assert!((0..100).any(|seed| report(seed, rules).verdict.name() == verdict), "{rule}");
    }
}
