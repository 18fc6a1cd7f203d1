//! Stored logs: cut by snapshots, stopped by a full disk, and kept when their machines stop.

use std::fs;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::sandbox::{Client, Sandbox, signal, ticket_in};

/// Starts a counter whose replicas join, and returns its ticket.
fn start_relay(sandbox: &Sandbox) -> String {
    let run = "run -d --listen 127.0.0.1:0 --arbiter . --tcplisten 127.0.0.1:0 COUNTER";
    ticket_in(&sandbox.expect(run, 0, "vm join").err).unwrap().to_owned()
}

fn join(sandbox: &Sandbox, arguments: &str) -> Child {
    sandbox.command(&format!("join {arguments}")).stderr(Stdio::piped()).spawn().unwrap()
}

/// Waits for a successful end, and returns the standard error.
fn finish(child: Child) -> String {
    let output = child.wait_with_output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{stderr}");
    stderr
}

fn joined_logs(sandbox: &Sandbox) -> Vec<PathBuf> {
    let entries = fs::read_dir(sandbox.path("state/synod/vm")).unwrap();
    entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()).collect()
}

fn replayed_outputs(sandbox: &Sandbox, log: &str) -> u64 {
    let replayed = sandbox.expect(&format!("replay --json {log}"), 0, "");
    serde_json::from_str::<Value>(&replayed.out).unwrap()["position"]["outputs"].as_u64().unwrap()
}

#[test]
fn joined_machines_keep_their_logs_when_they_are_stopped_without_a_relay() {
    let sandbox = Sandbox::new();
    let ticket = start_relay(&sandbox);
    let joined = [join(&sandbox, &ticket), join(&sandbox, &format!("{ticket} --log named"))];
    let machine = sandbox.wait_until("protected");
    // The client stays connected: the guest would answer its departure with a second output.
    let mut client = Client::new(&machine);
    client.ask();
    signal(&machine, Signal::KILL);
    joined.iter().for_each(|child| kill_process(Pid::from_child(child), Signal::TERM).unwrap());
    for child in joined {
        assert!(finish(child).contains("--save DIR` recovers them"));
    }
    let unnamed = joined_logs(&sandbox).pop().unwrap();
    let outputs = [unnamed.to_str().unwrap(), "named"].map(|log| replayed_outputs(&sandbox, log));
    assert!(outputs.contains(&1), "{outputs:?}");
    sandbox.expect(&format!("join {ticket} --log named"), 2, "may hold the last copy");
}

#[test]
fn a_joined_machine_keeps_its_log_when_it_is_stopped_and_removes_it_when_the_guest_has_ended() {
    let sandbox = Sandbox::new();
    let ticket = start_relay(&sandbox);
    let [stopped, staying] = [(); 2].map(|()| join(&sandbox, &ticket));
    let mut client = Client::new(&sandbox.wait_until("protected"));
    client.ask();
    kill_process(Pid::from_child(&stopped), Signal::TERM).unwrap();
    let advice = finish(stopped);
    client.ask();
    sandbox.expect("kill counter", 0, "was stopped");
    assert_eq!(finish(staying), "");
    let [kept] = &joined_logs(&sandbox)[..] else { panic!("one log is kept") };
    assert!(advice.contains(kept.to_str().unwrap()), "{advice}");
}

/// Sends `mib` MiB through a guest that copies its input, one at a time, and calls `after` with the count so far.
fn copy_through(mut cat: Command, mib: u8, mut after: impl FnMut(u8)) -> String {
    cat.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut cat = cat.spawn().unwrap();
    let (mut stdin, mut stdout) = (cat.stdin.take().unwrap(), cat.stdout.take().unwrap());
    for count in 1..=mib {
        let (sent, mut echo) = (vec![count; 1 << 20], vec![0; 1 << 20]);
        std::thread::scope(|scope| {
            scope.spawn(|| stdin.write_all(&sent).unwrap());
            stdout.read_exact(&mut echo).unwrap();
        });
        assert!(echo == sent);
        after(count);
    }
    drop(stdin);
    finish(cat)
}

#[test]
#[ignore = "long: needs wasm-opt"]
fn snapshots_keep_the_log_short_and_a_cut_log_still_serves_backups_and_replays() {
    if Command::new("wasm-opt").arg("--version").output().is_err() {
        return synod_skip::skipped("wasm-opt (of binaryen) is not installed");
    }
    let sandbox = Sandbox::new();
    copy_through(sandbox.command("run --snapshots GUEST cat"), 100, |count| {
        let size_bytes = fs::metadata(sandbox.path("state/synod/vm/guest/log")).unwrap().len();
        assert!(size_bytes < 20 << 20, "{size_bytes} bytes after {count} MiB");
        if count == 45 {
            let machine = sandbox.wait_until("protected");
            signal(&machine["primary"], Signal::KILL);
            sandbox.new_backup(&machine);
        }
    });
    sandbox.assert_replay_matches();
}

#[test]
fn a_guest_outlives_a_log_that_cannot_be_written_and_still_fails_over() {
    let sandbox = Sandbox::new();
    // A limit on the size of files fails writes as a full disk does, and needs no root.
    let run = sandbox.command("run GUEST cat");
    let mut limited = Command::new("sh");
    limited.args(["-c", r#"trap '' XFSZ; ulimit -f 4096; exec "$@""#, "sh"]);
    limited.arg(run.get_program()).args(run.get_args()).current_dir(sandbox.path(""));
    limited.envs(run.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let stderr = copy_through(limited, 8, |count| {
        if count == 6 {
            signal(&sandbox.wait_until("log of the primary has stopped")["primary"], Signal::KILL);
        }
    });
    assert!(stderr.contains("stops its stored log"), "{stderr}");
    sandbox.expect("replay --json guest", 0, "what the guest did later is missing");
}

/// A small file system in memory, which is unmounted when it is dropped.
struct SmallDisk(PathBuf);

impl Drop for SmallDisk {
    fn drop(&mut self) {
        Command::new("umount").arg("--lazy").arg(&self.0).status().ok();
    }
}

#[test]
#[ignore = "long: needs root"]
fn a_guest_waits_on_a_full_disk_and_loses_nothing() {
    let sandbox = Sandbox::new();
    let disk = SmallDisk(sandbox.path("state"));
    fs::create_dir(&disk.0).unwrap();
    let mut mount = Command::new("mount");
    mount.args(["-t", "tmpfs", "-o", "size=40m", "tmpfs"]).arg(&disk.0);
    if !mount.status().unwrap().success() {
        return synod_skip::skipped("mounting a small disk needs root");
    }
    // The reserve is a tenth of this disk.
    let filler = disk.0.join("filler");
    let fill = || fs::write(&filler, vec![1; 37 << 20]).unwrap();

    sandbox.expect("run -d --tcplisten 127.0.0.1:0 COUNTER", 0, "");
    let mut client = Client::new(&sandbox.wait_until("protected"));
    client.ask();
    fill();
    sandbox.wait_until("waits for disk space");
    sandbox.expect("ps", 0, "free space on its disk");
    client.send();
    std::thread::sleep(std::time::Duration::from_millis(500));
    assert!(!client.has_answer(), "an answer has left without its log");
    fs::remove_file(&filler).unwrap();
    client.receive();
    sandbox.wait_until("protected");

    // A waiting guest can be stopped, and goes on with a limit.
    fill();
    sandbox.wait_until("waits for disk space");
    sandbox.expect("stop counter", 0, "");
    sandbox.expect("start -d --log-mib 100 counter", 0, "");
    client.reconnect(&sandbox.wait_until("protected"));
    client.ask();
    sandbox.expect("kill counter", 0, "");
}
