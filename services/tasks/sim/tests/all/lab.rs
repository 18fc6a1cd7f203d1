//! The cluster manager in the lab: its scenarios, its actions and its narration.

use serde_json::Value;
use synod_engine::Without;
use synod_lab::Lab;
use synod_sim::Plan;
use synod_tasks_sim::{LAB, MIXES, run};

fn play(commands: &str) -> Value {
    Lab::new(vec![LAB]).execute(commands).unwrap_or_else(|error| panic!("{commands}: {error}"))
}

fn broken(state: &Value) -> Vec<&str> {
    let all = state["invariants"].as_array().unwrap().iter();
    all.filter(|one| !one["broken"].is_null()).map(|one| one["name"].as_str().unwrap()).collect()
}

#[test]
fn each_scenario_ends_as_its_text_says() {
    synod_lab::verify(&LAB);
}

#[test]
fn a_seeded_run_is_narrated_and_stays_the_same() {
    let plan = || Plan { seed: 1, mix: MIXES[0].clone(), max_events: 3_000, ..Plan::default() };
    let (narrated, mut narrative) = synod_sim::narrated(|| run(plan(), Without::default()));
    assert_eq!(narrated.report, run(plan(), Without::default()).report);
    let story = narrative.take().join("\n");
    assert!(story.contains("accepted an offer to launch"), "{story}");
}

#[test]
fn an_offer_can_be_declined_and_a_task_killed() {
    let state = play(
        "open tasks; run 1s; decline n2; run until offered_cpus=4
         launch n1 4; run until running=1; kill n1; run until n201 frameworks.0.tasks.0.state=killed",
    );
    assert_eq!((&state["overview"]["running"], broken(&state)), (&Value::from(0), Vec::new()));
}

#[test]
fn a_task_cannot_exceed_its_offer() {
    let error = Lab::new(vec![LAB]).execute("open tasks; run 1s; launch n1 5").unwrap_err();
    assert!(error.to_string().contains("4 are offered"), "{error}");
}
