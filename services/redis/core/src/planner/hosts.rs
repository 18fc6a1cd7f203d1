//! Keeps the map's hosts in line with the members, and gives each host a shard.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use synod_engine::NodeId;

use super::{Members, Planner};
use crate::map::FIRST_MOVE_WITHOUT_SPLITTING;
use crate::{HostStatus, Map, SLOTS, Shard, ShardId};

impl Planner {
    /// Whether the cache must start with new, empty shards.
    ///
    /// The old shards cannot elect a primary if half of their voters have left the cluster, as
    /// after `synod recover`. A change of mode waits until every host is configured for it.
    pub(super) fn must_found(&self, map: &Map, members: &Members) -> bool {
        let remaining = map.hosts.keys().filter(|node| !self.has_left(**node, map, members));
        let wants_other_mode = |node: &NodeId| {
            self.survey.host(*node).is_some_and(|host| host.safe == Some(!map.safe))
        };
        2 * remaining.count() <= map.hosts.len() || map.hosts.keys().all(wants_other_mode)
    }

    /// A map with one empty shard on each holder that is up. `None` unless a majority is up.
    pub(super) fn found(&self, old: &Map, members: &Members) -> Option<Map> {
        let up = members.all().filter_map(|node| Some((node, self.survey.host(node)?)));
        let up: BTreeMap<_, _> = up.collect();
        let homes =
            Vec::from_iter(members.holders.iter().copied().filter(|node| up.contains_key(node)));
        if homes.is_empty() || 2 * up.len() <= members.all().count() {
            return None;
        }
        // If the hosts disagree, the safer mode wins. The others report the mismatch.
        let safe = up.values().filter_map(|host| host.safe).max().unwrap_or(old.safe);
        let last_move = if old.version == 0 { FIRST_MOVE_WITHOUT_SPLITTING } else { old.last_move };
        let mut map = Map { safe, last_shard: old.last_shard, last_move, ..Map::default() };
        up.iter().for_each(|(node, host)| add_host(&mut map, *node, host));
        let boundary =
            |position: usize| (position * usize::from(SLOTS)).div_ceil(homes.len()) as u16;
        for (position, home) in homes.iter().enumerate() {
            let mut copies = vec![*home, homes[(position + 1) % homes.len()]];
            copies.dedup();
            let shard = add_shard(&mut map, copies, Some(*home));
            map.assign(boundary(position)..boundary(position + 1), shard);
        }
        Some(map)
    }

    /// Updates the addresses, and adds or removes at most one host.
    pub(super) fn update_hosts(&self, map: &mut Map, members: &Members) {
        for (node, addresses) in &mut map.hosts {
            if let Some(host) = self.survey.host(*node) {
                addresses.clone_from(&host.addresses);
            }
        }
        // The second of two hosts must give up its vote while it can still agree to that.
        let is_retired = |node: NodeId| {
            map.hosts.len() == 2
                && members.draining.contains(&node)
                && map.copies_on(node).next().is_none()
        };
        let mut hosts = map.hosts.keys().copied();
        if let Some(node) =
            hosts.find(|node| self.has_left(*node, map, members) || is_retired(*node))
        {
            return remove_host(map, node, members);
        }
        let newcomers = members.holders.iter().filter(|node| !map.hosts.contains_key(node));
        let mut newcomers = newcomers.filter_map(|node| Some((*node, self.survey.host(*node)?)));
        if let Some((node, host)) =
            newcomers.find(|(node, _)| !self.survey.may_count_on(*node, map))
        {
            add_host(map, node, host);
        }
    }

    /// Gives each holder a shard, and deletes the shards that have neither a home nor slots.
    pub(super) fn update_homes(&self, map: &mut Map, members: &Members) {
        for shard in map.shards.values_mut() {
            shard.home.take_if(|home| !members.holders.contains(home));
        }
        for &node in &members.holders {
            let has_shard = map.shards.values().any(|shard| shard.home == Some(node));
            if has_shard || !map.hosts.contains_key(&node) || !self.is_available(node, members) {
                continue;
            }
            let homeless = map.shards.values_mut().filter(|shard| shard.home.is_none());
            match homeless.max_by_key(|shard| shard.copies.contains(&node)) {
                Some(shard) => shard.home = Some(node),
                None => _ = add_shard(map, vec![node], Some(node)),
            }
        }
        let is_needed = |id: &ShardId| map.slot_count(*id) > 0 || map.move_of(*id).is_some();
        let needed = Vec::from_iter(map.shards.keys().copied().filter(is_needed));
        map.shards.retain(|id, shard| shard.home.is_some() || needed.contains(id));
    }

    /// Whether a host is no voter any more, or runs on another data directory.
    fn has_left(&self, node: NodeId, map: &Map, members: &Members) -> bool {
        let is_other = |host: &HostStatus| map.incarnations.get(&node) != Some(&host.incarnation);
        !members.all().any(|member| member == node) || self.survey.host(node).is_some_and(is_other)
    }
}

fn add_host(map: &mut Map, node: NodeId, host: &HostStatus) {
    map.hosts.insert(node, host.addresses.clone());
    map.incarnations.insert(node, host.incarnation);
}

fn add_shard(map: &mut Map, copies: Vec<NodeId>, home: Option<NodeId>) -> ShardId {
    map.last_shard += 1;
    let (id, founders) = (ShardId(map.last_shard), map.hosts.keys().copied().collect());
    map.shards.insert(id, Shard { copies, founders, home });
    id
}

/// Removes a host with its copies. A shard that loses its last copy is replaced by an empty one.
fn remove_host(map: &mut Map, node: NodeId, members: &Members) {
    map.hosts.remove(&node);
    map.incarnations.remove(&node);
    for shard in map.shards.values_mut() {
        shard.copies.retain(|copy| *copy != node);
        shard.home.take_if(|home| *home == node);
    }
    let successor = map.hosts.keys().copied().max_by_key(|host| members.holders.contains(host));
    let successor = successor.expect("a majority of the hosts remains");
    let lost = map.shards.iter().filter(|(_, shard)| shard.copies.is_empty());
    for (old, home) in Vec::from_iter(lost.map(|(id, shard)| (*id, shard.home))) {
        map.shards.remove(&old);
        map.moves.retain(|moving| moving.from != old && moving.to != old);
        let new = add_shard(map, vec![home.unwrap_or(successor)], home);
        map.ranges
            .iter_mut()
            .filter(|range| range.shard == old)
            .for_each(|range| range.shard = new);
    }
}
