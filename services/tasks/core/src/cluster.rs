//! The cluster as the master sees it. A copy shares nearly all with the original, so whoever wants to look takes one
//! and keeps the master waiting for microseconds.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::{
    Admission, AgentId, AgentInfo, Container, ContainerId, FrameworkId, FrameworkInfo, Link, Nodes,
    OfferId, Policy, Registry, Report, Resources, Role, Standing, Subscription, TaskKey, Text,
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
}

/// Quantities, by whom they count for.
pub(crate) type Holdings = BTreeMap<(Role, FrameworkId), Resources>;

/// An agent that is not gone.
#[derive(Clone, Debug, Default)]
pub struct AgentView {
    /// Its link, while it is connected.
    pub link: Option<Link>,
    /// That of its latest registration with this master; `None` until then, and its tasks are not known.
    pub session: Option<(u64, u64)>,
    /// Why it takes no tasks.
    pub trouble: Option<Text>,
    /// What it has, with reservations.
    pub total: Resources,
    /// What of that is neither used nor offered.
    pub free: Resources,
    /// Its tasks, until their end is acknowledged.
    pub tasks: BTreeMap<TaskKey, Report>,
    /// Its executors, without those of commands.
    pub containers: BTreeMap<ContainerId, Arc<Container>>,
    /// What is offered of it.
    pub offers: BTreeMap<OfferId, Arc<Offer>>,
    /// Tasks that were killed and have not ended, with their grace; it is told again when it comes back.
    pub(crate) kills: BTreeMap<TaskKey, Option<u64>>,
    /// What it adds to the sums of the cluster.
    pub(crate) counted: (Resources, Holdings),
}

impl AgentView {
    /// What its tasks and executors use, and for whom.
    pub fn uses(&self) -> impl Iterator<Item = (&Role, &FrameworkId, &Resources)> {
        let tasks = self.tasks.values().filter(|it| it.is_live()).map(|it| &*it.task);
        let tasks = tasks.map(|task| (&task.role, &task.key.0, &task.resources));
        tasks.chain(
            self.containers.values().map(|it| (&it.role, &it.framework, &it.executor.resources)),
        )
    }

    /// The same, with what is offered.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&Role, &FrameworkId, &Resources)> {
        self.uses().chain(self.offers.values().map(|it| (&it.role, &it.framework, &it.resources)))
    }
}

/// A framework that is not removed.
#[derive(Clone, Debug, Default)]
pub struct FrameworkView {
    /// The stream of its scheduler.
    pub link: Option<Link>,
    /// Who takes over, in this order.
    pub standbys: VecDeque<(Link, Subscription)>,
    /// Roles for which it wants no offers.
    pub suppressed: BTreeSet<Role>,
    /// Its offers, and whose resources they hold.
    pub offers: BTreeMap<OfferId, AgentId>,
    /// What it has declined, and until when.
    pub(crate) filters: BTreeMap<(AgentId, Role), (u64, Resources)>,
    /// It let an offer lapse and has answered none since: it comes last, and gets one at a time.
    pub(crate) is_sluggish: bool,
    /// Among equal shares, who was served longest ago comes first.
    pub(crate) served: u64,
}

/// All that a master knows.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The time, in milliseconds since 1970.
    pub now_ms: u64,
    /// When this master began.
    pub since_ms: u64,
    /// What it goes by.
    pub policy: Policy,
    /// What is in the log.
    pub registry: Arc<Registry>,
    /// The nodes of the cluster.
    pub nodes: Arc<Nodes>,
    /// The agents.
    pub agents: BTreeMap<AgentId, Arc<AgentView>>,
    /// The frameworks, without the built-in one.
    pub frameworks: BTreeMap<FrameworkId, Arc<FrameworkView>>,
    /// The latest tasks that ended under this master, the last one first.
    pub ended: Arc<VecDeque<(AgentId, Report)>>,
    /// The quantities of all connected agents.
    pub total: Resources,
    /// The quantities that are used or offered.
    pub held: Holdings,
    /// How many agents have neither registered with this master nor been found unreachable.
    pub awaited: usize,
}

impl Cluster {
    /// What the registry says of one of [`agents`](Self::agents).
    #[must_use]
    pub fn admission(&self, agent: &AgentId) -> &Arc<Admission> {
        &self.registry.agents[agent]
    }

    /// What the registry says of one of [`frameworks`](Self::frameworks).
    #[must_use]
    pub fn info(&self, framework: &FrameworkId) -> &Arc<FrameworkInfo> {
        &self.registry.frameworks[framework]
    }

    /// Whether this agent may still bring tasks that this master does not know.
    pub(crate) fn awaits(&self, agent: &AgentId) -> bool {
        self.agents.get(agent).is_some_and(|it| it.session.is_none())
            && self.admission(agent).standing == Standing::Admitted
    }

    /// The quantities that a role holds.
    #[must_use]
    pub fn held_by(&self, role: &Role) -> Resources {
        let mut sum = Resources::default();
        let from = self.held.range((role.clone(), FrameworkId::from(""))..);
        from.take_while(|((it, _), _)| it == role).for_each(|(_, held)| sum.add(held));
        sum
    }

    /// The dominant share of a role over its weight, in billionths.
    #[must_use]
    pub fn weighted_share(&self, role: &Role) -> u64 {
        let share = self.held_by(role).dominant_share(&self.total);
        share.saturating_mul(1_000) / self.registry.weight(role)
    }

    /// All tasks whose end is not acknowledged.
    pub fn tasks(&self) -> impl Iterator<Item = (&AgentId, &Report)> {
        self.agents.iter().flat_map(|(id, agent)| agent.tasks.values().map(move |it| (id, it)))
    }

    /// All roles that anybody has named.
    #[must_use]
    pub fn roles(&self) -> BTreeSet<&Role> {
        let Registry { frameworks, weights, quotas, .. } = &*self.registry;
        let named = frameworks.values().flat_map(|it| &it.roles).chain(weights.keys());
        named.chain(quotas.keys()).chain(self.held.keys().map(|(role, _)| role)).collect()
    }

    /// Checks invariant 1.
    ///
    /// # Errors
    /// What was given twice.
    pub fn check(&self) -> Result<(), String> {
        for (id, agent) in self.agents.iter().filter(|(_, agent)| agent.link.is_some()) {
            let (mut rest, claims) = (agent.total.clone(), agent.claims().collect::<Vec<_>>());
            if !claims.iter().all(|(_, _, claim)| rest.take(claim)) {
                return Err(format!("a resource is given twice: {id} has {}", agent.total));
            }
        }
        Ok(())
    }
}
