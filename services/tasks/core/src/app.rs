//! Apps: commands of which the built-in scheduler keeps so many instances running.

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

/// When an instance that has ended is started again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Restart {
    /// However it ended.
    Always,
    /// Unless it finished with exit code 0.
    OnFailure,
    /// Only if it never ran.
    Never,
}

/// An app as somebody asks for it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AppSpec {
    /// Its name.
    pub name: AppName,
    /// Drawn by who asks, so that a repeated request is recognised.
    pub request: u64,
    /// Whose share it counts for.
    pub role: Role,
    /// The scalars of each instance.
    pub resources: Resources,
    /// How many ports each gets.
    pub ports: u32,
    /// How many there are at first.
    pub instances: u32,
    /// When one is started again.
    pub restart: Restart,
    /// Attributes that its agents must have.
    pub attributes: Vec<(Text, Text)>,
    /// The `TaskInfo` of each, without ids and resources.
    pub json: Json,
}

/// The latest task of one instance. It is in the log before it is launched, so no later master launches another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Slot {
    /// The task.
    pub task: Arc<Task>,
    /// Where it was launched.
    pub agent: AgentId,
    /// When.
    pub since_ms: u64,
    /// How many tasks before it ended early, in a row.
    pub failures: u32,
    /// How it ended.
    pub end: Option<Arc<Status>>,
}

impl Slot {
    /// The same count with this task, which has ended.
    pub(crate) fn failures_after(&self, end: &Status) -> u32 {
        let is_early = end.at_ms.saturating_sub(self.since_ms) < MAX_PAUSE_MS;
        if is_early { self.failures.saturating_add(1) } else { 0 }
    }
}

/// An app in the registry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct App {
    /// What was asked for.
    pub spec: Arc<AppSpec>,
    /// How many instances it is to have.
    pub instances: u32,
    /// By the number of the instance.
    pub slots: BTreeMap<u32, Slot>,
}

impl App {
    /// From when on this instance needs a new task; `None` if it needs none.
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

    /// Whether nothing of it runs, or will.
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

    /// Whether a task of an app may go on: it has its slot, or its agent is draining and no replacement serves yet.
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
