//! The master's view of the cluster. A clone shares almost all data with the original, so a reader
//! takes a clone and delays the master by only microseconds.
//!
//! The view is composed of parts. Anyone can read a part as a map, but only the part's own methods
//! change it. [`Cluster`] keeps the invariants that span two parts:
//!
//! 1. An offer is outstanding at its framework exactly while it is booked at its agent.
//! 2. The view has the registry's frameworks, and its agents that are not gone.
//! 3. `total` and `held` are the sums over all agents as they were last counted.
//! 4. `awaited` is the number of admitted agents that have not registered with this master.

/// Lets readers use a part as the map in its `$field`. There is no `DerefMut`.
macro_rules! read_as_map {
    ($Part:ty, $field:tt: $Map:ty) => {
        impl core::ops::Deref for $Part {
            type Target = $Map;

            fn deref(&self) -> &Self::Target {
                &self.$field
            }
        }

        impl<'a> IntoIterator for &'a $Part {
            type Item = <&'a $Map as IntoIterator>::Item;
            type IntoIter = <&'a $Map as IntoIterator>::IntoIter;

            fn into_iter(self) -> Self::IntoIter {
                self.$field.iter()
            }
        }
    };
}

mod agents;
mod frameworks;
mod inverse_offers;
mod offers;
mod rests;
mod tasks;

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

pub use agents::{AgentView, Agents};
pub(crate) use frameworks::Succession;
pub use frameworks::{FrameworkView, Frameworks};
pub(crate) use inverse_offers::Downtimes;
pub use inverse_offers::InverseOffers;
pub use offers::{Offer, Offers};
pub use tasks::AgentTasks;

use synod_engine::SmallSet;

use crate::penalties::Penalties;
use crate::{
    Admission, AgentId, App, AppName, ContainerId, ExecutorId, FrameworkId, FrameworkInfo, Nodes,
    OfferId, Policy, Refusal, Registry, Report, Resources, Role, Standing, TaskKey,
};

/// Resource quantities by role and framework.
pub(crate) type Holdings = BTreeMap<(Role, FrameworkId), Resources>;

/// The master's view of the cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The time, in milliseconds since 1970.
    pub now_ms: u64,
    /// The start time of this master.
    pub since_ms: u64,
    /// The master's timeouts.
    pub policy: Policy,
    /// The replicated state.
    pub registry: Arc<Registry>,
    pub nodes: Arc<Nodes>,
    /// The master's view of each agent.
    pub agents: Agents,
    /// The frameworks, without the built-in one.
    pub frameworks: Frameworks,
    /// The latest tasks that ended under this master, the last one first.
    pub ended: Arc<VecDeque<(AgentId, Report)>>,
    /// The quantities of all connected agents.
    pub total: Resources,
    /// The quantities that are used or offered.
    pub held: Holdings,
    /// Number of agents that have neither registered with this master nor been found unreachable.
    pub awaited: usize,
    /// The machines that each app avoids.
    pub(crate) penalties: Penalties,
}

impl Cluster {
    /// The view of a master that starts at `now_ms`. No agent or scheduler is connected, and no
    /// task is known.
    pub(crate) fn new(registry: Arc<Registry>, policy: Policy, now_ms: u64) -> Self {
        let mut agents = Agents::default();
        let mut awaited = 0;
        for (id, admission) in &registry.agents {
            if admission.standing != Standing::Gone {
                agents.add(id);
            }
            awaited += usize::from(admission.standing == Standing::Admitted);
        }

        let mut frameworks = Frameworks::default();
        registry.frameworks.keys().for_each(|id| frameworks.add(id));
        Self {
            now_ms,
            since_ms: now_ms,
            policy,
            registry,
            nodes: Arc::default(),
            agents,
            frameworks,
            ended: Arc::default(),
            total: Resources::default(),
            held: Holdings::new(),
            awaited,
            penalties: Penalties::default(),
        }
    }

    /// The registry entry of one of [`agents`](Self::agents).
    pub fn admission(&self, agent: &AgentId) -> &Arc<Admission> {
        &self.registry.agents[agent]
    }

    /// The registry entry of one of [`frameworks`](Self::frameworks).
    pub fn info(&self, framework: &FrameworkId) -> &Arc<FrameworkInfo> {
        &self.registry.frameworks[framework]
    }

    pub(crate) fn app(&self, name: &AppName) -> Result<&App, Refusal> {
        let app = self.registry.apps.get(name);
        app.map(|app| &**app).ok_or_else(|| Refusal::Unknown(format!("there is no app {name}")))
    }

    pub(crate) fn report_at(&self, agent: &AgentId, key: &TaskKey) -> Option<&Report> {
        self.agents.get(agent)?.tasks.get(key)
    }

    pub(crate) fn container(
        &self,
        agent: &AgentId,
        framework: &FrameworkId,
        executor: &ExecutorId,
    ) -> Option<ContainerId> {
        let mut containers = self.agents.get(agent)?.containers.values();
        containers
            .find(|container| {
                container.framework == *framework && container.executor.id == *executor
            })
            .map(|container| container.id)
    }

    /// Whether this agent may still bring tasks that this master does not know.
    pub(crate) fn awaits(&self, agent: &AgentId) -> bool {
        self.agents.get(agent).is_some_and(|view| view.session.is_none())
            && self.admission(agent).standing == Standing::Admitted
    }

    /// Must precede the registration of an agent, and any change of its standing.
    pub(crate) fn stop_awaiting(&mut self, agent: &AgentId) {
        self.awaited -= usize::from(self.awaits(agent));
    }

    /// Counts the free resources of an agent again, and corrects the cluster's sums.
    pub(crate) fn count(&mut self, id: &AgentId) {
        let ((old_total, old_held), (total, held)) =
            self.agents.count(id, &self.registry.agents[id]);
        self.total.add(total);
        for (holder, resources) in held {
            self.held.entry(holder.clone()).or_default().add(resources);
        }

        self.total.subtract(&old_total);
        for (holder, less) in old_held {
            let rest = self.held.remove(&holder).unwrap_or_default().without(&less);
            if !rest.is_empty() {
                self.held.insert(holder, rest);
            }
        }
    }

    /// `grant` is the number of the offer among all that this master has made.
    pub(crate) fn add_offer(&mut self, offer: &Arc<Offer>, grant: u64) {
        self.frameworks.offers_mut(&offer.framework).add(offer, grant);
        self.agents.book(offer.clone());
    }

    /// Removes an offer, if this framework holds it.
    pub(crate) fn remove_offer(&mut self, id: &FrameworkId, offer: &OfferId) -> Option<Arc<Offer>> {
        let agent = self.frameworks.offers_mut(id).remove(offer)?;
        Some(self.agents.release(&agent, offer))
    }

    pub(crate) fn offers_of(&self, id: &FrameworkId) -> Vec<Arc<Offer>> {
        let offers = self.frameworks[id].offers.iter();
        offers.map(|(offer, agent)| self.agents[agent].offers[offer].clone()).collect()
    }

    /// The quantities that a role holds.
    pub fn held_by(&self, role: &Role) -> Resources {
        let mut sum = Resources::default();
        let from = self.held.range((role.clone(), FrameworkId::from(""))..);
        from.take_while(|((holder, _), _)| holder == role).for_each(|(_, held)| sum.add(held));
        sum
    }

    /// The dominant share of a role over its weight, in billionths.
    pub(crate) fn weighted_share(&self, role: &Role) -> u64 {
        let share = self.held_by(role).dominant_share(&self.total);
        share.saturating_mul(1_000) / self.registry.weight(role)
    }

    /// All tasks whose end is not acknowledged.
    pub fn tasks(&self) -> impl Iterator<Item = (&AgentId, &Report)> {
        self.agents
            .iter()
            .flat_map(|(id, agent)| agent.tasks.values().map(move |report| (id, report)))
    }

    /// All roles that have a framework, a weight, a quota or resources.
    pub fn roles(&self) -> SmallSet<&Role> {
        let Registry { frameworks, weights, quotas, .. } = &*self.registry;
        let named = frameworks.values().flat_map(|info| &info.roles).chain(weights.keys());
        named.chain(quotas.keys()).chain(self.held.keys().map(|(role, _)| role)).collect()
    }

    /// Checks invariant 1 of the crate.
    ///
    /// # Errors
    /// Names the agent on which a resource is allocated twice.
    pub fn check(&self) -> Result<(), String> {
        for (id, agent) in self.agents.iter().filter(|(_, agent)| agent.link.is_some()) {
            let (mut rest, claims) = (agent.total.clone(), agent.claims().collect::<Vec<_>>());
            if !claims.iter().all(|(_, _, claim)| rest.take(claim)) {
                return Err(format!("a resource is allocated twice: {id} has {}", agent.total));
            }
        }
        Ok(())
    }

    pub(crate) fn assert_invariants(&self) {
        self.agents.assert_invariants();
        self.frameworks.assert_invariants();
        self.penalties.assert_invariants();

        let outstanding = self.frameworks.keys().flat_map(|id| self.offers_of(id));
        let booked: usize = self.agents.values().map(|agent| agent.offers.len()).sum();
        assert_eq!(outstanding.count(), booked, "an offer is at its framework and its agent");

        let entries = self.registry.agents.iter();
        let present = entries.filter(|(_, admission)| admission.standing != Standing::Gone);
        assert!(present.map(|(id, _)| id).eq(self.agents.keys()), "the agents are on record");
        let recorded = self.registry.frameworks.keys();
        assert!(recorded.eq(self.frameworks.keys()), "the frameworks are on record");

        let (total, held) = self.agents.counted();
        assert_eq!(total, self.total, "the total is the sum over the agents");
        let is_used = |(_, resources): &(_, &Resources)| !resources.is_empty();
        let is_sum = held.iter().filter(is_used).eq(self.held.iter().filter(is_used));
        assert!(is_sum, "the holdings are the sum over the agents");

        let awaited = self.agents.keys().filter(|id| self.awaits(id));
        assert_eq!(awaited.count(), self.awaited, "the awaited agents are counted");
    }
}
