//! The exchange between the control plane and the data threads of one host.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_election::failover::hosted::{self, Assignment};
use synod_engine::{Instant, NodeId, SmallMap};

use crate::{Addresses, Map, MoveId, ShardId};

/// The map and the results of elections, as one host knows them. Each change gives a new picture.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Picture {
    pub me: NodeId,
    /// Empty until the host has caught up with the log after its start.
    pub map: Arc<Map>,
    /// The primary of each shard, and this host's role in it.
    pub assignments: SmallMap<ShardId, Assignment>,
}

/// The state of the data on one host.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// The version of the newest map that all copies on this host obey.
    pub version: u64,
    pub copies: Vec<CopyReport>,
    /// The moves whose slots this host receives as the target's primary, once their keys are copied.
    pub imports: SmallMap<MoveId, Import>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopyReport {
    /// The shard, and the facts that its election needs.
    pub election: hosted::CopyReport,
    pub keys: u64,
    pub used_bytes: u64,
}

/// The progress of a move, as the target's primary sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Import {
    /// All keys are copied, and later writes are streamed.
    Copied,
    /// The source's last write has arrived, and the target's replicas that are in sync have it.
    Ready,
    /// The transfer broke and cannot go on.
    Failed,
}

impl Picture {
    /// The picture of a host that knows nothing yet.
    pub fn new(me: NodeId) -> Self {
        Self { me, map: Arc::default(), assignments: SmallMap::new() }
    }

    /// The host of the primary of `shard`. `None` during an election.
    pub fn primary(&self, shard: ShardId) -> Option<NodeId> {
        self.assignments.get(&shard)?.primary
    }

    /// The host that serves `slot`, and its addresses.
    pub fn host_of(&self, slot: u16) -> Option<(NodeId, &Addresses)> {
        let node = self.primary(self.map.shard_of(slot)?)?;
        Some((node, self.map.hosts.get(&node)?))
    }
}

impl Report {
    /// The part that the election needs. `now` is the time on the data threads' clock.
    pub fn for_election(&self, now: Instant) -> hosted::Report {
        hosted::Report {
            now,
            copies: self.copies.iter().map(|copy| copy.election.clone()).collect(),
        }
    }
}
