//! Checks the invariants of `lib.rs` against the tasks that ran and the messages that were sent.

use std::collections::{BTreeMap, BTreeSet};

use synod_tasks::master::Output;
use synod_tasks::{
    AgentId, BUILT_IN, Event, FrameworkId, Link, Registry, Standing, State, Status, Task, TaskId,
    TaskKey,
};

use crate::machine::Machine;

#[derive(Default)]
pub(crate) struct Judge {
    /// Each task that an executor was handed, and where.
    pub(crate) ran: BTreeMap<TaskKey, AgentId>,
    never_ran: BTreeSet<TaskKey>,
    /// Updates that agents acknowledged to executors.
    accepted: BTreeMap<TaskKey, Vec<u128>>,
    /// Updates as masters sent them, without repeats.
    sent: BTreeMap<TaskId, Vec<u128>>,
    heard: BTreeSet<u128>,
    /// For each call, whose it is and which stream it names.
    pub(crate) calls: BTreeMap<Link, (FrameworkId, Link)>,
    streams: BTreeMap<FrameworkId, Link>,
    gone: BTreeSet<AgentId>,
    /// Machines that have been draining. A task there may overlap with its replacement.
    pub(crate) drained: BTreeSet<usize>,
    /// Coverage counters: occurrences of each situation that a run should reach.
    pub(crate) reached: BTreeMap<String, u64>,
}

impl Judge {
    fn reach(&mut self, what: &str) {
        *self.reached.entry(what.into()).or_default() += 1;
    }

    pub(crate) fn said(&mut self, link: Link, output: &Output, registry: &Registry) {
        self.gone.extend(
            registry
                .agents
                .iter()
                .filter(|(_, it)| it.standing == Standing::Gone)
                .map(|(id, _)| id.clone()),
        );
        match output {
            Output::View(cluster) => cluster.check().unwrap_or_else(|why| panic!("{why}")),
            Output::Event(Event::Subscribed(id)) => {
                let is_known =
                    registry.frameworks.contains_key(id) || registry.removed.contains(id);
                assert!(is_known, "a framework is told what the log does not have: {id}");
                self.streams.insert(id.clone(), link);
            }
            Output::Reply(result) => {
                let Some((id, stream)) = self.calls.remove(&link) else { return };
                if self.streams.get(&id) != Some(&stream) {
                    assert!(result.is_err(), "a replaced scheduler is obeyed: one of {id}");
                    self.reach("fenced");
                }
            }
            Output::Event(Event::Update { task, status, .. }) => {
                let (Some(uuid), sent) = (status.uuid, self.sent.entry(task.clone()).or_default())
                else {
                    return;
                };
                if sent.last() == Some(&uuid) {
                    return self.reach("repeated");
                }
                assert!(!sent.contains(&uuid), "an update comes again after a later one: {task}");
                sent.push(uuid);
            }
            _ => {}
        }
    }

    pub(crate) fn ran(&mut self, Task { key, .. }: &Task, agent: &AgentId, machines: &[Machine]) {
        assert!(
            self.ran.insert(key.clone(), agent.clone()).is_none(),
            "a task is doubled: {key:?}"
        );
        assert!(!self.never_ran.contains(key), "a task runs that was reported dropped: {key:?}");
        if &*key.0 == BUILT_IN {
            let instance = |key: &TaskKey| key.1.rsplit_once('.').map(|(it, _)| it.to_owned());
            let twins = machines
                .iter()
                .enumerate()
                .filter(|(number, _)| !self.drained.contains(number))
                .flat_map(|(_, machine)| machine.running())
                .filter(|it| instance(&it.key) == instance(key));
            let twins = twins.filter(|it| !self.gone.contains(&self.ran[&it.key]));
            assert!(twins.count() <= 1, "an instance is doubled: {key:?}");
        }
    }

    pub(crate) fn accepted(&mut self, key: TaskKey, uuid: u128) {
        let accepted = self.accepted.entry(key).or_default();
        accepted.extend((!accepted.contains(&uuid)).then_some(uuid));
    }

    pub(crate) fn heard(&mut self, key: TaskKey, status: &Status) {
        self.heard.extend(status.uuid);
        self.reach(&format!("{:?}", status.state));
        if matches!(status.state, State::Dropped | State::Error) {
            assert!(!self.ran.contains_key(&key), "a task runs that was reported dropped: {key:?}");
            self.never_ran.insert(key);
        }
    }

    /// Runs the final checks, after a long period without faults.
    pub(crate) fn close(&self) {
        let owed = self
            .accepted
            .iter()
            .filter(|(key, _)| &*key.0 != BUILT_IN && !self.gone.contains(&self.ran[*key]));
        for (key, accepted) in owed {
            assert!(
                accepted.iter().all(|it| self.heard.contains(it)),
                "an update is lost: {key:?}"
            );
            let sent: Vec<_> =
                self.sent[&key.1].iter().copied().filter(|it| accepted.contains(it)).collect();
            assert_eq!(&sent, accepted, "updates are out of order: {key:?}");
        }
    }
}
