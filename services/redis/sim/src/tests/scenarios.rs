//! Scripted failures of a cluster without random faults.

use std::time::Duration;

use synod_election::failover::hosted::Loss;
use synod_engine::{NodeId, Without};
use synod_redis_core::{PlannerConfig, ShardId};
use synod_sim::{Mix, Plan};

use crate::clients::Promise;
use crate::cluster::{Cluster, Setup};

/// The shard that host 1 leads and host 2 replicates.
const SHARD: ShardId = ShardId(1);
const SECOND: Duration = Duration::from_secs(1);

fn started(hosts: u64, is_safe: bool, promise: Promise) -> Cluster {
    let planner = PlannerConfig::default();
    let setup = Setup { hosts, spares: 1, is_safe, promise, planner };
    let plan = Plan { seed: 1, mix: Mix::CALM, ..Plan::default() };
    let mut cluster = Cluster::new(plan, setup, Without::default());
    settle(&mut cluster);
    cluster
}

fn settle(cluster: &mut Cluster) {
    let missing = cluster.settle(60 * SECOND);
    assert!(cluster.sim.verdict().is_sound(), "{}", cluster.sim.verdict());
    assert_eq!(missing, None);
}

fn wait(cluster: &mut Cluster, time: Duration) {
    let end = cluster.sim.now() + time;
    while cluster.sim.now() < end {
        cluster.step();
    }
    assert!(cluster.sim.verdict().is_sound(), "{}", cluster.sim.verdict());
}

/// The primary of [`SHARD`], and the loss that it announces.
fn primary(cluster: &Cluster) -> Option<(u64, Option<Loss>)> {
    cluster.primary(SHARD).map(|(node, copy)| (node.0, copy.assignment.loss))
}

/// The number of shards whose primary would take a write now.
fn writable_shards(cluster: &Cluster) -> usize {
    let shards = cluster.map().unwrap().shards.keys();
    let is_writable = |shard: &&ShardId| {
        cluster.primary(**shard).is_some_and(|(_, copy)| {
            let replicas = &copy.primary().unwrap().wanted().replicas;
            copy.assignment.lease.is_some()
                && replicas.iter().all(|replica| cluster.sim.engine(*replica).is_some())
        })
    };
    shards.filter(is_writable).count()
}

#[test]
fn three_hosts_survive_the_crash_of_each_in_turn_within_three_seconds() {
    for (is_safe, promise) in [(true, Promise::Always), (false, Promise::Locks)] {
        let mut cluster = started(3, is_safe, promise);
        for host in [1, 2, 3, 1].map(NodeId) {
            cluster.sim.crash(host);
            wait(&mut cluster, 3 * SECOND);
            assert_eq!(writable_shards(&cluster), 3, "without {host}");
            cluster.sim.restart(host);
            settle(&mut cluster);
        }
    }
}

#[test]
fn a_host_that_leads_two_shards_after_a_failover_is_replaced_too() {
    let mut cluster = started(3, true, Promise::Always);
    cluster.members.restarting.insert(NodeId(1));
    wait(&mut cluster, 3 * SECOND);
    assert_eq!(primary(&cluster), Some((2, None)));
    cluster.sim.crash(NodeId(2));
    wait(&mut cluster, 3 * SECOND);
    assert_eq!(writable_shards(&cluster), 3);
}

#[test]
fn a_primary_that_restarts_at_once_hands_over_to_its_replica() {
    for is_safe in [true, false] {
        let mut cluster =
            started(3, is_safe, if is_safe { Promise::Always } else { Promise::Locks });
        cluster.sim.crash(NodeId(1));
        cluster.sim.restart(NodeId(1));
        wait(&mut cluster, SECOND);
        assert_eq!(primary(&cluster), Some((2, None)));
        settle(&mut cluster);
        assert_eq!(primary(&cluster), Some((1, None)));
    }
}

#[test]
fn an_empty_primary_waits_for_a_silent_replica() {
    let mut cluster = started(3, false, Promise::Locks);
    cluster.sim.isolate(&[NodeId(2)]);
    wait(&mut cluster, 3 * SECOND);
    cluster.sim.crash(NodeId(1));
    cluster.sim.restart(NodeId(1));
    wait(&mut cluster, 10 * SECOND);
    assert_eq!(primary(&cluster), None);
    cluster.sim.heal();
    settle(&mut cluster);
    assert_eq!(cluster.sim.report().sometimes.count("all copies lost"), 0);
}

#[test]
fn a_shard_that_lost_every_copy_starts_empty_and_says_so() {
    for hosts in [1, 3] {
        let mut cluster = started(hosts, true, Promise::UnlessAnnounced);
        for host in (1..=hosts.min(2)).map(NodeId) {
            cluster.sim.crash(host);
            cluster.sim.restart(host);
        }
        while primary(&cluster).is_none() && cluster.sim.now() < 60 * SECOND {
            cluster.step();
        }
        assert_eq!(primary(&cluster).unwrap().1, Some(Loss::Everything));
        settle(&mut cluster);
    }
}

#[test]
fn safe_mode_takes_a_stale_replica_only_after_the_primary_is_known_to_be_empty() {
    let mut cluster = started(3, true, Promise::UnlessAnnounced);
    cluster.sim.isolate(&[NodeId(2)]);
    wait(&mut cluster, 4 * SECOND);
    cluster.sim.crash(NodeId(1));
    cluster.sim.heal();
    wait(&mut cluster, 10 * SECOND);
    assert_eq!(primary(&cluster), None);
    cluster.sim.restart(NodeId(1));
    wait(&mut cluster, SECOND + SECOND / 4);
    assert_eq!(primary(&cluster), Some((2, Some(Loss::RecentWrites))));
}

#[test]
fn the_default_mode_takes_a_stale_replica_only_after_the_primary_is_given_up() {
    let mut cluster = started(3, false, Promise::Locks);
    cluster.sim.isolate(&[NodeId(2)]);
    wait(&mut cluster, 4 * SECOND);
    cluster.sim.crash(NodeId(1));
    cluster.sim.heal();
    wait(&mut cluster, 10 * SECOND);
    assert_eq!(primary(&cluster), None);
    wait(&mut cluster, Duration::from_millis(PlannerConfig::default().replace_after_ms));
    assert_eq!(primary(&cluster), Some((2, Some(Loss::RecentWrites))));
}

#[test]
fn a_primary_that_is_cut_off_in_one_direction_or_paused_is_replaced() {
    let faults: [fn(&mut Cluster); 3] = [
        |cluster| cluster.sim.silence(&[NodeId(1)]),
        |cluster| cluster.sim.silence(&[2, 3, 99].map(NodeId)),
        |cluster| cluster.sim.pause(NodeId(1), 6 * SECOND),
    ];
    for fault in faults {
        let mut cluster = started(3, true, Promise::Always);
        fault(&mut cluster);
        wait(&mut cluster, 4 * SECOND);
        assert_eq!(primary(&cluster), Some((2, None)));
        cluster.sim.heal();
        settle(&mut cluster);
    }
}

#[test]
fn hosts_join_and_drain_without_loss_outside_safe_mode() {
    let mut cluster = started(1, false, Promise::Always);
    cluster.members.holders.insert(NodeId(2));
    wait(&mut cluster, SECOND);
    settle(&mut cluster);
    cluster.members.holders.remove(&NodeId(1));
    cluster.members.draining.insert(NodeId(1));
    settle(&mut cluster);
    cluster.members.draining.clear();
    wait(&mut cluster, SECOND);
    cluster.sim.crash(NodeId(1));
    wait(&mut cluster, 3 * SECOND);
    settle(&mut cluster);
}
