//! Checks what the clients of an app rely on: the promised number of healthy instances, and the delay
//! between a task's removal from the address list and its TERM.
//!
//! The checker follows the committed log with its own copy of the registry, and takes the health of
//! tasks from the machines, not from the master.

use std::collections::{BTreeMap, BTreeSet};

use synod_consensus::{Index, StateMachine};
use synod_engine::Violation;
use synod_tasks_core::{
    Admission, App, AppName, BUILT_IN, Cluster, Registry, Replicated, Slot, Source, Standing,
    TaskKey,
};

use crate::Machine;
use crate::checker::require;

pub(crate) const PROMISE_KEPT: &str = "an app keeps its promised number of healthy instances";
pub(crate) const UNLISTED_FIRST: &str = "a task leaves the address list before it gets TERM";
const LISTED_WHEN_HEALTHY: &str = "a task enters the address list only when it is healthy";
/// The master and the checker round times to milliseconds separately.
const ROUNDING_MS: u64 = 2;
/// The documented default of `replace_after`.
const REPLACE_AFTER_MS: u64 = 30_000;

#[derive(Default)]
pub(crate) struct Availability {
    committed: Replicated,
    /// Tasks that have been healthy.
    have_passed: BTreeSet<TaskKey>,
    /// Tasks whose health check was made to fail.
    pub(crate) have_failed: BTreeSet<TaskKey>,
    /// The ready, healthy tasks of each instance as of the last commit.
    serving: BTreeMap<(AppName, u32), Vec<Slot>>,
    /// Instances that the master has taken down, and that have not been healthy since.
    down: BTreeSet<(AppName, u32)>,
    /// The earliest time at which each task that was listed may get TERM.
    protected_until_ms: BTreeMap<TaskKey, u64>,
    terminated_ms: BTreeMap<TaskKey, u64>,
    /// Tasks that may run beside another task of their instance: both sides of a replacement, and
    /// tasks that the master has given up.
    pub(crate) overlapping: BTreeSet<TaskKey>,
}

fn wanted(app: &App) -> impl Iterator<Item = &Slot> {
    (0..app.instances).flat_map(|instance| app.tasks_of(instance))
}

/// The number of instances that the master may take down.
fn allowance(app: &App, registry: &Registry) -> usize {
    let has_quota = registry.quotas.contains_key(&app.spec.role);
    (app.instances - app.promised()).max(has_quota.into()) as usize
}

impl Availability {
    pub(crate) fn registry(&self) -> &Registry {
        self.committed.registry()
    }

    pub(crate) fn task_passed(&mut self, key: &TaskKey) {
        if &*key.0 == BUILT_IN {
            self.have_passed.insert(key.clone());
        }
    }

    /// Applies a committed command, and checks the instances that it takes down. Returns whether
    /// there was one.
    pub(crate) fn commit(
        &mut self,
        command: &[u8],
        machines: &[Machine],
        now_ms: u64,
    ) -> Result<bool, Violation> {
        self.protect_ready_tasks(now_ms);
        let before = self.registry().apps.clone();
        self.committed.apply(Index::ZERO, command);
        let apps = self.registry().apps.clone();
        let exists = |(name, instance): &(AppName, u32)| {
            apps.get(name).is_some_and(|app| *instance < app.instances)
        };
        self.serving.retain(|instance, _| exists(instance));
        self.down.retain(exists);
        let running = machines.iter().flat_map(Machine::running).map(|task| &task.key).collect();
        let mut took_down = false;
        for (name, app) in &apps {
            self.note_overlaps(app, before.get(name).map(|app| &**app));
            let mut has_fallen = false;
            for instance in 0..app.instances {
                has_fallen |= self.update_instance(app, instance, &running);
            }
            let down: Vec<_> = self.down.iter().filter(|(other, _)| other == name).collect();
            // The time limit of a run stops all its tasks on purpose.
            let is_excused = !has_fallen || app.has_timed_out();
            let is_kept = is_excused || down.len() <= allowance(app, self.registry());
            require(is_kept, PROMISE_KEPT, (app.promised(), "promised; taken down:", down))?;
            took_down |= has_fallen;
        }
        Ok(took_down)
    }

    /// Returns whether the instance has just lost its last healthy task through no injected fault.
    fn update_instance(&mut self, app: &App, number: u32, running: &BTreeSet<&TaskKey>) -> bool {
        let instance = (app.spec.name.clone(), number);
        let before = self.serving.remove(&instance).unwrap_or_default();
        let is_ready = |slot: &&Slot| slot.is_ready() && running.contains(&slot.task.key);
        let passed = app.tasks_of(number).filter(|slot| self.have_passed.contains(&slot.task.key));
        // A wanted task that has passed and no longer runs has crashed, and the master cannot know.
        if passed.count() > 0 {
            self.down.remove(&instance);
            self.serving.insert(instance, app.tasks_of(number).filter(is_ready).cloned().collect());
            return false;
        }

        // A task on a silent machine is given up after a time, by the clock of the master. The
        // instance's latest change has that clock's reading.
        let latest = app.slots.get(&number);
        let changed_ms =
            latest.map(|slot| slot.end.as_ref().map_or(slot.since_ms, |end| end.at_ms));
        let replace_after_ms = app.options().replace_after_ms.unwrap_or(REPLACE_AFTER_MS);
        let is_lost = |agent: &Admission| match agent.standing {
            Standing::Admitted => false,
            Standing::Unreachable => changed_ms >= Some(agent.since_ms + replace_after_ms),
            Standing::Gone => true,
        };
        let is_injured = |slot: &Slot| {
            let agent = self.registry().agents.get(&slot.agent);
            !running.contains(&slot.task.key)
                || self.have_failed.contains(&slot.task.key)
                || agent.is_none_or(|agent| is_lost(agent))
        };
        !before.iter().all(is_injured) && self.down.insert(instance)
    }

    fn note_overlaps(&mut self, app: &App, before: Option<&App>) {
        // One command may give up a task that is not ready, and launch one of another version.
        for (instance, old) in before.iter().flat_map(|before| &before.slots) {
            let latest = app.slots.get(instance);
            if !old.is_ready() && latest.is_some_and(|latest| latest.version != old.version) {
                self.overlapping.insert(old.task.key.clone());
            }
        }
        for (instance, slot) in &app.slots {
            let previous = app.previous.get(instance);
            let is_given_up = slot.end.as_ref().is_some_and(|end| end.source == Source::Master);
            let tasks =
                previous.into_iter().chain((previous.is_some() || is_given_up).then_some(slot));
            self.overlapping.extend(tasks.map(|slot| slot.task.key.clone()));
        }
    }

    /// Any master lists the ready tasks of the committed registry.
    fn protect_ready_tasks(&mut self, now_ms: u64) {
        for app in self.committed.registry().apps.values() {
            let listed = wanted(app).filter(|slot| slot.is_ready() && app.spec.ports > 0);
            for slot in listed {
                let until_ms = now_ms + app.settings().unlist_ms;
                self.protected_until_ms.insert(slot.task.key.clone(), until_ms);
            }
        }
    }

    /// Checks the address lists of a view that a master has made at the true time `made_ms`.
    pub(crate) fn view_sent(&mut self, view: &Cluster, made_ms: u64) -> Result<(), Violation> {
        for (_, report) in view.tasks().filter(|(agent, report)| view.is_listed(agent, report)) {
            let key = &report.task.key;
            let app = view.registry.apps.get(&(*report.task.name).into());
            let Some(app) = app.filter(|app| &*key.0 == BUILT_IN && app.spec.ports > 0) else {
                continue;
            };
            require(self.have_passed.contains(key), LISTED_WHEN_HEALTHY, key)?;
            let until_ms = self.protected_until_ms.entry(key.clone()).or_default();
            *until_ms = (made_ms + app.settings().unlist_ms).max(*until_ms);
            self.check_delay(key)?;
        }
        Ok(())
    }

    /// Checks a task that gets TERM now.
    pub(crate) fn task_terminated(&mut self, key: &TaskKey, now_ms: u64) -> Result<(), Violation> {
        self.protect_ready_tasks(now_ms);
        self.terminated_ms.insert(key.clone(), now_ms);
        self.check_delay(key)
    }

    fn check_delay(&self, key: &TaskKey) -> Result<(), Violation> {
        let times = self.terminated_ms.get(key).zip(self.protected_until_ms.get(key));
        let is_late = times.is_none_or(|(term_ms, until_ms)| term_ms + ROUNDING_MS >= *until_ms);
        require(is_late, UNLISTED_FIRST, key)
    }
}
