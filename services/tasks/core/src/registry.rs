//! What lies in the replicated log: all that neither agents nor schedulers could tell a new master.
//!
//! The master decides and checks; a `Change` is a fact that is only written down.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{AgentId, App, AppName, AppSpec, FrameworkId, Json, Resources, Role, Slot, Task, Text};

/// So many removed frameworks are remembered, and refused when they come back.
const MAX_REMOVED: usize = 1_000;

/// What a framework says of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FrameworkInfo {
    /// For people.
    pub name: Text,
    /// For which it gets offers.
    pub roles: Vec<Role>,
    /// How long its tasks outlive its last scheduler.
    pub failover_ms: u64,
    /// Whether it knows the states that tell more than `TASK_LOST`.
    pub is_partition_aware: bool,
    /// Whether it wants reservations in the form of Mesos 1.4 and later.
    pub refines_reservations: bool,
    /// Its `FrameworkInfo`.
    pub json: Json,
}

/// What an agent says of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AgentInfo {
    /// Where its tasks are reached.
    pub hostname: Text,
    /// What it has, none of it reserved.
    pub resources: Resources,
    /// Such as its rack.
    pub attributes: BTreeMap<Text, Text>,
    /// Which limits it enforces, for people.
    pub isolation: Text,
}

/// What the cluster thinks of an agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Standing {
    /// It is there, or has not been silent for long.
    Admitted,
    /// It has been silent; its tasks may still run.
    Unreachable,
    /// It was given up, for good.
    Gone,
}

/// An agent in the registry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Admission {
    /// What it said last.
    pub info: Arc<AgentInfo>,
    /// What the cluster thinks of it.
    pub standing: Standing,
    /// Since when.
    pub since_ms: u64,
    /// What of its resources is reserved.
    pub reserved: Resources,
    /// What it ran when it fell silent, unless it is admitted: it cannot tell a new master.
    pub tasks: Vec<Arc<Task>>,
}

/// The replicated state.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Registry {
    /// Drawn by the first master, so that agents notice another cluster.
    pub cluster: Option<u64>,
    /// All frameworks.
    pub frameworks: BTreeMap<FrameworkId, Arc<FrameworkInfo>>,
    /// When those without a scheduler are removed.
    pub deadlines_ms: BTreeMap<FrameworkId, u64>,
    /// The latest that were removed.
    pub removed: VecDeque<FrameworkId>,
    /// All agents, with the latest that are gone.
    pub agents: BTreeMap<AgentId, Arc<Admission>>,
    /// Thousandths; a role that is not here weighs 1.
    pub weights: BTreeMap<Role, u64>,
    /// The most that a role may hold of each scalar, in thousandths.
    pub quotas: BTreeMap<Role, Vec<(Text, u64)>>,
    /// All apps.
    pub apps: BTreeMap<AppName, Arc<App>>,
    /// How many tasks were launched for apps; it numbers the next.
    pub launches: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    Found(u64),
    /// It has a scheduler.
    Framework(FrameworkId, Arc<FrameworkInfo>),
    Deadline(FrameworkId, u64),
    RemoveFramework(FrameworkId),
    Agent(AgentId, Arc<Admission>),
    ForgetAgent(AgentId),
    Weight(Role, u64),
    Quota(Role, Vec<(Text, u64)>),
    Run(Arc<AppSpec>),
    Scale(AppName, u32),
    Slot(AppName, u32, Slot),
    ForgetApp(AppName),
}

impl Registry {
    pub(crate) fn apply(&mut self, change: Change) {
        match change {
            Change::Found(cluster) => self.cluster = Some(cluster),
            Change::Framework(id, info) => {
                self.deadlines_ms.remove(&id);
                self.frameworks.insert(id, info);
            }
            Change::Deadline(id, at_ms) => drop(self.deadlines_ms.insert(id, at_ms)),
            Change::RemoveFramework(id) => {
                self.frameworks.remove(&id);
                self.deadlines_ms.remove(&id);
                self.removed.truncate(MAX_REMOVED - 1);
                self.removed.push_front(id);
            }
            Change::Agent(id, admission) => drop(self.agents.insert(id, admission)),
            Change::ForgetAgent(id) => drop(self.agents.remove(&id)),
            Change::Weight(role, 1_000) => drop(self.weights.remove(&role)),
            Change::Weight(role, weight) => drop(self.weights.insert(role, weight)),
            Change::Quota(role, limits) if limits.is_empty() => drop(self.quotas.remove(&role)),
            Change::Quota(role, limits) => drop(self.quotas.insert(role, limits)),
            Change::Run(spec) => {
                let (name, instances) = (spec.name.clone(), spec.instances);
                self.apps.insert(name, Arc::new(App { spec, instances, slots: BTreeMap::new() }));
            }
            Change::Scale(name, instances) => {
                let Some(app) = self.apps.get_mut(&name).map(Arc::make_mut) else { return };
                // Instances that come back begin without a past.
                let added = app.instances..instances;
                app.slots.retain(|number, slot| slot.end.is_none() || !added.contains(number));
                app.instances = instances;
            }
            Change::Slot(name, instance, slot) => {
                let Some(app) = self.apps.get_mut(&name).map(Arc::make_mut) else { return };
                self.launches += u64::from(slot.end.is_none());
                app.slots.insert(instance, slot);
            }
            Change::ForgetApp(name) => drop(self.apps.remove(&name)),
        }
    }

    /// The weight of a role, in thousandths.
    #[must_use]
    pub fn weight(&self, role: &Role) -> u64 {
        self.weights.get(role).copied().unwrap_or(1_000)
    }
}
