//! The built-in scheduler. It takes its turn in the allocator like any framework, but knows what it wants, so it
//! needs no offers.
//!
//! Apps are in the registry. `steps` and `rollouts` only read them, and decide what comes next.
//! `AppScheduler` carries out these decisions (`transitions`) and the operator's (`orders`).
//!
//! Invariant: a live task of an app is wanted by its instance, or is being stopped. Each change of
//! an instance passes through `set_instance`, and each report through `handle_status`, which stop
//! the tasks that are not wanted.

pub(super) mod definitions;
mod orders;
mod rollouts;
pub(super) mod runs;
mod steps;
mod stops;
mod transitions;

use alloc::collections::VecDeque;
use alloc::format;
use alloc::vec::Vec;

use self::rollouts::{Outcome, Rollouts};
use self::steps::{Planner, Step};
use self::stops::Stops;
use super::context::Context;
use super::liveness::Liveness;
use super::tasks::{Placement, Tasks};
use crate::app::Phase;
use crate::registry::Change;
use crate::{
    AgentId, AppName, AppTaskId, BUILT_IN, Cluster, Obstacle, Report, Resources, Slot, Status,
    TaskKey, TaskSpec,
};

/// The state of the built-in scheduler that is not in the registry.
#[derive(Default)]
pub(super) struct Apps {
    rollouts: Rollouts,
    stops: Stops,
}

impl Apps {
    /// Restores the penalties of a new master from the ends in the registry.
    pub(super) fn load(cluster: &mut Cluster) -> Self {
        let mut apps = Self::default();
        for (name, app) in &cluster.registry.clone().apps {
            for (instance, _) in app.slots.range(..app.instances) {
                apps.rollouts.penalize(cluster, name, *instance);
            }
        }
        apps
    }

    pub(super) fn scheduler<'a>(
        &'a mut self,
        cx: &'a mut Context,
        tasks: &'a mut Tasks,
        liveness: &'a Liveness,
    ) -> AppScheduler<'a> {
        AppScheduler { rollouts: &mut self.rollouts, stops: &mut self.stops, cx, tasks, liveness }
    }

    pub(super) fn stops(&mut self) -> &mut Stops {
        &mut self.stops
    }

    pub(super) fn has_delayed_kills(&self) -> bool {
        self.stops.has_running_delay()
    }

    pub(super) fn assert_invariants(&self, cluster: &Cluster) {
        self.rollouts.assert_invariants(&cluster.registry);
        self.stops.assert_invariants();
        // The tasks of an agent that has not registered are only those in the registry.
        let connected = cluster.agents.iter().filter(|(_, agent)| agent.link.is_some());
        for (id, agent) in connected {
            for (key, report) in agent.tasks.iter().filter(|(key, _)| &*key.0 == BUILT_IN) {
                let is_unwanted = report.is_live() && cluster.wanted_slot(key).is_none();
                assert!(!is_unwanted || agent.tasks.is_stopping(key), "{key:?} is left on {id}");
            }
        }
    }
}

/// [`Apps`], with the parts that it needs to act.
pub(super) struct AppScheduler<'a> {
    rollouts: &'a mut Rollouts,
    stops: &'a mut Stops,
    cx: &'a mut Context,
    tasks: &'a mut Tasks,
    liveness: &'a Liveness,
}

impl AppScheduler<'_> {
    fn planner(&self) -> Planner<'_> {
        Planner::new(&self.cx.cluster, self.liveness, self.cx.rules())
    }

    /// Launches a task for an instance. A task that still runs becomes the instance's previous one.
    pub(super) fn place(
        &mut self,
        name: &AppName,
        instance: u32,
        agent: &AgentId,
        resources: Resources,
    ) {
        bind_to_volume(self.cx, name, instance, agent);
        let session = self.cx.cluster.agents[agent].session.expect("the agent is connected");
        if self.cx.cluster.registry.sessions.get(agent) != Some(&session) {
            self.cx.record(Change::Session(agent.clone(), session));
        }

        let registry = &self.cx.cluster.registry;
        let app = &registry.apps[name];
        let (spec, version) = (app.spec.clone(), app.version());
        let before = app.slots.get(&instance).filter(|slot| slot.version == version);
        let failures =
            before.and_then(|slot| Some(app.failures_after(slot, slot.end.as_ref()?))).unwrap_or(0);
        let previous = app.replaceable(instance).or(app.previous.get(&instance)).cloned();
        let id = AppTaskId {
            app: name,
            instance,
            launch: registry.launches + 1,
            has_proxy_protocol: spec.has_proxy_protocol(),
        };
        let task = TaskSpec {
            id: format!("{id}").into(),
            name: (**name).into(),
            agent: agent.clone(),
            resources,
            executor: None,
            flaw: None,
            json: spec.json.clone(),
        };
        let placement = Placement { framework: &BUILT_IN.into(), role: &spec.role, agent };
        let launch = self.tasks.launch(self.cx, &placement, None, &[task], false);
        let (task, agent, since_ms) =
            (launch.tasks[0].0.clone(), agent.clone(), self.cx.cluster.now_ms);
        let phase = Phase::Starting;
        let slot = Slot { task, agent, since_ms, failures, end: None, version, phase };
        self.set_instance(name, instance, &slot, previous.as_ref());
    }

    /// Handles the status of an app's task: records its end or its failing health check, or stops it
    /// if it is not wanted.
    pub(super) fn handle_status(&mut self, agent: &AgentId, key: &TaskKey, status: &Status) {
        let is_over = status.state.is_terminal();
        if !is_over {
            definitions::send_permit(self.cx, agent, key);
        }
        if !is_over && self.cx.cluster.wanted_slot(key).is_none() {
            return self.stop_task(agent, key);
        }
        let Some((app, instance)) = self.cx.cluster.instance_of(key) else { return };
        let Some(slot) = app.slots.get(&instance).cloned() else { return };
        let (name, previous) = (app.spec.name.clone(), app.previous.get(&instance).cloned());
        if slot.task.key != *key || slot.end.is_some() {
            if is_over && previous.is_some_and(|previous| previous.task.key == *key) {
                self.set_instance(&name, instance, &slot, None);
            }
        } else if is_over {
            self.end_task(&name, instance, status);
        } else if slot.phase == Phase::Ready && status.healthy == Some(false) {
            self.set_instance(
                &name,
                instance,
                &Slot { phase: Phase::Unhealthy, ..slot },
                previous.as_ref(),
            );
        }
    }

    /// Takes the next step for every app.
    pub(super) fn advance(&mut self) {
        self.cx.cluster.penalties.expire(self.cx.cluster.now_ms);
        for name in &self.cx.cluster.registry.apps.keys().cloned().collect::<Vec<_>>() {
            if runs::enforce_time_limit(self.cx, name) {
                self.stop_run(name);
            }
            self.advance_instances(name);
            let app = &self.cx.cluster.registry.apps[name];
            match self.rollouts.review(&self.cx.cluster, app) {
                Some(Outcome::Complete(deployment)) => self.define(app.spec.clone(), deployment),
                Some(Outcome::Failed(failure)) => self.fail_update(name, failure),
                None => {}
            }
            self.serve_bound_instances(name);
        }
    }

    fn stop_run(&mut self, name: &AppName) {
        let app = self.cx.cluster.registry.apps[name].clone();
        for (instance, slot) in app.slots.iter().filter(|(_, slot)| slot.is_wanted()) {
            let stopping = Slot { phase: Phase::Stopping, ..slot.clone() };
            self.set_instance(name, *instance, &stopping, None);
        }
    }

    /// Takes the next step for each bound instance that needs a new task. These have no choice of
    /// agent, so the allocator does not see them.
    fn serve_bound_instances(&mut self, name: &AppName) {
        let app = self.cx.cluster.registry.apps[name].clone();
        if app.extras.homes.is_empty() {
            return;
        }
        for instance in self.cx.cluster.waiting_instances(&app) {
            // If no task could follow, as on a full disk, the old one keeps running.
            let Ok(agent) = self.cx.cluster.agent_for(&app, instance).cloned() else { continue };
            if let Some(old) = app.replaceable(instance) {
                // An update that was replaced may have left another instance down.
                let current = &self.cx.cluster.registry.apps[name];
                if !self.cx.cluster.is_failing(old)
                    && !self.planner().may_lose_an_instance(current, false)
                {
                    continue;
                }
                // Two tasks must not use one folder, so the old one stops first.
                let old = Slot { phase: Phase::Stopping, ..old.clone() };
                self.set_instance(name, instance, &old, None);
                continue;
            }

            self.cx.cluster.count(&agent);
            if self.cx.cluster.placeable(&app.spec, &agent) == Err(Obstacle::Offered) {
                self.cx.rescind_at(&agent);
                self.cx.cluster.count(&agent);
            }
            if let Ok(resources) = self.cx.cluster.placeable(&app.spec, &agent) {
                self.place(name, instance, &agent, resources);
            }
        }
    }

    /// Stops one old task before its replacement starts, if only that makes room and the app
    /// allows it.
    pub(super) fn make_room(&mut self, name: &AppName, waiting: &VecDeque<u32>) {
        let app = &self.cx.cluster.registry.apps[name];
        if let Some(instance) = self.planner().instance_to_vacate(app, waiting) {
            self.take_step(name, instance, &Step::Stop);
        }
    }

    pub(super) fn send_due_kills(&mut self) {
        while let Some((agent, key)) = self.stops.pop_due(self.cx.cluster.now_ms) {
            if self.cx.cluster.report_at(&agent, &key).is_some_and(Report::is_live) {
                self.tasks.kill(self.cx, &key, Some(&agent), None);
            }
        }
    }
}

/// Binds an instance to the agent of its first task with a volume.
fn bind_to_volume(cx: &mut Context, name: &AppName, instance: u32, agent: &AgentId) {
    let app = &cx.cluster.registry.apps[name];
    if app.spec.has_volume() && app.home(instance).is_none() {
        let home = cx.cluster.admission(agent).info.home();
        assert!(home.is_some(), "only agents with volumes are suitable");
        cx.record(Change::Home(name.clone(), instance, home));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::Output;
    use crate::samples::{app, cpus};
    use crate::{AppOptions, ToAgent};

    #[test]
    fn a_task_that_is_no_longer_wanted_is_killed() {
        let mut cx = Context::sample();
        let mut tasks = Tasks::default();
        let liveness = Liveness::new(cx.cluster.agents.keys(), 0);
        let mut apps = Apps::default();
        let mut scheduler = apps.scheduler(&mut cx, &mut tasks, &liveness);
        scheduler.run(&app(1), &AppOptions::default()).unwrap();
        scheduler.place(&"web".into(), 0, &"a".into(), cpus(1));
        scheduler.scale(&"web".into(), 0).unwrap();

        assert!(matches!(
            cx.links.take_outputs()[..],
            [(_, Output::Agent(ToAgent::Launch(_))), (_, Output::Agent(ToAgent::Kill { .. }))]
        ));
        apps.assert_invariants(&cx.cluster);
    }
}
