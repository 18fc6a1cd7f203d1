//! The agent's part of [`routes`](crate::routes): it knows which app holds each port, and keeps a
//! freed port from other apps. The master avoids resting ports, but only this check is relied on.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;

use super::journal::{Change, TaskState};
use super::{Agent, Cause, PING_MS};
use crate::routes::{Holders, REST_MS};
use crate::{AppName, BUILT_IN, ContainerId, Launch, Rules, State, TaskKey, ToMaster};

/// The address of the master's message from which on freed ports rest. No container has this id.
pub(crate) const START_RESTING: ContainerId = ContainerId(0);

/// The text of that message if an earlier agent had some of the same ports, perhaps a moment ago.
pub(crate) const AFTER_ANOTHER: &str = "after another agent";

/// The resting ports, each with the app that had it. That app may get it again at once.
pub(super) type Resting = BTreeMap<u32, AppName>;

impl TaskState {
    /// The ports that rest because the task has ended.
    pub(super) fn freed_ports(&self) -> impl Iterator<Item = (u32, AppName)> {
        let has_run = !self.is_live() && self.status.state != State::Dropped;
        let app = self.task.app().filter(|_| has_run).into_iter();
        app.flat_map(|app| self.task.resources.ports().map(move |port| (port, app.clone())))
    }
}

impl Agent {
    /// The state from which claims are confirmed. The driver takes a new one before the next tick.
    pub fn holders(&self) -> Holders {
        let serving = self.state.tasks.values().filter(|entry| entry.report().is_healthy());
        let apps = serving
            .filter_map(|entry| Some((entry.task.resources.ports().next()?, entry.task.app()?)));
        Holders {
            cluster: self.state.cluster,
            apps: apps.collect(),
            confirms_all: !self.rules.addresses_are_confirmed(),
        }
    }

    pub(super) fn start_resting(&mut self, text: &str) {
        if self.state.resting.is_some() {
            return;
        }
        // The rests of the earlier agent were lost with its directory, so all ports rest, for no app.
        let ports = self.info.resources.ports().filter(|_| text == AFTER_ANOTHER).collect();
        self.record(Change::StartResting(ports));
        self.report_all_rests();
    }

    /// Begins the rest of a task's ports if it has just ended, also if they were resting already.
    pub(super) fn rest_ports_of(&mut self, key: &TaskKey) {
        let ports: Vec<_> = self.state.tasks[key].freed_ports().map(|(port, _)| port).collect();
        for port in &ports {
            self.rest_ends_ms.remove(port);
        }
        self.report_rests(ports);
    }

    pub(super) fn watch_rests(&mut self) {
        let mut rested = Vec::new();
        for port in self.state.resting.iter().flat_map(Resting::keys) {
            // The time counts from a tick, because the driver has stopped confirming the port by
            // then. After a restart it counts in full again, because the clock may have been set.
            if *self.rest_ends_ms.entry(*port).or_insert(self.now_ms + REST_MS) <= self.now_ms {
                self.rest_ends_ms.remove(port);
                rested.push(*port);
            }
        }
        if !rested.is_empty() {
            self.record(Change::Rested(rested));
        }
    }

    /// The app for which a port rests.
    fn rests_for(&self, port: u32) -> Option<&AppName> {
        let is_over = self.rest_ends_ms.get(&port).is_some_and(|end_ms| *end_ms <= self.now_ms);
        let resting = self.state.resting.as_ref().filter(|_| self.rules.freed_ports_rest());
        resting?.get(&port).filter(|_| !is_over)
    }

    /// The reason to refuse a launch that has a resting port of another app.
    pub(super) fn resting_obstacle(&self, launch: &Launch) -> Option<Cause> {
        let tasks = launch.tasks.iter().map(|(task, _)| (task.app(), &task.resources));
        let mut users = tasks.chain([(None, &launch.container.executor.resources)]);
        let port = users.find_map(|(app, resources)| {
            let is_of_another = |owner: &AppName| Some(owner) != app.as_ref();
            resources.ports().find(|port| self.rests_for(*port).is_some_and(is_of_another))
        })?;
        let why = format!("port {port} still rests after a task of another app");
        Some(("REASON_CONTAINER_LAUNCH_FAILED", why.into()))
    }

    pub(super) fn report_all_rests(&mut self) {
        self.report_rests(self.state.resting.iter().flat_map(Resting::keys).copied().collect());
    }

    /// Sends the built-in scheduler one message for each app, with a word `PORT:MILLISECONDS` for
    /// each of these ports that rests.
    fn report_rests(&mut self, ports: Vec<u32>) {
        let mut words = BTreeMap::<_, Vec<_>>::new();
        for port in ports {
            let Some(app) = self.rests_for(port) else { continue };
            let end_ms = self.rest_ends_ms.get(&port);
            let left_ms = end_ms.map_or(REST_MS + PING_MS, |end_ms| end_ms - self.now_ms);
            words.entry(app.to_string()).or_default().push(format!("{port}:{left_ms}"));
        }
        for (app, words) in words {
            let (framework, data) = (BUILT_IN.into(), words.join(" ").into());
            self.send_to_master(ToMaster::Message { framework, executor: app.into(), data });
        }
    }
}
