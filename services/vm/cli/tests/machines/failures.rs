//! Guests that fail: the logs that stay, and the restart from before the last input.

use std::fs;
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;

use crate::sandbox::{Sandbox, signal, wait_for};
use crate::store::{STORE, Store, sandbox};

const CONTINUE: &str = "start -d --before-failure store";

fn wait_for_trap(sandbox: &Sandbox) {
    wait_for("the trap", || sandbox.ps()["state"].as_str()?.starts_with("trapped").then_some(()));
}

fn replayed(sandbox: &Sandbox, log: &Value) -> Value {
    let command = format!("replay --json {}", log.as_str().unwrap());
    serde_json::from_str(&sandbox.expect(&command, 0, "").out).unwrap()
}

fn continues_three_times(flags: &str) {
    let sandbox = sandbox();
    sandbox.expect(&format!("run -d {flags} {STORE}"), 0, "store");
    let mut store = Store::connect(&sandbox.wait_until("protected"));
    store.ask("write-sync /a 0 one");
    let mut hashes = Vec::new();
    for (count, path) in [(2, "/a"), (3, "/new"), (4, "/a")] {
        store.send(&format!("trap {path}"));
        wait_for_trap(&sandbox);
        hashes.push(sandbox.ps()["hash"].clone());
        assert_eq!(fs::read_to_string(sandbox.path(&format!("data{path}"))).unwrap(), "BAD");
        sandbox.expect("start store", 3, "--before-failure continues it");
        sandbox.expect(CONTINUE, 0, "continues after call");

        // The backup must have followed the same path.
        let machine = sandbox.wait_until("protected");
        signal(&machine["primary"], Signal::KILL);
        store = Store::connect(&sandbox.new_backup(&machine));
        assert_eq!(store.ask("read /a"), format!("{count} one"));
        assert_eq!(fs::read_to_string(sandbox.path("data/a")).unwrap(), "one");
        assert!(!sandbox.path("data/new").exists());
    }

    let logs = sandbox.ps()["earlier_logs"].clone();
    let kept = [0, 1].map(|index| replayed(&sandbox, &logs[index])["hash"].clone());
    assert_eq!(kept, [hashes[0].clone(), hashes[2].clone()], "the first failure and the last");
    store.send("exit");
    sandbox.wait_until("exited with code 0");
    sandbox.assert_replay_matches();
    sandbox.expect("stop store", 0, "those of earlier guests stay");
    assert_eq!(sandbox.ps()["earlier_logs"], logs);
    sandbox.expect("rm store", 0, "its log is removed");
    assert!(sandbox.stored_files().is_empty());
}

#[test]
fn a_guest_continues_without_the_request_that_made_it_trap_and_without_its_changes() {
    continues_three_times("");
}

#[test]
#[ignore = "long: needs wasm-opt"]
fn a_guest_with_snapshots_continues_from_before_a_trap() {
    if Command::new("wasm-opt").arg("--version").output().is_err() {
        return synod_skip::skipped("wasm-opt (of binaryen) is not installed");
    }
    continues_three_times("--snapshots");
}

#[test]
fn an_answer_is_kept_although_it_shares_its_log_entry_with_the_bad_request() {
    let sandbox = sandbox();
    sandbox.expect(&format!("run -d {STORE}"), 0, "store");
    let machine = sandbox.wait_until("protected");
    // The guest serves one client at a time, so all of these arrive before it reads any.
    let mut first = Store::connect(&machine);
    first.ask("count");
    let [good, _bad] = ["write /a 0 one", "trap /a"].map(|request| {
        let mut client = Store::connect(&machine);
        client.send(request);
        client
    });
    good.finish();
    first.ask("clocks");
    first.finish();
    wait_for_trap(&sandbox);

    sandbox.expect(CONTINUE, 0, "store");
    assert_eq!(Store::connect(&sandbox.wait_until("protected")).ask("read /a"), "4 one");
}

#[test]
fn a_guest_does_not_continue_from_before_an_answer_or_without_any_input() {
    let sandbox = sandbox();
    for request in ["answer-and-trap", "close-and-trap"] {
        sandbox.expect(&format!("run -d {STORE}"), 0, "store");
        let mut store = Store::connect(&sandbox.wait_until("protected"));
        store.send(request);
        wait_for_trap(&sandbox);
        let before = sandbox.ps();
        sandbox.expect(CONTINUE, 3, "a client has got output after the guest's last input");
        assert_eq!(sandbox.ps(), before);
    }

    sandbox.expect("run GUEST recurse", 134, "");
    sandbox.expect("start --before-failure guest", 3, "has taken no input");
}

#[test]
fn standard_output_counts_as_an_answer_of_a_guest_without_a_listener() {
    for (request, code, words) in
        [("trap", 0, "1 \n"), ("answer-and-trap", 3, "cannot be taken back")]
    {
        let sandbox = sandbox();
        let with_input = |line, request| {
            fs::write(sandbox.path("input"), format!("{request}\n")).unwrap();
            let input = fs::File::open(sandbox.path("input")).unwrap();
            let output = sandbox.command(line).stdin(input).output().unwrap();
            (
                output.status.code().unwrap(),
                String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
            )
        };
        assert_eq!(with_input("run store.wasm", request).0, 134);
        // The end of the old input must not hide the new one.
        let (restarted, printed) = with_input("start --before-failure store", "count");
        assert!(restarted == code && printed.contains(words), "{restarted} {printed}");
    }
}

#[test]
fn a_guest_whose_failure_no_host_has_recorded_reports_it_at_its_restart() {
    let sandbox = sandbox();
    sandbox.expect(&format!("run -d {STORE}"), 0, "store");
    Store::connect(&sandbox.wait_until("protected")).send("trap /a");
    wait_for_trap(&sandbox);
    let hash = sandbox.ps()["hash"].clone();
    for path in ["state/synod/vm/store/outcome", "data/a"] {
        fs::remove_file(sandbox.path(path)).unwrap();
    }
    sandbox.expect("start store", 134, "to replay it");
    assert_eq!(sandbox.ps()["hash"], hash);
    sandbox.expect(CONTINUE, 0, "store");
}

#[test]
fn a_run_that_cannot_start_leaves_a_failed_guest_as_it_was() {
    let sandbox = sandbox();
    sandbox.expect(&format!("run -d {STORE}"), 0, "store");
    let mut store = Store::connect(&sandbox.wait_until("protected"));
    store.send("trap");
    wait_for_trap(&sandbox);
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    sandbox.expect(
        &format!("run --tcplisten {} store.wasm", taken.local_addr().unwrap()),
        7,
        "cannot listen",
    );
    sandbox.expect("run --arbiter unmounted store.wasm", 5, "the arbiter does not answer");
    sandbox.expect(CONTINUE, 0, "store");
}
