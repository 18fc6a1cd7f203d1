//! The file system in the lab: its scenarios, its actions and its narration.

use serde_json::Value;
use synod_engine::Without;
use synod_lab::Lab;
use synod_sim::Plan;

use crate::{LAB, MIXES, run};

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
    assert!(story.contains("asked the master to commit"), "{story}");
}

#[test]
fn a_damaged_copy_is_not_served_and_is_repaired() {
    let state = play(
        "open fs; damage n2; expect n2 copies.A.state=damaged
         read A; run until last.outcome=done; expect last.value=apple
         run until n2 copies.A.state=current copies.B.state=current",
    );
    assert_eq!(broken(&state), [""; 0]);
}

#[test]
fn damage_to_every_copy_breaks_an_invariant() {
    assert_eq!(broken(&play("open fs; damage n1; damage n2")), [""; 0]);
    assert_eq!(
        broken(&play("open fs; damage n1; damage n2; damage n4")),
        ["No Committed Write Is Lost"]
    );
}

#[test]
fn data_can_travel_along_the_chain_and_outlives_the_client() {
    let state = play(
        "open fs data=along-chain; write B; run until n1 copies.B.prepared=cherry
         crash n9; restart n9; run 1s; read B; run until last.outcome=done; expect last.value=cherry",
    );
    assert!(state["events"].as_array().unwrap().iter().any(|event| event["kind"] == "push"));
    assert_eq!(broken(&state), [""; 0]);
}
