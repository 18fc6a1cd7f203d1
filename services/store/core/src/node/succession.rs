//! Which ring is next: the first, one that follows the members of the cluster, or one that ends a round.
//!
//! Only what nodes said under the present ring counts, and the log takes one successor of each ring. So a leader that was
//! deposed, or knows too little, does no harm.

use alloc::collections::BTreeSet;
use core::time::Duration;

use super::cluster::Cluster;
use crate::{Conflicts, DEFAULT_KEYSPACE, Keyspace, Members, Ring, Rules};

/// The step of the epoch when one node is left of the cluster. After `synod recover` the other
/// nodes may return with rings that the survivor never saw, which must all count as older.
const RECOVERY_EPOCHS: u64 = 1 << 20;

/// What is to follow the ring of `cluster`, which is of this `age`, if anything is yet.
pub(super) fn next<R: Rules>(
    cluster: &Cluster<R>,
    members: &Members,
    age: Duration,
) -> Option<Ring> {
    let (Cluster { layout, config, .. }, Members { holders, others }) = (cluster, members);
    let old = &layout.ring;
    let life = |node| cluster.report(node).map(|(holdings, _)| holdings.life).or(old.life(node));
    let next = holders.iter().filter_map(|&node| Some((node, life(node)?))).collect();
    let mut ring = Ring { epoch: old.epoch + 1, next, ..old.clone() };
    if cluster.is_astray || ring.next.is_empty() {
        return None;
    }
    if old.epoch == 0 {
        let name = DEFAULT_KEYSPACE.into();
        ring.keyspaces.push(Keyspace { name, n: 3, conflicts: Conflicts::Siblings });
        (ring.founder, ring.partition_bits) = (Some(life(config.node)?), config.partition_bits);
        ring.nodes = ring.next.clone();
        return (ring.nodes.len() == holders.len()).then_some(ring);
    }
    for (node, was) in &old.nodes {
        if !holders.contains(node) && !others.contains(node) || life(*node) != Some(*was) {
            ring.lost.insert(*node);
        }
    }
    if holders.len() + others.len() == 1 && ring.lost != old.lost {
        ring.epoch += RECOVERY_EPOCHS;
    }
    if (&ring.next, &ring.lost) != (&old.next, &old.lost) {
        return Some(ring);
    }
    let mut everybody = layout.each(layout.everybody.all());
    let is_repaired = everybody.all(|node| matches!(cluster.report(node), Some((_, true))));
    let ends = match old.is_moving() {
        true => is_repaired || !config.rules.move_waits_for_repair(),
        false => is_repaired && age >= Duration::from_millis(config.round_ms),
    };
    ends.then(|| Ring {
        round: old.round + 1,
        nodes: ring.next.clone(),
        lost: BTreeSet::new(),
        ..ring
    })
}
