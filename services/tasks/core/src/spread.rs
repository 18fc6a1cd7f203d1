//! Chooses the agent for each new task of an app. Among the agents with room, it prefers, in this
//! order: the fewest recent failures of the app; the rack, the machine and the agent with the
//! fewest of its instances; the fewest tasks.
//!
//! Tasks of an outdated version only break ties. They are about to stop, so the app is evenly spread
//! when the update ends.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{AgentId, App, AppSpec, Cluster, Obstacle, Resources, Text};

/// The attribute that names an agent's rack. Agents without it share one rack.
pub(crate) const RACK: &str = "rack";

/// The app's tasks in one place.
#[derive(Clone, Copy, Default)]
struct Count {
    current: u32,
    outdated: u32,
}

/// Orders the agents of one rack. The lowest is the best.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Each pair has the number for the agent's machine, and then that for the agent.
    failures: (u32, u32),
    current: (u32, u32),
    outdated: (u32, u32),
    tasks: usize,
}

/// Orders racks: the failures of their best agent, their instances, and the rank of that agent.
type RackRank = ((u32, u32), u32, Rank);

/// The candidates for one app during one allocation.
///
/// Ranks only rise meanwhile. The queues may therefore hold stale ranks, which are corrected when
/// they reach the front, and one choice takes logarithmic time.
#[derive(Default)]
pub(crate) struct Spread {
    avoids_failures: bool,
    rack_queue: BTreeSet<(RackRank, Text)>,
    agent_queues: BTreeMap<Text, BTreeSet<(Rank, AgentId)>>,
    racks: BTreeMap<Text, Count>,
    hosts: BTreeMap<Text, Count>,
    agents: BTreeMap<AgentId, Count>,
    /// Whether a framework holds an offer that the app could use on a machine without failures.
    awaits_offer: Option<bool>,
}

impl Cluster {
    pub(crate) fn rack(&self, agent: &AgentId) -> Text {
        self.admission(agent).info.attributes.get(RACK).cloned().unwrap_or_default()
    }
}

impl Spread {
    /// Prepares to place the `waiting` instances of an app on some of the `candidates`.
    pub(crate) fn new(
        cluster: &Cluster,
        app: &App,
        waiting: &VecDeque<u32>,
        candidates: &[AgentId],
        avoids_failures: bool,
    ) -> Self {
        let mut spread = Self { avoids_failures, ..Self::default() };
        let waiting: BTreeSet<_> = waiting.iter().collect();
        for (instance, slot) in app.slots.range(..app.instances) {
            if slot.is_wanted() && !waiting.contains(instance) {
                spread.count(cluster, &slot.agent, slot.version == app.version());
            }
        }
        for agent in candidates {
            let (rack, rank) = (cluster.rack(agent), spread.rank(cluster, &app.spec, agent));
            spread.rack_queue.insert((RackRank::default(), rack.clone()));
            spread.agent_queues.entry(rack).or_default().insert((rank, agent.clone()));
        }
        spread
    }

    /// Chooses the agent and the resources for the next task, which the caller must launch.
    pub(crate) fn choose(
        &mut self,
        cluster: &Cluster,
        spec: &AppSpec,
    ) -> Option<(AgentId, Resources)> {
        loop {
            let (queued, rack) = self.rack_queue.pop_first()?;
            let Some((rank, agent, resources)) = self.best_in(cluster, spec, &rack) else {
                continue;
            };
            let instances = self.racks.get(&rack).map_or(0, |count| count.current);
            let actual = (rank.failures, instances, rank);
            self.rack_queue.insert((actual, rack));
            if actual != queued {
                continue;
            }
            if rank.failures != (0, 0) && self.awaits_offer(cluster, spec) {
                return None;
            }
            self.count(cluster, &agent, true);
            return Some((agent, resources));
        }
    }

    /// The best agent of a rack that has room. Agents without room leave the queue.
    fn best_in(
        &mut self,
        cluster: &Cluster,
        spec: &AppSpec,
        rack: &Text,
    ) -> Option<(Rank, AgentId, Resources)> {
        loop {
            let (queued, agent) = self.agent_queues.get_mut(rack)?.pop_first()?;
            let rank = self.rank(cluster, spec, &agent);
            let queue = self.agent_queues.get_mut(rack)?;
            if rank != queued {
                queue.insert((rank, agent));
            } else if let Ok(resources) = cluster.placeable(spec, &agent) {
                queue.insert((rank, agent.clone()));
                return Some((rank, agent, resources));
            }
        }
    }

    /// An offer that blocks a waiting app is soon rescinded. Waiting for that is better than
    /// failing again on the same machine.
    fn awaits_offer(&mut self, cluster: &Cluster, spec: &AppSpec) -> bool {
        *self.awaits_offer.get_or_insert_with(|| {
            cluster.agents.keys().any(|agent| {
                cluster.penalty(&spec.name, agent).is_none()
                    && cluster.placeable(spec, agent) == Err(Obstacle::Offered)
            })
        })
    }

    fn rank(&self, cluster: &Cluster, spec: &AppSpec, agent: &AgentId) -> Rank {
        let host = &cluster.admission(agent).info.hostname;
        let host = self.hosts.get(host).copied().unwrap_or_default();
        let own = self.agents.get(agent).copied().unwrap_or_default();
        Rank {
            failures: match self.avoids_failures {
                true => cluster.failures_at(&spec.name, agent),
                false => (0, 0),
            },
            current: (host.current, own.current),
            outdated: (host.outdated, own.outdated),
            tasks: cluster.agents[agent].tasks.len(),
        }
    }

    fn count(&mut self, cluster: &Cluster, agent: &AgentId, is_current: bool) {
        let host = cluster.admission(agent).info.hostname.clone();
        for count in [
            self.racks.entry(cluster.rack(agent)).or_default(),
            self.hosts.entry(host).or_default(),
            self.agents.entry(agent.clone()).or_default(),
        ] {
            *if is_current { &mut count.current } else { &mut count.outdated } += 1;
        }
    }
}
