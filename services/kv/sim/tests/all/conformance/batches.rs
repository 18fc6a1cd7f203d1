//! Batches of random runs: the store on a log, sound under every mix, every run repeatable to the byte.
//! `synod swarm ENGINE --seeds 100000` is the same with more seeds.

use synod_consensus::Index;
use synod_engine::Without;
use synod_engines::{EngineName, Wired};
use synod_harness::sim::{Injected, Runs};
use synod_kv_sim::{SUBJECTS, cluster, subject};
use synod_sim::{Chance, Decisions, Marks, Mix, Plan, Report, Swarm, Verdict};

fn runs(engine: &str) -> Runs {
    let engine = EngineName::named(engine).expect("an engine of this program");
    Runs::of(subject(engine))
}

/// The first failure of these runs.
fn found(runs: &Runs) -> Option<Report> {
    let swarm = Swarm { max_failures: 1, ..Swarm::new(0..1_000) };
    swarm.run(|seed| runs.run(seed)).failures.into_iter().next()
}

pub(crate) fn are_sound_and_reach_the_points(engine: &str) {
    let runs = runs(engine);
    let summary = Swarm::new(synod_skip::seeds(200)).run(|seed| runs.run(seed));
    assert!(summary.failures.is_empty(), "{summary}");
    if synod_skip::has_all_seeds() {
        assert_eq!(summary.missed(&runs.of.points()), [""; 0]);
    }
}

pub(crate) fn repeat_to_the_byte(engine: &str) {
    let runs = runs(engine);
    for seed in 0..8 {
        let again = || {
            let mut plan = runs.plan(seed);
            (plan.trace, plan.max_events) = (true, 3_000);
            runs.make(plan)
        };
        let (one, two) = (again(), again());
        assert!(one.trace.as_ref().is_some_and(|trace| trace.len() > 10_000));
        assert_eq!(one.trace, two.trace);
        assert_eq!(one.report, two.report);
    }
}

pub(crate) fn replay_from_decisions(engine: &str) {
    let runs = Runs { max_events: 3_000, ..runs(engine) };
    for seed in 0..8 {
        let mut plan = runs.plan(seed);
        (plan.trace, plan.chance) = (true, Chance::Recorded);
        let recorded = runs.make(plan);
        let text = recorded.decisions.expect("it was recorded").to_string();
        let decisions: Decisions = text.parse().expect("what was written can be read");
        let (same, seed) = Runs::from_words(&decisions.config, SUBJECTS).expect("its own words");
        let mut plan = same.plan(seed);
        (plan.trace, plan.chance) = (true, Chance::Replayed(decisions));
        let replayed = same.make(plan);
        assert_eq!(recorded.trace, replayed.trace);
        assert_eq!(recorded.report.trace_hash, replayed.report.trace_hash);
    }
}

/// Checks that the checkers detect a store that forgets its sessions, on any log.
pub(crate) fn find_lost_sessions(engine: &str) {
    let runs = runs(engine);
    let injected = Injected::named(runs.of, "sessions_in_snapshot").expect("a rule");
    let runs = Runs { mix: Some(Mix::CRASHY), injected, ..runs };
    // Nodes that refuse what others apply diverge, which stale reads reveal.
    let expected = ["Linearizability", "Exactly Once", "One State Per Index"];
    let is_expected = |report: &Report| matches!(&report.verdict, Verdict::Violated(by) if expected.contains(&by.invariant));
    assert!((0..1_000).any(|seed| is_expected(&runs.run(seed))), "it went unnoticed");
}

pub(crate) fn find_a_lying_disk(engine: &str) {
    let runs = Runs { mix: Some(Mix::LYING_DISK), ..runs(engine) };
    assert!(found(&runs).is_some(), "a lie went unnoticed");
}

/// Nodes restart with the commit index known to their previous incarnation, as servers do.
pub(crate) fn may_resume_from_the_previous_applied_index<L: Wired<Rules = Without>>() {
    for seed in synod_skip::seeds(60) {
        let mix = [Mix::CRASHY, Mix::SLOW_DISKS, Mix::DEFAULT][seed as usize % 3].clone();
        let marks = Marks {
            of: |log: &L| log.status().commit.0,
            recall: |log: &mut L, mark| log.recall(Index(mark)),
        };
        let plan = Plan { seed, mix, ..Plan::default() };
        let rules = Without::default();
        let report = cluster::<L>(plan, rules, rules).with_marks(marks).run();
        assert_eq!(report.verdict, Verdict::Sound, "seed {seed}");
    }
}
