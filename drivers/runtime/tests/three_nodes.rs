//! Tests of three nodes in one process: election, failover, a snapshot for a returning node, an
//! emptied directory.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::harness::{
    LineNode, addresses, begin, begin_with, blob_files, config, lead, leader, leads, lines, raft,
    steady, until, write,
};
use synod_engine::NodeId;
use synod_runtime::{Disk, FreeSpace, NodeConfig, Unfit};
use tempfile::TempDir;

struct Three {
    dirs: Vec<TempDir>,
    addresses: Vec<SocketAddr>,
}

impl Three {
    fn new() -> Self {
        let dirs = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
        Self { dirs, addresses: addresses(3) }
    }

    fn config(&self, node: u64) -> NodeConfig {
        config(node, self.dirs[node as usize - 1].path(), &self.addresses)
    }

    fn begin(&self, node: u64) -> LineNode {
        begin(&self.config(node)).unwrap()
    }
}

fn connected(node: &LineNode, peer: u64) -> bool {
    let status = node.handle().status();
    status.peers.iter().any(|state| state.node == NodeId(peer) && state.version.is_some())
}

#[tokio::test]
async fn three_nodes_elect_a_leader_and_agree() {
    let three = Three::new();
    let nodes = [three.begin(1), three.begin(2), three.begin(3)];
    let all: Vec<&LineNode> = nodes.iter().collect();
    for number in 0..50 {
        assert_eq!(write(&all, &number.to_string()).await, number + 1);
    }
    until("all have applied", || {
        nodes.iter().all(|node| {
            let status = node.handle().status();
            status.log.applied == status.log.last && status.log.commit.0 >= 51
        })
    })
    .await;
    until("all are linked", || {
        nodes
            .iter()
            .all(|node| node.handle().status().peers.iter().all(|peer| peer.version.is_some()))
    })
    .await;
}

#[tokio::test]
async fn when_the_leader_is_killed_writes_go_on_and_none_is_lost() {
    let three = Three::new();
    let mut nodes = vec![three.begin(1), three.begin(2), three.begin(3)];
    let mut expected = Vec::new();
    for kill in 0..3 {
        for number in 0..20 {
            let line = format!("{kill}.{number}");
            write(&nodes.iter().collect::<Vec<_>>(), &line).await;
            expected.push(line);
        }
        let position = leader(&nodes.iter().collect::<Vec<_>>()).await;
        let killed = nodes.remove(position);
        let node = killed.identity().node;
        drop(killed);
        write(&nodes.iter().collect::<Vec<_>>(), "after a kill").await;
        expected.push("after a kill".into());
        nodes.push(three.begin(node.0));
    }
    assert_eq!(lines(&nodes.iter().collect::<Vec<_>>()).await, expected);
}

#[tokio::test]
async fn a_restart_of_all_loses_nothing() {
    let three = Three::new();
    let nodes = vec![three.begin(1), three.begin(2), three.begin(3)];
    for number in 0..20 {
        write(&nodes.iter().collect::<Vec<_>>(), &number.to_string()).await;
    }
    drop(nodes);
    let nodes = [three.begin(1), three.begin(2), three.begin(3)];
    assert_eq!(lines(&nodes.iter().collect::<Vec<_>>()).await.len(), 20);
}

#[tokio::test]
async fn a_node_that_was_away_gets_a_snapshot() {
    let three = Three::new();
    let begin = |node| {
        let config = three.config(node);
        let mut raft = raft(&config);
        raft.bounds.snapshot_every = 50;
        raft.bounds.keep_log_bytes = 500;
        begin_with(&config, raft).unwrap()
    };
    let nodes = [begin(1), begin(2)];
    let both: Vec<&LineNode> = nodes.iter().collect();
    let long = "x".repeat(20_000);
    for number in 0..200 {
        write(&both, &format!("{number} {long}")).await;
    }
    let has_snapshot = |node: &LineNode| node.handle().status().log.snapshot.0 >= 50;
    until("there are snapshots", || nodes.iter().all(has_snapshot)).await;
    let late = begin(3);
    let handle = late.handle();
    until("it has caught up", || handle.status().log.applied.0 > 200).await;
    assert!(handle.status().log.snapshot.0 >= 50, "by a snapshot, not entry by entry");
    assert!(!blob_files(three.dirs[2].path()).is_empty());
    // The late node has the whole state: the cluster works with only it and one other node.
    let [first, second] = nodes;
    first.shutdown().await;
    let rest = [&second, &late];
    assert_eq!(write(&rest, "last").await, 201);
    assert_eq!(lines(&rest).await.len(), 201);
}

/// A leader whose disk is nearly full refuses proposals. It hands over to one whose disk is not.
#[tokio::test]
async fn a_leader_whose_disk_gets_low_hands_over_and_writes_go_on() {
    let three = Three::new();
    let free: [Arc<AtomicU64>; 3] = std::array::from_fn(|_| Arc::new(AtomicU64::new(1 << 40)));
    let configs = [1, 2, 3].map(|node| {
        let mut config = three.config(node);
        let free = free[node as usize - 1].clone();
        config.free_space = FreeSpace::of(move |_| Ok(free.load(Ordering::Relaxed)));
        config
    });
    let nodes = steady(&configs).await;
    let all: Vec<&LineNode> = nodes.iter().collect();
    write(&all, "before").await;
    let first = leader(&all).await;
    free[first].store(0, Ordering::Relaxed);
    until("another leads", || !leads(&nodes[first]) && nodes.iter().any(leads)).await;
    assert_eq!(nodes[first].handle().status().disk, Disk::Low);
    // Nothing was written meanwhile, so the node can be elected again.
    lead(&all, &nodes[first]).await;
    write(&all, "after").await;
    // If all disks are low, one node remains leader, because a transfer would not help.
    free.iter().for_each(|free| free.store(0, Ordering::Relaxed));
    let all_low = || nodes.iter().all(|node| node.handle().status().disk == Disk::Low);
    until("all are low", all_low).await;
    until("one leads", || nodes.iter().any(leads)).await;
    free.iter().for_each(|free| free.store(1 << 40, Ordering::Relaxed));
    write(&all, "again").await;
}

#[tokio::test]
async fn a_follower_without_room_is_fit_until_it_misses_a_write() {
    let three = Three::new();
    let free = Arc::new(AtomicU64::new(1 << 40));
    let mut configs = [1, 2, 3].map(|node| three.config(node));
    let measured = free.clone();
    configs[2].free_space = FreeSpace::of(move |_| Ok(measured.load(Ordering::Relaxed)));
    let nodes = steady(&configs).await;
    let all: Vec<&LineNode> = nodes.iter().collect();
    lead(&all, &nodes[0]).await;
    write(&all, "before").await;
    assert_eq!(lines(&all[2..]).await, ["before"]);

    let health = nodes[2].handle().health().clone();
    free.store(0, Ordering::Relaxed);
    let failed = tokio::time::timeout(Duration::from_secs(7), health.failed()).await;
    assert!(failed.is_err(), "its copy is current");
    write(&all[..2], "missed").await;
    until("it is unfit", || health.verdict() == Some(Unfit::OutOfRoom)).await;
    free.store(1 << 40, Ordering::Relaxed);
    until("it has caught up", || health.verdict().is_none()).await;
}

#[tokio::test]
async fn a_peer_whose_directory_was_emptied_is_not_taken_for_itself() {
    let mut three = Three::new();
    let nodes = [three.begin(1), three.begin(2)];
    let third = three.begin(3);
    until("all are connected", || nodes.iter().all(|node| connected(node, 3))).await;
    third.shutdown().await;
    // A node without a known leader accepts unknown peers.
    write(&[&nodes[0], &nodes[1]], "one of them leads").await;
    three.dirs[2] = tempfile::tempdir().unwrap();
    let third = three.begin(3);
    until("it is gone", || !nodes.iter().any(|node| connected(node, 3))).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(!nodes.iter().any(|node| connected(node, 3)), "it is refused");
    assert!(!connected(&third, 1) && !connected(&third, 2));
    write(&[&nodes[0], &nodes[1]], "goes on").await;
}

/// The directory of `node` is copied while the cluster stands still, and both are started.
async fn the_peers_refuse_a_copy_of(node: u64) {
    let three = Three::new();
    let start = || [three.begin(1), three.begin(2), three.begin(3)];
    let nodes = start();
    write(&nodes.iter().collect::<Vec<_>>(), "before").await;
    drop(nodes);
    let (original, copy) = (three.config(node).dir, tempfile::tempdir().unwrap());
    let mut copying = std::process::Command::new("cp");
    copying.arg("-r").arg(original.join(".")).arg(copy.path());
    assert!(copying.status().unwrap().success());
    let mut nodes = Vec::from(start());
    let original = nodes.remove(node as usize - 1);
    let is_linked = || nodes.iter().all(|peer| connected(peer, node));
    until("the original is connected", is_linked).await;

    let listen = addresses(1)[0];
    let config = NodeConfig { dir: copy.path().to_owned(), listen, ..three.config(node) };
    let copy = begin(&config).unwrap();
    let is_named = |peer: &LineNode| peer.handle().twins() == [NodeId(node)];
    until("the peers notice", || nodes.iter().any(is_named)).await;
    until("the copy knows", || copy.handle().health().fault() == Some(Unfit::Duplicate)).await;
    assert_eq!(original.handle().health().fault(), None);
    until("the original is still connected", is_linked).await;

    // The copy does not take the place of the original during its restart.
    drop(original);
    until("the original is gone", || !nodes.iter().any(|peer| connected(peer, node))).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!nodes.iter().any(|peer| connected(peer, node)));
    let _restarted = three.begin(node);
    until("the original is back", is_linked).await;
}

#[tokio::test]
#[ignore = "ci: waits for keepalives"]
async fn a_copy_of_a_node_that_calls_its_peers_is_refused() {
    the_peers_refuse_a_copy_of(1).await;
}

#[tokio::test]
#[ignore = "ci: waits for keepalives"]
async fn a_copy_of_a_node_that_is_called_by_its_peers_is_refused() {
    the_peers_refuse_a_copy_of(3).await;
}

#[tokio::test]
async fn the_last_commit_of_a_burst_reaches_a_follower_without_a_heartbeat() {
    const HOUR_MS: u64 = 3_600_000;
    let three = Three::new();
    let begin_silent = |node| {
        let config = three.config(node);
        let mut raft = raft(&config);
        raft.timing.heartbeat_ms = HOUR_MS;
        raft.timing.election_timeout_min_ms = 2 * HOUR_MS;
        raft.timing.election_timeout_max_ms = 3 * HOUR_MS;
        begin_with(&config, raft).unwrap()
    };

    // Only the first node campaigns. It hands over to a leader that sends no heartbeats.
    let nodes = [three.begin(1), begin_silent(2), begin_silent(3)];
    let all: Vec<&LineNode> = nodes.iter().collect();
    lead(&all, &nodes[1]).await;
    for burst in 1..=3 {
        for number in 0..100 {
            write(&all, &number.to_string()).await;
        }
        until("the follower has applied the burst", || {
            let log = nodes[2].handle().status().log;
            log.applied == log.last && log.applied.0 > 100 * burst
        })
        .await;
    }
}
