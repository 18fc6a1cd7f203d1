//! Behaviour outside the guided scenarios: counters, refusals, and the lab's own models and checks.

use serde_json::Value;
use synod_lab::Lab;
use synod_lab_protocols::SYSTEMS;

/// Runs commands, whose `expect`s must hold, and returns the state.
fn play(commands: &str) -> Value {
    Lab::new(SYSTEMS.to_vec()).execute(commands).unwrap_or_else(|error| panic!("{error}"))
}

fn broken(commands: &str) -> Vec<String> {
    let state = play(commands);
    let invariants = state["invariants"].as_array().expect("a list").iter();
    let broken = invariants.filter(|invariant| !invariant["broken"].is_null());
    broken.map(|invariant| invariant["name"].as_str().expect("a name").to_owned()).collect()
}

#[test]
fn ring_counts_match_the_papers_when_all_start_at_once() {
    let all_start = "elect n1; elect n2; elect n3; elect n4; elect n5; settle";
    play(&format!("open ring; {all_start}; expect messages.kinds.token=9 leaders=5"));
    play(&format!("open ring variant=lelann; {all_start}; expect messages.kinds.token=25"));
}

#[test]
fn playing_on_after_a_violation_reports_only_invariants_that_are_broken() {
    let paxos = "open basic-paxos scenario=forgotten-promise without=promise_is_durable; caption 4";
    assert_eq!(broken(paxos), ["Chosen once", "Promises are kept"]);
    let zookeeper = "open fle scenario=normal without=standing_before_id; caption 5";
    assert!(!broken(zookeeper).contains(&"A quorum elects".to_owned()));
}

#[test]
fn a_zookeeper_leader_in_a_minority_is_replaced_and_rejoins() {
    play(
        "open fle; run 2s; expect leaders=4; partition n1 n2 n3 | n4 n5; run 3s; expect leaders=2
         expect n4 n5 looking; heal; run 10s; expect n4 n5 following vote=2",
    );
}

#[test]
fn a_manual_redis_failover_loses_no_write_and_a_forced_one_may() {
    let manual = "open failover; write n1; takeover n5; run 2s; expect n5 leading writes=1";
    assert_eq!(broken(manual), [""; 0]);
    let forced = "open failover; cut n1->n5; write n1; force n5; run 2s; expect n5 leading";
    assert_eq!(broken(forced), ["Acknowledged writes survive"]);
}

#[test]
fn a_member_with_priority_zero_never_leads_until_its_priority_is_raised() {
    play(
        "open mongodb; expect n4 priority=0; crash n1; crash n3; run 8s; expect leaders=2
         priority n4 9; run 7s; expect leaders=4",
    );
}

#[test]
fn direct_mail_sends_one_copy_to_each_other_node_and_compares_nothing() {
    play(
        "open anti-entropy method=mail; write n1 a; run 3s
         expect update.copies=49 update.residue=0 messages.kinds.digest=none",
    );
}

#[test]
fn a_restarted_node_counts_as_residue() {
    play(
        "open rumor-mongering nodes=5 k=5; rumor n1; run until infective=0; expect update.residue=0
         crash n2; expect update.residue=0; restart n2; expect update.residue=1",
    );
}

#[test]
fn total_order_breaks_no_invariant_across_a_partition_and_a_restart() {
    let commands = "open multicast order=total; send n3 a; send n2 a; run 2ms; isolate n1
        send n1 b; send n2 c; run 1s; heal; crash n3; restart n3; run 1s; send n3 d; run 100ms
        expect n2 members=1,2,3 delivered.length=4; expect n3 delivered=d";
    assert_eq!(broken(commands), [""; 0]);
}

#[test]
fn an_impossible_action_is_refused_with_its_reason() {
    let refusals = [
        ("open basic-paxos; propose n3 red", "n3 is an acceptor"),
        ("open basic-paxos; propose n1 a-value-that-fits-no-picture", "at most 20"),
        ("open failover; write n4", "not an active primary"),
        ("open failover; force n1", "a primary already"),
        ("open bully; crash n1; elect n1", "n1 is down"),
        ("open bully; recount n1", "takes no arguments"),
        ("open mongodb; crash n1; priority n2 5", "only a leader"),
        ("open multicast; send n1", "a node and one word"),
    ];
    for (commands, reason) in refusals {
        let error = Lab::new(SYSTEMS.to_vec()).execute(commands).expect_err(commands);
        assert!(error.to_string().contains(reason), "{commands}: {error}");
    }
}

#[test]
fn every_system_runs_at_the_ends_of_its_settings() {
    let catalogue = play("systems");
    for system in catalogue["systems"].as_array().expect("a list") {
        let settings = system["settings"].as_array().expect("a list");
        for end in ["min", "max"] {
            let numbers = settings.iter().filter(|setting| !setting[end].is_null());
            let words = numbers.map(|setting| format!("{}={}", setting["name"], setting[end]));
            let words = words.collect::<Vec<_>>().join(" ");
            let commands = format!("open {} {words}; step 200", system["name"]).replace('"', "");
            assert!(play(&commands)["halted"].is_null(), "{commands}");
        }
    }
}

#[test]
fn a_multicast_group_stays_together_on_a_slow_network() {
    play("open multicast latency=1000; send n1 a; run 60s; expect all members=1,2,3 delivered=a");
}
