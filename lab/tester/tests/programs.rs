//! Programs in real time, programs that break the protocol, and arguments that are refused.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, thread};

use synod_lab_tester::Verdict::{
    BrokenProgram, Nondeterministic, Passed, Stalled, Undecided, Violation,
};

use crate::lab::Lab;

/// A short run in real time.
const SHORT: &str = "--seed 1 --node-count 2 --time-limit 0.6 --rate 100 --bin python3";
/// Clients wait for ten latencies, but their own messages have none. With this flag, no request
/// times out on a loaded machine.
const NO_TIMEOUTS: &str = "--latency 6000";

#[test]
#[ignore = "ci: needs Python"]
fn a_program_in_real_time_uses_a_service() {
    let Some(lab) = Lab::new() else { return };
    let test =
        format!("test -w lin-kv {SHORT} --latency 2 --latency-dist exponential -- @plain.py");
    lab.expect(&format!("{test} lin-kv"), Passed, &["real time", "per operation", "median"]);
    // The final reads are repeated until they are answered, so the timing does not matter.
    lab.expect(&format!("{test} invents"), Violation, &["not linearizable", "lab view"]);
    assert!(lab.recording()["steps"].to_string().contains("handling read"));
    lab.expect_refusal("replay @run.json --bin python3", "was recorded in real time");
}

#[test]
#[ignore = "ci: needs Python"]
fn a_store_in_real_time_that_serves_no_read_gets_no_verdict() {
    let Some(lab) = Lab::new() else { return };
    let test =
        format!("test lin-kv --seed 1 --node-count 1 --time-limit 0.1 --rate 50 {NO_TIMEOUTS}");
    let parts = ["the final reads were not served", "a `read` request succeeds"];
    lab.expect(&format!("{test} --bin python3 -- @plain.py only-writes"), Undecided, &parts);
}

#[test]
#[ignore = "long: runs whole checks in Python"]
fn one_run_in_real_time_does_not_pass_an_exercise() {
    let Some(lab) = Lab::new() else { return };
    let parts = ["NO VERDICT unique-ids", "virtual_time"];
    lab.expect("check 2 --bin python3 -- @plain.py ids", Undecided, &parts);
}

#[test]
#[ignore = "ci: needs Python"]
fn a_process_in_real_time_is_paused_killed_and_started_again() {
    let Some(lab) = Lab::new() else { return };
    // Every node must answer a final read, so the run does not end before the last restart.
    let test = "test g-set --seed 1 --node-count 1 --time-limit 0.6 --rate 0 --recovery 0.01 --log-stderr --bin python3";
    lab.expect(
        &format!("{test} --nemesis pause -- @plain.py empty"),
        Passed,
        &["pause of n0, from"],
    );
    let report = lab.expect(
        &format!("{test} --nemesis kill -- @plain.py empty"),
        Passed,
        &["crash of n0, from"],
    );
    let processes: BTreeSet<_> =
        report.lines().filter_map(|line| Some(line.split_once("logs: process ")?.1)).collect();
    assert!(processes.len() > 1, "{report}");
}

#[test]
#[ignore = "ci: needs Python"]
fn the_flags_of_maelstroms_tutorial_work() {
    let Some(lab) = Lab::new() else { return };
    let test = format!("test -w echo --nodes n1 --time-limit 0.1 {NO_TIMEOUTS} --bin python3");
    let flags = "--test-count 2 --log-stderr --log-net-send --log-net-recv";
    let parts = [
        "Run 1 of 2 passes",
        "n0 receives from c1: echo",
        "n0 logs: handling echo",
        "n0 sends to c1: echo_ok",
    ];
    lab.expect(&format!("{test} {flags} -- @plain.py echo"), Passed, &parts);
    lab.expect(&format!("{test} --rate 0 -- @plain.py echo"), Undecided, &["No request was sent"]);
}

#[test]
#[ignore = "ci: needs Python"]
fn an_interrupt_ends_the_program_and_its_children() {
    let Some(lab) = Lab::new() else { return };
    assert!(Command::new("mkfifo").arg(lab.path("pipe")).status().unwrap().success());
    fs::write(lab.path("forks.sh"), r#"sleep 600 >"$1" & exec python3 "$2" echo"#).unwrap();
    let test = "test echo --node-count 1 --time-limit 600 --bin sh -- @forks.sh @pipe @plain.py";
    let interrupted = AtomicBool::new(false);
    thread::scope(|scope| {
        let run = scope.spawn(|| lab.run_until(test, &interrupted));
        // Opening the pipe waits until the child runs, and reading it waits until the child has ended.
        let pipe = File::open(lab.path("pipe")).unwrap();
        interrupted.store(true, Ordering::Relaxed);
        assert_eq!(run.join().unwrap().unwrap_err().to_string(), "the test was interrupted");
        assert_eq!(io::read_to_string(pipe).unwrap(), "");
    });
}

#[test]
#[ignore = "ci: needs Python"]
fn an_exit_is_noticed_although_a_child_keeps_the_output_open() {
    let Some(lab) = Lab::new() else { return };
    fs::write(lab.path("forks.sh"), "sleep 600 & exit 3").unwrap();
    let test = "test echo --node-count 1 --seeds 1 --bin sh -- @forks.sh";
    lab.expect(test, BrokenProgram, &["the program exits", "exit code 3"]);
}

#[test]
#[ignore = "ci: needs Python"]
fn invalid_output_is_quoted_with_advice() {
    let Some(lab) = Lab::new() else { return };
    for (mode, parts) in [
        ("garbage", &["printed `hello, world`", "standard error"][..]),
        ("unknown-dest", &["Its dest does not exist", "n0 to n1"]),
        ("wrong-type", &["must have the type `echo_ok`"]),
        ("no-reply-id", &["without `in_reply_to`"]),
        ("timer", &["\"virtual_time\": true"]),
        ("exit", &["exit code 3", "last words"]),
        ("long-line", &["floods", "without a line end"]),
        ("flood", &["floods", "a loop without a wait"]),
    ] {
        lab.expect(
            &format!("test echo {SHORT} {NO_TIMEOUTS} -- @plain.py {mode}"),
            BrokenProgram,
            parts,
        );
    }
}

#[test]
#[ignore = "ci: needs Python"]
fn a_program_that_does_not_flush_gets_advice() {
    let Some(lab) = Lab::new() else { return };
    let parts = ["did not answer `init` within 10 s", "Flush"];
    lab.expect(&format!("test echo {SHORT} -- @plain.py unflushed"), BrokenProgram, &parts);
}

#[test]
#[ignore = "ci: needs Python"]
fn a_program_that_answers_only_init_does_not_pass() {
    let Some(lab) = Lab::new() else { return };
    lab.expect(&format!("test echo {SHORT} -- @plain.py silent"), Stalled, &["None of 2 `echo`"]);
}

#[test]
#[ignore = "ci: needs Python"]
fn a_step_that_never_ends_is_reported_with_its_input() {
    let Some(lab) = Lab::new() else { return };
    let test = "test echo --seeds 1 --node-count 1 --bin python3 -- @variants.py Hangs";
    lab.expect(test, BrokenProgram, &["did not print `done`", "Its last input was `echo"]);
}

#[test]
#[ignore = "ci: needs Python"]
fn randomness_and_state_that_the_lab_does_not_control_are_noticed() {
    let Some(lab) = Lab::new() else { return };
    let test =
        "test unique-ids --seeds 1 --node-count 1 --nemesis kill --bin python3 -- @variants.py";
    lab.expect(&format!("{test} OwnRandom"), Nondeterministic, &["Two runs of one seed differ"]);
    lab.expect(&format!("{test} GlobalCounter"), Nondeterministic, &["global variables"]);
    lab.expect(&format!("{test} LabRandom"), Passed, &[]);
}

#[test]
#[ignore = "ci: needs Python"]
fn arguments_that_cannot_work_are_refused_by_name() {
    let Some(lab) = Lab::new() else { return };
    fs::write(lab.path("notes.txt"), "{}").unwrap();
    for (line, part) in [
        ("test chess --bin x", "invalid value 'chess'"),
        ("test echo --bin x --leave-db-running", "'--leave-db-running'"),
        ("test echo --bin x --nemesis clock", "invalid value 'clock'"),
        (
            "test txn-rw-register --bin x --consistency-models snapshot-isolation",
            "'snapshot-isolation'",
        ),
        ("test echo --bin x --topology line", "--topology has no effect on the workload echo"),
        ("test echo --bin x --node-count 1 --nemesis loss", "needs at least 2 nodes"),
        ("test echo --bin x --concurrency 0", "1 to 1000 clients"),
        ("test echo --bin x --rate 1e9", "at most 200000 requests"),
        ("test echo --bin x --record @absent/run.json", "a folder that exists"),
        ("test echo --bin @absent", "cannot run"),
        ("test echo --bin @notes.txt", "chmod +x"),
        ("test echo --seeds 5 --bin python3 -- @plain.py echo", "runs in real time"),
        ("replay @notes.txt --bin x", "is not a run that `synod lab test` recorded"),
        ("test paxos --bin x --node-count 2", "needs 3 nodes"),
        ("test map-reduce --bin x --concurrency 2", "--concurrency has no effect"),
        ("check 14", "1..=13"),
        ("check 1", "ex01_echo.py is not in this folder"),
    ] {
        lab.expect_refusal(line, part);
    }
}
