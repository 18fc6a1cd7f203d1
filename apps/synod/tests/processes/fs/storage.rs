//! `synod fs serve`: disks that restart, move, fail alone, or must be refused.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use synod_fs_client::disks::DiskState;
use synod_fs_client::{Client, Layout, NodeId, Options};
use synod_io::process::KillOnDrop;

use super::{ALL, configure, healthy, noise, path, put, read};
use crate::cluster::{Cluster, run, until};
use crate::serving::get;

pub(crate) struct StorageNode(pub(crate) KillOnDrop);

impl StorageNode {
    /// Starts `synod fs serve` for these directories, which are created if necessary.
    pub(crate) fn start(cluster: &Cluster, host: &str, disks: &[&str]) -> Self {
        Self::spawn(Self::command(cluster, host, disks))
    }

    pub(crate) fn command(cluster: &Cluster, host: &str, disks: &[&str]) -> Command {
        disks.iter().for_each(|disk| fs::create_dir_all(cluster.path(disk)).unwrap());
        let mut command = cluster.command(&["fs", "serve", "--listen", "127.0.0.1:0"]);
        command.args(["--capacity", "64M", "--host", host, "--disk"]).args(disks);
        command.stderr(fs::File::create(cluster.path(&format!("{host}.log"))).unwrap());
        command
    }

    pub(crate) fn spawn(mut command: Command) -> Self {
        Self(KillOnDrop(command.spawn().unwrap()))
    }

    async fn exit_code(&mut self) -> Option<i32> {
        until("the storage node ends", async || self.0.try_wait().unwrap()).await.code()
    }
}

/// Starts a cluster whose only member holds no chunks.
pub(super) async fn start_master() -> (Cluster, Client) {
    let mut cluster = Cluster::make(1, "services = [\"kv\", \"fs\"]");
    configure(&cluster, 1, "silence_ms = 3000\ncapacity_bytes = 0\n");
    cluster.run_all();
    cluster.ready().await;
    let client = Client::new(&cluster.https, Options::default());
    // The member can report its capacity only after the new file system has raised its flags.
    let is_draining = async || {
        let member = client.space().await.ok()?.servers.remove(&NodeId(1))?;
        (member.state == DiskState::Draining).then_some(())
    };
    until("the member takes no chunks", is_draining).await;
    (cluster, client)
}

/// The id of the disk in this directory.
pub(super) fn id(cluster: &Cluster, disk: &str) -> u64 {
    let owner = fs::read_to_string(cluster.path(disk).join("owner")).unwrap();
    owner.split(' ').nth(1).unwrap().parse().unwrap()
}

pub(super) fn log(cluster: &Cluster, host: &str) -> String {
    fs::read_to_string(cluster.path(&format!("{host}.log"))).unwrap()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_disk_moves_to_another_node_with_its_chunks_and_fails_alone() {
    let (cluster, client) = start_master().await;
    let mut a = StorageNode::start(&cluster, "a", &["moved"]);
    healthy(&client, 2).await;
    let (moved, contents) = (NodeId(id(&cluster, "moved")), noise(1, 300_000));
    let single = Layout { copies: 1, chunk_bytes: 64 << 10 };
    put(&client, "/single", single, &contents).await.unwrap();

    kill_process(Pid::from_child(&a.0), Signal::TERM).unwrap();
    assert_eq!(a.exit_code().await, Some(0));
    assert_eq!(client.space().await.unwrap().servers[&moved].state, DiskState::Restarting);

    fs::rename(cluster.path("moved"), cluster.path("b1")).unwrap();
    let _b = StorageNode::start(&cluster, "b", &["b1", "b2"]);
    let has_moved = async || {
        let disk = client.space().await.ok()?.servers.remove(&moved)?;
        (disk.state == DiskState::Active && disk.profile?.host == "b").then_some(())
    };
    until("the disk is on the other host", has_moved).await;
    assert!(read(&client, "/single").await.unwrap() == contents);

    let _c = StorageNode::start(&cluster, "c", &["c1"]);
    healthy(&client, 4).await;
    put(&client, "/double", Layout { copies: 2, ..single }, &contents).await.unwrap();
    let on_c = NodeId(id(&cluster, "c1"));
    for (_, chunk) in client.open(&path("/double")).await.unwrap().chunks(ALL).await.unwrap() {
        assert!(chunk.holders.contains(&on_c), "both copies are on one host: {chunk:?}");
    }

    let (failed, servers) = (NodeId(id(&cluster, "b2")), client.servers().await.unwrap());
    let is_ready = |disk| get(&servers[&disk].address, "/readyz").starts_with("HTTP/1.1 200");
    assert_eq!(cluster.synod(&["fs", "rm", "/single"]).code, Some(0));
    assert_eq!(cluster.synod(&["fs", "trash", "--empty"]).code, Some(0));
    fs::rename(cluster.path("b2"), cluster.path("unmounted")).unwrap();
    until("the disk reports its failure", async || (!is_ready(failed)).then_some(())).await;
    assert!(get(&servers[&failed].address, "/metrics").contains("synod_fs_disk_failed 1"));
    let is_named = async || {
        let text = format!("no heartbeats from disk {}", failed.0);
        cluster.synod(&["doctor"]).out.contains(&text).then_some(())
    };
    until("doctor names the disk", is_named).await;
    healthy(&client, 3).await;
    assert!(is_ready(moved));
    assert!(read(&client, "/double").await.unwrap() == contents);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_copied_disk_and_a_disk_of_another_cluster_are_refused_unchanged() {
    let ((cluster, client), (other, _)) = tokio::join!(start_master(), start_master());
    let _a = StorageNode::start(&cluster, "a", &["disk"]);
    healthy(&client, 2).await;
    put(&client, "/f", Layout { copies: 1, ..Layout::default() }, b"contents").await.unwrap();
    for copy in [cluster.path("copy"), other.path("copy")] {
        run(Command::new("cp").arg("-r").arg(cluster.path("disk")).arg(copy)).expect_code(0);
    }
    // All clusters of the tests have the same id.
    let foreign = format!("node {} of cluster 00000000000000ab\n", id(&cluster, "disk"));
    fs::write(other.path("copy/owner"), foreign).unwrap();
    let chunks = |at: &Cluster| -> BTreeMap<_, _> {
        let files = fs::read_dir(at.path("copy")).unwrap().map(|entry| entry.unwrap().path());
        let files = files.filter(|file| file.extension() == Some("chunk".as_ref()));
        files.map(|file| (file.clone(), fs::read(file).unwrap())).collect()
    };
    let before = [&cluster, &other].map(chunks);
    assert!(before.iter().all(|files| !files.is_empty()));
    let cases = [(&cluster, "is already served at"), (&other, "knows none of them")];
    let nodes = cases.map(|(cluster, _)| StorageNode::start(cluster, "z", &["copy"]));
    for ((at, message), mut node) in cases.into_iter().zip(nodes) {
        assert_eq!(node.exit_code().await, Some(6));
        assert!(log(at, "z").contains(message), "{}", log(at, "z"));
        assert_eq!(id(at, "copy"), id(&cluster, "disk"));
    }
    assert!([&cluster, &other].map(chunks) == before);
    let doctor = cluster.synod_with_long_timeout(&["doctor"]);
    assert!(doctor.out.contains("a copy of disk"), "{doctor:?}");
    assert_eq!(read(&client, "/f").await.unwrap(), b"contents");
}

#[test]
#[ignore = "ci: starts real processes"]
fn bad_flags_of_a_storage_node_are_refused_by_name() {
    let cluster = Cluster::make(1, "");
    fs::create_dir(cluster.path("d")).unwrap();
    for (flags, message) in [
        ("--disk missing --check", "mount the disk"),
        ("--disk d ./d", "given twice"),
        ("--disk d --capacity 0", "must not be 0"),
        ("--disk d --capacity 1G 2G", "once for each disk"),
        ("--disk d --advertise 0.0.0.0", "cannot connect"),
        ("--disk d --accept-plain", "need TLS"),
        ("--disk d --timeout-ms 5", "takes no --timeout-ms"),
    ] {
        let ran = run(cluster.command(&["fs", "serve"]).args(flags.split(' ')));
        assert!(ran.code != Some(0) && ran.err.contains(message), "{flags}: {ran:?}");
    }
    let checked = cluster.synod(&["fs", "serve", "--disk", "d", "--check"]);
    assert_eq!((checked.code, &*checked.out), (Some(0), "d: no owner yet\n"));
    assert!(fs::read_dir(cluster.path("d")).unwrap().next().is_none());
    assert!(!cluster.path("missing").exists());
}
