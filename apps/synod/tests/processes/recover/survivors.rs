//! Recovery from several survivors, by the steps of the manual.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use synod_engines::EngineName;
use synod_store_client::{Client, View};

use super::OLD;
use crate::cluster::{Cluster, TIMEOUT, run, until};
use crate::members::{members, up};
use crate::serving::queue;
use crate::store::surely;

pub(super) fn succeed(cluster: &Cluster, command: &str) -> String {
    let ran = cluster.synod_with_long_timeout(&Vec::from_iter(command.split(' ')));
    assert_eq!(ran.code, Some(0), "{command}: {ran:?}");
    ran.out
}

pub(super) fn edit(cluster: &Cluster, file: &str, old: &str, new: &str) {
    let text = fs::read_to_string(cluster.path(file)).unwrap();
    fs::write(cluster.path(file), text.replacen(old, new, 1)).unwrap();
}

/// Copies the files that the manual names from a node's directory to `copy`.
fn copy_logs(cluster: &Cluster, node: &str) {
    fs::create_dir(cluster.path("copy")).unwrap();
    let arguments = ["-r", "identity.toml", "groups.toml", "log", "blobs", "../copy"];
    assert_eq!(
        run(Command::new("cp").current_dir(cluster.path(node)).args(arguments)).code,
        Some(0)
    );
}

/// Recovers node 1 with the logs in `copy`, and lets node 2 join.
async fn recover(cluster: &mut Cluster) {
    recover_first(cluster).await;
    join_second(cluster).await;
}

async fn recover_first(cluster: &mut Cluster) {
    let ran = cluster.synod(&["recover", "--accept-data-loss", "--json", "node1", "copy"]);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    let report: Value = serde_json::from_str(&ran.out).unwrap();
    let id = report["cluster"].as_str().unwrap();
    assert_eq!(cluster.synod(&["repair", "--force", "--cluster", id, "node2"]).code, Some(0));
    for file in ["cluster.toml", "node1.toml", "node2.toml"] {
        edit(cluster, file, OLD, id);
    }
    edit(cluster, "node2.toml", "", "join = true\n");

    cluster.run(1);
    cluster.ready().await;
}

async fn join_second(cluster: &mut Cluster) {
    cluster.run(2);
    up(cluster, 2).await;
    members(cluster, &["add", &cluster.clients[1]]).await;
}

async fn each_service_continues_with_its_newest_log(engine: EngineName) {
    const SERVICES: &str = r#"services = ["kv", "queue"]"#;
    let settings = format!("{SERVICES}\n[log]\nsnapshot_every = 20");
    let mut cluster = Cluster::start_on(engine, 3, &settings).await;

    // Node 2 misses a task, and node 1 misses keys.
    cluster.kill(2);
    queue(&cluster.https[0], "push", json!({ "work": "kept" })).await;
    cluster.kill(1);
    edit(&cluster, "node2.toml", SERVICES, r#"services = ["kv"]"#);
    cluster.run(2);
    let kv = cluster.kv(TIMEOUT).await;
    until("node 2 has a snapshot", async || {
        kv.put("early", "x".repeat(2_000)).await.unwrap();
        (cluster.status(2).await?.log.snapshot.0 > 0).then_some(())
    })
    .await;
    kv.put("late", "kept").await.unwrap();
    cluster.kill_all();
    edit(&cluster, "node2.toml", r#"services = ["kv"]"#, SERVICES);

    copy_logs(&cluster, "node2");
    recover(&mut cluster).await;
    cluster.kill_all();
    cluster.run(1);
    cluster.run(2);
    cluster.ready().await;
    assert_eq!(succeed(&cluster, "kv get early").trim().len(), 2_000);
    assert_eq!(succeed(&cluster, "kv get late"), "kept\n");
    let taken = queue(&cluster.https[1], "take", json!({ "silence_ms": 60_000 })).await;
    assert_eq!(taken["Offered"]["work"], "kept");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_log_of_another_founding_is_refused() {
    let mut cluster = Cluster::start_on(EngineName::Raft, 1, "").await;
    succeed(&cluster, "kv put key old");
    cluster.kill_all();
    fs::rename(cluster.path("node1"), cluster.path("old")).unwrap();
    cluster.run(1);
    cluster.ready().await;
    cluster.kill_all();

    copy_logs(&cluster, "node1");
    let ran = cluster.synod(&["recover", "--accept-data-loss", "old", "copy"]);
    assert!(ran.code == Some(6) && ran.err.contains("belongs to founding"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn each_service_continues_with_its_newest_log_on_raft() {
    each_service_continues_with_its_newest_log(EngineName::Raft).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn each_service_continues_with_its_newest_log_on_paxos() {
    each_service_continues_with_its_newest_log(EngineName::Paxos).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn each_service_continues_with_its_newest_log_on_zab() {
    each_service_continues_with_its_newest_log(EngineName::Zab).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_second_survivor_brings_rows_and_chunks_that_the_first_lacks() {
    const ROWS: usize = 30;
    let mut cluster = Cluster::start_with(4, r#"services = ["kv", "store", "fs"]"#).await;
    let store = Client::new(&cluster.https[..1]).within(TIMEOUT);
    store.until(View::is_settled).await.unwrap();
    for key in 0..ROWS {
        surely(async || store.put(key.to_string(), "kept").await).await;
    }
    let copies = |view: &View| {
        view.nodes.iter().filter_map(|node| node.holdings).map(|held| held.keys).sum::<u64>()
    };
    store.until(|view| copies(view) == 3 * ROWS as u64).await.unwrap();

    // Three copies on the three other nodes include one on node 2.
    let files = synod_fs_client::Client::new(&cluster.https[1..], Default::default());
    crate::fs::healthy(&files, 4).await;
    cluster.kill(1);
    let contents = "0123456789".repeat(30_000);
    fs::write(cluster.path("file"), &contents).unwrap();
    succeed(&cluster, "fs put file /file");
    crate::fs::healthy(&files, 3).await;
    cluster.kill_all();

    copy_logs(&cluster, "node2");
    recover_first(&mut cluster).await;
    store.until(|view| view.is_settled() && view.ring.nodes.len() == 1).await.unwrap();
    let early = cluster.synod_with_long_timeout(&["backup", "early", "--without", "fs"]);
    assert!(early.code == Some(4) && early.err.contains("rows of node 2"), "{early:?}");

    join_second(&mut cluster).await;
    store.until(|view| view.is_settled() && view.ring.nodes.len() == 2).await.unwrap();
    assert_eq!(store.scan("", 0).await.unwrap().entries.len(), ROWS);
    let is_read = async || (cluster.synod(&["fs", "cat", "/file"]).out == contents).then_some(());
    until("the file is read", is_read).await;
    let is_complete = || cluster.synod(&["backup", "late", "--without", "fs"]).code == Some(0);
    until("a backup is complete", async || is_complete().then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn wrong_directories_change_nothing_and_an_interrupted_recovery_is_repeated() {
    let mut cluster = Cluster::start(2).await;
    succeed(&cluster, "kv put k v");
    cluster.kill_all();
    copy_logs(&cluster, "node2");
    edit(&cluster, "copy/identity.toml", "# checksum", "# edited");
    edit(&cluster, "copy/identity.toml", OLD, "00000000000000ff");
    let identity = fs::read(cluster.path("node1/identity.toml")).unwrap();
    for (other, words) in [("copy", "belongs to cluster"), ("./node1", "twice"), ("none", "none")] {
        let ran = cluster.synod(&["recover", "--accept-data-loss", "node1", other]);
        assert!(ran.code != Some(0) && ran.err.contains(words), "{ran:?}");
        assert_eq!(fs::read(cluster.path("node1/identity.toml")).unwrap(), identity);
    }

    // The state after a crash between the two renames: a new id, and no log.
    fs::create_dir_all(cluster.path("node1/recovering/new")).unwrap();
    fs::write(cluster.path("node1/recovering/cluster"), 0xff.to_string()).unwrap();
    fs::rename(cluster.path("node1/log"), cluster.path("node1/recovering/old")).unwrap();
    recover(&mut cluster).await;
    assert_eq!(succeed(&cluster, "kv get k"), "v\n");
}
