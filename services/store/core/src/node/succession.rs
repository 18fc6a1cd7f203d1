//! Chooses the next ring: the first one, one that follows a membership change, or one that ends a
//! round.
//!
//! Only reports made under the current ring count, and the log accepts one successor per ring. A
//! deposed or poorly informed leader therefore does no harm.

use core::time::Duration;

use synod_engine::{NodeId, SmallSet};

use super::cluster::Cluster;
use crate::{Conflicts, DEFAULT_KEYSPACE, Keyspace, Members, Ring, Rules};

/// The step of the epoch at a recovery. After `synod recover` the other
/// nodes may return with rings that the survivor never saw, which must all count as older.
const RECOVERY_EPOCHS: u64 = 1 << 20;

/// The successor of the ring of `cluster`, if one is due. `age` is the age of the current ring.
pub(super) fn next(cluster: &Cluster, members: &Members, age: Duration) -> Option<Ring> {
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
    // A second survivor may have joined before this node proposes its first ring. The loss of half
    // of the nodes at once therefore counts as a recovery too.
    let has_left = |node: &&NodeId| !holders.contains(*node) && !others.contains(*node);
    let left = ring.lost.difference(&old.lost).filter(has_left).count();
    if left > 0 && (holders.len() + others.len() == 1 || 2 * left >= old.nodes.len()) {
        ring.epoch += RECOVERY_EPOCHS;
        ring.record_recovery(cluster.wall_us()?);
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
    if !ends {
        return None;
    }

    ring.record_lost_disks();
    ring.round += 1;
    ring.nodes = ring.next.clone();
    ring.lost = SmallSet::new();
    ring.reserve_dropped_slots();
    Some(ring)
}
