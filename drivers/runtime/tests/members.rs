//! Tests of members that join and leave a running cluster without being in any configuration.

use std::net::SocketAddr;
use std::time::Duration;

use crate::harness::{
    LineNode, TIMEOUT, addresses, begin_with, config, lead, raft, slow_elections, steady, until,
    write,
};
use synod_consensus::{Change, Contact, Outcome, Refusal, Role};
use synod_engine::{NodeId, SmallMap};
use synod_runtime::{NodeConfig, Operation};
use tempfile::TempDir;

struct World {
    dirs: Vec<TempDir>,
    addresses: Vec<SocketAddr>,
    founders: [u64; 2],
    /// All nodes but node 1 are [`slow_elections`], so any other leader stays until it transfers
    /// leadership.
    is_steady: bool,
}

impl World {
    /// As many nodes, of which two found the cluster.
    fn new(nodes: usize, founders: [u64; 2]) -> Self {
        let dirs = (0..nodes).map(|_| tempfile::tempdir().unwrap()).collect();
        Self { dirs, addresses: addresses(nodes), founders, is_steady: false }
    }

    /// As many nodes, founded by the first two, of which the second leads and stays.
    async fn led_by_two(nodes: usize) -> (Self, [LineNode; 2]) {
        let world = Self { is_steady: true, ..Self::new(nodes, [1, 2]) };
        let [one, two] = [world.begin(1), world.begin(2)];
        lead(&[&one, &two], &two).await;
        write(&[&one, &two], "first").await;
        (world, [one, two])
    }

    /// The founding members know only each other, and newcomers know no peers.
    fn config(&self, node: u64) -> NodeConfig {
        let mut config = config(node, self.dirs[node as usize - 1].path(), &self.addresses);
        let known = |node: &u64| (NodeId(*node), self.addresses[*node as usize - 1]);
        config.peers = match self.founders.contains(&node) {
            true => self.founders.iter().map(known).collect(),
            false => SmallMap::new(),
        };
        config.limits.departure_ms = 300;
        config.limits.redial_max_ms = 50;
        config.joins = !self.founders.contains(&node);
        config
    }

    fn begin(&self, node: u64) -> LineNode {
        let config = self.config(node);
        let mut raft = raft(&config);
        if self.is_steady && node != 1 {
            raft = slow_elections(raft);
        }
        if !self.founders.contains(&node) {
            raft.part.initial_voters = None;
        }
        begin_with(&config, raft).unwrap()
    }

    fn contact(&self, node: &LineNode) -> Contact {
        let id = node.identity();
        Contact {
            incarnation: id.incarnation,
            address: self.addresses[id.node.0 as usize - 1].to_string(),
            client_address: String::new(),
        }
    }
}

/// Changes the membership through the current leader, retrying until it succeeds.
pub(crate) async fn change(nodes: &[&LineNode], change: Change) {
    let begin = std::time::Instant::now();
    while begin.elapsed() < TIMEOUT {
        for node in nodes {
            let operation = Operation::Change(vec![change.clone()]);
            match node.handle().operate(operation).await {
                Outcome::Done(()) | Outcome::Refused(Refusal::BadChange(_)) => return,
                Outcome::Refused(_) | Outcome::Unknown => {}
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{change} is never done");
}

fn peers(node: &LineNode) -> Vec<(u64, bool)> {
    let peers = node.handle().status().peers;
    peers.iter().map(|peer| (peer.node.0, peer.version.is_some())).collect()
}

async fn add(world: &World, nodes: &[&LineNode], newcomer: &LineNode) {
    let node = newcomer.identity().node;
    change(nodes, Change::Add { node, contact: world.contact(newcomer) }).await;
    let handle = newcomer.handle();
    until("it has caught up", || {
        let log = handle.status().log;
        log.members.contains(node) && log.applied == log.last
    })
    .await;
    change(nodes, Change::Promote(node)).await;
}

#[tokio::test]
async fn a_newcomer_is_dialled_by_the_members_and_becomes_one_of_them() {
    let world = World::new(4, [2, 3]);
    let [two, three] = [world.begin(2), world.begin(3)];
    write(&[&two, &three], "before").await;
    // One newcomer has a higher id than the founders. The other has a lower one, but no address to
    // dial.
    let [four, one] = [world.begin(4), world.begin(1)];
    add(&world, &[&two, &three], &four).await;
    add(&world, &[&two, &three], &one).await;
    let all = [&one, &two, &three, &four];
    until("all are linked with all", || {
        all.iter().all(|node| peers(node).len() == 3 && peers(node).iter().all(|(_, open)| *open))
    })
    .await;
    // Three of the four voters form a majority.
    two.shutdown().await;
    let rest = [&one, &three, &four];
    write(&rest, "after").await;
    drop(one);
    let one = world.begin(1);
    write(&[&one, &three, &four], "it finds the others again by the log alone").await;
}

#[tokio::test]
async fn a_removed_node_is_notified_and_disconnected() {
    let (world, [one, two]) = World::led_by_two(3).await;
    let three = world.begin(3);
    add(&world, &[&one, &two], &three).await;
    let all = [&one, &two, &three];
    until("all are linked", || all.iter().all(|node| peers(node).len() == 2)).await;
    change(&[&one, &two, &three], Change::Remove(NodeId(1))).await;
    until("it knows", || !one.handle().status().log.members.contains(NodeId(1))).await;
    let linked = |node: &LineNode| peers(node).iter().any(|(peer, open)| *peer == 1 && *open);
    until("the others have let it go", || !linked(&two) && !linked(&three)).await;
    let alone = || peers(&one).iter().all(|(_, open)| !open);
    until("it is alone", alone).await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(alone(), "it calls, and is refused");
    write(&[&two, &three], "without it").await;
    assert_ne!(one.handle().status().log.role, Role::Leader);
}

#[tokio::test]
async fn a_node_that_was_never_added_is_not_admitted() {
    let world = World::new(3, [1, 2]);
    // A node without a known leader accepts unknown peers.
    let founders = steady(&[world.config(1), world.config(2)]).await;
    let (one, two) = (&founders[0], &founders[1]);
    write(&[one, two], "first").await;
    let mut config = world.config(3);
    config.peers = (1..=3).map(|node| (NodeId(node), world.addresses[node as usize - 1])).collect();
    let mut raft = raft(&config);
    raft.part.initial_voters = None;
    let three = begin_with(&config, raft).unwrap();
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(peers(&three).iter().all(|(_, open)| !open), "{:?}", peers(&three));
    assert_eq!(peers(one), [(2, true)]);
    add(&world, &[one, two], &three).await;
    write(&[one, two, &three], "now it is let in").await;
}

/// A returning node knows only one follower. It must not refuse the leader as unknown.
#[tokio::test]
async fn a_returning_node_follows_an_unknown_leader() {
    let (world, [one, two]) = World::led_by_two(4).await;
    let three = world.begin(3);
    add(&world, &[&one, &two], &three).await;
    until("it has heard of the third", || {
        one.handle().status().log.commit == two.handle().status().log.commit
    })
    .await;
    one.shutdown().await;
    // The founders' addresses are in no log, so a new node that may dial them needs them in its
    // configuration.
    let mut config = world.config(4);
    config.peers = world.config(1).peers;
    let mut raft = slow_elections(raft(&config));
    raft.part.initial_voters = None;
    let four = begin_with(&config, raft).unwrap();
    add(&world, &[&two, &three], &four).await;
    change(&[&two, &three, &four], Change::Remove(NodeId(3))).await;
    three.shutdown().await;
    lead(&[&two, &four], &four).await;
    write(&[&four], "by the newcomer").await;
    let one = world.begin(1);
    until("it has caught up", || {
        one.handle().status().log.applied == four.handle().status().log.applied
    })
    .await;
    assert_eq!(four.handle().status().log.role, Role::Leader);
}

/// A newcomer first sees the leader's new incarnation. It must not refuse the leader when its
/// catch-up reaches a membership with the old one.
#[tokio::test]
async fn a_newcomer_replays_memberships_that_name_an_earlier_incarnation() {
    let (world, [one, two]) = World::led_by_two(4).await;
    let three = world.begin(3);
    add(&world, &[&one, &two], &three).await;
    // Write enough that these entries are sent separately from later ones.
    for _ in 0..20 {
        write(&[&one, &two, &three], &"long ".repeat(50_000)).await;
    }
    change(&[&one, &two, &three], Change::Remove(NodeId(3))).await;
    three.shutdown().await;
    std::fs::remove_dir_all(world.dirs[2].path()).unwrap();
    let three = world.begin(3);
    add(&world, &[&one, &two], &three).await;
    lead(&[&one, &two, &three], &three).await;
    let four = world.begin(4);
    add(&world, &[&one, &two, &three], &four).await;
    assert_eq!(three.handle().status().log.role, Role::Leader);
}
