//! Founding is one explicit step. These nodes run without `SYNOD_FOUND_WHEN_EMPTY`.

use std::fs;

use crate::cluster::{Cluster, Ran, until};
use crate::serving::get;
use crate::verbs::expect;

/// Starts a node as operators do, and waits until it answers.
async fn start(cluster: &mut Cluster, node: usize) {
    cluster.run_by_default(node);
    let address = &cluster.https[node - 1];
    until("the node listens", async || tokio::net::TcpStream::connect(address).await.ok()).await;
}

fn found(cluster: &Cluster, node: usize) -> Ran {
    cluster.synod(&["node", "--config", &format!("node{node}.toml"), "--found"])
}

async fn logs(cluster: &Cluster, node: usize, words: &str) {
    let log = || cluster.log(node);
    until(words, async || log().contains(words).then_some(())).await;
}

fn empty(cluster: &Cluster, node: usize) {
    fs::rename(cluster.path(&format!("node{node}")), cluster.path(&format!("volume{node}")))
        .unwrap();
    fs::remove_file(cluster.path(&format!("node{node}.log"))).unwrap();
}

fn assert_serves_nothing(cluster: &Cluster, node: usize) {
    for path in ["/readyz", "/kv/old?stale"] {
        let answer = get(&cluster.https[node - 1], path);
        assert!(answer.starts_with("HTTP/1.1 503"), "{path}: {answer}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn empty_nodes_wait_for_one_command_which_does_not_work_twice() {
    let mut cluster = Cluster::make(3, "");
    for node in 1..=3 {
        start(&mut cluster, node).await;
    }
    logs(&cluster, 2, "node2.toml --found`").await;
    logs(&cluster, 2, "nobody has told this node").await;
    assert_serves_nothing(&cluster, 2);
    let doctor = cluster.synod(&["doctor"]);
    let is_explained = doctor.out.contains("--found") && !doctor.out.contains("synod recover");
    assert!(doctor.code == Some(1) && is_explained, "{doctor:?}");

    assert_eq!(found(&cluster, 2).code, Some(0));
    cluster.ready().await;
    expect(&cluster, "kv put old kept", 0);
    assert!(!cluster.path("node2/may-found").exists());
    assert!(!cluster.synod(&["doctor"]).out.contains("SYNOD_FOUND_WHEN_EMPTY"));
    for node in [1, 2] {
        let again = found(&cluster, node);
        assert!(again.code == Some(6) && again.err.contains("a cluster already"), "{again:?}");
    }

    // A majority starts without its volumes, and reaches no node with data.
    cluster.kill_all();
    for node in [1, 2] {
        empty(&cluster, node);
        start(&mut cluster, node).await;
    }
    for node in [1, 2] {
        logs(&cluster, node, "nobody has told this node").await;
        assert_serves_nothing(&cluster, node);
    }

    // A mistaken request must not wait for a moment at which the survivor is silent.
    start(&mut cluster, 3).await;
    logs(&cluster, 1, "node 3 belongs to an existing cluster").await;
    assert_eq!(found(&cluster, 1).code, Some(0));
    let is_withdrawn = async || (!cluster.path("node1/may-found").exists()).then_some(());
    until("the request is withdrawn", is_withdrawn).await;
    assert_serves_nothing(&cluster, 1);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_only_node_waits_for_the_command_or_for_its_volume() {
    let mut cluster = Cluster::make(1, "");
    start(&mut cluster, 1).await;
    logs(&cluster, 1, "node1.toml --found`").await;
    assert_serves_nothing(&cluster, 1);
    assert!(!cluster.path("node1").exists());
    assert_eq!(found(&cluster, 1).code, Some(0));
    cluster.ready().await;
    expect(&cluster, "kv put old kept", 0);

    cluster.kill(1);
    empty(&cluster, 1);
    start(&mut cluster, 1).await;
    assert_serves_nothing(&cluster, 1);
    fs::rename(cluster.path("volume1"), cluster.path("node1")).unwrap();
    cluster.ready().await;
    expect(&cluster, "kv get old", 0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_waiting_node_is_added_by_the_commands_that_it_prints() {
    let mut cluster = Cluster::make(1, "");
    assert_eq!(found(&cluster, 1).code, Some(0));
    start(&mut cluster, 1).await;
    cluster.ready().await;
    cluster.prepare_join("");
    let refused = found(&cluster, 2);
    assert!(refused.code == Some(2) && refused.err.contains("`join`"), "{refused:?}");

    let file = fs::read_to_string(cluster.config(2)).unwrap();
    fs::write(cluster.config(2), file.replace("join = true", "")).unwrap();
    start(&mut cluster, 2).await;
    logs(&cluster, 2, "synod repair --force").await;
    cluster.kill(2);
    assert_eq!(cluster.synod(&["repair", "--force", "node2"]).code, Some(0));
    fs::write(cluster.config(2), file).unwrap();
    start(&mut cluster, 2).await;
    cluster.synod_with_long_timeout(&["members", "add", &cluster.clients[1]]).expect_code(0);
}

#[test]
#[ignore = "ci: starts real processes"]
fn up_founds_a_cluster_only_when_it_creates_one() {
    let terminal = crate::manual::Terminal::new();
    let ran = terminal.bash(
        "synod up --detach --port 0 && synod down && rm -r synod-data/node? || exit 9
        synod up --detach",
    );
    assert!(ran.code == Some(6) && ran.out.contains("node1.toml --found"), "{ran:?}");
    let ran = terminal
        .bash("synod node --config synod-data/node1.toml --found && synod up -d && synod down");
    assert_eq!(ran.code, Some(0), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_variable_founds_a_throwaway_cluster_and_doctor_names_it() {
    let cluster = Cluster::start(1).await;
    let doctor = cluster.synod_with_long_timeout(&["doctor"]);
    assert!(doctor.out.contains("SYNOD_FOUND_WHEN_EMPTY is set on node 1"), "{doctor:?}");

    let mut command = cluster.command(&["node", "--config", "node1.toml"]);
    let ran = crate::cluster::run(command.env("SYNOD_FOUND_WHEN_EMPTY", "yes"));
    assert!(ran.code == Some(2) && ran.err.contains("true or false"), "{ran:?}");
}
