//! The planner against hosts that do at once what the map asks of them.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use synod_consensus::{Index, StateMachine};
use synod_engine::{Instant, NodeId, SmallMap, SmallSet};

use super::{Members, Planner, PlannerConfig};
use crate::{CopyStatus, HostStatus, Import, Map, Phase, ShardId};

struct Cluster {
    map: Map,
    planner: Planner,
    members: Members,
    now: Instant,
    /// The settings of the hosts that are up.
    up: SmallMap<NodeId, HostStatus>,
    /// Hosts that report the version of the first map.
    stale: SmallSet<NodeId>,
    primaries: SmallMap<ShardId, (NodeId, u64)>,
}

impl Cluster {
    fn start(nodes: u64) -> Self {
        let (map, members, now, up, stale, primaries) = Default::default();
        let planner = Planner::new(PlannerConfig::default(), now);
        let mut cluster = Self { map, planner, members, now, up, stale, primaries };
        (1..=nodes).for_each(|node| cluster.add(node));
        cluster.run(10);
        cluster
    }

    fn add(&mut self, node: u64) {
        self.members.holders.insert(NodeId(node));
        self.up.insert(NodeId(node), HostStatus::default());
    }

    fn drain(&mut self, node: u64) {
        self.members.holders.remove(&NodeId(node));
        self.members.draining.insert(NodeId(node));
    }

    fn remove(&mut self, node: u64) {
        self.members.holders.remove(&NodeId(node));
        self.up.remove(&NodeId(node));
    }

    fn step(&mut self) {
        self.now = self.now + Duration::from_millis(100);
        let mut statuses = self.up.clone();
        for (id, shard) in &self.map.shards {
            let up = Vec::from_iter(
                shard.copies.iter().copied().filter(|node| self.up.contains_key(node)),
            );
            let Some(&first) = up.first() else { continue };
            let (primary, epoch) = self.primaries.entry(*id).or_insert((first, 1));
            *epoch += u64::from(core::mem::replace(primary, first) != first);
            for node in &up {
                let copy = CopyStatus {
                    epoch: *epoch,
                    is_primary: *node == first,
                    hosts: shard.copies.clone(),
                    voters: self.map.hosts.keys().copied().collect(),
                    synced: up[1..].to_vec(),
                    offset: Some(0),
                    ..CopyStatus::default()
                };
                statuses.get_mut(node).unwrap().copies.insert(*id, copy);
            }
            for moving in self.map.moves.iter().filter(|moving| moving.to == *id) {
                let import =
                    if moving.phase == Phase::Sealed { Import::Ready } else { Import::Copied };
                statuses.get_mut(&first).unwrap().imports.insert(moving.id, import);
            }
        }
        for (node, status) in statuses {
            let version = if self.stale.contains(&node) { 1 } else { self.map.version };
            self.planner.observe(node, HostStatus { version, ..status }, self.now);
        }
        if let Some(next) = self.planner.plan(&self.map, &self.members, self.now) {
            self.map.apply(Index::ZERO, &next.command()).unwrap();
        }
    }

    fn run(&mut self, seconds: u32) {
        (0..10 * seconds).for_each(|_| self.step());
    }

    fn slots(&self) -> Vec<u16> {
        self.map.shards.keys().map(|id| self.map.slot_count(*id)).collect()
    }

    fn copies(&self) -> Vec<Vec<u64>> {
        let ids = |copies: &[NodeId]| copies.iter().map(|node| node.0).collect();
        self.map.shards.values().map(|shard| ids(&shard.copies)).collect()
    }
}

#[test]
fn slots_and_copies_even_out_as_nodes_come_and_go() {
    let mut cluster = Cluster::start(1);
    assert_eq!((cluster.slots(), cluster.copies()), (vec![16384], vec![vec![1]]));
    (2..=4).for_each(|node| cluster.add(node));
    cluster.run(10);
    assert_eq!(cluster.slots(), [4096; 4]);
    assert_eq!(cluster.copies(), [[1, 2], [2, 3], [3, 4], [4, 1]]);
    cluster.drain(2);
    cluster.run(10);
    assert_eq!(SmallSet::from_iter(cluster.slots()), [5461, 5462].into());
    assert_eq!(cluster.copies(), [[1, 3], [3, 4], [4, 1]]);
}

#[test]
fn the_second_of_two_hosts_gives_up_its_vote_when_it_is_drained() {
    let mut cluster = Cluster::start(2);
    cluster.drain(2);
    cluster.run(10);
    assert_eq!((cluster.copies(), cluster.map.hosts.len()), (vec![vec![1]], 1));
    assert!(cluster.map.shards.contains_key(&ShardId(1)));
}

#[test]
fn copies_of_a_silent_host_are_replaced_late_and_return_with_it() {
    let mut cluster = Cluster::start(3);
    cluster.up.remove(&NodeId(3));
    cluster.run(25);
    assert_eq!(cluster.copies(), [[1, 2], [2, 3], [1, 3]]);
    cluster.run(10);
    assert_eq!(cluster.copies(), [[1, 2], [2, 1], [1, 2]]);
    cluster.add(3);
    cluster.run(5);
    assert_eq!(cluster.copies(), [[1, 2], [2, 3], [3, 1]]);
}

#[test]
fn a_planned_restart_hands_over_and_replaces_nothing() {
    let mut cluster = Cluster::start(3);
    cluster.members.restarting.insert(NodeId(3));
    cluster.run(1);
    assert_eq!(cluster.copies(), [[1, 2], [2, 3], [1, 3]]);
    cluster.up.remove(&NodeId(3));
    cluster.run(60);
    assert_eq!(cluster.copies(), [[1, 2], [2, 3], [1, 3]]);
}

#[test]
fn a_shard_whose_copies_are_all_down_is_kept_until_their_hosts_are_removed() {
    let mut cluster = Cluster::start(5);
    cluster.up.retain(|node, _| node.0 > 2);
    cluster.run(60);
    assert_eq!(cluster.map.shards[&ShardId(1)].copies, [NodeId(1), NodeId(2)]);
    (1..=2).for_each(|node| cluster.remove(node));
    cluster.run(10);
    assert_eq!(cluster.copies(), [[3, 4], [4, 5], [5, 3]]);
}

#[test]
fn only_safe_mode_waits_for_a_silent_copy_without_limit() {
    for (safe, copies) in [(false, vec![2]), (true, vec![2, 3])] {
        let mut cluster = Cluster::start(3);
        cluster.map.safe = safe;
        // Nodes 1 and 2 have restarted, and elect no primaries.
        cluster.now = cluster.now + Duration::from_secs(60);
        for node in 1..=2 {
            cluster.planner.observe(NodeId(node), HostStatus::default(), cluster.now);
        }
        let next = cluster.planner.plan(&cluster.map, &cluster.members, cluster.now);
        cluster.map = next.unwrap_or(cluster.map);
        assert_eq!(cluster.copies()[1], copies);
    }
}

#[test]
fn slots_stay_until_every_copy_of_the_source_has_seen_the_seal() {
    let mut cluster = Cluster::start(2);
    cluster.stale.insert(NodeId(2));
    cluster.add(3);
    cluster.run(20);
    assert!(cluster.map.last_move > 1, "sealed moves time out");
    assert_eq!(cluster.slots(), [8192, 8192, 0]);
}

#[test]
fn a_sealed_move_is_cancelled_when_a_primary_changes_and_finished_by_a_new_leader() {
    for is_primary_replaced in [false, true] {
        let mut cluster = Cluster::start(3);
        cluster.add(4);
        while cluster.map.moves.first().is_none_or(|moving| moving.phase != Phase::Sealed) {
            cluster.step();
        }
        let moving = cluster.map.moves[0].clone();
        cluster.planner = Planner::new(PlannerConfig::default(), cluster.now);
        cluster.primaries.get_mut(&moving.from).unwrap().1 += u64::from(is_primary_replaced);
        cluster.step();
        let owner = if is_primary_replaced { moving.from } else { moving.to };
        assert_eq!(cluster.map.shard_of(moving.slots.start), Some(owner));
        cluster.run(10);
        assert_eq!(cluster.slots(), [4096; 4]);
    }
}

#[test]
fn a_node_on_a_new_directory_leaves_and_then_adopts_its_shard() {
    let mut cluster = Cluster::start(3);
    cluster.up.get_mut(&NodeId(2)).unwrap().incarnation = 7;
    cluster.step();
    assert!(!cluster.map.hosts.contains_key(&NodeId(2)));
    cluster.run(10);
    assert_eq!(cluster.copies(), [[1, 2], [2, 3], [3, 1]]);
}

#[test]
fn the_mode_changes_only_when_all_hosts_agree_and_then_with_new_shards() {
    let mut cluster = Cluster::start(3);
    for node in 1..=3 {
        assert!(!cluster.map.safe && cluster.map.shards.contains_key(&ShardId(1)));
        cluster.up.get_mut(&NodeId(node)).unwrap().safe = Some(true);
        cluster.run(1);
    }
    assert!(cluster.map.safe && cluster.map.shards.keys().all(|id| id.0 > 3));
}

#[test]
fn the_survivor_of_a_recovery_starts_a_new_shard() {
    let mut cluster = Cluster::start(3);
    (2..=3).for_each(|node| cluster.remove(node));
    cluster.run(1);
    assert_eq!(cluster.map.shards[&ShardId(4)].founders, [NodeId(1)]);
    assert_eq!(cluster.slots(), [16384]);
}

#[test]
fn the_map_of_a_deposed_leader_is_refused() {
    let mut map = Cluster::start(3).map;
    assert!(map.apply(Index::ZERO, &map.command()).is_err());
}
