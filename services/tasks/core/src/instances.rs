//! Questions about the tasks of an app: which are wanted, which get requests, and which instances
//! need a new one.

use alloc::vec::Vec;

use crate::app::Phase;
use crate::{
    AgentId, App, AppTaskId, BUILT_IN, Cluster, Report, Restart, Slot, Standing, State, TaskKey,
};

/// Time after which an unreachable task is replaced, if its app sets none. With the default
/// [`Policy`](crate::Policy), that is 45 s after its machine has died.
const REPLACE_AFTER_MS: u64 = 30_000;

impl Report {
    /// Whether the task runs, and passes its health check if it has one.
    pub(crate) fn is_healthy(&self) -> bool {
        self.status.state == State::Running && self.status.healthy != Some(false)
    }
}

impl Cluster {
    /// The app and the instance that a task of the built-in scheduler was launched for.
    pub(crate) fn instance_of(&self, key: &TaskKey) -> Option<(&App, u32)> {
        if &*key.0 != BUILT_IN {
            return None;
        }
        let id = AppTaskId::parse(&key.1)?;
        Some((self.registry.apps.get(&id.app.into())?, id.instance))
    }

    /// The slot of this task, unless the task has ended or was replaced.
    pub(crate) fn slot_of(&self, key: &TaskKey) -> Option<&Slot> {
        let (app, instance) = self.instance_of(key)?;
        app.slots.get(&instance).filter(|slot| slot.task.key == *key && slot.end.is_none())
    }

    /// The slot of an app's task, if the task should keep running.
    pub(crate) fn wanted_slot(&self, key: &TaskKey) -> Option<&Slot> {
        let (app, instance) = self.instance_of(key)?;
        app.tasks_of(instance).find(|slot| slot.task.key == *key)
    }

    pub(crate) fn report_of(&self, slot: &Slot) -> Option<&Report> {
        self.report_at(&slot.agent, &slot.task.key)
    }

    /// The number of an app's instances whose task runs on a connected agent.
    pub fn running_instances(&self, app: &App) -> usize {
        let is_running = |slot: &Slot| {
            self.agents.get(&slot.agent).is_some_and(|agent| agent.link.is_some())
                && self.report_of(slot).is_some_and(|report| report.status.state == State::Running)
        };
        (0..app.instances).filter(|instance| app.tasks_of(*instance).any(is_running)).count()
    }

    /// Whether the slot's task is reported healthy.
    pub(crate) fn is_serving(&self, slot: &Slot) -> bool {
        self.report_of(slot).is_some_and(Report::is_healthy)
    }

    /// Whether a connected agent reports that the slot's task is not healthy, and the task is not
    /// on record as ready. Stopping such a task costs no availability.
    pub(crate) fn is_failing(&self, slot: &Slot) -> bool {
        slot.phase != Phase::Ready
            && !self.is_serving(slot)
            && self.agents.get(&slot.agent).is_some_and(|agent| agent.link.is_some())
    }

    /// Whether a task belongs in the address list: it is healthy, and is not about to be stopped.
    pub fn is_listed(&self, agent: &AgentId, report: &Report) -> bool {
        let key = &report.task.key;
        if &*key.0 != BUILT_IN {
            return report.is_healthy() && !self.is_stopping(agent, key);
        }
        // A new master lists ready tasks before their agents have registered, so that a change of
        // master does not empty the list.
        self.wanted_slot(key).is_some_and(|slot| {
            report.is_healthy()
                || report.status.state == State::Unknown && slot.phase == Phase::Ready
        })
    }

    /// Whether a task was killed, or has left the address list and is about to be killed.
    pub fn is_stopping(&self, agent: &AgentId, key: &TaskKey) -> bool {
        self.agents.get(agent).is_some_and(|agent| agent.tasks.is_stopping(key))
    }

    /// The version of an app's task; `None` once the registry no longer has the task.
    pub fn version_of(&self, key: &TaskKey) -> Option<u32> {
        let (app, instance) = self.instance_of(key)?;
        let mut slots = app.slots.get(&instance).into_iter().chain(app.previous.get(&instance));
        slots.find(|slot| slot.task.key == *key).map(|slot| slot.version)
    }

    /// Whether a task must be replaced because its agent is draining. A task that is never
    /// restarted, or is periodic, must not run twice, so the drain waits for it.
    pub(crate) fn must_move(&self, app: &App, slot: &Slot) -> bool {
        let is_bound =
            || self.instance_of(&slot.task.key).is_some_and(|(_, n)| app.home(n).is_some());
        app.spec.restart != Restart::Never
            && self.is_draining(&slot.agent)
            && !app.is_periodic()
            && !is_bound()
    }

    /// The time at which the agent of a task became unreachable, if it still is.
    pub(crate) fn unreachable_since_ms(&self, slot: &Slot) -> Option<u64> {
        let agent = self.registry.agents.get(&slot.agent)?;
        (agent.standing == Standing::Unreachable).then_some(agent.since_ms)
    }

    /// The time at which an unreachable task is given up, unless that waits until its agent is gone.
    pub(crate) fn replacement_ms(&self, app: &App, slot: &Slot) -> Option<u64> {
        let since_ms = self.unreachable_since_ms(slot)?;
        // A rollback can bring a volume back to an app that has `replace_after`.
        if app.spec.has_volume() || app.runs_once() {
            return None;
        }
        // The task may still run, so by default it is not given up while no other agent could take it.
        let default_ms = || self.eligible_agents(&app.spec).next().map(|_| REPLACE_AFTER_MS);
        Some(since_ms + app.options().replace_after_ms.or_else(default_ms)?)
    }

    /// The instances that need a new task now: those without one, those on draining agents, and the
    /// next ones of an update.
    pub(crate) fn waiting_instances(&self, app: &App) -> Vec<u32> {
        let (mut waiting, mut outdated, mut in_flight) = (Vec::new(), Vec::new(), 0);
        for instance in 0..app.instances {
            match app.replaceable(instance) {
                // A run ends with the version that it has.
                Some(_) if app.is_periodic() => {}
                Some(slot) if self.must_move(app, slot) => waiting.push(instance),
                Some(slot) if slot.version != app.version() => match self.is_failing(slot) {
                    true => waiting.push(instance),
                    false => outdated.push(instance),
                },
                Some(slot) => in_flight += usize::from(slot.phase != Phase::Ready),
                None => {
                    in_flight += usize::from(!app.is_updated(instance));
                    let is_due = app.due_ms(instance).is_some_and(|due| due <= self.now_ms);
                    waiting.extend(is_due.then_some(instance));
                }
            }
        }
        outdated.truncate((app.settings().parallel as usize).saturating_sub(in_flight));
        waiting.append(&mut outdated);
        waiting.retain(|instance| !app.is_held_back(*instance));
        waiting
    }
}
