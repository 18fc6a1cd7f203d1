//! Commands and clients that can reach another cluster than their own.

use std::fs;

use synod_client::{WatchError, WatchOptions};
use synod_tls::Connector;
use synod_zookeeper_client::status as zookeeper_status;

use crate::cluster::{Cluster, TIMEOUT, three_ports, until};
use crate::secure::Secure;
use crate::two_foundings::swap_volumes;

/// Rewrites `cluster.toml`, so that it names another cluster than the one at its addresses.
fn name_another_cluster(cluster: &Cluster) {
    let file = cluster.path("cluster.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(file, text.replace("00000000000000c1", "00000000000000c2")).unwrap();
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn no_command_is_served_by_a_cluster_that_its_file_does_not_name() {
    let services = r#""kv", "store", "queue", "tasks", "fs", "jobs", "cache""#;
    let secure = Secure::start(1, services).await;
    name_another_cluster(&secure.0);
    let commands = [
        "kv put a 1",
        "store put a 1",
        "queue push a",
        "tasks run --name a -- true",
        "fs mkdir /a",
        "cache status",
        "zookeeper create /a",
        "users add mallory",
        "backup saved",
    ];
    let refusals = commands.map(async |command| {
        let words = Vec::from_iter(["--timeout-ms", "5000"].into_iter().chain(command.split(' ')));
        let ran = secure.0.synod_aside(&words).await;
        let is_named = ran.err.contains("belongs to cluster 00000000000000c1");
        assert!(ran.code != Some(0) && is_named, "{command}: {ran:?}");
    });
    futures_util::future::join_all(refusals).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn commands_pass_over_another_cluster_at_a_members_address_and_doctor_names_it() {
    let settings = "services = ['kv', 'queue', 'zookeeper']\nzookeeper.listen = '127.0.0.1:0'";
    let mut cluster = Cluster::make(3, settings);
    let first_server = format!("127.0.0.1:{}", three_ports());
    let text = fs::read_to_string(cluster.config(1)).unwrap().replace("127.0.0.1:0", &first_server);
    fs::write(cluster.config(1), &text).unwrap();
    cluster.run_all();
    cluster.ready().await;
    until("node 2 knows the port of node 1", async || {
        let status = zookeeper_status(&cluster.https[1..2], &Connector::default()).await.ok()?;
        (status.servers.first()?.address.as_ref() == Some(&first_server)).then_some(())
    })
    .await;
    cluster.signal(1, rustix::process::Signal::TERM);
    cluster.ended(1).await;

    // The first machine now runs a cluster of its own, at the same addresses.
    let (alone, _) = text.split_once("[[node]]\nid = 2").unwrap();
    let other = alone.replace("00000000000000c1", "00000000000000c2");
    fs::write(cluster.config(1), other).unwrap();
    fs::remove_dir_all(cluster.path("node1")).unwrap();
    cluster.run(1);
    cluster.ready().await;

    let synod = |words: &[&str]| cluster.synod_with_long_timeout(words);
    assert_eq!(synod(&["queue", "push", "work"]).code, Some(0));
    let take = |node: usize| synod(&["queue", "take", "--cluster", &cluster.https[node - 1]]);
    assert!(!take(1).out.contains("work"));
    assert!(take(2).out.contains("work"));
    assert_eq!(synod(&["zookeeper", "create", "/new"]).code, Some(0));
    let listed = synod(&["zookeeper", "ls", "/", "--server", &first_server]);
    assert!(listed.code == Some(0) && !listed.out.contains("new"), "{listed:?}");

    let doctor = cluster.synod(&["doctor"]);
    let is_named = doctor.out.contains("belongs to cluster 00000000000000c2");
    assert!(doctor.code == Some(1) && is_named, "{doctor:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn sessions_and_watches_end_with_their_founding() {
    let mut cluster = Cluster::start(1).await;
    let old = cluster.kv(TIMEOUT).await;
    old.put("old", "1").await.unwrap();
    let (mut watcher, _) = old.watch(WatchOptions::prefix("")).await.unwrap();

    // A session's id is its position in the log, so the same steps give a new client the same id.
    // The old client's second write would then pass for a repetition of the new client's.
    swap_volumes(&mut cluster, &[1]);
    until("the node has founded a cluster", async || {
        cluster.status(1).await.filter(|report| report.is_ready)
    })
    .await;
    let new = cluster.kv(TIMEOUT).await;
    for value in ["1", "2"] {
        new.put("new", value).await.unwrap();
    }
    old.put("old", "2").await.unwrap();
    assert_eq!(new.get("old").await.unwrap().unwrap().value, "2");

    let ended = tokio::time::timeout(TIMEOUT, watcher.next()).await.unwrap();
    assert!(matches!(ended, Err(WatchError::Refused(_))), "{ended:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_queue_needs_no_http_address_in_the_file_of_its_cluster() {
    let cluster = Cluster::start_with(1, "services = ['kv', 'queue']").await;
    let file = cluster.path("cluster.toml");
    let mut described = synod_cluster::config::Cluster::read(&file).unwrap();
    described.nodes[0].http = None;
    fs::write(file, described.to_toml()).unwrap();
    cluster.synod_with_long_timeout(&["queue", "push", "work"]).expect_code(0);
}
