//! Guests that start again from their stored state, and logs that stay bounded.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use crate::sandbox::{Sandbox, signal, ticket_in, wait_for};
use crate::store::{STORE, Store, sandbox};

/// Kills all processes of the machine at once.
fn crash(sandbox: &Sandbox) {
    let machine = wait_for("a relay and a primary", || {
        Some(sandbox.ps())
            .filter(|machine| machine["pid"].is_u64() && machine["primary"].is_object())
    });
    // Children come first. A stopped replica gets SIGHUP when its parent dies, and could be gone
    // before its own SIGKILL.
    let processes = [&machine["backup"], &machine["primary"], &machine];
    for kind in [Signal::STOP, Signal::KILL] {
        processes
            .iter()
            .filter(|process| !process.is_null())
            .for_each(|process| signal(process, kind));
    }
    sandbox.wait_until("was cut short");
}

fn start(sandbox: &Sandbox, command: &str) -> Store {
    sandbox.expect(command, 0, "store");
    Store::connect(&sandbox.wait_until("protected"))
}

fn fail_over(sandbox: &Sandbox) {
    let machine = sandbox.wait_until("protected");
    signal(&machine["primary"], Signal::KILL);
    sandbox.new_backup(&machine);
}

fn primary_log(sandbox: &Sandbox) -> PathBuf {
    sandbox.path("state/synod/vm/store/log")
}

fn has_wasm_opt() -> bool {
    Command::new("wasm-opt").arg("--version").output().is_ok()
}

#[test]
fn a_crashed_or_stopped_guest_starts_again_with_its_memory_and_files() {
    let sandbox = sandbox();
    let mut store = start(&sandbox, &format!("run -d {STORE}"));
    let listeners = sandbox.ps()["listeners"].clone();
    store.ask("write /unsynced 0 one");
    fail_over(&sandbox);
    sandbox.expect("restart store", 3, "is still running");
    crash(&sandbox);
    let torn = [fs::read(primary_log(&sandbox)).unwrap(), vec![0; 100]].concat();
    fs::write(primary_log(&sandbox), torn).unwrap();

    let mut store = start(&sandbox, "restart -d store");
    assert_eq!(sandbox.ps()["listeners"], listeners);
    assert_eq!(store.ask("read /unsynced"), "2 one");
    fail_over(&sandbox);
    store.ask("write-sync /synced 0 two, write /draft 0 six");
    assert_eq!(fs::read_to_string(sandbox.path("data/synced")).unwrap(), "two");
    sandbox.expect("kill store", 0, "was stopped");

    let mut store = start(&sandbox, "restart -d store");
    assert_eq!(store.ask("read /synced"), "5 two");
    assert!(sandbox.path("data/draft").exists(), "the stop has written it");
    store.ask("remove /draft");
    store.send("exit");
    sandbox.wait_until("exited with code 0");
    assert!(!sandbox.path("data/draft").exists());
    sandbox.assert_replay_matches();
    sandbox.expect("restart store", 3, "has ended");
}

#[test]
fn a_new_client_gets_nothing_that_was_meant_for_one_from_before_the_restart() {
    let sandbox = sandbox();
    let mut old = start(&sandbox, &format!("run -d {STORE}"));
    old.ask("hold");
    sandbox.expect("stop store", 0, "was stopped");
    assert_eq!(start(&sandbox, "start -d store").ask("poke"), "1");
}

#[test]
fn a_restart_repeats_no_output_and_delivers_the_syncs_that_the_host_has_missed() {
    let sandbox = sandbox();
    sandbox.expect("run -d --dir data::/ store.wasm", 0, "store");
    let answers = || {
        let output = sandbox.run("logs store").out;
        output
            .lines()
            .filter(|line| line.starts_with(char::is_numeric))
            .map(|line| line.trim().to_owned())
            .collect::<Vec<_>>()
    };
    let ask = |command: &str| {
        let count = answers().len();
        fs::write(sandbox.path("input"), command).unwrap();
        let input = fs::File::open(sandbox.path("input")).unwrap();
        let mut attached =
            sandbox.command("attach store").stdin(input).stdout(Stdio::null()).spawn().unwrap();
        wait_for("an answer", || (answers().len() > count).then_some(()));
        attached.kill().and_then(|()| attached.wait()).unwrap();
    };
    fs::remove_dir(sandbox.path("data")).unwrap();
    ask("write-sync /a 0 one\n");
    crash(&sandbox);
    fs::create_dir(sandbox.path("data")).unwrap();
    sandbox.expect("restart -d store", 0, "store");
    wait_for("the file", || fs::read_to_string(sandbox.path("data/a")).ok());
    ask("read /a\n");
    assert_eq!(answers(), ["1", "2 one"]);
}

#[test]
fn stale_or_damaged_logs_are_refused_by_name_unless_forced() {
    let sandbox = sandbox();
    let mut store = start(&sandbox, &format!("run -d {STORE}"));
    store.ask("write-sync /a 0 one");
    let (log, early) = (primary_log(&sandbox), fs::read(primary_log(&sandbox)).unwrap());
    store.ask("write-sync /a 0 two, write-sync /a 0 six");
    let backup = format!("state/synod/vm/store/replica-{}.log", sandbox.ps()["backup"]["id"]);
    crash(&sandbox);
    fs::remove_file(sandbox.path(&backup)).unwrap();

    let mut damaged = fs::read(&log).unwrap();
    damaged[early.len() + 20] ^= 1;
    fs::write(&log, damaged).unwrap();
    sandbox.expect("restart store", 6, "is damaged at byte");
    fs::write(&log, early).unwrap();
    sandbox.expect("restart store", 6, "its folders have files from after");
    assert_eq!(start(&sandbox, "restart -d --force store").ask("read /a"), "2 one");
}

#[test]
fn a_restart_on_several_machines_waits_for_the_log_of_the_last_primary() {
    let sandbox = sandbox();
    let run = sandbox.expect(&format!("run -d --listen 127.0.0.1:0 --arbiter . {STORE}"), 0, "");
    let ticket = ticket_in(&run.err).unwrap();
    let join = |host: usize| -> Child {
        let mut join = sandbox.command(&format!("join {ticket}"));
        join.env("XDG_STATE_HOME", sandbox.path(&format!("host-{host}")));
        join.stderr(Stdio::null()).spawn().unwrap()
    };
    let has = |role: &str| Some(sandbox.ps()).filter(|machine: &Value| !machine[role].is_null());
    let mut first = join(0);
    wait_for("a primary", || has("primary"));
    let mut second = join(1);
    let machine = sandbox.wait_until("protected");
    let mut store = Store::connect(&machine);
    store.ask("write /a 0 old");
    first.kill().and_then(|()| first.wait()).unwrap();
    signal(&machine["primary"], Signal::KILL);
    store.ask("write /a 0 new");
    second.kill().and_then(|()| second.wait()).unwrap();
    crash(&sandbox);

    sandbox.expect("restart -d store", 0, ticket);
    let first = join(0);
    let is_waiting = || sandbox.run("logs store").out.contains("its last primary is missing");
    wait_for("the refusal of the stale log", || is_waiting().then_some(()));
    let second = join(1);
    assert_eq!(Store::connect(&sandbox.wait_until("protected")).ask("read /a"), "3 new");
    sandbox.expect("kill store", 0, "was stopped");
    for (host, mut join) in [first, second].into_iter().enumerate() {
        assert!(join.wait().unwrap().success());
        let files = fs::read_dir(sandbox.path(&format!("host-{host}/synod/vm"))).unwrap();
        assert_eq!(files.flatten().filter(|file| file.path().is_file()).count(), 0);
    }
}

#[test]
fn a_guest_outlives_the_limit_of_its_log_and_ps_says_that_no_new_backup_is_possible() {
    let sandbox = sandbox();
    let mut store = start(&sandbox, &format!("run -d --log-mib 1 {STORE}"));
    (0..300).for_each(|_| drop(store.ask(&"x".repeat(4_000))));
    wait_for("the reason", || sandbox.ps()["new_backup_impossible"].as_str().map(drop));
    sandbox.expect("ps", 0, "a new backup is impossible: the log has reached its limit of 1 MiB");
    assert!(fs::metadata(primary_log(&sandbox)).unwrap().len() < (1 << 20) + 50_000);
    sandbox.wait_until("log of the primary has stopped");
    // The backup's log stops a moment after the primary's.
    assert_eq!(store.ask("count"), "301");
    sandbox.expect("stop store", 3, "loses its latest memory if it stops");
    sandbox.expect("move store", 3, "would have no backup after a move");
    sandbox.expect("move store --force", 0, "runs on replica");
    assert_eq!(store.ask("write-sync /a 0 one"), "302");
    assert!(sandbox.path("data/a").exists());
    sandbox.wait_until("no backup");
    crash(&sandbox);
    sandbox.expect("restart store", 6, "may lack what clients have seen");
    start(&sandbox, "restart -d --force --log-mib 2 store").ask("count");
    sandbox.expect("run --snapshots --log-mib 1 store.wasm", 2, "cannot be used with");
}

#[test]
#[ignore = "long: needs wasm-opt"]
fn snapshots_cut_the_log_for_a_new_backup_and_for_computing_and_a_cut_log_restarts() {
    if !has_wasm_opt() {
        return synod_skip::skipped("wasm-opt (of binaryen) is not installed");
    }
    let sandbox = sandbox();
    let mut store = start(&sandbox, &format!("run -d --snapshots {STORE}"));
    let size_bytes = || fs::metadata(primary_log(&sandbox)).unwrap().len();
    let is_cut_after = |call: u64| {
        sandbox.run(&format!("replay store --until {call}")).err.contains("begins with a snapshot")
    };
    store.ask("write /a 0 one, churn 100");
    sandbox.expect("kill store --backup", 0, "");
    wait_for("a cut for the new backup", || is_cut_after(100).then_some(()));
    let young_bytes = size_bytes();
    store.ask("churn 1000");
    let mut count = 3;
    while !is_cut_after(4_000) {
        assert!(count < 2_000, "computing causes no cut");
        store.ask("compute 200");
        count += 1;
    }
    assert!(size_bytes() < young_bytes + 10_000, "{} bytes, was {young_bytes}", size_bytes());
    sandbox.wait_until("protected");
    crash(&sandbox);
    assert_eq!(start(&sandbox, "restart -d store").ask("read /a"), format!("{} one", count + 1));
}
