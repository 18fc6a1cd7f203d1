//! Partial partitions that stall protocols in which a leader needs the whole log, or in which any
//! timed-out node can take over (Omni-Paxos, figure 1). Five nodes; timers fire by themselves.

use std::time::Duration;

use synod_consensus::Role;

use crate::multi::cluster::{Cluster, Envelope, Founded as _};

const SECOND: Duration = Duration::from_secs(1);

/// Only the links between these pairs work.
fn only(pairs: &'static [(u64, u64)]) -> impl Fn(&Envelope) -> bool {
    move |envelope| {
        !pairs.iter().any(|(a, b)| [(*a, *b), (*b, *a)].contains(&(envelope.from, envelope.to)))
    }
}

/// A cluster of `nodes` nodes whose timeouts are drawn from `seed`.
fn drawn(nodes: u64, seed: u64) -> Cluster {
    let mut cluster = Cluster::start(nodes);
    cluster.nodes.values_mut().for_each(|node| node.reseed(seed));
    cluster
}

/// Proposes at every node. Returns the leader, if it gets a value chosen.
fn serves(cluster: &mut Cluster, lost: impl Fn(&Envelope) -> bool + Copy) -> Option<u64> {
    let before = cluster.commits().into_iter().max();
    for id in 1..=5 {
        cluster.at(id, |node| node.propose(node.now.as_nanos() + id, "x"));
        cluster.settle_but(lost);
    }
    let leader = cluster.leader()?;
    (Some(cluster.nodes[&leader].view().commit.0) > before).then_some(leader)
}

/// The number of leaders elected so far.
fn elections(cluster: &Cluster) -> u64 {
    cluster.sometimes.count("leader elected")
}

/// The leader loses its majority but still reaches 3, the only node that all others can reach.
#[test]
fn quorum_loss_the_hub_takes_over() {
    for seed in 0..50 {
        let mut cluster = drawn(5, seed);
        cluster.elect(1);
        let lost = only(&[(3, 1), (3, 2), (3, 4), (3, 5)]);
        cluster.run_but(3 * SECOND, &lost);
        assert_eq!(serves(&mut cluster, &lost), Some(3), "{seed}");
        let before = elections(&cluster);
        cluster.run_but(5 * SECOND, &lost);
        assert_eq!((serves(&mut cluster, &lost), elections(&cluster)), (Some(3), before), "stays");
        cluster.assert_sound();
    }
}

/// The leader is gone. The only node that reaches a majority has the shortest log.
#[test]
fn constrained_election_the_hub_leads_whatever_it_has() {
    for seed in 0..50 {
        let mut cluster = drawn(5, seed);
        cluster.elect(1);
        cluster.isolate(&[3]);
        for token in 0..10 {
            cluster.at(1, |node| node.propose(token, "x"));
            cluster.settle();
        }
        assert_eq!(cluster.commits(), [10, 10, 0, 10, 10]);
        cluster.heal();
        let lost = only(&[(3, 2), (3, 4), (3, 5)]);
        cluster.run_but(3 * SECOND, &lost);
        assert_eq!(serves(&mut cluster, &lost), Some(3), "{seed}");
        assert!(cluster.node(3).view().commit.0 > 10, "with all that was chosen");
        cluster.assert_sound();
    }
}

/// Nodes 1, 2 and 3 form a chain with the leader at one end. The leader reaches node 2, but not
/// node 3.
#[test]
fn chained_the_leader_stays() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    let lost = only(&[(1, 2), (2, 3)]);
    cluster.run_but(10 * SECOND, &lost);
    assert_eq!((cluster.leader(), elections(&cluster)), (Some(1), 1));
    let before = cluster.node(1).view().commit;
    cluster.at(1, |node| node.propose(1, "x"));
    cluster.settle_but(&lost);
    assert!(cluster.node(1).view().commit > before);
    cluster.assert_sound();
}

#[test]
fn an_unreachable_leader_steps_down() {
    let mut cluster = Cluster::start(5);
    cluster.elect(1);
    cluster.run_but(SECOND, only(&[(2, 3), (3, 4), (4, 5), (5, 2)]));
    assert_ne!(cluster.node(1).view().role, Role::Leader);
}
