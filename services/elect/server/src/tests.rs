//! Tests of elections on real sockets and disks, in which nodes lose their directories.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use synod_runtime::StopReason;
use tempfile::TempDir;

use crate::{Algorithm, Campaign, Config};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The configurations of three nodes. Their loopback address is random where the system allows
/// that, so that no other test takes a port while its node restarts.
fn three(algorithm: Algorithm, dir: &TempDir) -> [Config; 3] {
    let [a, b, ..] = synod_io::random::u64().to_le_bytes();
    let ip = if cfg!(target_os = "linux") { format!("127.{a}.{b}.3") } else { "127.0.0.1".into() };
    let ports = [(); 3].map(|()| TcpListener::bind((&*ip, 0)).unwrap());
    let peers = (1..).zip(&ports).map(|(id, port)| (id, port.local_addr().unwrap().to_string()));
    let peers: Vec<_> = peers.collect();
    [1, 2, 3].map(|id| Config {
        algorithm,
        timeout_ms: 500,
        ..Config::new(id, peers.clone(), dir.path().join(id.to_string()))
    })
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < TIMEOUT, "waited in vain until {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn until_agreed(nodes: &[Campaign]) {
    let leadership = |node: &Campaign| node.standing.borrow().leadership;
    let first = || leadership(&nodes[0]);
    until("all follow one leader", || {
        first().is_some() && nodes.iter().all(|node| leadership(node) == first())
    })
    .await;
}

/// Whether the node of `config` has recorded the node `peer`.
fn has_met(config: &Config, peer: u64) -> bool {
    let identity = std::fs::read_to_string(config.dir.join("identity.toml")).unwrap();
    identity.contains(&format!("\n{peer} = "))
}

async fn restart_empty(node: &mut Campaign, config: &Config) {
    node.stop().await;
    std::fs::remove_dir_all(&config.dir).unwrap();
    *node = Campaign::start(config).unwrap();
}

#[tokio::test]
async fn an_emptied_node_stops_without_leading_where_no_majority_is_needed() {
    for algorithm in [Algorithm::Bully, Algorithm::Ring, Algorithm::Lelann, Algorithm::Maximum] {
        let dir = tempfile::tempdir().unwrap();
        let configs = three(algorithm, &dir);
        let mut nodes = configs.each_ref().map(|config| Campaign::start(config).unwrap());
        until("both know node 3", || configs[..2].iter().all(|config| has_met(config, 3))).await;

        // With this timeout, a stall of the machine cannot outlast the new node's wait.
        let emptied = Config { timeout_ms: 600_000, ..configs[2].clone() };
        restart_empty(&mut nodes[2], &emptied).await;
        let mut standing = nodes[2].standing.clone();
        let led = tokio::time::timeout(TIMEOUT, standing.wait_for(|status| status.until.is_some()));
        assert!(led.await.expect("the node stops").is_err(), "{algorithm:?}: it has led");
        match nodes[2].ended().await {
            StopReason::Damaged(why) => assert!(why.contains("start over"), "{why}"),
            other => panic!("{algorithm:?}: {other:?}"),
        }
        until_agreed(&nodes[..2]).await;
    }
}

#[tokio::test]
async fn the_standing_ends_with_the_election_though_the_campaign_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let [config, ..] = three(Algorithm::Raft, &dir);
    let mut node = Campaign::start(&config).unwrap();
    node.stop().await;
    let closed = tokio::time::timeout(TIMEOUT, node.standing.wait_for(|_| false));
    assert!(closed.await.expect("the channel closes").is_err());
}

#[tokio::test]
async fn a_group_with_a_log_starts_over_node_by_node() {
    let dir = tempfile::tempdir().unwrap();
    let configs = three(Algorithm::Raft, &dir);
    let mut nodes = configs.each_ref().map(|config| Campaign::start(config).unwrap());
    let knows_all = |config: &Config| (1..=3).all(|id| id == config.id || has_met(config, id));
    until("all know each other", || configs.iter().all(knows_all)).await;

    // The lower id dials first, so the highest node is called at once by the old nodes.
    for (node, config) in nodes.iter_mut().zip(&configs).rev() {
        restart_empty(node, config).await;
        tokio::time::sleep(Duration::from_millis(700)).await;
    }
    until("all know each other again", || configs.iter().all(knows_all)).await;
    until_agreed(&nodes).await;
}
