//! The store under operator commands: draining, removal, dropped keyspaces and recovery.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use synod_engine::NodeId;

use super::*;
use crate::cluster::{run, synod};

const KEYS: usize = 30;

/// Creates a keyspace with one copy of each key, and fills it.
pub(super) async fn fill_single(store: &Client, value_bytes: usize) -> Client {
    let keyspace = Keyspace { name: "single".into(), n: 1, conflicts: Conflicts::Siblings };
    surely(async || store.create(&keyspace).await).await;
    let single = store.keyspace("single");
    until("every node knows the keyspace", async || single.scan("", 0).await.ok()).await;
    for key in 0..KEYS {
        surely(async || single.put(key.to_string(), vec![7; value_bytes]).await).await;
    }
    single
}

/// Waits until a node reports a problem with all these words.
pub(super) async fn reported(cluster: &Cluster, nodes: &[usize], words: &[&str]) {
    until(&format!("a node reports {words:?}"), async || {
        let report = |node: &usize| request(&cluster.https[node - 1], "GET", "health/services", "");
        nodes.iter().map(report).find(|report| words.iter().all(|word| report.contains(word)))
    })
    .await;
}

fn disk_bytes(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_bytes(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| 512 * file.blocks()),
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn last_copies_keep_a_dead_node_from_removal_and_a_drain_moves_them() {
    let (mut cluster, store) = start().await;
    let single = fill_single(&store, 1).await;
    cluster.kill(3);
    reported(&cluster, &[1, 2], &["keys_unavailable", "repair_blocked", "single"]).await;
    let refused = cluster.synod_with_long_timeout(&["members", "remove", "3"]);
    assert!(refused.code == Some(3) && refused.err.contains("keyspaces: single"), "{refused:?}");
    cluster.run(3);
    cluster.ready().await;
    store.until(View::is_settled).await.unwrap();
    let drain = async || {
        (cluster.synod_with_long_timeout(&["members", "drain", "3"]).code == Some(0)).then_some(())
    };
    until("node 3 is drained", drain).await;
    let members = cluster.status(3).await.unwrap().log.members;
    assert_eq!(members.member(NodeId(3)).unwrap().seat, synod_consensus::MemberRole::Voter);
    cluster.kill(3);
    assert_eq!(single.scan("", 0).await.unwrap().entries.len(), KEYS);
    cluster.run(3);
    expect_output(&cluster, "members drain 3 --cancel --timeout-ms 60000", 0, "").await;
    store.until(|view| view.is_settled() && view.ring.nodes.len() == 3).await.unwrap();
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_removed_node_refuses_weak_writes_whether_it_was_down_or_running() {
    let (mut cluster, _) = start().await;
    cluster.kill(3);
    crate::members::members(&cluster, &["remove", "3"]).await;
    cluster.run(3);
    crate::members::up(&cluster, 3).await;
    crate::members::members(&cluster, &["remove", "2"]).await;
    for address in &cluster.https[1..] {
        until("the node refuses", async || {
            let answer = request(address, "PUT", "store/keys/default/k?w=1", "v");
            (answer.contains(" 503 ") && answer.contains("no member")).then_some(())
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn deleting_keys_and_dropping_a_keyspace_give_disk_space_back() {
    let cluster = Cluster::start_with(1, "services = [\"kv\", \"store\"]").await;
    let store = Client::new(&cluster.https).within(Duration::from_secs(60));
    let dir = cluster.path("node1/store");
    let shrinks = async || {
        until("the space is free", async || (disk_bytes(&dir) < 5 << 20).then_some(())).await;
    };
    let single = fill_single(&store, 300_000).await;
    assert!(disk_bytes(&dir) > 8 << 20);
    for key in 0..KEYS {
        surely(async || single.delete(key.to_string()).await).await;
    }
    shrinks().await;
    fill_single(&store, 300_000).await;
    surely(async || store.put("other", "stays").await).await;
    expect_output(
        &cluster,
        "store keyspace drop default --timeout-ms 60000",
        2,
        "cannot be dropped",
    )
    .await;
    surely(async || store.drop_keyspace("single").await).await;
    expect_output(&cluster, "store keyspace drop single --timeout-ms 60000", 1, "no keyspace")
        .await;
    assert_eq!(store.status().await.unwrap().ring.keyspaces.len(), 1);
    shrinks().await;
    assert_eq!(store.get("other").await.unwrap().values, ["stays"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_survivor_of_recover_serves_its_rows() {
    let (mut cluster, store) = start().await;
    expect_output(&cluster, "store put k old --w all --timeout-ms 60000", 0, "written").await;
    cluster.kill_all();
    let dir = cluster.path("node3");
    let flags = ["--accept-data-loss", "--json"];
    let recovered = run(synod(Path::new(".")).arg("recover").arg(&dir).args(flags));
    let report: serde_json::Value = serde_json::from_str(&recovered.out).unwrap();
    let config = std::fs::read_to_string(cluster.config(3)).unwrap();
    let config = config.replace("00000000000000c1", report["cluster"].as_str().unwrap());
    std::fs::write(cluster.config(3), config).unwrap();
    cluster.run(3);
    store.until(|view| view.is_settled() && view.nodes.len() == 1).await.unwrap();
    assert_eq!(store.get("k").await.unwrap().values, ["old"]);
    surely(async || store.put("k", "new").await).await;
}
