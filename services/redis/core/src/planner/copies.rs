//! Places the copies of each shard, and chooses the preferred primary.
//!
//! A copy is added first, and the copy that it replaces is dropped only after it has caught up.

use alloc::vec::Vec;

use synod_engine::{Instant, NodeId};

use super::{Members, Planner};
use crate::{Map, ShardId};

/// The number of copies of a shard: a primary and a replica.
const COPIES: usize = 2;
/// The part of its memory up to which a host takes a further copy. The rest is for new keys.
const ROOM_PERCENT: u64 = 90;

impl Planner {
    /// Brings the copies of each shard a step closer to the wanted ones.
    pub(super) fn place_copies(&self, map: &mut Map, members: &Members, now: Instant) {
        for id in Vec::from_iter(map.shards.keys().copied()) {
            // Without a primary no copy can be filled, and any copy may be the last one.
            if self.survey.primary(id).is_none() {
                self.stop_waiting(map, id, members, now);
                continue;
            }
            let wanted = self.wanted_copies(id, map, members, now);
            let copies = &mut map.shards.get_mut(&id).expect("the id is from this map").copies;
            for node in &wanted {
                if !copies.contains(node) && self.is_available(*node, members) {
                    copies.push(*node);
                }
            }
            let can_lead = |node: &NodeId| {
                self.survey.is_current(*node, id) && self.is_available(*node, members)
            };
            let candidates = wanted.iter().filter(|node| copies.contains(node)).chain(&*copies);
            if let Some(preferred) = candidates.copied().find(can_lead) {
                copies.sort_by_key(|node| *node != preferred);
            }
            let is_complete = wanted.len() >= COPIES.min(members.holders.len())
                && wanted.iter().all(|node| copies.contains(node) && can_lead(node));
            if is_complete && self.survey.primary(id).is_some_and(|(node, _)| node == copies[0]) {
                copies.retain(|node| wanted.contains(node));
            }
        }
    }

    /// Lets a shard without a primary go on without its silent copies, for which the election
    /// waits. Safe mode leaves that to the operator, because they may have acknowledged writes.
    fn stop_waiting(&self, map: &mut Map, id: ShardId, members: &Members, now: Instant) {
        let copies = &mut map.shards.get_mut(&id).expect("the id is from this map").copies;
        if !map.safe && copies.iter().any(|node| self.survey.host(*node).is_some()) {
            copies.retain(|node| !self.is_given_up(*node, members, now));
        }
    }

    /// The hosts that should have a copy of `shard`, the one that should lead first.
    fn wanted_copies(
        &self,
        id: ShardId,
        map: &Map,
        members: &Members,
        now: Instant,
    ) -> Vec<NodeId> {
        let (shard, holders) = (&map.shards[&id], members.holders.iter().copied());
        let candidates: Vec<_> = match shard.home {
            Some(home) => {
                let (earlier, later): (Vec<_>, Vec<_>) = holders.partition(|node| *node < home);
                [later, earlier].concat()
            }
            // A shard that gives away its slots stays where it is, also on a draining host.
            None => {
                let others = holders.filter(|node| !shard.copies.contains(node));
                shard.copies.iter().copied().chain(others).collect()
            }
        };
        let is_usable =
            |node: &NodeId| map.hosts.contains_key(node) && !self.is_given_up(*node, members, now);
        // A host stands in for a silent one only if that costs it none of its own keys.
        let fits = |(rank, node): &(usize, NodeId)| {
            *rank < COPIES || shard.copies.contains(node) || self.has_room(*node, id, map)
        };
        let fitting = candidates.into_iter().enumerate().filter(fits).map(|(_, node)| node);
        fitting.filter(is_usable).take(COPIES).collect()
    }

    /// Whether every copy on `node` would fit into its share of the memory with one of `shard` added.
    fn has_room(&self, node: NodeId, shard: ShardId, map: &Map) -> bool {
        let limit_bytes = self.survey.host(node).map_or(0, |host| host.max_memory_bytes);
        let shards = Vec::from_iter(map.copies_on(node).chain([shard]));
        let used = shards.iter().filter_map(|id| Some(self.survey.primary(*id)?.1.used_bytes));
        limit_bytes == 0
            || used.max().unwrap_or(0) * shards.len() as u64 <= limit_bytes / 100 * ROOM_PERCENT
    }

    /// The epoch of the shard's primary, if the election agrees with the map and every copy is current.
    pub(super) fn healthy_epoch(&self, id: ShardId, map: &Map) -> Option<u64> {
        let (copies, (_, primary)) = (&map.shards.get(&id)?.copies, self.survey.primary(id)?);
        let is_current = |node: &NodeId| {
            self.survey.is_current(*node, id)
                && self.survey.copy(*node, id).is_some_and(|copy| copy.epoch == primary.epoch)
        };
        let is_agreed = primary.hosts.iter().all(|node| copies.contains(node));
        (is_agreed && copies.iter().all(is_current)).then_some(primary.epoch)
    }

    /// Like [`healthy_epoch`](Self::healthy_epoch), if no change of the shard's copies is due.
    pub(super) fn settled_epoch(
        &self,
        id: ShardId,
        map: &Map,
        members: &Members,
        now: Instant,
    ) -> Option<u64> {
        let shard = &map.shards[&id];
        let is_settled = shard.copies == self.wanted_copies(id, map, members, now)
            && shard.copies.iter().all(|node| self.is_available(*node, members))
            && self.survey.primary(id)?.0 == shard.copies[0];
        self.healthy_epoch(id, map).filter(|_| is_settled)
    }
}
