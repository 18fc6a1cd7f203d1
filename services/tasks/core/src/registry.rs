//! The replicated state: everything that a new master could not learn from agents or schedulers.
//!
//! The master decides and validates. A `Change` is only applied, without checks.
//!
//! The encoding of `Registry` is that of the first release. Fields that came with feature level 2
//! are skipped in it. They follow it in a snapshot, as an `Extension`. Those of levels 5, 6 and 8
//! come last, in this order.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::SmallMap;

use crate::app::Phase;
use crate::deployment::Deployment;
use crate::maintenance::MaintenanceChange;
use crate::options::{Extras, Limits};
use crate::versions::{Kept, MAX_KEPT_VERSIONS};
use crate::volumes::Home;
use crate::{
    AgentId, App, AppName, AppOptions, AppSpec, FrameworkId, Json, Maintenance, Resources, Role,
    Runs, Slot, Task, Text,
};

/// Number of removed frameworks that are remembered, and refused if they subscribe again.
const MAX_REMOVED: usize = 1_000;
/// Number of deleted apps whose volumes are remembered.
const MAX_LEFT_VOLUMES: usize = 1_000;

/// A framework's description of itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FrameworkInfo {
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
    pub info: Arc<AgentInfo>,
    pub standing: Standing,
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
    pub frameworks: SmallMap<FrameworkId, Arc<FrameworkInfo>>,
    /// The removal time of each framework that has no scheduler.
    pub deadlines_ms: SmallMap<FrameworkId, u64>,
    /// The most recently removed frameworks.
    pub removed: VecDeque<FrameworkId>,
    /// All agents, with the latest that are gone.
    pub agents: BTreeMap<AgentId, Arc<Admission>>,
    /// Role weights in thousandths. An unlisted role has weight 1.
    pub weights: SmallMap<Role, u64>,
    /// The most that a role may hold of each scalar, in thousandths.
    pub quotas: SmallMap<Role, Vec<(Text, u64)>>,
    pub apps: SmallMap<AppName, Arc<App>>,
    /// Number of tasks launched for apps, used to number the next one.
    pub launches: u64,
    /// Whether `Change::Extend` was applied.
    #[serde(skip)]
    pub(crate) is_extended: bool,
    /// Whether `Change::AllowExtras` was applied.
    #[serde(skip)]
    pub(crate) has_extras: bool,
    /// The volumes of deleted apps, to which a new app of the same name returns.
    #[serde(skip)]
    pub(crate) left_volumes: SmallMap<AppName, Arc<Extras>>,
    /// Deactivated and draining agents, and the maintenance schedule.
    #[serde(skip)]
    pub maintenance: Arc<Maintenance>,
    /// The session in which each agent was last sent a task of an app. A delayed registration from
    /// before it lacks that task, so no master may believe it.
    #[serde(skip)]
    pub(crate) sessions: BTreeMap<AgentId, (u64, u64)>,
}

/// The part of a snapshot that came with feature level 2.
#[derive(Serialize, Deserialize)]
pub(crate) struct Extension {
    apps: Vec<Change>,
    maintenance: Arc<Maintenance>,
    sessions: BTreeMap<AgentId, (u64, u64)>,
}

/// The tasks of one instance, each with the fields that the encoding of a [`Slot`] skips.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Instance {
    latest: (Slot, u32, Phase),
    previous: Option<(Slot, u32, Phase)>,
}

impl Instance {
    pub(crate) fn new(latest: &Slot, previous: Option<&Slot>) -> Self {
        let pack = |slot: &Slot| (slot.clone(), slot.version, slot.phase);
        Self { latest: pack(latest), previous: previous.map(pack) }
    }

    fn into_slots(self) -> (Slot, Option<Slot>) {
        let unpack = |(slot, version, phase)| Slot { version, phase, ..slot };
        (unpack(self.latest), self.previous.map(unpack))
    }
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
    /// Only in logs from before `Extend`. `Instance` replaces it.
    Slot(AppName, u32, Slot),
    ForgetApp(AppName),
    /// Precedes the first of the changes below.
    Extend,
    /// Sets the version that an existing app should run.
    Define(Arc<AppSpec>, Arc<Deployment>),
    Instance(AppName, u32, Box<Instance>),
    Maintenance(MaintenanceChange),
    Session(AgentId, (u64, u64)),
    /// Precedes the first of the changes below. Updates enter the history from here on.
    AllowExtras,
    /// Sets the options at this time, from which a new schedule counts.
    Options(AppName, AppOptions, u64),
    Runs(AppName, Runs),
    /// Also forgets the tasks of the last run, which makes each instance due.
    StartRun(AppName, Runs),
    Home(AppName, u32, Option<Home>),
    Limits(AppName, Limits),
    /// Needs feature level 8.
    Kept(AppName, Kept),
}

/// The part of a snapshot that came with feature level 5.
pub(crate) type AllExtras = Vec<(AppName, Arc<Extras>)>;
/// The part of a snapshot that came with feature level 6.
pub(crate) type AllLimits = Vec<(AppName, Limits)>;
/// The part of a snapshot that came with feature level 8.
pub(crate) type AllKept = Vec<(AppName, Kept)>;

impl Registry {
    /// An estimate of the memory. Descriptions count twice, because a snapshot is built in memory.
    pub(crate) fn memory_bytes(&self) -> usize {
        const ROW_BYTES: usize = 1 << 10;
        let specs = self.apps.values().flat_map(|app| app.specs(MAX_KEPT_VERSIONS));
        let descriptions =
            specs.map(|spec| &spec.json).chain(self.frameworks.values().map(|info| &info.json));
        let described_bytes: usize = descriptions.map(|json| ROW_BYTES + 2 * json.len()).sum();
        let slots: usize = self.apps.values().map(|app| app.slots.len()).sum();
        described_bytes + ROW_BYTES * (slots + self.agents.len())
    }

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
            Change::ForgetAgent(id) => {
                self.agents.remove(&id);
                self.sessions.remove(&id);
            }
            Change::Weight(role, 1_000) => drop(self.weights.remove(&role)),
            Change::Weight(role, weight) => drop(self.weights.insert(role, weight)),
            Change::Quota(role, limits) if limits.is_empty() => drop(self.quotas.remove(&role)),
            Change::Quota(role, limits) => drop(self.quotas.insert(role, limits)),
            Change::Run(spec) => self.create_app(spec),
            Change::Scale(name, instances) => {
                let Some(app) = self.apps.get_mut(&name).map(Arc::make_mut) else { return };
                // Instances that are added again start without history.
                let added = app.instances..instances;
                app.slots.retain(|number, slot| slot.end.is_none() || !added.contains(number));
                app.instances = instances;
                Arc::make_mut(&mut app.extras).kept.former_instances = None;
            }
            Change::Slot(name, instance, slot) => {
                let Some(app) = self.apps.get_mut(&name).map(Arc::make_mut) else { return };
                self.launches += u64::from(slot.end.is_none());
                app.slots.insert(instance, slot);
            }
            Change::ForgetApp(name) => self.forget_app(name),
            Change::Session(id, session) => drop(self.sessions.insert(id, session)),
            Change::Extend => self.is_extended = true,
            Change::Define(spec, deployment) => {
                let Some(app) = self.apps.get_mut(&spec.name).map(Arc::make_mut) else { return };
                if self.has_extras {
                    Arc::make_mut(&mut app.extras).note(&deployment);
                }
                (app.spec, app.deployment) = (spec, Some(deployment));
            }
            Change::Instance(name, number, instance) => {
                let Some(app) = self.apps.get_mut(&name).map(Arc::make_mut) else { return };
                let (latest, previous) = instance.into_slots();
                let is_new = app.slots.get(&number).is_none_or(|old| old.task != latest.task);
                self.launches += u64::from(is_new && latest.end.is_none());
                app.slots.insert(number, latest);
                match previous {
                    Some(previous) => app.previous.insert(number, previous),
                    None => app.previous.remove(&number),
                };
            }
            Change::Maintenance(change) => Arc::make_mut(&mut self.maintenance).apply(change),
            Change::AllowExtras => self.has_extras = true,
            Change::Options(name, options, at_ms) => self.set_options(&name, options, at_ms),
            Change::Limits(name, limits) => {
                self.change_extras(&name, |extras| extras.set_limits(limits));
            }
            Change::Kept(name, kept) => self.change_extras(&name, |extras| extras.kept = kept),
            Change::Runs(name, runs) => self.change_extras(&name, |extras| extras.runs = runs),
            Change::StartRun(name, runs) => {
                self.change_extras(&name, |extras| extras.runs = runs);
                self.apps.entry(name).and_modify(|app| Arc::make_mut(app).slots.clear());
            }
            Change::Home(name, instance, home) => self.change_extras(&name, |extras| {
                extras.homes.remove(&instance);
                extras.homes.extend(home.map(|home| (instance, home)));
            }),
        }
    }

    fn create_app(&mut self, spec: Arc<AppSpec>) {
        let (name, instances) = (spec.name.clone(), spec.instances);
        let before = self.apps.get(&name).map(|app| app.extras.clone());
        let before = before.or(self.left_volumes.remove(&name)).unwrap_or_default();
        let Extras { homes, history, kept, .. } = Arc::unwrap_or_clone(before);
        let kept = Kept { former_instances: None, ..kept };
        let extras = Arc::new(Extras { homes, history, kept, ..Extras::default() });
        self.apps.insert(name, Arc::new(App { extras, ..App::new(spec, instances) }));
    }

    fn forget_app(&mut self, name: AppName) {
        let Some(app) = self.apps.remove(&name) else { return };
        if !app.extras.homes.is_empty() {
            if self.left_volumes.len() >= MAX_LEFT_VOLUMES {
                self.left_volumes.pop_first();
            }
            let homes = app.extras.homes.clone();
            self.left_volumes.insert(name, Arc::new(Extras { homes, ..Extras::default() }));
        }
    }

    fn set_options(&mut self, name: &AppName, options: AppOptions, at_ms: u64) {
        self.change_extras(name, |extras| {
            if extras.options.schedule != options.schedule {
                extras.runs.handled_ms = extras.runs.handled_ms.max(at_ms);
            }
            // The encoding of the change skips the limits, so the master's copy must too.
            let limits = extras.limits();
            extras.options = options;
            extras.set_limits(limits);
        });
    }

    fn change_extras(&mut self, name: &AppName, change: impl FnOnce(&mut Extras)) {
        if let Some(app) = self.apps.get_mut(name) {
            change(Arc::make_mut(&mut Arc::make_mut(app).extras));
        }
    }

    /// `None` until `has_extras` is set. A snapshot stores that flag as the presence of this part.
    pub(crate) fn extras(&self) -> Option<AllExtras> {
        let all = self.apps.iter().map(|(name, app)| (name.clone(), app.extras.clone()));
        self.has_extras.then(|| all.chain(self.left_volumes.clone()).collect())
    }

    pub(crate) fn restore_extras(&mut self, all: AllExtras) {
        self.has_extras = true;
        for (name, saved) in all {
            match self.apps.get_mut(&name) {
                Some(app) => Arc::make_mut(app).extras = saved,
                None => drop(self.left_volumes.insert(name, saved)),
            }
        }
    }

    /// Extracts a field from each app's extras, and leaves out default values.
    pub(crate) fn parts<T: Default + PartialEq>(
        &self,
        part: fn(&Extras) -> T,
    ) -> Vec<(AppName, T)> {
        let all = self.apps.iter().map(|(name, app)| (name.clone(), part(&app.extras)));
        all.filter(|(_, part)| *part != T::default()).collect()
    }

    /// The changes that restore the skipped fields of all apps.
    fn app_changes(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        for (name, app) in &self.apps {
            let deployment = app.deployment.clone();
            changes
                .extend(deployment.map(|deployment| Change::Define(app.spec.clone(), deployment)));
            changes.extend(app.slots.iter().map(|(number, slot)| {
                let instance = Instance::new(slot, app.previous.get(number));
                Change::Instance(name.clone(), *number, instance.into())
            }));
        }
        changes
    }

    /// The skipped fields. `None` until `is_extended` is set, as with [`extras`](Self::extras).
    pub(crate) fn extension(&self) -> Option<Extension> {
        let (maintenance, sessions) = (self.maintenance.clone(), self.sessions.clone());
        self.is_extended.then(|| Extension { apps: self.app_changes(), maintenance, sessions })
    }

    pub(crate) fn restore_extension(&mut self, extension: Extension) {
        (self.is_extended, self.maintenance) = (true, extension.maintenance);
        self.sessions = extension.sessions;
        extension.apps.into_iter().for_each(|change| self.apply(change));
    }

    /// The weight of a role, in thousandths.
    pub fn weight(&self, role: &Role) -> u64 {
        self.weights.get(role).copied().unwrap_or(1_000)
    }
}
