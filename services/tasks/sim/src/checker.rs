//! Checks the invariants of [`synod_tasks_core`] against the tasks that ran and the messages that were
//! sent.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use synod_engine::{SmallMap, Violation};
use synod_tasks_core::master::Output;
use synod_tasks_core::{
    AgentId, BUILT_IN, Event, FrameworkId, Link, Registry, Source, Standing, State, Status, Task,
    TaskId, TaskKey,
};

use crate::Machine;
use crate::availability::Availability;
use crate::unattended::Unattended;

pub(crate) const RESOURCES_USED_ONCE: &str = "no resource is allocated twice";
const LAUNCHED_ONCE: &str = "a task is launched at most once";
const DROPPED_NEVER_RAN: &str = "a task that is reported dropped never runs";
const UPDATES_IN_ORDER: &str = "updates arrive in order";

#[derive(Default)]
pub(crate) struct Checker {
    /// The agent of each task that an executor has received.
    pub(crate) launched: BTreeMap<TaskKey, AgentId>,
    dropped: BTreeSet<TaskKey>,
    /// Updates that agents acknowledged to executors.
    accepted: BTreeMap<TaskKey, Vec<u128>>,
    /// Updates that masters sent, without repeats.
    sent: BTreeMap<TaskId, Vec<u128>>,
    /// Updates that schedulers received.
    received: BTreeSet<u128>,
    /// The framework and stream of each unanswered call.
    pub(crate) calls: BTreeMap<Link, (FrameworkId, Link)>,
    /// The latest stream of each framework.
    streams: SmallMap<FrameworkId, Link>,
    gone: BTreeSet<AgentId>,
    pub(crate) availability: Availability,
    pub(crate) unattended: Unattended,
}

pub(crate) fn require(
    holds: bool,
    invariant: &'static str,
    subject: impl Debug,
) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation { invariant, detail: format!("{subject:?}") }) }
}

impl Checker {
    /// Checks an output of a master whose committed state is `registry`. Passes coverage points to
    /// `reached`.
    pub(crate) fn master_sent(
        &mut self,
        link: Link,
        output: &Output,
        registry: &Registry,
        clock_ahead_ms: u64,
        mut reached: impl FnMut(&'static str),
    ) -> Result<(), Violation> {
        let gone = registry.agents.iter().filter(|(_, agent)| agent.standing == Standing::Gone);
        self.gone.extend(gone.map(|(id, _)| id.clone()));
        match output {
            Output::View(cluster) => {
                let overbooked = |detail| Violation { invariant: RESOURCES_USED_ONCE, detail };
                cluster.check().map_err(overbooked)?;
                crate::clock::check_schedules(cluster)?;
                self.availability.view_sent(cluster, cluster.now_ms - clock_ahead_ms)
            }
            Output::Event(Event::Subscribed(id)) => {
                self.streams.insert(id.clone(), link);
                let is_known =
                    registry.frameworks.contains_key(id) || registry.removed.contains(id);
                require(is_known, "a subscribed framework is in the registry", id)
            }
            Output::Reply(result) => {
                let Some((id, stream)) = self.calls.remove(&link) else { return Ok(()) };
                if self.streams.get(&id) == Some(&stream) {
                    return Ok(());
                }
                reached("a replaced scheduler was refused");
                require(result.is_err(), "a replaced scheduler changes nothing", id)
            }
            Output::Event(Event::Update { task, status, .. }) => {
                let Some(uuid) = status.uuid else { return Ok(()) };
                let sent = self.sent.entry(task.clone()).or_default();
                if sent.last() == Some(&uuid) {
                    reached("an update was repeated");
                    return Ok(());
                }
                require(!sent.contains(&uuid), UPDATES_IN_ORDER, task)?;
                sent.push(uuid);
                Ok(())
            }
            Output::Agent(_) | Output::Event(_) | Output::News(_) | Output::Close => Ok(()),
        }
    }

    /// Checks a task that an executor on `machines[machine]` has just started.
    pub(crate) fn task_started(
        &mut self,
        key: &TaskKey,
        agent: &AgentId,
        machine: usize,
        machines: &[Machine],
    ) -> Result<(), Violation> {
        let is_first = self.launched.insert(key.clone(), agent.clone()).is_none();
        require(is_first, LAUNCHED_ONCE, key)?;
        require(!self.dropped.contains(key), DROPPED_NEVER_RAN, key)?;
        require(!machines[machine].is_overbooked(), RESOURCES_USED_ONCE, agent)?;
        if &*key.0 != BUILT_IN {
            return Ok(());
        }
        let instance = |key: &TaskKey| key.1.rsplit_once('.').map(|(name, _)| name.to_owned());
        let copies = machines
            .iter()
            .flat_map(Machine::running)
            .filter(|task| instance(&task.key) == instance(key))
            .filter(|task| !self.availability.overlapping.contains(&task.key))
            .filter(|task| !self.gone.contains(&self.launched[&task.key]));
        require(copies.count() <= 1, "an instance has at most one task", key)
    }

    /// Whether an app's task that an executor receives now was launched before.
    pub(crate) fn is_restart(&self, key: &TaskKey) -> bool {
        &*key.0 == BUILT_IN && self.launched.contains_key(key)
    }

    /// Checks that an agent may launch a task again, and lets it count as a first launch.
    pub(crate) fn task_restarts(&mut self, task: &Task, is_running: bool) -> Result<(), Violation> {
        let key = &task.key;
        require(!is_running, LAUNCHED_ONCE, key)?;
        let app = self.availability.registry().apps.get(&(*task.name).into());
        let slot = app.and_then(|app| app.slots.values().find(|slot| slot.task.key == *key));
        let end = slot.and_then(|slot| slot.end.as_ref());
        let is_hidden = end.is_none_or(|end| end.source == Source::Master);
        require(is_hidden, "a task whose end was reported is not restarted", key)?;

        self.launched.remove(key);
        self.availability.have_failed.insert(key.clone());
        Ok(())
    }

    /// Records an update that an agent has acknowledged to its executor.
    pub(crate) fn agent_accepted(&mut self, key: TaskKey, uuid: u128) {
        let accepted = self.accepted.entry(key).or_default();
        accepted.extend((!accepted.contains(&uuid)).then_some(uuid));
    }

    pub(crate) fn scheduler_received(
        &mut self,
        key: TaskKey,
        status: &Status,
    ) -> Result<(), Violation> {
        self.received.extend(status.uuid);
        if matches!(status.state, State::Dropped | State::Error) {
            require(!self.launched.contains_key(&key), DROPPED_NEVER_RAN, &key)?;
            self.dropped.insert(key);
        }
        Ok(())
    }

    /// Checks that all accepted updates have arrived. Call this after a long period without faults.
    pub(crate) fn check_updates(&self) -> Result<(), Violation> {
        for (key, accepted) in &self.accepted {
            if &*key.0 == BUILT_IN || self.gone.contains(&self.launched[key]) {
                continue;
            }
            let have_arrived = accepted.iter().all(|uuid| self.received.contains(uuid));
            require(have_arrived, "every update arrives", key)?;
            let sent = self.sent[&key.1].iter().filter(|uuid| accepted.contains(uuid));
            require(sent.eq(accepted), UPDATES_IN_ORDER, key)?;
        }
        Ok(())
    }
}
