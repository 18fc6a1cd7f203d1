//! The tasks of one agent, and the stops that are under way there.
//!
//! # Invariants
//!
//! 1. A task has a time in `healthy_since_ms` exactly while it belongs to an app and its latest
//!    report is healthy.
//! 2. Only known tasks are stopping. A task that is removed leaves no stop or kill behind.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::{BUILT_IN, Report, TaskKey};

/// The latest report of each task of an agent, until the task's end is acknowledged.
#[derive(Clone, Debug, Default)]
pub struct AgentTasks {
    reports: BTreeMap<TaskKey, Report>,
    /// Pending kills with their grace periods. They are sent again when the agent reconnects.
    kills: BTreeMap<TaskKey, Option<u64>>,
    /// Tasks of apps that have left the address list, and are killed or will be soon.
    stopping: BTreeSet<TaskKey>,
    /// The time since which each healthy task of an app has been reported healthy.
    healthy_since_ms: BTreeMap<TaskKey, u64>,
}

read_as_map!(AgentTasks, reports: BTreeMap<TaskKey, Report>);

fn is_healthy_instance(report: &Report) -> bool {
    &*report.task.key.0 == BUILT_IN && report.is_healthy()
}

impl AgentTasks {
    /// Stores the report of a task and returns the previous one.
    pub(crate) fn store(&mut self, report: Report, now_ms: u64) -> Option<Report> {
        let key = report.task.key.clone();
        if is_healthy_instance(&report) {
            self.healthy_since_ms.entry(key.clone()).or_insert(now_ms);
        } else {
            self.healthy_since_ms.remove(&key);
        }
        self.reports.insert(key, report)
    }

    pub(crate) fn remove(&mut self, key: &TaskKey) -> Option<Report> {
        self.kills.remove(key);
        self.stopping.remove(key);
        self.healthy_since_ms.remove(key);
        self.reports.remove(key)
    }

    /// Drops the pending update of a task.
    pub(crate) fn acknowledge(&mut self, key: &TaskKey) {
        self.reports.get_mut(key).expect("the caller knows the task").pending = None;
    }

    pub(crate) fn healthy_since_ms(&self, key: &TaskKey) -> Option<u64> {
        self.healthy_since_ms.get(key).copied()
    }

    /// The task may be unknown, if the agent has not reported its tasks yet.
    pub(crate) fn add_kill(&mut self, key: &TaskKey, grace_ms: Option<u64>) {
        self.kills.insert(key.clone(), grace_ms);
    }

    pub(crate) fn drop_kills_of_unknown_tasks(&mut self) {
        self.kills.retain(|key, _| self.reports.contains_key(key));
    }

    pub(crate) fn kills(&self) -> &BTreeMap<TaskKey, Option<u64>> {
        &self.kills
    }

    /// Notes that a task has left the address list.
    pub(crate) fn unlist(&mut self, key: &TaskKey) {
        assert!(self.reports.contains_key(key), "only a known task is stopped");
        self.stopping.insert(key.clone());
    }

    pub(crate) fn unlisted(&self) -> impl Iterator<Item = &Report> {
        self.stopping.iter().map(|key| &self.reports[key])
    }

    /// Whether a task was killed, or has left the address list and is about to be killed.
    pub(crate) fn is_stopping(&self, key: &TaskKey) -> bool {
        self.stopping.contains(key) || self.kills.contains_key(key)
    }

    pub(super) fn assert_invariants(&self) {
        let healthy = self.reports.iter().filter(|(_, report)| is_healthy_instance(report));
        let is_timed = healthy.map(|(key, _)| key).eq(self.healthy_since_ms.keys());
        assert!(is_timed, "exactly the healthy tasks of apps have a time");
        let is_known = self.stopping.iter().all(|key| self.reports.contains_key(key));
        assert!(is_known, "only known tasks are stopping");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::State;
    use crate::samples::report;

    #[test]
    fn healthy_time_restarts_after_a_gap_and_a_removed_task_leaves_nothing() {
        let running = report(BUILT_IN, "web.0.1", State::Running);
        let key = running.task.key.clone();
        let mut tasks = AgentTasks::default();
        tasks.store(running.clone(), 10);
        tasks.store(running.clone(), 20);
        assert_eq!(tasks.healthy_since_ms(&key), Some(10));
        tasks.store(report(BUILT_IN, "web.0.1", State::Unreachable), 30);
        tasks.store(running, 40);
        assert_eq!(tasks.healthy_since_ms(&key), Some(40));

        tasks.unlist(&key);
        tasks.add_kill(&key, None);
        tasks.remove(&key);
        assert!(!tasks.is_stopping(&key));
        tasks.assert_invariants();
    }
}
