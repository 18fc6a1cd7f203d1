//! A running node finds damage in its log and its snapshots, and replaces the files.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use synod_engines::EngineName;

use crate::cluster::{Cluster, TIMEOUT, steady, until};

const MARKER: &[u8] = b"a value that will be damaged";

/// Flips a bit of the marker in the one file of `folder` that has it.
async fn damage(cluster: &Cluster, node: usize, folder: &str) -> PathBuf {
    let (path, offset) = until("one file has the marker", async || {
        let files = fs::read_dir(cluster.path(&format!("node{node}/{folder}"))).ok()?;
        let mut found = Vec::from_iter(files.filter_map(|file| {
            let path = file.ok()?.path();
            let bytes = fs::read(&path).ok()?;
            let offset =
                bytes.windows(MARKER.len()).take(1 << 20).position(|part| part == MARKER)?;
            Some((path, offset))
        }));
        found.pop().filter(|_| found.is_empty())
    })
    .await;
    let file = File::options().write(true).open(&path).unwrap();
    file.write_all_at(&[MARKER[0] ^ 1], offset as u64).unwrap();
    path
}

async fn assert_repair(cluster: &Cluster, node: usize, damaged: PathBuf) {
    until("the damaged file is gone", async || (!damaged.exists()).then_some(())).await;
    let report = format!("node {node} has replaced a damaged file");
    until("doctor reports it", async || {
        cluster.synod(&["doctor"]).out.contains(&report).then_some(())
    })
    .await;
}

async fn assert_restart(cluster: &mut Cluster) {
    cluster.kill_all();
    cluster.run_all();
    cluster.ready().await;
    let ran = cluster.synod_with_long_timeout(&["kv", "get", "marked"]);
    assert_eq!(ran.out.trim().as_bytes(), MARKER, "{ran:?}");
}

async fn a_follower_needs(folder: &str, engine: EngineName, settings: &str) {
    let settings = format!("{}\nmax_cached_log_bytes = 0\n{settings}", steady(engine));
    let mut cluster = Cluster::start_on(engine, 3, &settings).await;
    let leader = cluster.ready().await;
    let follower = leader % 3 + 1;
    cluster.kill(follower);
    let kv = cluster.kv(TIMEOUT).await;
    kv.put("marked", MARKER).await.unwrap();
    for _ in 0..120 {
        kv.put("other", vec![7; 2_000]).await.unwrap();
    }
    if folder == "blobs" {
        let has_snapshot =
            async || cluster.status(leader).await.filter(|node| node.log.snapshot.0 > 0);
        until("the leader has a snapshot", has_snapshot).await;
    }

    let damaged = damage(&cluster, leader, folder).await;
    cluster.run(follower);
    cluster.caught_up(follower).await;
    assert_repair(&cluster, leader, damaged).await;
    assert_restart(&mut cluster).await;
}

pub(crate) async fn a_leader_replaces_a_damaged_log_that_a_follower_needs(engine: EngineName) {
    a_follower_needs("log", engine, "").await;
}

pub(crate) async fn a_leader_replaces_a_damaged_snapshot_that_a_follower_needs(engine: EngineName) {
    a_follower_needs("blobs", engine, "snapshot_every = 100\nkeep_log_bytes = 0").await;
}

/// No peer reads the files, and the second repair has no new entry to put into its snapshot.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_idle_node_finds_damage_by_itself() {
    let engines = [EngineName::Raft, EngineName::Paxos, EngineName::Zab];
    futures_util::future::join_all(engines.map(async |engine| {
        let mut cluster = Cluster::start_on(engine, 1, "services = ['kv', 'queue', 'store']").await;
        cluster.kv(TIMEOUT).await.put("marked", MARKER).await.unwrap();
        for folder in ["log", "blobs"] {
            let damaged = damage(&cluster, 1, folder).await;
            assert_repair(&cluster, 1, damaged).await;
        }
        assert_restart(&mut cluster).await;
    }))
    .await;
}
