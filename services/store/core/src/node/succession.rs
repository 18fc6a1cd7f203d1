//! Chooses the next ring: the first one, one that follows a membership change, or one that ends a
//! round.
//!
//! Only reports made under the current ring count, and the log accepts one successor per ring. A
//! deposed or poorly informed leader therefore does no harm.

use alloc::collections::BTreeSet;
use core::time::Duration;

use super::cluster::Cluster;
use crate::{Conflicts, DEFAULT_KEYSPACE, Keyspace, Members, Ring, Rules};

/// The step of the epoch when one node is left of the cluster. After `synod recover` the other
/// nodes may return with rings that the survivor never saw, which must all count as older.
const RECOVERY_EPOCHS: u64 = 1 << 20;

/// The successor of the ring of `cluster`, if one is due. `age` is the age of the current ring.
pub(super) fn next<R: Rules>(
    cluster: &Cluster<R>,
    members: &Members,
    age: Duration,
) -> Option<Ring> {
    let (Cluster { layout, config, .. }, Members { holders, others }) = (cluster, members);
    let old = &layout.ring;
    let incarnation =
        |node| cluster.report(node).map(|(holdings, _)| holdings.life).or(old.incarnation(node));
    let next = holders.iter().filter_map(|&node| Some((node, incarnation(node)?))).collect();
    let mut ring = Ring { epoch: old.epoch + 1, next, ..old.clone() };
    if cluster.is_astray || ring.next.is_empty() {
        return None;
    }
    if old.epoch == 0 {
        let name = DEFAULT_KEYSPACE.into();
        ring.keyspaces.push(Keyspace { name, n: 3, conflicts: Conflicts::Siblings });
        (ring.founder, ring.partition_bits) =
            (Some(incarnation(config.node)?), config.partition_bits);
        ring.nodes = ring.next.clone();
        return (ring.nodes.len() == holders.len()).then_some(ring);
    }
    for (node, was) in &old.nodes {
        if !holders.contains(node) && !others.contains(node) || incarnation(*node) != Some(*was) {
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
