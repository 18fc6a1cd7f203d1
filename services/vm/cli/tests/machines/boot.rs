//! Commands that run at boot, and stored state that must not be lost.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use synod_io::process::KillOnDrop;

use crate::sandbox::{Client, Sandbox, exit_code, signal, ticket_in};

/// A first host with the relay, and two hosts that have joined.
struct Hosts {
    joined: Vec<KillOnDrop>,
    others: [Sandbox; 2],
    first: Sandbox,
    ticket: String,
    client: Client,
}

const RUN: &str = "run -d --listen 127.0.0.1:0 --arbiter . --tcplisten 127.0.0.1:0 COUNTER";

impl Hosts {
    fn start() -> Self {
        let (first, others) = (Sandbox::new(), [(); 2].map(|()| Sandbox::new()));
        let ticket = ticket_in(&first.expect(RUN, 0, "vm join").err).unwrap().to_owned();
        let joined = others.iter().map(|host| host.background(&format!("join {ticket}"))).collect();
        let mut client = Client::new(&first.wait_until("protected"));
        client.ask();
        Self { joined, others, first, ticket, client }
    }

    /// Ends all processes, and starts only the `join` commands again.
    fn lose_power(&mut self) {
        self.joined.clear();
        self.first.kill_all();
        for host in &self.others {
            host.wait_until("was cut short");
        }
        self.first.wait_until("was cut short");
        for host in &self.others {
            self.joined.push(host.background(&format!("join {}", self.ticket)));
            host.wait_for_message("still trying");
        }
    }
}

#[test]
fn after_a_power_cut_join_waits_and_the_same_run_continues_the_guest() {
    let mut hosts = Hosts::start();
    hosts.lose_power();
    hosts.first.expect("run --name counter COUNTER", 2, "--discard starts a new guest");
    let output = hosts.first.expect(RUN, 0, "continues from its stored state");
    assert!(output.err.contains(&hosts.ticket), "{output:?}");
    hosts.client.reconnect(&hosts.first.wait_until("protected"));
    hosts.client.ask();
    hosts.first.expect("kill counter", 0, "was stopped");
}

#[test]
fn join_fails_when_its_guest_is_lost() {
    let mut hosts = Hosts::start();
    hosts.first.kill_all();
    hosts.joined.iter_mut().for_each(|join| assert_eq!(exit_code(join), 8));
}

#[test]
fn a_host_that_has_only_joined_restarts_the_guest() {
    let mut hosts = Hosts::start();
    hosts.lose_power();
    fs::remove_dir_all(hosts.first.path("state")).unwrap();
    hosts.others[0].expect("restart -d counter", 0, "vm join");
    hosts.client.reconnect(&hosts.others[0].wait_until("protected"));
    hosts.client.ask();
    hosts.others[0].expect("kill counter", 0, "was stopped");
}

#[test]
fn an_arbiter_without_the_marker_is_reported_and_refused() {
    let mut hosts = Hosts::start();
    let files = fs::read_dir(hosts.first.path("")).unwrap().flatten();
    let marker = files
        .map(|file| file.path())
        .find(|path| path.extension().is_some_and(|epoch| epoch == "0"))
        .unwrap();
    let contents = fs::read(&marker).unwrap();
    fs::remove_file(&marker).unwrap();
    hosts.first.wait_until("primary finds no marker in the arbiter");
    Sandbox::new().expect(&format!("join {}", hosts.ticket), 2, "lacks the marker of counter");
    fs::write(&marker, contents).unwrap();
    hosts.first.wait_until("protected");

    hosts.lose_power();
    fs::remove_file(&marker).unwrap();
    hosts.first.expect("restart counter", 6, "lacks the marker of counter");
    hosts.first.expect("restart -d --force counter", 0, "counter");
    hosts.client.reconnect(&hosts.first.wait_until("protected"));
    hosts.client.ask();
    hosts.first.expect("kill counter", 0, "was stopped");
}

#[test]
fn only_a_flag_discards_a_guest_that_was_cut_short() {
    let sandbox = Sandbox::new();
    let run = "run -d --name counter --tcplisten 127.0.0.1:0 COUNTER";
    sandbox.expect(run, 0, "counter");
    Client::new(&sandbox.wait_until("protected")).ask();
    sandbox.kill_all();
    sandbox.wait_until("was cut short");
    sandbox.expect(run, 2, "`synod vm restart counter` continues it");
    sandbox.expect("run COUNTER", 0, "counter was cut short, and keeps its state");
    sandbox.expect("kill counter-2", 0, "its log is removed");
    sandbox.expect(&run.replace("-d", "-d --discard"), 0, "counter");
    Client::new(&sandbox.wait_until("protected")).ask();
}

#[test]
fn up_continues_a_guest_on_one_host_after_a_shutdown_a_crash_and_a_move_of_its_state() {
    const UP: &str = "up --name counter --timeout-ms 10000 --tcplisten 127.0.0.1:0 COUNTER";
    let (sandbox, elsewhere) = (Sandbox::new(), Sandbox::new());
    let mut up = sandbox.background(UP);
    let mut client = Client::new(&sandbox.wait_until("protected"));
    client.ask();
    kill_process(Pid::from_child(&up.0), Signal::TERM).unwrap();
    assert!(up.0.wait().unwrap().success());

    let _up = sandbox.background(&UP.replace("up ", "up --memory-mib 64 "));
    sandbox.wait_for_message("a change of --memory-mib applies only to a new guest");
    client.reconnect(&sandbox.wait_until("protected"));
    client.ask();
    sandbox.kill_all();
    sandbox.wait_until("was cut short");

    fs::rename(sandbox.path("state"), elsewhere.path("state")).unwrap();
    let _up = elsewhere.background(UP);
    let machine = elsewhere.wait_until("protected");
    client.reconnect(&machine);
    signal(&machine["primary"], Signal::KILL);
    client.ask();
    assert!(!sandbox.path("state").exists());
    elsewhere.expect("kill counter", 0, "was stopped");
}

#[test]
fn up_refuses_bad_settings_before_it_starts_anything() {
    let sandbox = Sandbox::new();
    let key = "0123456789abcdef".repeat(2);
    for (name, text, mode) in
        [("key", &*key, 0o600), ("open", &key, 0o644), ("short", "1234", 0o600)]
    {
        fs::write(sandbox.path(name), text).unwrap();
        fs::set_permissions(sandbox.path(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    let up = "up --name counter --arbiter . --hosts 127.0.0.1:7500";
    for (flags, words) in [
        (",127.0.0.2:7500", "--key-file"),
        (",127.0.0.2:7500 --key-file none", "cannot be read"),
        (",127.0.0.2:7500 --key-file open", "is open to all users"),
        (",127.0.0.2:7500 --key-file short", "32 hexadecimal digits"),
        (" --key-file key", "at least two machines"),
        (
            ",127.0.0.2:7500 --key-file key --tcplisten 10.0.0.1:80",
            "would not work on every machine",
        ),
    ] {
        sandbox.expect(&format!("{up}{flags} COUNTER"), 2, words);
    }
    sandbox.expect("up COUNTER", 2, "--name");
    assert!(sandbox.ps().is_null());
}

#[test]
#[ignore = "long: needs Python"]
fn a_guest_continues_when_its_machines_lose_power_and_boot_with_only_their_units() {
    if Command::new("python3").arg("--version").output().is_err() {
        return synod_skip::skipped("needs python3");
    }
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/vm/boot");
    let mut command = Command::new(script);
    command.args(["--rounds", "2", "--timeout-ms", "3000", env!("CARGO_BIN_EXE_synod-vm")]);
    let output = command.stdin(Stdio::null()).output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if let Some(why) = printed.strip_prefix("skipped: ") {
        return synod_skip::skipped(why.trim());
    }
    assert!(output.status.success(), "{printed}");
}
