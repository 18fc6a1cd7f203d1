//! Replicas that crash, stall and move, under a client that must notice nothing.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv6Addr, TcpListener};
use std::process::{Command, Stdio};

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde_json::Value;

use crate::sandbox::{Client, Sandbox, signal, ticket_in, wait_for};

const SERVER: &str = "--detach --tcplisten 127.0.0.1:0 COUNTER";

fn survives(options: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    sandbox.expect(&format!("run {options} {SERVER}"), 0, "counter");
    let mut machine = sandbox.wait_until("protected");
    Client::new(&machine).during(|| {
        for side in ["primary", "backup", "primary"] {
            signal(&machine[side], Signal::KILL);
            machine = sandbox.new_backup(&machine);
        }
        for command in ["move counter", "kill counter --primary", "kill counter --backup"] {
            let survivor = &machine[if command.contains("backup") { "primary" } else { "backup" }];
            sandbox.expect(command, 0, &format!("runs on replica {} ", survivor["id"]));
            machine = sandbox.new_backup(&machine);
        }
    });
    sandbox.expect("kill counter", 0, "was stopped");
    sandbox.assert_replay_matches();
    sandbox
}

#[test]
fn the_example_keeps_its_count_for_as_many_clients_as_the_relay_takes() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let sandbox = Sandbox::new();
    sandbox.expect(&format!("run {SERVER}"), 0, "counter");
    let machine = sandbox.wait_until("protected");

    let mut client = Client::new(&machine);
    let mut idle = Vec::new();
    for _ in 1..1_024 {
        client.ask();
        idle.push(client.reconnect(&machine));
    }
    client.ask();
    assert_eq!((client.count, idle.len()), (1_024, 1_023));

    sandbox.wait_until("relay is full");
    sandbox.wait_for_output("the relay is full: it has 1024 clients");
    idle.pop();
    sandbox.wait_until("protected");
}

#[test]
fn a_connection_survives_one_replica_after_another() {
    let sandbox = survives("");
    sandbox.expect("replay counter --until 3", 0, "after 3 calls");
    let files = fs::read_dir(sandbox.path("state/synod/vm/counter")).unwrap();
    let files: Vec<_> =
        files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
    let count = |prefix| files.iter().filter(|name| name.starts_with(prefix)).count();
    assert_eq!((count("replica-"), count("synod-vm.")), (1, 0), "one log, no claim: {files:?}");
    sandbox.expect("kill counter", 0, "its log is removed");
    sandbox.expect("kill counter", 1, "there is no machine");
}

#[test]
#[ignore = "long: needs wasm-opt"]
fn a_connection_survives_when_new_backups_start_from_snapshots() {
    if Command::new("wasm-opt").arg("--version").output().is_err() {
        return synod_skip::skipped("wasm-opt (of binaryen) is not installed");
    }
    survives("--snapshots").expect("replay counter --until 3", 2, "begins with a snapshot");
}

#[test]
fn no_replica_goes_live_while_the_arbiter_is_unreachable() {
    let sandbox = Sandbox::new();
    sandbox.expect(&format!("run --arbiter shared {SERVER}"), 5, "the arbiter does not answer");
    fs::create_dir(sandbox.path("shared")).unwrap();
    sandbox.expect(&format!("run --arbiter shared {SERVER}"), 0, "counter");
    let machine = sandbox.wait_until("protected");
    let mut client = Client::new(&machine);
    fs::rename(sandbox.path("shared"), sandbox.path("away")).unwrap();
    client.ask();
    signal(&machine["backup"], Signal::KILL);
    sandbox.wait_for_output("cannot reach the arbiter");
    client.send();
    sandbox.wait_until("waits for the arbiter");
    sandbox.expect("move counter", 3, "has no backup");
    assert!(!client.has_answer());
    fs::rename(sandbox.path("away"), sandbox.path("shared")).unwrap();
    client.receive();
}

#[test]
fn joined_machines_replace_each_other_and_a_suspended_primary_sends_no_more_output() {
    let sandbox = Sandbox::new();
    let result = sandbox.expect(
        &format!("run --timeout-ms 5000 --listen 127.0.0.1:0 --arbiter . {SERVER}"),
        0,
        "vm join",
    );
    let ticket = ticket_in(&result.err).unwrap();
    sandbox.expect(
        &format!("join 0@{}", ticket.split_once('@').unwrap().1),
        5,
        "check that the ticket is of this run",
    );
    let joined = [(); 2].map(|()| {
        sandbox.command(&format!("join {ticket}")).stderr(Stdio::null()).spawn().unwrap()
    });
    let machine = sandbox.wait_until("protected");
    let mut client = Client::new(&machine);
    client.ask();
    signal(&machine["primary"], Signal::STOP);
    client.ask();
    signal(&machine["primary"], Signal::CONT);
    sandbox.wait_for_output("it is silent");
    client.during(|| drop(sandbox.new_backup(&machine)));
    sandbox.expect("kill counter", 0, "was stopped");
    for mut machine in joined {
        assert!(machine.wait().unwrap().success());
    }
}

/// A link-local address of this machine, with the name of its interface as the zone.
fn own_link_local_address() -> Option<String> {
    fs::read_to_string("/proc/net/if_inet6").ok()?.lines().find_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let ip = Ipv6Addr::from_bits(u128::from_str_radix(fields.first()?, 16).ok()?);
        let host = format!("{ip}%{}", fields.last()?);
        (ip.is_unicast_link_local() && TcpListener::bind((&*host, 0)).is_ok()).then_some(host)
    })
}

#[test]
#[ignore = "long: needs IPv6"]
fn relay_and_replicas_work_on_an_address_with_a_zone() {
    let Some(host) = own_link_local_address() else {
        return synod_skip::skipped("this machine has no link-local IPv6 address");
    };
    let sandbox = Sandbox::new();
    let run = format!("run -d --listen [{host}]:0 --arbiter . --tcplisten [{host}]:0 COUNTER");
    let output = sandbox.expect(&run, 0, "vm join").err;
    // The printed ticket has the zone's number. Join by the interface's name instead.
    let (key, address) = ticket_in(&output).unwrap().split_once('@').unwrap();
    let join = format!("join {key}@[{host}]:{}", address.rsplit_once(':').unwrap().1);
    let joined = [(); 2].map(|()| sandbox.command(&join).stderr(Stdio::null()).spawn().unwrap());
    // `ps` shows addresses without their zone.
    let mut machine = sandbox.wait_until("primary and backup share a machine");
    let (_, port) = machine["listeners"][0].as_str().unwrap().rsplit_once(':').unwrap();
    machine["listeners"][0] = format!("{host}:{port}").into();
    let mut client = Client::new(&machine);
    client.during(|| drop(sandbox.expect("move counter", 0, "runs on replica")));
    sandbox.wait_until("primary and backup share a machine");
    sandbox.expect("kill counter", 0, "was stopped");
    for mut machine in joined {
        assert!(machine.wait().unwrap().success());
    }
}

#[test]
fn a_guest_without_a_backup_is_lost_with_its_primary() {
    let sandbox = Sandbox::new();
    sandbox.expect(&format!("run --no-backup {SERVER}"), 0, "counter");
    let machine = sandbox.wait_until("no backup");
    sandbox.expect(&format!("run --name counter {SERVER}"), 2, "is already running");
    Client::new(&machine).ask();
    signal(&machine["primary"], Signal::KILL);
    sandbox.wait_for_output("the guest is lost");
    sandbox.wait_until("was cut short");
}

#[test]
fn a_machine_whose_processes_are_all_killed_leaves_a_whole_log() {
    let sandbox = Sandbox::new();
    sandbox.expect(&format!("run {SERVER}"), 0, "counter");
    let machine = sandbox.wait_until("protected");
    let mut client = Client::new(&machine);
    client.ask();
    sandbox.kill_all();
    sandbox.wait_until("was cut short");
    wait_for("the whole log", || {
        let replayed: Value =
            serde_json::from_str(&sandbox.run("replay --json counter").out).unwrap();
        (replayed["position"]["outputs"] == 1).then_some(())
    });
    sandbox.expect("replay counter --save last", 0, "the guest runs");
}

#[test]
fn a_log_that_alone_has_the_folders_is_kept_until_it_is_given_up() {
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("data")).unwrap();
    let run = format!("run --name counter --dir data::/ {SERVER}");
    sandbox.expect(&run, 0, "counter");
    sandbox.wait_until("protected");
    sandbox.kill_all();
    sandbox.wait_until("was cut short");
    sandbox.expect(&run, 2, "`synod vm replay counter --save DIR` recovers them");
    sandbox.expect("kill counter", 0, "its log is removed");
    for _ in 0..2 {
        sandbox.expect(&run, 0, "counter");
        sandbox.expect("kill counter", 0, "counter");
    }
}

#[test]
fn an_attached_client_stays_connected_across_a_failover() {
    let sandbox = Sandbox::new();
    sandbox.expect("run --detach COUNTER", 0, "counter");
    let mut attach = sandbox.command("attach counter");
    let mut attach =
        attach.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = BufReader::new(attach.stdout.take().unwrap()).lines();
    for (count, then) in [("1 ", "kill counter --primary"), ("2 ", "kill counter")] {
        attach.stdin.as_ref().unwrap().write_all(b"hello\n").unwrap();
        assert!(lines.next().unwrap().unwrap().starts_with(count));
        sandbox.expect(then, 0, "counter");
    }
    assert!(lines.next().is_none() && attach.wait().unwrap().success());
}
