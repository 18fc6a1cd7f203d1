//! Apps: commands of which the built-in scheduler keeps a given number of instances running.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    AgentId, AppName, Cluster, Json, Report, Resources, Role, State, Status, Task, TaskKey, Text,
};

/// The id of the framework that runs apps.
pub const BUILT_IN: &str = "synod";

/// The pause before an instance is started again doubles with each early end, up to this.
pub(crate) const MAX_PAUSE_MS: u64 = 30_000;

/// The restart policy for an instance that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Restart {
    /// Restart after any exit.
    Always,
    /// Restart unless the exit code was 0.
    OnFailure,
    /// Restart only if the task never ran.
    Never,
}

/// The specification of an app.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AppSpec {
    /// The app's name.
    pub name: AppName,
    /// A random id from the client, which identifies a repeated request.
    pub request: u64,
    /// The role whose share the app counts against.
    pub role: Role,
    /// The scalars of each instance.
    pub resources: Resources,
    /// Number of ports per instance.
    pub ports: u32,
    /// Initial number of instances.
    pub instances: u32,
    /// The restart policy.
    pub restart: Restart,
    /// Attributes that an agent must have to run the app.
    pub attributes: Vec<(Text, Text)>,
    /// The `TaskInfo` of each instance, without ids and resources.
    pub json: Json,
}

/// The latest task of one instance. It is in the log before it is launched, so no later master launches another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Slot {
    /// The task that occupies the slot.
    pub task: Arc<Task>,
    /// The agent on which the task was launched.
    pub agent: AgentId,
    /// The launch time.
    pub since_ms: u64,
    /// Number of consecutive earlier tasks that ended early.
    pub failures: u32,
    /// The final status, once the task has ended.
    pub end: Option<Arc<Status>>,
}

impl Slot {
    /// The number of consecutive early ends, including this task's `end`.
    pub(crate) fn failures_after(&self, end: &Status) -> u32 {
        let is_early = end.at_ms.saturating_sub(self.since_ms) < MAX_PAUSE_MS;
        if is_early { self.failures.saturating_add(1) } else { 0 }
    }
}

/// An app in the registry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct App {
    /// The app's specification.
    pub spec: Arc<AppSpec>,
    /// The desired number of instances.
    pub instances: u32,
    /// The latest task of each instance, by instance number.
    pub slots: BTreeMap<u32, Slot>,
}

impl App {
    /// The time from which this instance needs a new task; `None` if it needs none.
    #[must_use]
    pub fn due_ms(&self, instance: u32) -> Option<u64> {
        if instance >= self.instances {
            return None;
        }
        let Some(slot) = self.slots.get(&instance) else { return Some(0) };
        let end = slot.end.as_ref()?;
        let is_again = match self.spec.restart {
            Restart::Always => true,
            Restart::OnFailure => end.state != State::Finished,
            Restart::Never => end.state == State::Dropped,
        };
        let pause_ms = MAX_PAUSE_MS.min(125 << slot.failures_after(end).min(10));
        is_again.then(|| end.at_ms.saturating_add(pause_ms))
    }

    /// Whether no task of the app runs or will run.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.slots.values().all(|slot| slot.end.is_some())
            && (0..self.instances).all(|instance| self.due_ms(instance).is_none())
    }
}

impl Cluster {
    /// The app and the instance that a task of the built-in scheduler was launched for.
    pub(crate) fn instance_of(&self, key: &TaskKey) -> Option<(&App, u32)> {
        let mut parts = key.1.split('.');
        let app = self.registry.apps.get(&parts.next()?.into())?;
        Some((app, parts.next()?.parse().ok()?))
    }

    /// The slot of this task, unless the task has ended or was replaced.
    pub(crate) fn slot_of(&self, key: &TaskKey) -> Option<&Slot> {
        let (app, instance) = self.instance_of(key)?;
        app.slots.get(&instance).filter(|slot| slot.task.key == *key && slot.end.is_none())
    }

    pub(crate) fn report_of(&self, slot: &Slot) -> Option<&Report> {
        self.agents.get(&slot.agent)?.tasks.get(&slot.task.key)
    }

    /// Whether the slot's task runs, passes its health check if it has one, and is not being killed.
    pub(crate) fn is_serving(&self, slot: &Slot) -> bool {
        self.report_of(slot).is_some_and(|Report { status, .. }| {
            status.state == State::Running && status.healthy != Some(false)
        }) && !self.is_being_killed(slot)
    }

    fn is_being_killed(&self, slot: &Slot) -> bool {
        self.agents.get(&slot.agent).is_some_and(|agent| agent.kills.contains_key(&slot.task.key))
    }

    /// Whether an instance needs a new task because its agent is draining. A task that is never restarted must not run
    /// twice, so the drain waits for it.
    pub(crate) fn must_move(&self, app: &App, instance: u32) -> bool {
        !self.nodes.draining.is_empty()
            && app.spec.restart != Restart::Never
            && app.slots.get(&instance).is_some_and(|slot| {
                slot.end.is_none() && self.is_draining(&slot.agent) && !self.is_being_killed(slot)
            })
    }

    /// Whether an instance needs a new task now.
    pub(crate) fn needs_task(&self, app: &App, instance: u32) -> bool {
        app.due_ms(instance).is_some_and(|due| due <= self.now_ms) || self.must_move(app, instance)
    }

    /// Whether a task of an app may keep running: it has its slot, or its agent is draining and no
    /// replacement serves yet.
    pub(crate) fn is_wanted(&self, agent: &AgentId, key: &TaskKey) -> bool {
        let Some((app, instance)) = self.instance_of(key) else { return false };
        let Some(slot) = app.slots.get(&instance).filter(|_| instance < app.instances) else {
            return false;
        };
        match (slot.task.key == *key, &slot.end) {
            (true, end) => end.is_none(),
            (false, None) => self.is_draining(agent) && !self.is_serving(slot),
            (false, Some(_)) => self.is_draining(agent) && app.due_ms(instance).is_some(),
        }
    }
}
