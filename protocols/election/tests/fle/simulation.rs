//! Simulates the election: its invariants hold under every fault, and all nodes eventually follow
//! one leader if nodes without a working leader look again. `synod-trials` defines the runs.

use synod_election::fle::RULES;
use synod_engine::{Sometimes, Without};
use synod_sim::{Mix, Plan, Report, Transport};
use synod_trials::Trial;
use synod_trials::fle::{CRASHES, CROSSED};

fn run(seed: u64, mix: Mix, transport: Transport, rules: Without) -> Report {
    Trial::named("fle")
        .expect("the trial exists")
        .run_without(rules, Plan { seed, mix, transport, ..Plan::default() })
        .report
}

#[test]
fn invariants_hold_and_all_nodes_eventually_follow_one_leader_under_faults() {
    let mut sometimes = Sometimes::default();
    for mix in [Mix::CALM, Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, CROSSED, CRASHES] {
        for transport in [Transport::Sessions, Transport::Datagrams] {
            for seed in synod_skip::seeds(150) {
                let report = run(seed, mix.clone(), transport, Without::default());
                assert!(report.verdict.is_sound(), "{} {transport:?}: {report}", mix.name);
                sometimes.merge(&report.sometimes);
            }
        }
    }
    if synod_skip::has_all_seeds() {
        for point in [
            "a better vote adopted",
            "the poll was opened again",
            "a vote given up for a new round",
            "elected by the poll",
            "joined a sitting leader",
            "an observer found the leader",
            "two leaders in one round",
            "duplicate delivered",
            "partition",
        ] {
            assert!(sometimes.count(point) > 0, "never: {point}");
        }
    }
}

/// The rules whose removal breaks an invariant, each with enough seeds to show it. Removing another
/// rule costs only time or liveness: see `behaviour.rs`.
const MISSED: [(&str, u64); 4] = [
    ("standing_before_id", 10),
    ("quorum_of_votes", 10),
    ("votes_match_round", 200),
    ("quorum_follows", 200),
];

#[test]
fn each_disabled_rule_is_detected() {
    for (rule, seeds) in MISSED {
        let rules = Without::named(RULES, &[rule]).unwrap();
        let found = (0..seeds)
            .find(|seed| !run(*seed, CRASHES, Transport::Datagrams, rules).verdict.is_sound());
        assert!(found.is_some(), "{rule} is not missed in {seeds} seeds");
    }
}

#[test]
fn equal_seeds_give_equal_runs() {
    for seed in 0..10 {
        let again = || run(seed, CRASHES, Transport::Sessions, Without::default());
        assert_eq!(again(), again());
    }
}
