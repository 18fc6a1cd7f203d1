//! The lab's commands on Raft.

use serde_json::{Value, json};
use synod_lab::{ErrorKind, Lab, verify};
use synod_lab_protocols::SYSTEMS;

#[test]
#[should_panic(expected = "must break Election Safety")]
fn a_scenario_that_misses_its_disaster_fails_the_verification() {
    let scenarios = &["scenario calm\nrule vote_is_durable\nbreaks Election Safety\n> Nothing."];
    verify(&synod_lab::Spec { scenarios, ..SYSTEMS[0] });
}

fn open(commands: &str) -> (Lab, Value) {
    let mut lab = Lab::new(SYSTEMS.to_vec());
    let state = lab.execute(commands).expect("the commands are valid");
    (lab, state)
}

/// The values of one field in a list of objects.
fn column(list: &Value, field: &str) -> Value {
    list.as_array()
        .expect("the state has this field")
        .iter()
        .map(|item| item[field].clone())
        .collect()
}

#[test]
fn messages_are_selected_by_id_link_and_kind() {
    let (mut lab, state) = open("open raft nodes=3; fire n1 election");
    assert_eq!(column(&state["messages"], "id"), json!(["m1", "m2"]));
    let state = lab.execute("duplicate m1; delay n1->n3 prevote 1.5s; drop n1->n2 #1").unwrap();
    assert_eq!(column(&state["messages"], "id"), json!(["m3", "m2"]));
    assert_eq!(state["messages"][1]["due"], 1500.0);
    assert!(lab.execute("deliver n1->* vote").is_err(), "only pre-votes are in flight");
    let state = lab.execute("deliver *->n2").unwrap();
    assert_eq!(state["narration"], "n2 agreed to vote for n1 if asked.");
    let of_copy = |event: &&Value| event["message"] == "m3";
    let events: Value =
        state["events"].as_array().unwrap().iter().filter(of_copy).cloned().collect();
    assert_eq!(column(&events, "type"), json!(["send", "receive"]));
    assert_eq!(column(&events, "node"), json!([1, 2]));
}

#[test]
fn a_refused_request_changes_nothing() {
    let (mut lab, before) = open("open raft; run 600ms; back 4");
    for (request, reason) in [
        ("jump", "there is no command"),
        ("porpose n1 x", "did you mean `propose`?"),
        ("help crsh", "did you mean `crash`?"),
        ("step; help", "without anything else"),
        ("crash n1; crash n1", "n1 is down"),
        ("step 9; drop m99999", "no such message"),
        ("run 5", "takes a time"),
        ("run 99999999s", "at most"),
        ("goto 9999", "the last step is"),
        ("clock 1ms", "cannot go back"),
        ("partition n1 | n7", "there is no n7"),
        ("set nodes 3", "cannot change during a run"),
        ("open zab; expect n1 down", "expected down, found up"),
        ("open raft nodes=0", "“Nodes” must be from 1 to 9"),
        ("open raft without=luck", "raft has the rules"),
        ("open raft scenario=normal without=own_term_commit", "has no switch"),
        ("open chess", "there is no system"),
        ("caption 2", "no scenario"),
    ] {
        let error = lab.execute(request).unwrap_err();
        assert!(error.message.contains(reason), "{request}: {error}");
        let after = lab.execute("state").unwrap();
        for field in ["link", "hash", "time", "steps", "messages"] {
            assert_eq!(after[field], before[field], "{field} after {request}");
        }
    }
    assert_eq!(Lab::new(Vec::new()).execute("step").unwrap_err().kind, ErrorKind::Closed);
}

#[test]
fn the_story_keeps_notable_steps_and_old_actions_also_in_a_link() {
    let (mut lab, state) = open("open raft; fire n1 election; settle; crash n1; run 2s");
    let story = state["story"].to_string();
    assert!(story.contains("n1 crashed") && story.matches("leader").count() > 1, "{story}");

    let state = lab.execute("step 1000").unwrap();
    assert!(state["story"].to_string().contains("n1 crashed"), "{}", state["story"]);
    assert_eq!(open(state["link"].as_str().unwrap()).1["story"], state["story"]);
}

#[test]
fn the_future_is_kept_until_the_user_acts() {
    let (mut lab, end) = open("open raft; run 500ms; crash n2; step 30");
    let past = lab.execute("back 40").unwrap();
    assert_eq!((&past["steps"], &past["nodes"][1]["up"]), (&end["steps"], &json!(true)));
    assert_eq!(lab.execute("step 40").unwrap()["hash"], end["hash"]);
    let branched = lab.execute("back 40; crash n3").unwrap();
    assert_eq!(branched["steps"], past["step"].as_u64().unwrap() + 1);
    assert_ne!(branched["hash"], end["hash"]);
}

#[test]
fn small_runs_merge_in_the_link() {
    let (_, pieces) = open(&format!("open raft{}", "; run 16.7ms".repeat(30)));
    let (_, whole) = open("open raft; run 501ms");
    assert_eq!((&pieces["link"], &pieces["hash"]), (&whole["link"], &whole["hash"]));
}

#[test]
fn an_invariant_is_broken_from_its_step_on_and_the_run_continues() {
    let (mut lab, end) = open("open raft scenario=figure-8 without=own_term_commit; caption 99");
    let broken = |state: &Value| {
        let invariants = state["invariants"].as_array().unwrap();
        let found = invariants.iter().find(|invariant| invariant["name"] == "Leader Completeness");
        found.unwrap()["broken"]["step"].as_u64()
    };
    let step = broken(&end).unwrap();
    assert!(step < end["step"].as_u64().unwrap());
    assert_eq!(broken(&lab.execute(&format!("goto {}", step - 1)).unwrap()), None);
    let at = lab.execute("step").unwrap();
    assert_eq!(broken(&at), Some(step));
    assert!(at["narration"].as_str().unwrap().contains("\"Leader Completeness\" is broken"));
}

#[test]
fn a_link_keeps_that_the_user_left_a_scenario() {
    for commands in ["next; crash n4; step 3", "caption 99; leave; step", "next; next; step"] {
        let (_, state) = open(&format!("open raft scenario=normal; {commands}"));
        let (_, again) = open(state["link"].as_str().unwrap());
        assert_eq!((&again["scenario"], &again["hash"]), (&state["scenario"], &state["hash"]));
        assert_eq!(state["scenario"]["following"], commands == "next; next; step");
    }
}

#[test]
fn timing_out_all_followers_splits_the_vote() {
    open("open raft; timeout; run 100ms; expect all epoch=1 leader=none");
}

#[test]
fn a_view_shows_votes_entries_and_the_progress_of_followers() {
    let (mut lab, _) =
        open("open raft; fire n1 election; deliver; deliver; deliver n1->n2; deliver n2->n1");
    lab.execute("expect n1 candidate votes=1,2; expect n2 vote=n1; settle; propose n1 x").unwrap();
    let state = lab.execute("deliver n1->n2; deliver n2->n1; crash n2").unwrap();
    let leader = &state["nodes"][0]["view"];
    assert_eq!(column(&leader["peers"], "match"), json!([2, 1, 1, 1]));
    assert_eq!(leader["peers"][1]["next"], 3);
    assert_eq!(column(&leader["entries"], "committed"), json!([true, false]));
    let crashed = &state["nodes"][1]["view"];
    assert_eq!((&crashed["role"], &crashed["entries"][1]["text"]), (&json!("down"), &json!("x")));
}
