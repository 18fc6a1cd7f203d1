//! Nodes with a damaged log or snapshots that do not rejoin by themselves. The damage is reported by
//! exit code, file and offset, and the node returns as a new incarnation that does not count yet.

use std::path::{Path, PathBuf};

use synod_engines::EngineName;

use crate::cluster::{Cluster, Ran, TIMEOUT, run, synod, until};

/// Starts a node that should refuse to run. One that runs all the same fails the test, and is not waited for for ever.
async fn start(cluster: &Cluster, node: usize) -> Ran {
    let mut command = tokio::process::Command::from(synod(Path::new(".")));
    command.args(["node", "--config"]).arg(cluster.config(node)).kill_on_drop(true);
    command.env("SYNOD_FOUND_WHEN_EMPTY", "true");
    let output = tokio::time::timeout(TIMEOUT, command.output()).await;
    Ran::of(output.expect("the node refuses to run").unwrap())
}

fn repair(cluster: &Cluster, node: usize, flags: &[&str]) -> Ran {
    let dir = cluster.path(&format!("node{node}"));
    run(synod(Path::new(".")).arg("repair").arg(dir).args(flags))
}

/// Flips a bit in the middle of the data of the first file in `directory`. Avoids the zero padding
/// of a block, which belongs to no record.
fn damage(cluster: &Cluster, directory: &str) -> PathBuf {
    let mut files: Vec<PathBuf> = std::fs::read_dir(cluster.path(directory))
        .unwrap()
        .map(|file| file.unwrap().path())
        .collect();
    files.sort();
    let mut bytes = std::fs::read(&files[0]).unwrap();
    let written = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let middle = bytes[..=written / 2].iter().rposition(|byte| *byte != 0).unwrap();
    bytes[middle] ^= 1;
    std::fs::write(&files[0], bytes).unwrap();
    files.swap_remove(0)
}

fn assert_output(ran: &Ran, code: i32, words: &[&str]) {
    assert_eq!(ran.code, Some(code), "{ran:?}");
    let all = format!("{}{}", ran.out, ran.err);
    for word in words {
        assert!(all.contains(word), "{word:?} is not in {ran:?}");
    }
}

fn identity(cluster: &Cluster, node: usize) -> String {
    std::fs::read_to_string(cluster.path(&format!("node{node}/identity.toml"))).unwrap()
}

pub(crate) async fn a_node_with_a_damaged_log_comes_back_as_a_newcomer_that_nobody_counts(
    engine: EngineName,
) {
    let mut cluster = Cluster::start_on(engine, 3, "[limits]\nmax_rejoin_attempts = 0").await;
    for number in 0..20 {
        let key = format!("k{number}");
        assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", &key, "v"]).code, Some(0));
    }
    // In the middle of a log that has hardly begun, damage looks like a torn end.
    cluster.caught_up(3).await;
    assert_output(&repair(&cluster, 3, &[]), 6, &["in use by a running process"]);
    cluster.kill(3);
    assert_output(&repair(&cluster, 3, &["--dry-run"]), 1, &["live records", "Nothing is damaged"]);
    let file = damage(&cluster, "node3/log");
    let file = file.display().to_string();
    assert_output(
        &start(&cluster, 3).await,
        6,
        &[&file, "damaged at offset", "nothing was changed"],
    );

    let before = identity(&cluster, 3);
    assert_output(&repair(&cluster, 3, &["--dry-run"]), 0, &[&file, "Nothing was changed"]);
    assert_eq!(identity(&cluster, 3), before);
    let repaired = repair(&cluster, 3, &["--json"]);
    assert_output(&repaired, 0, &[]);
    let report: serde_json::Value = serde_json::from_str(&repaired.out).unwrap();
    assert_eq!(report["repaired"], true);
    assert_eq!(report["directory"]["damage"][0]["file"], file);
    let incarnation = report["incarnation"].as_str().unwrap();
    assert!(identity(&cluster, 3).contains(incarnation) && !before.contains(incarnation));
    assert!(cluster.path("node3/damaged-1/log").exists(), "nothing is deleted");
    assert!(!Path::new(&file).exists());
    assert_output(&repair(&cluster, 3, &[]), 1, &["Nothing is damaged"]);

    // The node runs, but its peers neither admit nor count it, so both of them are needed for a
    // quorum.
    cluster.run(3);
    let log = cluster.path("node3.log");
    until("it is refused", async || {
        std::fs::read_to_string(&log).unwrap().contains("this node was repaired").then_some(())
    })
    .await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "get", "k7"]).out, "v\n");
    cluster.kill(2);
    let put = cluster.synod(&["kv", "put", "k", "w", "--timeout-ms", "1500"]);
    assert!(matches!(put.code, Some(3..=5)), "{put:?}");
    cluster.run(2);
    until("two of the old ones decide again", async || {
        let put = cluster.synod_with_long_timeout(&["kv", "put", "k", "w"]);
        (put.code == Some(0)).then_some(())
    })
    .await;

    // The peers admit the node once they know its new incarnation. It can then stand in for
    // another.
    let address = cluster.clients[2].clone();
    let report = ["members", "--timeout-ms", "30000", "replace", "3", &address];
    assert_output(&cluster.synod(&report), 0, &[incarnation]);
    cluster.ready().await;
    cluster.kill(2);
    until("it counts", async || {
        let put = cluster.synod_with_long_timeout(&["kv", "put", "k", "x"]);
        (put.code == Some(0)).then_some(())
    })
    .await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "get", "k7"]).out, "v\n");
}

/// Node 1 lacks entries that 2 and 3 acknowledged, 3 is down, and 2 has lost all data. If 2 were
/// accepted as the founding member that it claims to be, 1 and 2 would start over without those
/// entries.
pub(crate) async fn a_founder_whose_directory_was_removed_is_refused_until_it_is_repaired(
    engine: EngineName,
) {
    let mut cluster = Cluster::start_on(engine, 3, "").await;
    // A majority can elect a leader before all nodes have connected. A node detects a replaced peer
    // only if it has recorded that peer's incarnation.
    let identity = cluster.path("node1/identity.toml");
    until("node 1 has met node 2", async || {
        std::fs::read_to_string(&identity).unwrap().contains("\n2 = ").then_some(())
    })
    .await;
    cluster.kill(1);
    for number in 0..20 {
        let key = format!("k{number}");
        assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", &key, "v"]).code, Some(0));
    }
    cluster.kill_all();
    std::fs::remove_dir_all(cluster.path("node2")).unwrap();
    cluster.run(1);
    cluster.run(2);
    let log = cluster.path("node2.log");
    until("it is refused", async || {
        let log = std::fs::read_to_string(&log).unwrap();
        log.contains("the directory was emptied, repaired or replaced").then_some(())
    })
    .await;
    let put = cluster.synod(&["kv", "put", "k", "w", "--timeout-ms", "3000"]);
    assert!(matches!(put.code, Some(3..=5)), "{put:?}");
    cluster.run(3);
    until("two of the old ones decide", async || {
        (cluster.synod_with_long_timeout(&["kv", "put", "k", "w"]).code == Some(0)).then_some(())
    })
    .await;
    for number in 0..20 {
        assert_eq!(
            cluster.synod_with_long_timeout(&["kv", "get", &format!("k{number}")]).out,
            "v\n"
        );
    }

    let address = cluster.clients[1].clone();
    let replace = ["members", "--timeout-ms", "30000", "replace", "2", &address];
    let refused = ["takes itself for a founder", "synod repair --force", "nothing was changed"];
    assert_output(&cluster.synod(&replace), 3, &refused);
    assert_eq!(cluster.synod_with_long_timeout(&["members", "remove", "2"]).code, Some(0));
    let add = ["members", "add", &address];
    assert_output(
        &cluster.synod_with_long_timeout(&add),
        3,
        &["it was emptied", "synod repair --force"],
    );
    cluster.kill(2);
    assert_output(&repair(&cluster, 2, &["--force"]), 0, &["is not a member"]);
    cluster.run(2);
    until("it runs", async || cluster.status(2).await).await;
    assert_output(&cluster.synod(&replace), 0, &[]);
    cluster.ready().await;
    cluster.kill(1);
    until("it counts", async || {
        (cluster.synod_with_long_timeout(&["kv", "put", "k", "x"]).code == Some(0)).then_some(())
    })
    .await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "get", "k7"]).out, "v\n");
}

pub(crate) async fn a_damaged_or_missing_snapshot_is_reported_and_repaired(engine: EngineName) {
    let mut cluster = Cluster::start_on(engine, 1, "[log]\nsnapshot_every = 10").await;
    for number in 0..40 {
        let key = format!("k{number}");
        assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", &key, "v"]).code, Some(0));
    }
    let blobs = cluster.path("node1/blobs");
    until("the last snapshot is written, and those before it are gone", async || {
        let log = cluster.status(1).await?.log;
        let is_written = log.last.0 - log.snapshot.0 < 10;
        // The other file is the volume's marker.
        (is_written && std::fs::read_dir(&blobs).unwrap().count() == 2).then_some(())
    })
    .await;
    cluster.kill(1);
    let file = damage(&cluster, "node1/blobs");
    let file = file.display().to_string();
    assert_output(&start(&cluster, 1).await, 6, &[&file, "synod repair", "nothing was changed"]);
    assert_output(&repair(&cluster, 1, &["--dry-run"]), 0, &[&file]);
    std::fs::remove_file(&file).unwrap();
    assert_output(&start(&cluster, 1).await, 6, &["it is missing", "synod repair"]);
    assert_output(&repair(&cluster, 1, &[]), 0, &["damaged-1", "incarnation"]);
    std::fs::remove_dir_all(cluster.path("node1/damaged-1")).unwrap();
}

#[test]
#[ignore = "ci: starts real processes"]
fn what_is_no_directory_of_a_node_is_left_alone() {
    let cluster = Cluster::make(1, "");
    assert_output(&repair(&cluster, 1, &[]), 6, &["identity.toml", "nothing was changed"]);
    assert!(!cluster.path("node1").exists());
    std::fs::create_dir(cluster.path("node1")).unwrap();
    assert_output(&repair(&cluster, 1, &["--json"]), 6, &["\"kind\":\"data\""]);
    assert_eq!(std::fs::read_dir(cluster.path("node1")).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_log_that_is_gone_for_good_is_damage_even_where_nobody_was_met() {
    let mut cluster = Cluster::start(1).await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "k", "v"]).code, Some(0));
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.path("node1/log")).unwrap();
    assert_output(&repair(&cluster, 1, &[]), 6, &["empty or gone", "--replaced log"]);
    assert_output(&repair(&cluster, 1, &["--replaced", "lag"]), 2, &["but log, blobs"]);
    assert_output(&repair(&cluster, 1, &["--replaced", "log"]), 0, &["nothing was deleted"]);
    assert_output(&start(&cluster, 1).await, 6, &["log is empty or gone", "nothing was changed"]);
    assert_output(&repair(&cluster, 1, &["--dry-run"]), 0, &["empty or gone"]);
    assert_output(&repair(&cluster, 1, &[]), 0, &["is not a member"]);
    // The only node of a group that is gone founds none by itself.
    cluster.run(1);
    until("it runs", async || cluster.status(1).await).await;
    let put = cluster.synod(&["kv", "put", "k", "w", "--timeout-ms", "1000"]);
    assert!(matches!(put.code, Some(3..=5)), "{put:?}");
}

/// Restarts the nodes one after the other with these services.
async fn host(cluster: &mut Cluster, services: &str) {
    for node in 1..=3 {
        cluster.kill(node);
        let file = cluster.config(node);
        let text = std::fs::read_to_string(&file).unwrap();
        let others = text.lines().filter(|line| !line.starts_with("services"));
        let text: String = others.map(|line| format!("{line}\n")).collect();
        std::fs::write(&file, format!("services = {services}\n{text}")).unwrap();
        cluster.run(node);
        cluster.ready().await;
        assert_eq!(
            cluster.synod_with_long_timeout(&["kv", "get", "k"]).out,
            "v\n",
            "node {node}, {services}"
        );
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_service_is_added_to_a_cluster_that_runs_and_taken_out_again() {
    let mut cluster = Cluster::start(3).await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "k", "v"]).code, Some(0));
    host(&mut cluster, "[\"kv\", \"queue\"]").await;
    let report = cluster.path("node1.log");
    let leads = "leadership group=g1 role";
    until("the queue has a leader", async || {
        std::fs::read_to_string(&report).unwrap().contains(leads).then_some(())
    })
    .await;
    host(&mut cluster, "[\"kv\"]").await;
    cluster.kill(1);
    let words = ["g0 is kv on raft", "g1 is queue on raft, switched off", "Nothing is damaged"];
    assert_output(&repair(&cluster, 1, &["--dry-run"]), 1, &words);
    let file = std::fs::read_to_string(cluster.config(1)).unwrap();
    std::fs::write(cluster.config(1), file.replace("[\"kv\"]", "[\"kv\", \"tea\"]")).unwrap();
    assert_output(&start(&cluster, 1).await, 2, &["no service \"tea\", but kv, queue"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_emptied_directory_is_not_called_undamaged() {
    let mut cluster = Cluster::start(3).await;
    cluster.caught_up(3).await;
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.path("node3")).unwrap();
    std::fs::create_dir(cluster.path("node3")).unwrap();
    assert_output(&repair(&cluster, 3, &[]), 6, &["is empty", "join = true"]);
    cluster.run(3);
    until("it has started", async || cluster.status(3).await).await;
    cluster.kill(3);
    assert_output(&repair(&cluster, 3, &[]), 1, &["it was emptied", "synod repair --force"]);
}
