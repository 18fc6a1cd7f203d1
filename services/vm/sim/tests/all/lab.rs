//! The virtual machine in the lab: its scenarios, its actions and its narration.

use serde_json::Value;
use synod_engine::Without;
use synod_lab::Lab;
use synod_sim::Plan;
use synod_vm_sim::{LAB, MIXES, run};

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
    assert!(story.contains("released output"), "{story}");
}

#[test]
fn the_backup_takes_over_only_once_the_arbiter_answers() {
    let state = play(
        "open vm; set arbiter unreachable; move; run 5s; expect n1 primary; expect n2 backup claiming=true
         set arbiter reachable; run until n2 primary; request; run until answered=1; run until n1 halted",
    );
    assert_eq!(broken(&state), [""; 0]);
}

#[test]
fn a_new_relay_replaces_a_crashed_one() {
    let state = play(
        "open vm; request; run until answered=1; crash n0; restart n0; run 10s; expect n0 halted; expect n3 spare
         relay; request; run until answered=2; expect n3 relay; expect n1 primary epoch=0",
    );
    assert_eq!(broken(&state), [""; 0]);
}
