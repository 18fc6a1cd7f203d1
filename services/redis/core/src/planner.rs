//! The leader's decisions: the next map, from the members and the status of the hosts.
//!
//! Each member that is not draining is the home of one shard. The shard's replica is on the next
//! such member in the order of ids, so every host has two copies.

mod copies;
mod hosts;
mod moves;
#[cfg(test)]
mod tests;

use core::time::Duration;

use synod_engine::{Instant, NodeId, SmallMap, SmallSet};

use crate::{HostStatus, Map, MoveId, Survey};

/// Time for which a new leader waits for the status of every member, before it plans without some.
const START_DELAY: Duration = Duration::from_secs(3);
/// Factor by which a host that announced its restart is awaited longer than one that failed.
const RESTART_TIMEOUT_FACTOR: u32 = 20;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct PlannerConfig {
    /// Time after which the copies of a silent host are made again elsewhere. The default of 30 s
    /// outlasts the restart of a process.
    pub replace_after_ms: u64,
}

impl Default for PlannerConfig {
    fn default() -> Self {
        Self { replace_after_ms: 30_000 }
    }
}

/// The voters of the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Members {
    /// The voters that should hold data.
    pub holders: SmallSet<NodeId>,
    /// The other voters.
    pub draining: SmallSet<NodeId>,
    /// The voters that announced a planned restart.
    pub restarting: SmallSet<NodeId>,
}

impl Members {
    fn all(&self) -> impl Iterator<Item = NodeId> {
        self.holders.union(&self.draining).copied()
    }
}

/// Chooses the next map. Each leader starts a new planner.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Planner {
    pub(crate) config: PlannerConfig,
    started: Instant,
    survey: Survey,
    last_status_at: SmallMap<NodeId, Instant>,
    /// The time at which this planner first saw each move sealed.
    sealed_at: SmallMap<MoveId, Instant>,
    /// The earliest time for a new move.
    next_move_at: Instant,
}

impl Planner {
    /// A planner that knows no host yet.
    pub fn new(config: PlannerConfig, now: Instant) -> Self {
        let (survey, last_status_at, sealed_at) = Default::default();
        Self { config, started: now, survey, last_status_at, sealed_at, next_move_at: now }
    }

    pub fn observe(&mut self, node: NodeId, status: HostStatus, now: Instant) {
        self.survey.observe(node, status, now);
        self.last_status_at.insert(node, now);
    }

    /// The successor of `map`, if anything should change.
    pub fn plan(&mut self, map: &Map, members: &Members, now: Instant) -> Option<Map> {
        self.survey.expire(now);
        let knows_all = members.all().all(|node| self.survey.host(node).is_some());
        if members.holders.is_empty() || !knows_all && now.since(self.started) < START_DELAY {
            return None;
        }
        let mut next = map.clone();
        if self.must_found(map, members) {
            next = self.found(map, members)?;
        } else {
            self.update_hosts(&mut next, members);
            self.update_homes(&mut next, members);
            self.advance_moves(&mut next, now);
            self.place_copies(&mut next, members, now);
            self.start_moves(&mut next, members, now);
        }
        (next != *map).then(|| Map { version: map.version + 1, ..next })
    }

    /// Whether `node` is up, and is not in a planned restart.
    fn is_available(&self, node: NodeId, members: &Members) -> bool {
        self.survey.host(node).is_some_and(|host| !host.is_stopping)
            && !members.restarting.contains(&node)
    }

    /// Whether `node` has been silent for so long that its copies should be replaced.
    fn is_given_up(&self, node: NodeId, members: &Members, now: Instant) -> bool {
        let factor = if members.restarting.contains(&node) { RESTART_TIMEOUT_FACTOR } else { 1 };
        let silence = now.since(self.last_status_at.get(&node).copied().unwrap_or(self.started));
        self.survey.host(node).is_none()
            && silence >= Duration::from_millis(self.config.replace_after_ms) * factor
    }
}
