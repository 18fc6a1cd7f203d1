//! A simulated cluster, and the questions that fault scripts and tests ask about it.

use std::time::Duration;

use synod_engine::{NodeId, Token, Without};
use synod_redis_core::{Map, Members, PlannerConfig, ShardId};
use synod_sim::{Plan, Sim};

use crate::checker::Checker;
use crate::clients::{Clients, Promise};
use crate::copy::ShardCopy;
use crate::machine::{Config, Front, LOG, Machine};
use crate::message::Request;
use crate::rules::Disabled;

/// The time between two actions of a script.
pub(crate) const STEP: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    /// The number of founding hosts.
    pub(crate) hosts: u64,
    /// The number of hosts that may join later.
    pub(crate) spares: u64,
    pub(crate) is_safe: bool,
    pub(crate) promise: Promise,
    pub(crate) planner: PlannerConfig,
}

pub(crate) struct Cluster {
    pub(crate) sim: Sim<Machine, Front, Checker, Clients>,
    pub(crate) members: Members,
}

impl Cluster {
    pub(crate) fn new(plan: Plan, setup: Setup, rules: Without) -> Self {
        let Setup { hosts, spares, is_safe, promise, planner } = setup;
        let disabled = Disabled::new(rules);
        let nodes = (1..=hosts + spares).map(NodeId).chain([LOG]);
        let engines = nodes.map(|node| (node, Config { node, is_safe, planner, disabled }));
        let checker = Checker::default();
        let clients = Clients::new(promise, checker.has_announced_loss.clone());
        let members = Members { holders: (1..=hosts).map(NodeId).collect(), ..Members::default() };
        Self { sim: Sim::new(plan, engines, (), checker, clients), members }
    }

    pub(crate) fn step(&mut self) {
        self.sim.request(LOG, Token(0), Request::Members(self.members.clone()));
        self.sim.run_for(STEP);
    }

    /// The map, while the log is up.
    pub(crate) fn map(&self) -> Option<&Map> {
        match self.sim.engine(LOG)? {
            Machine::Log(log) => Some(&log.map),
            Machine::Host(_) => None,
        }
    }

    /// The copies of a shard on the members that are up.
    pub(crate) fn copies(&self, shard: ShardId) -> impl Iterator<Item = (NodeId, &ShardCopy)> {
        let members = self.members.holders.union(&self.members.draining);
        members.filter_map(move |node| match self.sim.engine(*node)? {
            Machine::Host(host) => Some((*node, host.copies.get(&shard)?)),
            Machine::Log(_) => None,
        })
    }

    /// The primary of a shard, unless some copy knows a later epoch.
    pub(crate) fn primary(&self, shard: ShardId) -> Option<(NodeId, &ShardCopy)> {
        let latest = self.copies(shard).map(|(_, copy)| copy.assignment.epoch).max()?;
        self.copies(shard).find(|(_, copy)| copy.epoch() == Some(latest))
    }

    /// Whether a shard has a replica that is up and recorded as in sync.
    fn has_replica(&self, shard: ShardId) -> bool {
        let Some(primary) = self.primary(shard).and_then(|(_, copy)| copy.primary()) else {
            return false;
        };
        let is_in_sync = |node: NodeId, copy: &ShardCopy| {
            primary.wanted().replicas.contains(&node)
                && copy.position().is_some_and(|own| own.history == primary.position().history)
        };
        !primary.is_degraded() && self.copies(shard).any(|(node, copy)| is_in_sync(node, copy))
    }

    /// Whether each shard would keep an up-to-date copy if `host` crashed now.
    pub(crate) fn survives_crash_of(&self, host: NodeId) -> bool {
        let survives = |shard: &ShardId| match self.primary(*shard) {
            Some((primary, _)) => primary != host || self.has_replica(*shard),
            None => {
                self.copies(*shard).all(|(node, copy)| node != host || copy.position().is_none())
            }
        };
        self.map().is_some_and(|map| map.shards.keys().all(survives))
    }

    /// Whether `host` has no copy, and should have none.
    pub(crate) fn is_drained(&self, host: NodeId) -> bool {
        let has_copy = |shard: &ShardId| self.copies(*shard).any(|(node, _)| node == host);
        self.map().is_some_and(|map| {
            map.copies_on(host).next().is_none()
                && !map.shards.keys().any(has_copy)
                && (map.hosts.len() > 2 || !map.hosts.contains_key(&host))
        })
    }

    /// The first thing that the cache lacks to be fully in service since the given time.
    pub(crate) fn missing(&self, since: Duration) -> Option<String> {
        if let Some(key) = self.sim.workload().unwritten_key(since) {
            return Some(format!("key {key} takes no writes"));
        }
        let Some(map) = self.map() else { return Some("the log is down".into()) };
        for (&id, shard) in &map.shards {
            if self.primary(id).map(|(node, _)| node) != shard.home || shard.home.is_none() {
                return Some(format!("shard {id} is not led by its home {:?}", shard.home));
            } else if self.members.holders.len() > 1 && !self.has_replica(id) {
                return Some(format!("shard {id} has no replica that is in sync"));
            } else if map.slot_count(id) == 0 {
                return Some(format!("shard {id} has no slots"));
            }
        }
        let undrained = self.members.draining.iter().find(|host| !self.is_drained(**host));
        undrained.map(|host| format!("{host} is not drained"))
    }

    /// Runs until the cache is fully in service, for at most `within`. Returns what is missing.
    pub(crate) fn settle(&mut self, within: Duration) -> Option<String> {
        let since = self.sim.now();
        loop {
            self.step();
            let missing = self.missing(since);
            if missing.is_none()
                || self.sim.now() > since + within
                || !self.sim.verdict().is_sound()
            {
                return missing;
            }
        }
    }
}
