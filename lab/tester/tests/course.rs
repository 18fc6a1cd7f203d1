//! The exercises: solutions pass, skeletons fail, and classic mistakes are found and replayed.

use std::fs;
use std::process::Command;

use synod_lab_tester::Verdict;

use crate::lab::{Lab, has};

/// The names of the exercises' files, in their order.
fn exercises(lab: &Lab) -> Vec<String> {
    let entries = fs::read_dir(lab.path(".")).expect("the course is written").flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<_> = names.filter(|name| name.starts_with("ex")).collect();
    names.sort();
    assert_eq!(names.len(), 13);
    names
}

#[test]
#[ignore = "long: needs Python"]
fn every_solution_passes_its_check() {
    let Some(lab) = Lab::new() else { return };
    // The later checks are too long in Python. `.ci/course` runs them in Rust, and `course/verify` in both.
    for (number, name) in (1..=10).zip(exercises(&lab)) {
        let check = format!("check {number} --seeds 2 --bin python3 -- @{name}");
        lab.expect(&check, Verdict::Passed, &["PASS", "2 in virtual time"]);
    }
}

#[test]
#[ignore = "ci: needs Python"]
fn every_skeleton_fails_at_the_code_that_is_missing() {
    let Some(lab) = Lab::new() else { return };
    lab.run("course @skeletons").unwrap();
    for (number, name) in (1..).zip(exercises(&lab)) {
        // The exercises before this one are solved.
        let solution = fs::read(lab.path(&name)).unwrap();
        fs::copy(lab.path(&format!("skeletons/{name}")), lab.path(&name)).unwrap();
        let check = format!("check {number} --seeds 1 --bin python3 -- -B @{name}");
        lab.expect(&check, Verdict::BrokenProgram, &["exit code 1", &name, "NotImplementedError"]);
        fs::write(lab.path(&name), solution).unwrap();
    }
}

#[test]
#[ignore = "ci: needs Python"]
fn the_course_overwrites_nothing() {
    let Some(lab) = Lab::new() else { return };
    fs::create_dir(lab.path("mine")).unwrap();
    fs::write(lab.path("mine/ex07_election.py"), "my work").unwrap();
    lab.expect_refusal("course @mine", "ex07_election.py exists; nothing was written");
    assert_eq!(fs::read_dir(lab.path("mine")).unwrap().count(), 1);
    assert_eq!(fs::read(lab.path("mine/ex07_election.py")).unwrap(), b"my work");
}

#[test]
#[ignore = "ci: needs Python"]
fn a_vote_that_is_not_saved_is_found_shrunk_and_replayed() {
    let Some(lab) = Lab::new() else { return };
    let check = "check 9 --bin python3 -- @mistakes.py vote-not-saved";
    let report = lab.expect(check, Verdict::Violation, &["two votes in one term", "identically"]);
    let recording = lab.recording();
    assert!(recording["step_count"].as_u64() < Some(100), "{report}");
    let has_step =
        |kind: &str| recording["steps"].as_array().unwrap().iter().any(|step| step["kind"] == kind);
    assert!(has_step("crash"), "{report}");

    let replay = "replay @run.json --record @again.json --bin python3 --";
    let mistake = format!("{replay} @mistakes.py vote-not-saved");
    lab.expect(&mistake, Verdict::Violation, &["the same as the recording"]);
    assert_eq!(fs::read(lab.path("again.json")).unwrap(), fs::read(lab.path("run.json")).unwrap());
    lab.expect(&format!("{replay} @ex09_persistence.py"), Verdict::Passed, &["different from"]);
}

#[test]
#[ignore = "long: runs whole checks in Python"]
fn an_old_term_that_is_committed_by_counting_is_found() {
    let Some(lab) = Lab::new() else { return };
    let check = "check 9 --bin python3 -- @mistakes.py old-term-committed";
    lab.expect(check, Verdict::Violation, &["a leader lacks a committed entry", "identically"]);
}

#[test]
#[ignore = "ci: needs Python"]
fn a_directed_schedule_runs_with_any_number_of_seeds_and_is_replayed() {
    let Some(lab) = Lab::new() else { return };
    let program = "--bin python3 -- @mistakes.py one-dictionary";
    let parts = ["a majority makes no progress", "Without n0", "the schedule \"minority away\""];
    lab.expect(&format!("check 8 --seeds 1 {program}"), Verdict::Stalled, &parts);
    let replay = format!("replay @run.json {program}");
    lab.expect(&replay, Verdict::Stalled, &["the same as the recording"]);
    let test = format!("test lin-kv --node-count 3 --nemesis partition --seeds 1 {program}");
    lab.expect(&test, Verdict::Stalled, &parts);
}

#[test]
#[ignore = "long: runs whole checks in Python"]
fn shortcuts_and_restless_leaders_are_found() {
    let Some(lab) = Lab::new() else { return };
    for (number, mistake, verdict, part) in [
        (7, "heartbeat-ignored", Verdict::Stalled, "a healthy leader is deposed"),
        (7, "vote-keeps-timer", Verdict::Violation, "an election right after a vote"),
        (8, "stores-nothing", Verdict::Stalled, "they served no request"),
        (8, "follower-never-commits", Verdict::Stalled, "a follower does not commit"),
        (9, "uses-service", Verdict::GoalMissed, "wrote to lin-kv"),
        (6, "commits-discarded", Verdict::Violation, "lost commit"),
        (11, "one-worker", Verdict::Stalled, "the work is not spread"),
        (13, "fixed-leader", Verdict::Stalled, "a majority makes no progress"),
    ] {
        let check = format!("check {number} --bin python3 -- @mistakes.py {mistake}");
        lab.expect(&check, verdict, &[part]);
    }
}

#[test]
#[ignore = "long: runs whole checks in Python"]
fn snapshots_that_lose_or_repeat_writes_are_found_by_their_schedules() {
    let Some(lab) = Lab::new() else { return };
    for (mistake, verdict, problem, schedule) in [
        ("whole-log-acknowledged", Verdict::Violation, "not on a majority", "conflicting tail"),
        ("values-not-copied", Verdict::Violation, "stateMachine.values", "snapshot"),
        ("table-not-copied", Verdict::Violation, "stateMachine.", "snapshot"),
        ("old-leader-obeyed", Verdict::Stalled, "a deposed leader is obeyed", "stale snapshot"),
    ] {
        let check = format!("check 12 --seeds 1 --bin python3 -- @mistakes.py {mistake}");
        lab.expect(&check, verdict, &[problem, &format!("{schedule}\", after")]);
    }
}

#[test]
#[ignore = "long: runs whole checks in Python"]
fn snapshots_that_change_are_found_without_a_reported_state_machine() {
    let Some(lab) = Lab::new() else { return };
    let check = "check 12 --seeds 1 --bin python3 -- @designs.py Opaque values-not-copied";
    lab.expect(check, Verdict::Violation, &["not linearizable", "\"restored snapshot\""]);
}

#[test]
#[ignore = "long: runs whole checks in Python"]
fn a_heartbeat_that_clears_a_vote_is_found_by_a_schedule_in_the_first_and_last_exercise() {
    let Some(lab) = Lab::new() else { return };
    for (number, design) in [(7, "Base"), (12, "Compacts")] {
        let program = format!("--bin python3 -- @designs.py {design} heartbeat-clears-vote");
        let parts = ["two votes in one term", "at the schedule"];
        lab.expect(&format!("check {number} --seeds 1 {program}"), Verdict::Violation, &parts);
    }
}

#[test]
#[ignore = "long: runs whole checks in Python"]
fn schedules_suit_a_raft_of_another_design() {
    let Some(lab) = Lab::new() else { return };
    let design = "--seeds 1 --bin python3 -- @designs.py Silent Slow";
    lab.expect(&format!("check 9 {design} PreVote Noop Forwards"), Verdict::Passed, &[]);
    lab.expect(&format!("check 9 {design} old-term-committed"), Verdict::Violation, &["figure 8"]);
}

#[test]
#[ignore = "ci: needs Python"]
fn a_vote_that_is_still_reported_in_a_later_term_is_no_second_vote() {
    let Some(lab) = Lab::new() else { return };
    lab.expect("check 7 --seeds 1 --bin python3 -- @designs.py LastVote", Verdict::Passed, &[]);
}

#[test]
#[ignore = "ci: needs Python"]
fn tasks_state_the_time_in_which_nodes_must_agree() {
    let Some(lab) = Lab::new() else { return };
    for name in ["ex03_broadcast", "ex04_gossip", "ex05_counter"] {
        for path in [format!("{name}.py"), format!("rust/src/bin/{name}.rs")] {
            let task = fs::read_to_string(lab.path(&path)).unwrap().replace('\n', " ");
            assert!(task.to_lowercase().contains("two seconds"), "{path}");
        }
    }
}

#[test]
#[ignore = "ci: needs Python"]
fn a_program_with_the_go_library_survives_crashes() {
    let Some(lab) = Lab::new().filter(|_| has("go", "version")) else { return };
    let mut build = Command::new("go");
    build.args(["build", "-o", "counter", "counter.go", "synod_lab.go"]).current_dir(lab.path("."));
    assert!(build.status().unwrap().success());
    lab.expect("check 5 --seeds 5 --bin @counter", Verdict::Passed, &["PASS pn-counter"]);
    let steps = lab.recording()["steps"].to_string();
    assert!(steps.contains("\"timestamp\"") && steps.contains("\"stored\""));
}
