//! The replicated state: everything that a new master could not learn from agents or schedulers.
//!
//! The master decides and validates. A `Change` is only applied, without checks.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{AgentId, App, AppName, AppSpec, FrameworkId, Json, Resources, Role, Slot, Task, Text};

/// Number of removed frameworks that are remembered, and refused if they subscribe again.
const MAX_REMOVED: usize = 1_000;

/// A framework's description of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FrameworkInfo {
    /// The display name.
    pub name: Text,
    /// The roles for which the framework gets offers.
    pub roles: Vec<Role>,
    /// Time for which the tasks outlive the last scheduler.
    pub failover_ms: u64,
    /// Whether the framework supports the states that are more specific than `TASK_LOST`.
    pub is_partition_aware: bool,
    /// Whether the framework wants reservations in the form of Mesos 1.4 and later.
    pub refines_reservations: bool,
    /// The original `FrameworkInfo`.
    pub json: Json,
}

/// An agent's description of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AgentInfo {
    /// The host at which the agent's tasks are reached.
    pub hostname: Text,
    /// The agent's resources, without reservations.
    pub resources: Resources,
    /// Labels of the agent, such as its rack.
    pub attributes: BTreeMap<Text, Text>,
    /// A readable list of the limits that the agent enforces.
    pub isolation: Text,
}

/// The status of an agent in the registry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Standing {
    /// The agent is connected, or has not timed out yet.
    Admitted,
    /// The agent has timed out. Its tasks may still run.
    Unreachable,
    /// The agent was removed permanently.
    Gone,
}

/// An agent in the registry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Admission {
    /// The agent's latest description.
    pub info: Arc<AgentInfo>,
    /// The agent's status.
    pub standing: Standing,
    /// The time since which the agent has had this status.
    pub since_ms: u64,
    /// The reserved part of the agent's resources.
    pub reserved: Resources,
    /// The tasks that the agent ran when it timed out, because it cannot report them to a new
    /// master. Empty while it is admitted.
    pub tasks: Vec<Arc<Task>>,
}

/// The replicated state.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Registry {
    /// A random cluster id from the first master, by which agents detect a different cluster.
    pub cluster: Option<u64>,
    /// All frameworks.
    pub frameworks: BTreeMap<FrameworkId, Arc<FrameworkInfo>>,
    /// The removal time of each framework that has no scheduler.
    pub deadlines_ms: BTreeMap<FrameworkId, u64>,
    /// The most recently removed frameworks.
    pub removed: VecDeque<FrameworkId>,
    /// All agents, with the latest that are gone.
    pub agents: BTreeMap<AgentId, Arc<Admission>>,
    /// Role weights in thousandths. An unlisted role has weight 1.
    pub weights: BTreeMap<Role, u64>,
    /// The most that a role may hold of each scalar, in thousandths.
    pub quotas: BTreeMap<Role, Vec<(Text, u64)>>,
    /// All apps.
    pub apps: BTreeMap<AppName, Arc<App>>,
    /// Number of tasks launched for apps, used to number the next one.
    pub launches: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    Found(u64),
    /// The framework has a scheduler.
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
                // Instances that are added again start without history.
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
