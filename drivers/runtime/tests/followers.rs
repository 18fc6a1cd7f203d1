//! Tests of a group that copies the membership of another.

use std::net::SocketAddr;

use crate::harness::{Lines, TIMEOUT, addresses, config, raft, until};
use crate::mixed::{LENGTH, LINES, Length, write};
use synod_consensus::{Change, Contact, Outcome, Refusal, Role};
use synod_engine::{GroupId, NodeId};
use synod_paxos::multi::{self, MultiPaxos};
use synod_raft::Raft;
use synod_runtime::{
    AnyNode, AnySeed, Endpoints, Identity, NodeConfig, Oneshot, Operation, Seed, start_mixed,
};
use tempfile::TempDir;

struct World {
    dirs: Vec<TempDir>,
    addresses: Vec<SocketAddr>,
}

impl World {
    fn new(nodes: usize) -> Self {
        let dirs = (0..nodes).map(|_| tempfile::tempdir().unwrap()).collect();
        Self { dirs, addresses: addresses(nodes) }
    }

    /// The first three found the cluster.
    fn config(&self, node: u64) -> NodeConfig {
        let dir = self.dirs[node as usize - 1].path();
        let mut config = config(node, dir, &self.addresses);
        config.peers.retain(|peer, _| peer.0 <= 3);
        config.joins = node > 3;
        (config.limits.departure_ms, config.limits.redial_max_ms) = (300, 50);
        config
    }

    fn begin(&self, node: u64) -> AnyNode {
        begin(&self.config(node))
    }

    fn contact(&self, node: &AnyNode) -> Contact {
        let id = node.identity();
        let address = self.addresses[id.node.0 as usize - 1].to_string();
        Contact { incarnation: id.incarnation, address, client_address: String::new() }
    }
}

/// Starts a node that keeps lines on Raft, and adds up lengths on Multi-Paxos among the same members.
fn begin(config: &NodeConfig) -> AnyNode {
    let seeds = |identity: &Identity| {
        let mut lines = raft(config);
        let mut length = multi::Config::new(config.node, config.peers.keys().copied());
        length.timing = lines.timing;
        for part in [&mut lines.part, &mut length.part] {
            part.incarnation = Some(identity.incarnation);
            part.initial_voters.take_if(|_| config.joins);
        }
        let lines = Seed { group: LINES, engine: lines, empty: Lines::default() };
        let length = Seed { group: LENGTH, engine: length, empty: Length::default() };
        let length = AnySeed::new::<MultiPaxos, _, Oneshot<_>>(length).follows(LINES);
        vec![AnySeed::new::<Raft, _, Oneshot<_>>(lines), length]
    };
    start_mixed(config, Endpoints::default(), seeds).unwrap()
}

/// Changes the cluster's membership through the current leader.
pub(crate) async fn change(nodes: &[AnyNode], change: Change) {
    let begin = std::time::Instant::now();
    while begin.elapsed() < TIMEOUT {
        for node in nodes {
            let handle = node.group::<Lines, Oneshot<Lines>>(LINES).unwrap();
            match handle.operate(Operation::Change(vec![change.clone()])).await {
                Outcome::Done(()) | Outcome::Refused(Refusal::BadChange(_)) => return,
                Outcome::Refused(_) | Outcome::Unknown => {}
            }
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    panic!("{change} is never done");
}

/// The voters of a group as its leader knows them, and once that is settled.
fn voters(nodes: &[AnyNode], group: GroupId) -> Vec<u64> {
    let status = |node: &AnyNode| match group {
        LINES => node.group::<Lines, Oneshot<Lines>>(group).unwrap().status().log,
        _ => node.group::<Length, Oneshot<Length>>(group).unwrap().status().log,
    };
    let statuses = nodes.iter().map(status);
    let leader = statuses.filter(|log| log.role == Role::Leader).max_by_key(|log| log.epoch);
    let settled = leader.filter(|log| log.members_settled && !log.members.is_joint());
    settled.map_or(Vec::new(), |log| log.members.quorum().iter().map(|node| node.0).collect())
}

#[tokio::test]
async fn membership_changes_are_copied_to_a_following_group() {
    let world = World::new(4);
    let mut nodes: Vec<_> = (1..=4).map(|node| world.begin(node)).collect();
    write::<Length>(&nodes, LENGTH, "12345", 5).await;
    let four = NodeId(4);
    change(&nodes, Change::Add { node: four, contact: world.contact(&nodes[3]) }).await;
    change(&nodes, Change::Promote(four)).await;
    until("the fourth votes in both", || {
        [LINES, LENGTH].iter().all(|group| voters(&nodes, *group) == [1, 2, 3, 4])
    })
    .await;
    change(&nodes, Change::Remove(NodeId(1))).await;
    until("the first has gone from both", || {
        [LINES, LENGTH].iter().all(|group| voters(&nodes, *group) == [2, 3, 4])
    })
    .await;
    // Two of three are left, one of them no founder.
    nodes.remove(0).shutdown().await;
    nodes.remove(0).shutdown().await;
    write::<Length>(&nodes, LENGTH, "1", 6).await;

    // Node 2 returns without its directory. Its new incarnation replaces the old member.
    let two = NodeId(2);
    std::fs::remove_dir_all(world.dirs[1].path()).unwrap();
    let mut config = world.config(2);
    config.joins = true;
    let again = begin(&config);
    let contact = world.contact(&again);
    nodes.push(again);
    change(&nodes, Change::Remove(two)).await;
    change(&nodes, Change::Add { node: two, contact }).await;
    change(&nodes, Change::Promote(two)).await;
    until("it votes again in both", || {
        let is_new = |node: &AnyNode| {
            let log = node.group::<Length, Oneshot<Length>>(LENGTH).unwrap().status().log;
            log.members.member(two).is_some_and(|member| member.contact.is_some())
        };
        nodes.iter().all(is_new) && voters(&nodes, LENGTH) == [2, 3, 4]
    })
    .await;
    nodes.remove(0).shutdown().await;
    write::<Length>(&nodes, LENGTH, "1", 7).await;
}
