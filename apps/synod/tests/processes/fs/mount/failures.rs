//! A mount whose cluster is unreachable.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal};
use tokio::time::sleep;

use super::{Errno, Mount, errno, runs_here};
use crate::cluster::{Ran, until};
use crate::fs::faults::leader;
use crate::fs::{healthy, noise, start};
use crate::signals;

/// Starts `dd`, which reports an error of `close`, and waits until it has written to its file.
pub(super) async fn start_writer(mount: &Mount, name: &str) -> Child {
    let mut command = Command::new("dd");
    command.arg(format!("of={}", mount.path(name).display())).arg("bs=4").env("LC_ALL", "C");
    let mut writer = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    writer.stdin.as_ref().unwrap().write_all(b"data").unwrap();
    let has_written = async || {
        assert_eq!(writer.try_wait().unwrap(), None);
        (fs::metadata(mount.path(name)).ok()?.len() == 4).then_some(())
    };
    until("dd has written", has_written).await;
    writer
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn an_unreachable_cluster_causes_errors_and_no_silent_loss() {
    if !runs_here(&["dd"]) {
        return;
    }
    let (mut cluster, client) = start(3, "").await;
    let flags = ["--timeout-ms", "3000"];
    let [mut mount, mut leaving] = ["a", "b"].map(|name| Mount::start(&cluster, name, &flags));
    for (name, length) in [("small", 100), ("large", 300_000)] {
        let mut file = mount.open(name);
        file.write_all(&noise(1, length)).unwrap();
        file.sync_all().unwrap();
    }
    let writer = start_writer(&mount, "closed").await;
    let (mut unsynced, mut abandoned) = (mount.open("unsynced"), leaving.open("abandoned"));
    // A mount buffers only for a second after the master has confirmed that there is room.
    for mut file in [&unsynced, &abandoned] {
        file.write_all(b"first").unwrap();
    }
    cluster.kill_all();
    let is_abandoned = abandoned.write_all(b"lost").is_ok();
    let is_buffered = unsynced.write_all(&noise(2, 300_000)).is_ok();

    let unsynced = std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(errno(File::open(mount.path("large"))), Some(Errno::IO)));
        scope.spawn(|| assert_eq!(errno(fs::create_dir(mount.path("new"))), Some(Errno::IO)));
        scope.spawn(|| {
            // The write may have been sent in the background before the nodes died.
            let mut writer = writer;
            writer.stdin.take().unwrap().write_all(b"lost").unwrap();
            let ran = Ran::of(writer.wait_with_output().unwrap());
            assert!(ran.code == Some(1) && ran.err.contains("Input/output error"), "{ran:?}");
        });
        leaving.signal(Signal::TERM);
        assert!(!is_buffered || errno(unsynced.sync_all()) == Some(Errno::IO));
        unsynced
    });
    let code = leaving.ended().await;
    assert!(!is_abandoned || code != Some(0), "the exit code reports the lost write");
    assert!(abandoned.sync_all().is_err());

    cluster.run_all();
    healthy(&client, 3).await;
    for (name, length) in [("small", 100), ("large", 300_000)] {
        let read = async || fs::read(mount.path(name)).ok();
        assert!(until("the mount works again", read).await == noise(1, length), "{name}");
    }
    assert!(!is_buffered || unsynced.sync_all().is_err(), "the error lasts until the close");
    drop(unsynced);
    let rewrite = async || {
        let mut file = File::create(mount.path("unsynced")).ok()?;
        file.write_all(b"again").and_then(|()| file.sync_all()).ok()
    };
    until("the file can be written again", rewrite).await;
    assert_eq!(cluster.synod_with_long_timeout(&["fs", "cat", "/unsynced"]).out, "again");
    mount.signal(Signal::TERM);
    mount.ended().await;
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn calls_in_flight_outlast_a_crash_of_all_nodes_and_take_effect_once() {
    if !runs_here(&["sh"]) {
        return;
    }
    let (mut cluster, _) = start(3, "").await;
    let mounts = [Mount::start(&cluster, "hard", &["--hard"]), Mount::start(&cluster, "soft", &[])];
    // The programs are other processes: a new node would inherit this one's files.
    let script = "mkdir $0.dir; echo 1 >>$0.log; echo 2 >>$0.log";
    let names = ["hard", "soft"];
    for mount in &mounts {
        // The copies of a large file leave connections to all nodes.
        mount.write("large", noise(1, 200_000));
    }

    // Paused nodes keep each request in flight, first at the leader and then at another node.
    let first = leader(&cluster).await;
    (1..=3).for_each(|node| cluster.signal(node, Signal::STOP));
    let programs = names.map(|name| {
        let path = cluster.path(name).join(name);
        Command::new("sh").args(["-ec", script]).arg(path).stderr(Stdio::piped()).spawn().unwrap()
    });
    sleep(Duration::from_millis(300)).await;
    cluster.kill(first);
    sleep(Duration::from_millis(400)).await;
    (1..=3).filter(|node| *node != first).for_each(|node| cluster.kill(node));
    cluster.run_all();

    for (name, program) in names.into_iter().zip(programs) {
        let ran = Ran::of(program.wait_with_output().unwrap());
        assert_eq!(ran.code, Some(0), "{name}: {ran:?}");
        assert_eq!(mounts[0].text(&format!("{name}.log")), "1\n2\n");
    }
}

#[tokio::test]
#[ignore = "ci: needs FUSE"]
async fn only_a_fatal_signal_ends_a_program_that_waits_in_a_hard_mount() {
    if !runs_here(&["dd", "sh"]) {
        return;
    }
    let (mut cluster, _) = start(1, "").await;
    let mount = Mount::start(&cluster, "a", &["--hard"]);
    mount.write("file", "text");
    mount.write("other", "text");
    let other = File::open(mount.path("other")).unwrap();
    let mut writer = start_writer(&mount, "log").await;
    cluster.kill_all();
    writer.stdin.as_ref().unwrap().write_all(b"more").unwrap();

    let wait = |call: &str| {
        let script = format!("trap : USR1; echo; {call}");
        let mut command = Command::new("sh");
        command.args(["-c", &script]).arg(&mount.dir).stdout(Stdio::piped());
        let mut shell = command.spawn().unwrap();
        shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        shell
    };
    let mut killed = [": <$0/file", ": >$0/new", "echo $0/*", "exec stat -f $0"].map(wait);
    let mut survivor = wait("test -f $0/file");

    // A caught signal uses up the kernel's only interrupt of a request.
    sleep(Duration::from_millis(500)).await;
    for shell in killed[..3].iter().chain([&survivor]) {
        signals::send(Pid::from_child(shell), Signal::USR1).unwrap();
    }
    sleep(Duration::from_millis(500)).await;

    // The writer must also close its file, whose bytes the cluster does not have.
    for program in killed.iter_mut().chain([&mut writer]) {
        program.kill().unwrap();
        until("the program has ended", async || program.try_wait().unwrap()).await;
    }
    assert_eq!(survivor.try_wait().unwrap(), None);

    // Their requests still run, and delay no other program.
    let close = std::thread::spawn(|| drop(other));
    until("the other file is closed", async || close.is_finished().then_some(())).await;
    cluster.run_all();
    assert!(survivor.wait().unwrap().success());
    assert_eq!(mount.text("log"), "datamore");
}
