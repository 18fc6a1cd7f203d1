//! The file system in the lab: its scenarios, its actions and its narration.

use synod_lab::testing::{assert_narrates, broken, play};

use crate::{LAB, MIXES, run};

#[test]
fn each_scenario_ends_as_its_text_says() {
    synod_lab::verify(&LAB);
}

#[test]
fn a_seeded_run_is_narrated_and_stays_the_same() {
    assert_narrates(run, &MIXES[0], "asked the master to commit");
}

#[test]
fn a_damaged_copy_is_not_served_and_is_repaired() {
    let state = play(
        &LAB,
        "open fs; damage n2; expect n2 copies.A.state=damaged
         read A; run until last.outcome=done; expect last.value=apple
         run until n2 copies.A.state=current copies.B.state=current",
    );
    assert_eq!(broken(&state), [""; 0]);
}

#[test]
fn damage_to_every_copy_breaks_an_invariant() {
    assert_eq!(broken(&play(&LAB, "open fs; damage n1; damage n2")), [""; 0]);
    assert_eq!(
        broken(&play(&LAB, "open fs; damage n1; damage n2; damage n4")),
        ["No Committed Write Is Lost"]
    );
}

#[test]
fn data_can_travel_along_the_chain_and_outlives_the_client() {
    let state = play(&LAB,
        "open fs data=along-chain; write B; run until n1 copies.B.prepared=cherry
         crash n9; restart n9; run 1s; read B; run until last.outcome=done; expect last.value=cherry",
    );
    assert!(state["events"].as_array().unwrap().iter().any(|event| event["kind"] == "push"));
    assert_eq!(broken(&state), [""; 0]);
}
