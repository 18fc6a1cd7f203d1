//! The status that each host sends to all others, and the latest status of each.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};
use synod_election::failover::hosted::{Assignment, Loss, Role};
use synod_engine::{Instant, NodeId, SmallMap};

use crate::{Addresses, Import, Map, MoveId, Picture, Report, ShardId};

/// Age at which a status no longer counts, and its host is taken to be down.
const MAX_AGE: Duration = Duration::from_secs(2);

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct HostStatus {
    pub addresses: Addresses,
    /// The incarnation of the host's data directory.
    pub incarnation: u64,
    /// The mode in the host's configuration, if that names one.
    pub safe: Option<bool>,
    /// The host's memory limit, or 0.
    pub max_memory_bytes: u64,
    /// Whether the host is about to stop, and waits for its primaries to hand over.
    pub is_stopping: bool,
    /// The version of the newest map that all copies on the host obey.
    pub version: u64,
    pub copies: SmallMap<ShardId, CopyStatus>,
    /// The moves whose slots the host receives.
    pub imports: SmallMap<MoveId, Import>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct CopyStatus {
    /// The shard's epoch, as this host knows it.
    pub epoch: u64,
    /// Whether this copy is the primary of that epoch.
    pub is_primary: bool,
    /// The hosts that have a copy, according to the election.
    pub hosts: Vec<NodeId>,
    /// The hosts that vote on the shard.
    pub voters: Vec<NodeId>,
    /// The replicas that may succeed the primary without a loss.
    pub in_sync: Vec<NodeId>,
    /// On a primary, the replicas that have caught up and could succeed it.
    pub synced: Vec<NodeId>,
    /// The copy's position in the stream of writes. `None` while it has no complete data.
    pub offset: Option<u64>,
    pub keys: u64,
    pub used_bytes: u64,
    /// Whether the epoch began without keys, because no copy had survived.
    pub lost_keys: bool,
    /// Whether the epoch began with a copy that may lack writes whose replies had waited.
    pub lost_writes: bool,
}

impl HostStatus {
    /// The status of a host with default settings. `picture` must not be older than `report`:
    /// a promotion before the report's map version must show in the status.
    pub fn new(picture: &Picture, report: &Report) -> Self {
        let describe = |(shard, assignment): (&ShardId, &Assignment)| {
            let mut status = CopyStatus {
                epoch: assignment.epoch,
                hosts: assignment.copies.clone(),
                voters: assignment.voters.clone(),
                in_sync: assignment.in_sync.clone(),
                lost_keys: matches!(assignment.loss, Some(Loss::Everything)),
                lost_writes: matches!(assignment.loss, Some(Loss::RecentWrites)),
                ..CopyStatus::default()
            };
            if let Some(copy) = report.copies.iter().find(|copy| copy.election.shard == shard.0) {
                status.is_primary =
                    assignment.role == Role::Primary && copy.election.serial == assignment.serial;
                status.synced.clone_from(&copy.election.caught_up);
                status.synced.retain(|node| assignment.in_sync.contains(node));
                status.offset = copy.election.progress.map(|progress| progress.offset);
                (status.keys, status.used_bytes) = (copy.keys, copy.used_bytes);
            }
            (*shard, status)
        };
        let held =
            picture.assignments.iter().filter(|(_, assignment)| assignment.role != Role::None);
        Self {
            version: report.version,
            copies: held.map(describe).collect(),
            imports: report.imports.clone(),
            ..Self::default()
        }
    }

    /// The memory that the keys and values of all copies take.
    pub fn used_bytes(&self) -> u64 {
        self.copies.values().map(|copy| copy.used_bytes).sum()
    }
}

/// The latest status of each host that is up.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Survey(SmallMap<NodeId, (Instant, HostStatus)>);

impl Survey {
    pub fn observe(&mut self, node: NodeId, status: HostStatus, now: Instant) {
        self.0.insert(node, (now, status));
    }

    /// Forgets the hosts that have gone silent.
    pub fn expire(&mut self, now: Instant) {
        self.0.retain(|_, (at, _)| now.since(*at) < MAX_AGE);
    }

    /// The hosts whose status has arrived at `start` or later.
    pub fn since(&self, start: Instant) -> Self {
        let mut recent = self.clone();
        recent.0.retain(|_, (at, _)| *at >= start);
        recent
    }

    /// The status of `node`, if it is up.
    pub fn host(&self, node: NodeId) -> Option<&HostStatus> {
        self.0.get(&node).map(|(_, status)| status)
    }

    /// The copy of `shard` on `node`, if that is up and has one.
    pub fn copy(&self, node: NodeId, shard: ShardId) -> Option<&CopyStatus> {
        self.host(node)?.copies.get(&shard)
    }

    /// The copies of `shard` on the hosts that are up.
    pub fn copies(&self, shard: ShardId) -> impl Iterator<Item = (NodeId, &CopyStatus)> {
        self.0.keys().filter_map(move |node| Some((*node, self.copy(*node, shard)?)))
    }

    /// The primary of `shard`, if it is up and no copy knows of a later epoch.
    pub fn primary(&self, shard: ShardId) -> Option<(NodeId, &CopyStatus)> {
        let newest = self.copies(shard).max_by_key(|(_, copy)| (copy.epoch, copy.is_primary));
        newest.filter(|(_, copy)| copy.is_primary)
    }

    /// Whether some election may count on the vote of a host with the id `node`.
    pub fn may_count_on(&self, node: NodeId, map: &Map) -> bool {
        map.shards.iter().any(|(id, shard)| match self.primary(*id) {
            Some((_, copy)) => copy.voters.contains(&node),
            None => shard.founders.contains(&node),
        })
    }

    /// Whether `node` is up, and is the primary of `shard` or could succeed it.
    pub fn is_current(&self, node: NodeId, shard: ShardId) -> bool {
        let has_data = self.copy(node, shard).is_some_and(|copy| copy.offset.is_some());
        self.primary(shard).is_some_and(|(primary, copy)| {
            primary == node || has_data && copy.synced.contains(&node)
        })
    }
}
