//! The master's view of the cluster. A clone shares almost all data with the original, so a reader
//! takes a clone and delays the master by only microseconds.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::penalties::Penalties;
use crate::{
    Admission, AgentId, AgentInfo, AppName, Container, ContainerId, ExecutorId, FrameworkId,
    FrameworkInfo, InverseOfferStatus, Link, Nodes, OfferId, Policy, Registry, Report, Resources,
    Role, Standing, Subscription, TaskKey, Text, Unavailability,
};

/// Resources of one agent that one framework may use until they are taken back.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "fields are named after what they hold")]
pub struct Offer {
    pub id: OfferId,
    pub framework: FrameworkId,
    pub role: Role,
    pub agent: AgentId,
    pub agent_info: Arc<AgentInfo>,
    pub resources: Resources,
    pub since_ms: u64,
    /// The framework's executors on the agent.
    pub executors: Vec<ExecutorId>,
    /// The agent's scheduled downtime.
    pub unavailability: Option<Unavailability>,
}

/// Resource quantities by role and framework.
pub(crate) type Holdings = BTreeMap<(Role, FrameworkId), Resources>;

/// An agent that is not gone.
#[derive(Clone, Debug, Default)]
pub struct AgentView {
    /// The agent's link, while it is connected.
    pub link: Option<Link>,
    /// The session of the latest registration with this master. While it is `None`, the agent's
    /// tasks are unknown.
    pub session: Option<(u64, u64)>,
    /// Whether the agent has missed a ping, or has not registered with this master in that time.
    pub is_silent: bool,
    /// The reason why the agent accepts no tasks.
    pub trouble: Option<Text>,
    /// All resources of the agent, with reservations.
    pub total: Resources,
    /// The resources that are neither used nor offered.
    pub free: Resources,
    /// The agent's tasks, until their end is acknowledged.
    pub tasks: BTreeMap<TaskKey, Report>,
    /// The agent's executors, except those of commands.
    pub containers: BTreeMap<ContainerId, Arc<Container>>,
    /// The outstanding offers of the agent's resources.
    pub offers: BTreeMap<OfferId, Arc<Offer>>,
    /// The last time at which a copy of this agent was refused.
    pub(crate) duplicate_refused_ms: Option<u64>,
    /// Pending kills with their grace periods. They are sent again when the agent reconnects.
    pub(crate) kills: BTreeMap<TaskKey, Option<u64>>,
    /// Tasks of apps that have left the address list, and are killed or will be soon.
    pub(crate) stopping: BTreeSet<TaskKey>,
    /// The time since which each healthy task of an app has been reported healthy.
    pub(crate) healthy_since_ms: BTreeMap<TaskKey, u64>,
    /// The ports that only their last app may get, each with that app and the end of the rest.
    pub(crate) resting: BTreeMap<u32, (AppName, u64)>,
    /// The agent's contribution to the cluster's totals.
    pub(crate) counted: (Resources, Holdings),
}

impl AgentView {
    /// The free resources that `role` may use, without the ports that rest for another app than `app`.
    pub(crate) fn free_for(&self, role: &Role, app: Option<&AppName>) -> Resources {
        let mut usable = self.free.usable_by(role);
        let of_others = self.resting.iter().filter(|(_, (owner, _))| Some(owner) != app);
        usable.remove_ports(of_others.map(|(port, _)| *port));
        usable
    }

    /// The resources used by tasks and executors, with their role and framework.
    pub fn uses(&self) -> impl Iterator<Item = (&Role, &FrameworkId, &Resources)> {
        let tasks =
            self.tasks.values().filter(|report| report.is_live()).map(|report| &*report.task);
        let tasks = tasks.map(|task| (&task.role, &task.key.0, &task.resources));
        tasks.chain(self.containers.values().map(|container| {
            (&container.role, &container.framework, &container.executor.resources)
        }))
    }

    /// The resources that are used or offered.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&Role, &FrameworkId, &Resources)> {
        self.uses().chain(
            self.offers.values().map(|offer| (&offer.role, &offer.framework, &offer.resources)),
        )
    }
}

/// A framework that is not removed.
#[derive(Clone, Debug, Default)]
pub struct FrameworkView {
    /// The stream of the framework's scheduler.
    pub link: Option<Link>,
    /// Standby schedulers, in order of takeover.
    pub standbys: VecDeque<(Link, Subscription)>,
    /// Roles for which the framework wants no offers.
    pub suppressed: BTreeSet<Role>,
    /// The framework's offers, each with its agent.
    pub offers: BTreeMap<OfferId, AgentId>,
    /// Declined resources, each with the expiry time of the filter.
    pub(crate) filters: BTreeMap<(AgentId, Role), (u64, Resources)>,
    /// Whether the framework let an offer expire and has answered none since. If so, it is served
    /// last, one offer at a time.
    pub(crate) is_unresponsive: bool,
    /// Orders frameworks with equal shares: the least recently served comes first.
    pub(crate) served: u64,
    /// The time of the first subscription with this master.
    pub subscribed_ms: Option<u64>,
    /// The inverse offers for the agents of scheduled machines.
    pub inverse_offers: BTreeMap<AgentId, InverseOfferStatus>,
}

impl FrameworkView {
    /// Whether this master knows the framework only from the registry.
    #[must_use]
    pub fn is_recovered(&self) -> bool {
        self.subscribed_ms.is_none()
    }
}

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
    /// The nodes of the cluster.
    pub nodes: Arc<Nodes>,
    /// The master's view of each agent.
    pub agents: BTreeMap<AgentId, Arc<AgentView>>,
    /// The frameworks, without the built-in one.
    pub frameworks: BTreeMap<FrameworkId, Arc<FrameworkView>>,
    /// The latest tasks that ended under this master, the last one first.
    pub ended: Arc<VecDeque<(AgentId, Report)>>,
    /// The quantities of all connected agents.
    pub total: Resources,
    /// The quantities that are used or offered.
    pub held: Holdings,
    /// Number of agents that have neither registered with this master nor been found unreachable.
    pub awaited: usize,
    /// The machines that each app avoids.
    pub(crate) penalties: BTreeMap<AppName, Arc<Penalties>>,
}

impl Cluster {
    /// The registry entry of one of [`agents`](Self::agents).
    #[must_use]
    pub fn admission(&self, agent: &AgentId) -> &Arc<Admission> {
        &self.registry.agents[agent]
    }

    /// The registry entry of one of [`frameworks`](Self::frameworks).
    #[must_use]
    pub fn info(&self, framework: &FrameworkId) -> &Arc<FrameworkInfo> {
        &self.registry.frameworks[framework]
    }

    /// Whether this agent may still bring tasks that this master does not know.
    pub(crate) fn awaits(&self, agent: &AgentId) -> bool {
        self.agents.get(agent).is_some_and(|view| view.session.is_none())
            && self.admission(agent).standing == Standing::Admitted
    }

    /// The quantities that a role holds.
    #[must_use]
    pub fn held_by(&self, role: &Role) -> Resources {
        let mut sum = Resources::default();
        let from = self.held.range((role.clone(), FrameworkId::from(""))..);
        from.take_while(|((holder, _), _)| holder == role).for_each(|(_, held)| sum.add(held));
        sum
    }

    /// The dominant share of a role over its weight, in billionths.
    #[must_use]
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
    #[must_use]
    pub fn roles(&self) -> BTreeSet<&Role> {
        let Registry { frameworks, weights, quotas, .. } = &*self.registry;
        let named = frameworks.values().flat_map(|info| &info.roles).chain(weights.keys());
        named.chain(quotas.keys()).chain(self.held.keys().map(|(role, _)| role)).collect()
    }

    /// Checks invariant 1.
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
}
