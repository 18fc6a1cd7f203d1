//! Replicas that crash, stall and move, under a client that must notice nothing.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use crate::desk::{Client, Desk, signal, wait_for};

const SERVER: &str = "--detach --tcplisten 127.0.0.1:0 COUNTER";

fn survives(options: &str) -> Desk {
    let desk = Desk::new();
    desk.expect(&format!("run {options} {SERVER}"), 0, "counter");
    let mut machine = desk.wait_until("protected");
    Client::new(&machine).during(|| {
        for side in ["primary", "backup", "primary"] {
            signal(&machine[side], Signal::KILL);
            machine = desk.new_backup(&machine);
        }
        for command in ["move counter", "kill counter --primary", "kill counter --backup"] {
            let survivor = &machine[if command.contains("backup") { "primary" } else { "backup" }];
            desk.expect(command, 0, &format!("runs on replica {} ", survivor["id"]));
            machine = desk.new_backup(&machine);
        }
    });
    desk.expect("kill counter", 0, "was stopped");
    desk.replays_alike();
    desk
}

#[test]
fn a_connection_survives_one_replica_after_another() {
    let desk = survives("");
    desk.expect("replay counter --until 3", 0, "after 3 calls");
    assert_eq!(
        fs::read_dir(desk.path("state/synod/vm/counter")).unwrap().count(),
        6,
        "one log is kept, no claim"
    );
    desk.expect("kill counter", 0, "its log is removed");
    desk.expect("kill counter", 1, "there is no machine");
}

#[test]
fn so_it_does_when_new_backups_start_from_snapshots() {
    if Command::new("wasm-opt").arg("--version").output().is_err() {
        return eprintln!("skipped: wasm-opt (of binaryen) is not installed");
    }
    survives("--snapshots").expect("replay counter --until 3", 2, "begins with a snapshot");
}

#[test]
fn nobody_goes_live_while_the_arbiter_is_out_of_reach() {
    let desk = Desk::new();
    desk.expect(&format!("run --arbiter shared {SERVER}"), 5, "the arbiter does not answer");
    fs::create_dir(desk.path("shared")).unwrap();
    desk.expect(&format!("run --arbiter shared {SERVER}"), 0, "counter");
    let machine = desk.wait_until("protected");
    let mut client = Client::new(&machine);
    fs::rename(desk.path("shared"), desk.path("away")).unwrap();
    client.ask();
    signal(&machine["backup"], Signal::KILL);
    desk.wait_for_output("cannot reach the arbiter");
    client.send();
    desk.wait_until("waits for the arbiter");
    desk.expect("move counter", 3, "has no backup");
    assert!(!client.has_answer());
    fs::rename(desk.path("away"), desk.path("shared")).unwrap();
    client.receive();
}

#[test]
fn machines_that_join_take_turns_and_a_primary_that_stood_still_never_speaks_again() {
    let desk = Desk::new();
    let ran = desk.expect(
        &format!("run --timeout-ms 2000 --listen 127.0.0.1:0 --arbiter . {SERVER}"),
        0,
        "vm join",
    );
    let ticket = ran.err.split_whitespace().last().unwrap();
    desk.expect(
        &format!("join 0@{}", ticket.split_once('@').unwrap().1),
        5,
        "is the ticket of this run",
    );
    let joined = [(); 2]
        .map(|()| desk.command(&format!("join {ticket}")).stderr(Stdio::null()).spawn().unwrap());
    let machine = desk.wait_until("protected");
    let mut client = Client::new(&machine);
    client.ask();
    signal(&machine["primary"], Signal::STOP);
    client.ask();
    signal(&machine["primary"], Signal::CONT);
    desk.wait_for_output("it is silent");
    client.during(|| drop(desk.new_backup(&machine)));
    desk.expect("kill counter", 0, "was stopped");
    for mut machine in joined {
        assert!(machine.wait().unwrap().success());
    }
}

#[test]
fn a_guest_without_a_backup_is_lost_with_its_primary() {
    let desk = Desk::new();
    desk.expect(&format!("run --no-backup {SERVER}"), 0, "counter");
    let machine = desk.wait_until("no backup");
    desk.expect(&format!("run --name counter {SERVER}"), 2, "is running already");
    Client::new(&machine).ask();
    signal(&machine["primary"], Signal::KILL);
    desk.wait_for_output("the guest is lost");
    desk.wait_until("was cut short");
}

#[test]
fn replicas_end_with_their_relay_and_leave_a_whole_log() {
    let desk = Desk::new();
    desk.expect(&format!("run {SERVER}"), 0, "counter");
    let machine = desk.wait_until("protected");
    let mut client = Client::new(&machine);
    client.ask();
    signal(&machine, Signal::KILL);
    desk.wait_until("was cut short");
    wait_for("the whole log", || {
        let replayed: Value = serde_json::from_str(&desk.run("replay --json counter").out).unwrap();
        (replayed["position"]["outputs"] == 1).then_some(())
    });
    desk.expect("replay counter --save last", 0, "the guest runs");
}

#[test]
fn a_log_that_alone_has_the_folders_is_kept_until_it_is_given_up() {
    let desk = Desk::new();
    fs::create_dir(desk.path("data")).unwrap();
    let run = format!("run --name counter --dir data::/ {SERVER}");
    desk.expect(&run, 0, "counter");
    signal(&desk.wait_until("protected"), Signal::KILL);
    desk.wait_until("was cut short");
    desk.expect(&run, 2, "`synod vm replay counter --save DIR` recovers them");
    desk.expect("kill counter", 0, "its log is removed");
    for _ in 0..2 {
        desk.expect(&run, 0, "counter");
        desk.expect("kill counter", 0, "counter");
    }
}

#[test]
fn who_is_attached_talks_to_the_guest_across_a_failover() {
    let desk = Desk::new();
    desk.expect("run --detach COUNTER", 0, "counter");
    let mut attach = desk.command("attach counter");
    let mut attach =
        attach.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = BufReader::new(attach.stdout.take().unwrap()).lines();
    for (count, then) in [("1 ", "kill counter --primary"), ("2 ", "kill counter")] {
        attach.stdin.as_ref().unwrap().write_all(b"hello\n").unwrap();
        assert!(lines.next().unwrap().unwrap().starts_with(count));
        desk.expect(then, 0, "counter");
    }
    assert!(lines.next().is_none() && attach.wait().unwrap().success());
}
