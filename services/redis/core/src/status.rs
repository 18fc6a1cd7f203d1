//! The state of the whole cache for operators: the JSON of `GET /cache/status`.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::{Addresses, Map, Move, MoveId, Phase, Shard, ShardId, Survey};

/// The whole cache, as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    pub safe: bool,
    /// The version of the map. 0 until the cache has started.
    pub version: u64,
    /// The hosts, by id.
    pub hosts: Vec<HostView>,
    /// The shards, by id.
    pub shards: Vec<ShardView>,
    pub moves: Vec<MoveView>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HostView {
    pub id: NodeId,
    pub cluster: String,
    pub plain: String,
    /// Whether the host has sent its status recently. If not, its figures are 0.
    pub up: bool,
    /// The memory that the keys and values of all its copies take.
    pub used_bytes: u64,
    /// The memory limit, or 0.
    pub max_memory_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardView {
    pub id: ShardId,
    pub slots: u16,
    /// The first and the last slot of each range.
    pub ranges: Vec<[u16; 2]>,
    /// The host of the primary. `None` while the shard is down.
    pub primary: Option<NodeId>,
    /// The newest epoch that a copy knows of.
    pub epoch: u64,
    /// The copies, the preferred primary first.
    pub copies: Vec<CopyView>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CopyView {
    /// The node that keeps the copy.
    pub host: NodeId,
    pub up: bool,
    /// Whether the copy is the primary, or a replica that has caught up.
    pub in_sync: bool,
    /// The copy's position in the stream of writes, or 0.
    pub offset: u64,
    pub keys: u64,
    pub used_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MoveView {
    pub id: MoveId,
    pub first_slot: u16,
    pub last_slot: u16,
    pub from: ShardId,
    pub to: ShardId,
    pub phase: Phase,
}

impl Status {
    /// Combines the map with the status of the hosts.
    pub fn new(map: &Map, survey: &Survey) -> Self {
        let host = |(&id, addresses): (&NodeId, &Addresses)| HostView {
            id,
            cluster: addresses.cluster.clone(),
            plain: addresses.plain.clone(),
            up: survey.host(id).is_some(),
            used_bytes: survey.host(id).map_or(0, crate::HostStatus::used_bytes),
            max_memory_bytes: survey.host(id).map_or(0, |host| host.max_memory_bytes),
        };
        let copy = |host: NodeId, shard: ShardId| {
            let status = survey.copy(host, shard).cloned().unwrap_or_default();
            CopyView {
                host,
                up: survey.host(host).is_some(),
                in_sync: survey.is_current(host, shard),
                offset: status.offset.unwrap_or(0),
                keys: status.keys,
                used_bytes: status.used_bytes,
            }
        };
        let shard = |(&id, shard): (&ShardId, &Shard)| ShardView {
            id,
            slots: map.slot_count(id),
            ranges: map.slots_of(id).map(|slots| [slots.start, slots.end - 1]).collect(),
            primary: survey.primary(id).map(|(node, _)| node),
            epoch: survey.copies(id).map(|(_, copy)| copy.epoch).max().unwrap_or(0),
            copies: shard.copies.iter().map(|host| copy(*host, id)).collect(),
        };
        let moving = |&Move { id, ref slots, from, to, phase, .. }: &Move| MoveView {
            id,
            first_slot: slots.start,
            last_slot: slots.end - 1,
            from,
            to,
            phase,
        };
        Self {
            safe: map.safe,
            version: map.version,
            hosts: map.hosts.iter().map(host).collect(),
            shards: map.shards.iter().map(shard).collect(),
            moves: map.moves.iter().map(moving).collect(),
        }
    }
}
