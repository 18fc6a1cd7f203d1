//! The work that is left until a node can leave, and the keys that would be lost with it now.

use std::collections::BTreeSet;

use synod_engine::NodeId;
use synod_lifecycle::{Departure, Problem};
use synod_redis_core::{CopyStatus, Map, Members, ShardId, Survey};

use super::problems::affecting;

pub(super) fn of(node: NodeId, map: &Map, survey: &Survey, members: &Members) -> Departure {
    // The election keeps a copy beyond the map's word until it has handed over.
    let running = survey.host(node).into_iter().flat_map(|host| host.copies.keys().copied());
    let copies = BTreeSet::from_iter(map.copies_on(node).chain(running));
    let is_leaving = |shard: &&ShardId| {
        map.shards.get(shard).is_some_and(|shard| shard.home.is_none_or(|home| home == node))
    };
    let slots: u64 =
        copies.iter().filter(is_leaving).map(|shard| u64::from(map.slot_count(*shard))).sum();
    let has_other_voters = |shard: &ShardId| {
        let voters = survey.primary(*shard).map(|(_, copy)| BTreeSet::from_iter(&copy.voters));
        voters.is_some_and(|voters| !voters.into_iter().eq(map.hosts.keys()))
    };
    let is_needed_to_vote = map.hosts.len() == 2 && map.hosts.contains_key(&node);
    // A removal that the map has not followed yet could take the majority of its hosts with this one.
    let has_left =
        |host: &NodeId| !members.holders.contains(host) && !members.draining.contains(host);
    let is_unsettled = members.holders.contains(&node)
        || map.hosts.keys().any(has_left)
        || is_needed_to_vote
        || map.shards.keys().any(has_other_voters);
    let pending = slots + copies.len() as u64 + u64::from(is_unsettled);

    let mut progress = format!("{slots} slots to move, {} copies to give up", copies.len());
    for down in map.hosts.keys().filter(|host| survey.host(**host).is_none()) {
        progress += &format!("; node {} is down", down.0);
    }

    // Without one of two voters, the leader has to start new shards.
    let is_lost = |shard: &ShardId| is_needed_to_vote || is_last_copy(node, *shard, survey);
    let has_keys = |shard: &ShardId| {
        map.slot_count(*shard) > 0 && survey.primary(*shard).is_none_or(|(_, copy)| copy.keys > 0)
    };
    let lost = Vec::from_iter(copies.into_iter().filter(has_keys).filter(is_lost));
    let loss = Problem::error("last_copy", "the keys of shards", "start the node, and drain it");
    let losses = (!lost.is_empty()).then(|| affecting(loss, &lost, map));
    Departure::new(pending, progress, Vec::from_iter(losses))
}

/// Whether `node` may have the keys of `shard`, and no other running host can take over with them.
fn is_last_copy(node: NodeId, shard: ShardId, survey: &Survey) -> bool {
    let is_empty = survey.host(node).is_some()
        && survey.copy(node, shard).is_none_or(|copy| copy.offset.is_none());
    let can_take_over = |(other, copy): (NodeId, &CopyStatus)| {
        other != node && (copy.is_primary || copy.offset.is_some() && copy.in_sync.contains(&other))
    };
    !is_empty && !survey.copies(shard).any(can_take_over)
}

#[cfg(test)]
mod tests {
    use synod_engine::Instant;
    use synod_redis_core::HostStatus;

    use super::*;

    #[test]
    fn a_replica_that_is_out_of_sync_cannot_replace_the_last_copy() {
        for (in_sync, is_last) in [(vec![NodeId(2)], false), (Vec::new(), true)] {
            let replica = CopyStatus { offset: Some(1), in_sync, ..CopyStatus::default() };
            let host = HostStatus { copies: [(ShardId(1), replica)].into(), ..Default::default() };
            let mut survey = Survey::default();
            survey.observe(NodeId(2), host, Instant::START);
            assert_eq!(is_last_copy(NodeId(1), ShardId(1), &survey), is_last);
        }
    }

    #[test]
    fn a_drained_node_waits_until_the_map_has_followed_an_earlier_removal() {
        let hosts = (1..=4).map(|node| (NodeId(node), Default::default())).collect();
        let mut map = Map { hosts, ..Map::default() };
        let (holders, draining) = ([NodeId(1), NodeId(2)].into(), [NodeId(3)].into());
        let members = Members { holders, draining, ..Members::default() };
        assert_eq!(of(NodeId(3), &map, &Survey::default(), &members).pending, 1);
        map.hosts.remove(&NodeId(4));
        assert_eq!(of(NodeId(3), &map, &Survey::default(), &members).pending, 0);
    }
}
