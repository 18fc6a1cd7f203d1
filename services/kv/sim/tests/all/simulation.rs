//! Checks that random runs detect Raft with a safety rule disabled. The guarantees of every log are
//! in `conformance`. `synod swarm raft --without RULE` tries any rule.

use clap::ValueEnum;
use synod_engines::EngineName;
use synod_harness::sim::{Injected, Runs};
use synod_kv_sim::subject;
use synod_sim::{Mix, Plan, Report, Verdict};
use synod_trace::{Topic, Writer};

fn without(rule: &str) -> Runs {
    let injected = Injected::named(subject(EngineName::Raft), rule).expect("a rule");
    Runs { mix: Some(Mix::CRASHY), injected, ..Runs::of(subject(EngineName::Raft)) }
}

#[test]
fn a_vote_that_is_not_durable_is_found() {
    // A node that forgets its vote usually forgets its term too. Its messages are then ignored and
    // no leader is elected, so only some seeds show the violation.
    let runs = without("vote_is_durable");
    let expected = ["One Vote Per Term", "Election Safety"];
    let is_expected = |report: &Report| matches!(&report.verdict, Verdict::Violated(by) if expected.contains(&by.invariant));
    assert!(
        (0..1_000).any(|seed| is_expected(&runs.run(seed))),
        "two votes of a term went unnoticed"
    );
}

#[test]
#[ignore = "long: computes for ten seconds or more"]
fn a_commit_of_an_old_term_by_counting_is_found() {
    let runs = without("own_term_commit");
    let expected = ["Leader Completeness", "State Machine Safety"];
    let is_expected = |report: &Report| matches!(&report.verdict, Verdict::Violated(by) if expected.contains(&by.invariant));
    assert!((1_000..2_000).any(|seed| is_expected(&runs.run(seed))), "it went unnoticed");
}

/// An operator that believed a deposed leader, one that added an emptied founder, and an invariant that counted a
/// leader who has yet to ask the new members.
#[test]
fn seeds_that_failed_by_faults_of_the_simulation_are_sound() {
    let seeds = [
        (EngineName::Raft, 1_017_121),
        (EngineName::Paxos, 1_003_773),
        (EngineName::Paxos, 1_001_073),
    ];
    for (engine, seed) in seeds {
        let report = Runs::of(subject(engine)).run(seed);
        assert_eq!(report.verdict, Verdict::Sound, "{engine} {seed}");
    }
}

/// Each message, record and event of an engine has a topic. Add new ones to `testkit/trace`.
#[test]
fn every_trace_line_has_a_topic() {
    for engine in EngineName::value_variants() {
        let runs = Runs { max_events: 5_000, ..Runs::of(subject(*engine)) };
        for seed in 0..4 {
            let plan = Plan { trace: true, ..runs.plan(seed) };
            let trace = runs.make(plan).trace.expect("it was asked for");
            let mut last = None;
            for line in trace.lines() {
                let entry = Writer::Simulation.read(line, None);
                assert!(entry.at >= last && entry.at.is_some(), "{engine} {line}");
                assert!(entry.topic != Topic::Other || entry.text == "start", "{engine} {line}");
                last = entry.at;
            }
        }
    }
}
