//! Set-up that the tests of simulated systems share. It is no part of the stable interface.

use serde_json::Value;
use synod_engine::Without;
use synod_sim::{Chance, Decisions, Mix, Plan, Run};

use crate::lab::Lab;
use crate::spec::Spec;

/// Runs `commands` in a new lab that has only this system. Returns the final state.
///
/// # Panics
/// If a command fails.
pub fn play(spec: &Spec, commands: &str) -> Value {
    Lab::new(vec![*spec]).execute(commands).unwrap_or_else(|error| panic!("{commands}: {error}"))
}

/// The names of the invariants that are broken in a state of the lab.
///
/// # Panics
/// If `state` does not list its invariants.
pub fn broken(state: &Value) -> Vec<&str> {
    let invariants = state["invariants"].as_array().expect("a state lists its invariants");
    let broken = invariants.iter().filter(|invariant| !invariant["broken"].is_null());
    broken.map(|invariant| invariant["name"].as_str().expect("an invariant has a name")).collect()
}

/// Asserts that the narration of a short seeded run contains `phrase`.
///
/// # Panics
/// If the phrase is missing, or if narrating changes the run.
#[track_caller]
pub fn assert_narrates(run: fn(Plan, Without) -> Run, mix: &Mix, phrase: &str) {
    let plan = || Plan { seed: 1, mix: mix.clone(), max_events: 3_000, ..Plan::default() };
    let (narrated, mut narrative) =
        synod_sim::narrated(plan(), |plan| run(plan, Without::default()));
    assert_eq!(narrated.report, run(plan(), Without::default()).report);

    let story = narrative.take().join("\n");
    assert!(story.contains(phrase), "{story}");
}

/// Asserts that a seed and its recorded draws give the same trace again, and that a run without
/// draws is sound. Shrinking tries such runs, which have the shortest delays and no random faults.
pub fn assert_replays(run: fn(Plan) -> Run, plan: fn(u64) -> Plan) {
    for seed in 0..20 {
        let plan = Plan { trace: true, ..plan(seed) };
        let drawn = run(plan.clone());
        let recorded = run(Plan { chance: Chance::Recorded, ..plan.clone() });
        let decisions = recorded.decisions.clone().expect("the draws are recorded");
        let replayed = run(Plan { seed: u64::MAX, ..plan }.replaying(decisions));
        for again in [recorded, replayed] {
            assert!(again.report == drawn.report && again.trace == drawn.trace, "seed {seed}");
        }
    }

    for seed in 0..10 {
        let plan = Plan { give_up_after: 1_000_000, ..plan(seed) };
        let report = run(plan.replaying(Decisions { seed, ..Decisions::default() })).report;
        assert!(report.verdict.is_sound(), "{report}");
    }
}
