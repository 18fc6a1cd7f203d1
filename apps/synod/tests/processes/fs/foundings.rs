//! Chunks under a master that has lost its history, or a part of it, and volumes that come late.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use synod_fs_client::{Change, Client, Options};

use super::lifecycle::{copies, problem};
use super::storage::{StorageNode, id, log, start_master};
use super::{configure, healthy, path, put, read, start, webhdfs};
use crate::cluster::{Cluster, run, until};

/// The contents of the files in `dir` whose names end with `suffix`.
fn files(cluster: &Cluster, dir: &str, suffix: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(cluster.path(dir)).unwrap().map(|entry| entry.unwrap().path());
    let paths = paths.filter(|path| path.to_str().unwrap().ends_with(suffix));
    paths.filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
}

fn rename(cluster: &Cluster, from: &str, to: &str) {
    fs::rename(cluster.path(from), cluster.path(to)).unwrap();
}

/// Restarts the member on the data directory `next`, and keeps its present one as `kept`.
async fn switch(cluster: &mut Cluster, kept: &str, next: &str) {
    cluster.kill(1);
    rename(cluster, "node1", kept);
    rename(cluster, next, "node1");
    cluster.run(1);
    cluster.ready().await;
}

async fn logs(cluster: &Cluster, host: &str, words: &str) {
    until(words, async || log(cluster, host).contains(words).then_some(())).await;
}

async fn has_chunks(cluster: &Cluster, count: usize) {
    let look = async || (files(cluster, "disk", ".chunk").len() == count).then_some(());
    until("the garbage is deleted", look).await;
}

async fn purge(client: &Client, at: &str) {
    for change in [Change::Delete { recursive: false }, Change::Purge] {
        client.change(&path(at), change).await.unwrap();
    }
}

/// Runs the member on an old copy of its data directory for a while. The chunks are in `disk`.
async fn survive_an_old_copy(cluster: &mut Cluster, client: &Client) {
    put(client, "/early", copies(1), b"early").await.unwrap();
    cluster.kill(1);
    run(Command::new("cp").arg("-a").args(["node1", "old"].map(|dir| cluster.path(dir))));
    cluster.run(1);
    cluster.ready().await;
    put(client, "/late", copies(1), b"late").await.unwrap();
    let before = files(cluster, "disk", ".chunk");

    switch(cluster, "current", "old").await;
    for name in ["/a", "/b", "/c"] {
        put(client, name, copies(1), b"during the slip").await.unwrap();
    }
    purge(client, "/a").await;
    assert!(problem(cluster, "chunks_unaccounted").await.what.contains("1 chunk "));
    has_chunks(cluster, 4).await;
    assert!(before.iter().all(|(file, bytes)| fs::read(file).unwrap() == *bytes));

    // The two files from the slip are now the unaccounted ones.
    switch(cluster, "old", "current").await;
    assert_eq!(read(client, "/late").await.unwrap(), b"late");
    let is_listed = async || cluster.synod(&["fs", "health"]).out.contains(": 2 (").then_some(());
    until("the kept chunks are listed", is_listed).await;
    let refused = cluster.synod(&["fs", "release"]);
    assert!(refused.err.contains("nothing was changed"), "{refused:?}");
    cluster.synod(&["fs", "release", "--accept-data-loss"]).expect_code(0);
    assert!(files(cluster, "disk", ".chunk") == before);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_member_keeps_the_chunks_that_its_master_has_forgotten_until_they_are_released() {
    let (mut cluster, client) = start(1, "dir = \"../disk\"").await;
    survive_an_old_copy(&mut cluster, &client).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_disk_keeps_forgotten_chunks_and_frees_those_deleted_while_it_was_away() {
    let (mut cluster, client) = start_master().await;
    let node = StorageNode::start(&cluster, "a", &["disk"]);
    healthy(&client, 2).await;
    survive_an_old_copy(&mut cluster, &client).await;

    drop(node);
    purge(&client, "/late").await;
    let _node = StorageNode::start(&cluster, "a", &["disk"]);
    has_chunks(&cluster, 1).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn disks_and_clients_wait_out_another_founding() {
    let (mut cluster, client) = start_master().await;
    let _running = StorageNode::start(&cluster, "a", &["a"]);
    let stopped = StorageNode::start(&cluster, "b", &["b"]);
    healthy(&client, 3).await;
    put(&client, "/f", copies(2), b"kept").await.unwrap();
    let mut options = Options::default();
    options.timeout_ms = 5_000;
    let bound = Client::new(&cluster.https, options);
    bound.servers().await.unwrap();
    drop(stopped);
    let disks = |cluster: &Cluster| {
        let mut found = ["a", "b"].map(|disk| files(cluster, disk, ""));
        // The running disk may still be creating its journal, which the write has asked for.
        found[0].remove(&cluster.path("a/journal"));
        found
    };
    let before = disks(&cluster);

    fs::create_dir(cluster.path("empty")).unwrap();
    switch(&mut cluster, "volume", "empty").await;
    let _restarted = StorageNode::start(&cluster, "b", &["b"]);
    logs(&cluster, "a", "another founding").await;
    logs(&cluster, "b", "but the cluster has founding").await;
    put(&Client::new(&cluster.https, Options::default()), "/g", copies(1), b"new").await.unwrap();
    assert!(put(&bound, "/h", copies(1), b"astray").await.is_err());
    let redirected = format!("/g?op=OPEN&founding={}&data=true", bound.links().founding().unwrap());
    assert!(webhdfs::call(&cluster, "GET", &redirected, "").1.contains("is from founding"));
    assert!(disks(&cluster) == before);

    switch(&mut cluster, "empty", "volume").await;
    logs(&cluster, "b", "the disk is served").await;
    healthy(&client, 3).await;
    assert_eq!(read(&client, "/f").await.unwrap(), b"kept");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_disk_waits_for_its_volume_until_it_is_removed() {
    let (cluster, client) = start_master().await;
    fs::create_dir_all(cluster.path("disk/lost+found")).unwrap();
    fs::write(cluster.path("disk/volume.toml"), "kept").unwrap();
    let node = StorageNode::start(&cluster, "a", &["disk"]);
    logs(&cluster, "a", "has recorded").await;
    put(&client, "/f", copies(1), b"kept").await.unwrap();
    let first = id(&cluster, "disk").to_string();
    drop(node);

    let command = StorageNode::command(&cluster, "a", &["disk"]);
    rename(&cluster, "disk", "volume");
    let node = StorageNode::spawn(command);
    logs(&cluster, "a", "mount the disk").await;
    fs::create_dir(cluster.path("disk")).unwrap();
    logs(&cluster, "a", &format!("`synod fs disks remove {first}`")).await;
    // The rename fails unless the mount point is still empty.
    rename(&cluster, "volume", "disk");
    logs(&cluster, "a", "the disk is served").await;
    assert_eq!(read(&client, "/f").await.unwrap(), b"kept");
    purge(&client, "/f").await;
    has_chunks(&cluster, 0).await;
    assert!(cluster.path("disk/lost+found").exists() && cluster.path("disk/volume.toml").exists());

    drop(node);
    rename(&cluster, "disk", "volume");
    let _node = StorageNode::start(&cluster, "a", &["disk"]);
    cluster.synod(&["fs", "disks", "remove", &first]).expect_code(0);
    logs(&cluster, "a", "the disk is served").await;
    assert_ne!(id(&cluster, "disk").to_string(), first);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_unreadable_chunk_is_reported_and_is_no_damage() {
    let mut cluster = Cluster::make(1, "services = [\"kv\", \"fs\"]");
    configure(&cluster, 1, super::QUICK);
    if rustix::process::geteuid().is_root() {
        // Without its capabilities, root obeys the permissions too.
        let mut command = Command::new("setpriv");
        command.args(["--bounding-set=-all", "--inh-caps=-all", env!("CARGO_BIN_EXE_synod")]);
        cluster.run_command(1, command);
    } else {
        cluster.run(1);
    }
    cluster.ready().await;
    let client = Client::new(&cluster.https, Options::default());
    put(&client, "/f", copies(1), b"kept").await.unwrap();

    let (chunk, _) = files(&cluster, "node1/chunks", ".chunk").pop_first().unwrap();
    fs::set_permissions(&chunk, fs::Permissions::from_mode(0o000)).unwrap();
    assert!(problem(&cluster, "chunks_inaccessible").await.what.contains("Permission denied"));
    assert!(client.health().await.unwrap().servers.values().all(|server| server.damaged == 0));
    fs::set_permissions(&chunk, fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(read(&client, "/f").await.unwrap(), b"kept");
    assert!(!cluster.synod(&["doctor"]).out.contains(".chunk"));
}
