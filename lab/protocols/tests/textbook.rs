//! The papers' names and settings, what clients see, and liveness goals.

use serde_json::Value;
use synod_lab::Lab;
use synod_lab_protocols::SYSTEMS;

/// Runs commands, whose `expect`s must hold, and returns the state.
fn play(commands: &str) -> Value {
    Lab::new(SYSTEMS.to_vec()).execute(commands).unwrap_or_else(|error| panic!("{error}"))
}

fn texts(list: &Value) -> String {
    let items = list.as_array().expect("a list").iter();
    items.map(|item| item["text"].as_str().expect("a text")).collect::<Vec<_>>().join("\n")
}

fn broken(commands: &str) -> Vec<Value> {
    let state = play(commands);
    let invariants = state["invariants"].as_array().expect("a list").iter();
    invariants.filter(|it| !it["broken"].is_null()).map(|it| it["name"].clone()).collect()
}

#[test]
fn a_stale_read_breaks_an_invariant_and_a_concurrent_one_does_not() {
    let deposed = "open raft nodes=3 without=read_is_confirmed; fire n1 election; settle
        propose n1 old; settle; isolate n1; fire n2 election; settle; propose n2 new";
    assert_eq!(broken(&format!("{deposed}; settle; read n1")), ["Reads Are Fresh"]);
    let concurrent = format!("{deposed}; read n1; settle; expect replies.2.value=old");
    assert_eq!(broken(&concurrent), [""; 0]);
}

#[test]
fn a_read_sees_a_value_that_came_in_a_snapshot() {
    for system in ["raft", "paxos", "zab"] {
        let commands = format!(
            "open {system} nodes=3 snapshot_every=2; crash n1; run until n2 n3 leader!=none; run 1s
             transfer n2 n3; run 1s; propose n3 a b c 共识; run 1s; expect n3 snapshot>=4
             restart n1; run until n1 applies=a,b,c,共识; run 1s
             read n1; run 1s; expect replies.5.value=共识"
        );
        assert_eq!(broken(&commands), [""; 0], "{system}");
    }
}

#[test]
fn without_pre_vote_a_candidate_that_has_lost_stays_a_candidate() {
    let split = "nodes=3; fire n1 election; fire n2 election; fire n3 election; settle";
    play(&format!("open raft prevote=off {split}; expect all candidate currentTerm=1"));
    play(&format!("open raft {split}; expect all follower"));
}

#[test]
fn election_timers_stay_within_the_chosen_range() {
    let mut lab = Lab::new(SYSTEMS.to_vec());
    lab.execute("open raft prevote=off timeout_min=150 timeout_max=300 latency=400").unwrap();
    for _ in 0..100 {
        let state = lab.execute("step 3").unwrap();
        let followers = state["nodes"].as_array().unwrap().iter();
        for node in followers.filter(|node| node["view"]["role"] != "leader") {
            let timer = &node["timers"][0];
            let length = timer["due"].as_f64().unwrap() - timer["set"].as_f64().unwrap();
            assert!((149.9..300.1).contains(&length), "{timer}");
        }
    }
    let error = lab.execute("open raft timeout_min=700").unwrap_err();
    assert!(error.message.contains("shortest timeout must be below the longest"), "{error}");
}

#[test]
fn a_zxid_restarts_its_counter_and_a_redis_epoch_rises_by_one() {
    let events = texts(&play("open zab scenario=zxid; caption 9")["events"]);
    for text in ["PROPOSAL zxid=2.1 (z)", "ACK zxid=2.1", "NEWLEADER epoch=2 lastZxid=1.2"] {
        assert!(events.contains(text), "{text} is not in {events}");
    }
    assert!(!events.contains('@'), "{events}");

    let state = play("open failover scenario=normal; caption 9; expect n4 configEpoch=2");
    assert!(texts(&state["story"]).contains("the primary of its shard in epoch 2"));
    assert!(!texts(&state["events"]).contains("epoch 11"));
}

#[test]
fn sentences_use_the_papers_names() {
    let state = play("open raft prevote=off; fire n1 election; drop n1->n2 RequestVote");
    assert_eq!(state["narration"], "The RequestVote message from n1 to n2 was dropped.");
    for system in SYSTEMS {
        let state = play(&format!("open {}; step 90", system.name));
        let story = texts(&state["story"]);
        assert!(!story.contains("patience") && !story.contains("treply"), "{story}");
    }
}

#[test]
fn a_label_names_a_node_but_stays_a_value() {
    let state = play("open gfs; append client 1 master; pause master; cut C2->server1; crash S3");
    assert_eq!(state["link"], "open gfs; append n5 master; pause n4; cut n6->n1; crash n3");
    play("open gfs; expect master master; expect n4 master files.length=2");
}

#[test]
fn a_member_of_swim_can_leave() {
    play("open swim nodes=4; leave n3; expect n3 left");
}

#[test]
fn a_goal_is_missed_only_after_its_time_has_passed_without_a_fault() {
    let stuck = "open bully scenario=no-announcement without=vain_ok_restarts; caption 3; leave";
    for (commands, state) in [
        ("run 9s", "pending"),
        ("run 11s", "missed"),
        ("run 11s; goto 1", "pending"),
        ("run 9s; recount; run 9s", "pending"),
        ("isolate n1; run 11s", "pending"),
        ("pause n1; run 11s", "pending"),
        ("run 11s; restart n3; settle", "met"),
    ] {
        assert_eq!(play(&format!("{stuck}; {commands}"))["goals"][0]["state"], state, "{commands}");
    }
    assert_eq!(play("open raft; clock 60s")["goals"][0]["state"], "pending");
    assert_eq!(play("open raft nodes=2; crash n1; run 20s")["goals"][0]["state"], "met");
}

#[test]
fn gfs_keeps_its_guarantees_under_random_requests_and_faults() {
    let mut lab = Lab::new(SYSTEMS.to_vec());
    let commands = [
        "append C1 a",
        "append C2 apple",
        "write C1 1 b",
        "write C2 0 mango",
        "step 3",
        "step 9",
        "step 9",
        "run 4s",
        "snapshot C2 /live/user /a",
        "snapshot C1 /live /b",
        "drop S3->S1",
        "drop *->M",
        "delay S2->* 5s",
        "crash M; restart M",
        "crash S2; restart S2",
    ];
    for seed in 0..20 {
        let mut random = synod_engine::Random::new(seed);
        let mut state = lab.execute("open gfs").unwrap();
        for _ in 0..50 {
            // A busy client refuses a request, and a message may not be in flight.
            match lab.execute(commands[random.below(commands.len() as u64) as usize]) {
                Ok(next) => state = next,
                Err(error) => assert!(!error.message.contains("cannot continue"), "{error}"),
            }
        }
        let guaranteed = &state["invariants"].as_array().unwrap()[..2];
        assert!(guaranteed.iter().all(|it| it["broken"].is_null()), "{}", state["link"]);
    }
}
