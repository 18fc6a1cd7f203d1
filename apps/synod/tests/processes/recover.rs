//! Recovery from the permanent loss of a majority: one survivor becomes the whole cluster, and the
//! other nodes are fenced off.

mod library;
mod merge;
mod survivors;

use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use crate::cluster::{Cluster, run, synod, until};

const OLD: &str = "00000000000000c1";

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_survivor_becomes_the_cluster_and_the_old_members_are_fenced_off() {
    let mut cluster = Cluster::start(3).await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "k", "v"]).code, Some(0));
    cluster.caught_up(3).await;
    let dir = cluster.path("node3");
    let recover = |flags: &[&str]| run(synod(Path::new(".")).arg("recover").arg(&dir).args(flags));
    assert_eq!(recover(&["--accept-data-loss"]).code, Some(6), "the node runs");
    cluster.kill_all();
    let refused = recover(&[]);
    assert!(refused.code == Some(2) && refused.err.contains("Nothing was changed"), "{refused:?}");

    let recovered = recover(&["--accept-data-loss", "--json"]).expect_code(0);
    let report: serde_json::Value = serde_json::from_str(&recovered.out).unwrap();
    let new = report["cluster"].as_str().unwrap();
    for file in [cluster.config(3), cluster.path("cluster.toml")] {
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, text.replace(OLD, new)).unwrap();
    }
    cluster.run(3);
    cluster.ready().await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "get", "k"]).out, "v\n");
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "k", "w"]).code, Some(0));

    cluster.run(1);
    let log = cluster.path("node1.log");
    until("an old member is turned away", async || {
        std::fs::read_to_string(&log).unwrap().contains(new).then_some(())
    })
    .await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "get", "k"]).out, "w\n");

    // Follows the instructions that `recover` printed for the other nodes.
    cluster.kill(1);
    let dir = cluster.path("node1");
    let repair = |flags: &[&str]| run(synod(Path::new(".")).arg("repair").arg(&dir).args(flags));
    assert_eq!(repair(&["--cluster", new]).code, Some(2), "only with --force");
    let repaired = repair(&["--force", "--cluster", new]).expect_code(0);
    assert!(repaired.out.contains("synod members add"), "{repaired:?}");
    let file = cluster.config(1);
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, format!("join = true\n{}", text.replace(OLD, new))).unwrap();
    cluster.run(1);
    until("it waits to be added", async || cluster.status(1).await).await;
    cluster.synod_with_long_timeout(&["members", "add", &cluster.clients[0]]).expect_code(0);
    cluster.ready().await;
    assert_eq!(
        cluster.synod_with_long_timeout(&["kv", "get", "k", "--cluster", &cluster.clients[0]]).out,
        "w\n"
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_recovery_that_cannot_record_a_survivor_fails_before_it_changes_the_log() {
    let mut cluster = Cluster::start(3).await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "k", "v"]).code, Some(0));
    cluster.caught_up(3).await;
    cluster.kill_all();
    // A folder has the name of the record.
    std::fs::create_dir(cluster.path("node3/survivor-2")).unwrap();

    let ran = cluster.synod(&["recover", "node3", "node2", "--accept-data-loss"]);
    assert!(ran.code == Some(6) && ran.err.contains("cannot record node 2"), "{ran:?}");
    assert!(std::fs::read_to_string(cluster.path("node3/identity.toml")).unwrap().contains(OLD));
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn recover_as_root_leaves_the_chunk_directory_to_its_user() {
    const USER: u32 = 1;
    let mut cluster = Cluster::start_with(1, r#"services = ["kv", "fs"]"#).await;
    assert_eq!(
        cluster.synod_with_long_timeout(&["fs", "put", "cluster.toml", "/file"]).code,
        Some(0)
    );
    cluster.kill_all();
    if chown(cluster.path("node1/chunks"), Some(USER), None).is_err() {
        return synod_skip::skipped("only root can give a directory to another user");
    }
    chown(cluster.path("node1/log"), Some(USER), None).unwrap();
    cluster.synod(&["recover", "node1", "--accept-data-loss"]).expect_code(0);
    assert_eq!(cluster.path("node1/chunks/owner").metadata().unwrap().uid(), USER);
    for file in cluster.path("node1/log").read_dir().unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().uid(), USER);
    }
}
