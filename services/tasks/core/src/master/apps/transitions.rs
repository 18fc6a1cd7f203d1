//! Records the steps of instances and of rollouts. Each can cause the other: the end of a task may
//! fail an update, and the rollback then takes steps at once.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::AppScheduler;
use super::definitions::{keep_versions, set_owner};
use super::rollouts::{Failure, duration, judge_failure};
use super::steps::Step;
use crate::app::{OVERDUE, Phase};
use crate::deployment::{Deployment, Fallback, Setback};
use crate::registry::{Change, Instance};
use crate::{
    AgentId, AppName, AppSpec, RolloutState, Rules, Slot, State, Status, TaskKey, UpdateSettings,
};

impl AppScheduler<'_> {
    /// Records the tasks of an instance, and stops those that are no longer wanted.
    pub(super) fn set_instance(
        &mut self,
        name: &AppName,
        instance: u32,
        latest: &Slot,
        previous: Option<&Slot>,
    ) {
        let app = &self.cx.cluster.registry.apps[name];
        let before = app.slots.get(&instance);
        let tasks = before.into_iter().chain(app.previous.get(&instance));
        let tasks: Vec<_> = tasks.map(|slot| (slot.agent.clone(), slot.task.key.clone())).collect();
        let change = Instance::new(latest, previous);
        self.cx.record(Change::Instance(name.clone(), instance, change.into()));
        for (agent, key) in tasks {
            if self.cx.cluster.wanted_slot(&key).is_none() {
                self.stop_task(&agent, &key);
            }
        }
    }

    /// Kills a live task of an app, after clients have had time to stop using it.
    pub(super) fn stop_task(&mut self, agent: &AgentId, key: &TaskKey) {
        let report = self.cx.cluster.report_at(agent, key);
        let Some(report) = report.filter(|report| report.is_live()) else { return };
        if self.cx.cluster.is_stopping(agent, key) {
            return;
        }

        let has_address = report.task.resources.ports().next().is_some();
        let has_run = report.status.state != State::Staging || report.status.restarts() > 0;
        let may_have_clients = has_address && has_run;
        let app = self.cx.cluster.instance_of(key);
        let settings = app.map_or_else(UpdateSettings::default, |(app, _)| app.settings());
        self.cx.cluster.agents.tasks_mut(agent).unlist(key);
        if may_have_clients && settings.unlist_ms > 0 && self.cx.rules().unlisting_precedes_term() {
            self.stops.add(agent, key, settings.unlist_ms);
        } else {
            self.tasks.kill(self.cx, key, Some(agent), None);
        }
    }

    /// Takes the next step of each instance of an app.
    pub(super) fn advance_instances(&mut self, name: &AppName) {
        let app = &self.cx.cluster.registry.apps[name];
        let version = app.version();
        let steps = app.slots.iter().filter_map(|(instance, slot)| {
            Some((*instance, self.planner().next_step(app, *instance, slot)?))
        });
        for (instance, step) in steps.collect::<Vec<_>>() {
            // A step may start a rollback, which takes its own steps.
            if self.cx.cluster.registry.apps[name].version() == version {
                self.take_step(name, instance, &step);
            }
        }
    }

    pub(super) fn take_step(&mut self, name: &AppName, instance: u32, step: &Step) {
        let app = &self.cx.cluster.registry.apps[name];
        let slot = app.slots[&instance].clone();
        let latest = match step {
            Step::Promote => {
                self.rollouts.note_progress(name, self.cx.cluster.now_ms);
                Slot { phase: Phase::Ready, ..slot }
            }
            Step::Restore => app.previous[&instance].clone(),
            Step::Stop if slot.end.is_none() => Slot { phase: Phase::Stopping, ..slot },
            Step::Stop | Step::Retire => slot,
            Step::TimeOut => return self.time_out(name, instance),
            Step::GiveUp => {
                let why = "its agent was unreachable for longer than replace_after";
                let status = self.cx.status(State::Gone, "REASON_AGENT_REMOVED", why);
                return self.end_task(name, instance, &status);
            }
            Step::Abandon => {
                let why = "its agent became unreachable while it was being stopped";
                let status = self.cx.status(State::Killed, "REASON_AGENT_REMOVED", why);
                return self.end_task(name, instance, &status);
            }
        };
        self.set_instance(name, instance, &latest, None);
    }

    /// Gives up a task that is not healthy in time, and tries another agent. If there is no other,
    /// the update fails, and the task may keep starting.
    fn time_out(&mut self, name: &AppName, instance: u32) {
        let app = &self.cx.cluster.registry.apps[name];
        let slot = &app.slots[&instance];
        let why = format!("it was not healthy within {}", duration(app.settings().deadline_ms));
        let mut others = self.cx.cluster.eligible_agents(&app.spec).filter(|id| **id != slot.agent);
        let can_move = app.home(instance).is_none() && others.next().is_some();
        drop(others);
        if can_move {
            self.end_task(name, instance, &self.cx.status(State::Failed, OVERDUE, &why));
        } else if app.is_in(RolloutState::Updating) {
            let task = slot.task.key.1.clone();
            let reason = format!("{task} missed its deadline: {why}");
            self.fail_update(name, Failure { reason, task: Some(task) });
        }
    }

    /// Records the end of an instance's latest task.
    pub(super) fn end_task(&mut self, name: &AppName, instance: u32, status: &Status) {
        let app = &self.cx.cluster.registry.apps[name];
        // Pauses are measured on the clock of the master.
        let end = Some(Arc::new(Status { at_ms: self.cx.cluster.now_ms, ..status.brief() }));
        let slot = Slot { end, ..app.slots[&instance].clone() };
        let (phase, previous) = (slot.phase, app.previous.get(&instance).cloned());
        self.set_instance(name, instance, &slot, previous.as_ref());

        let cluster = &mut self.cx.cluster;
        if phase == Phase::Stopping {
            self.rollouts.note_progress(name, cluster.now_ms);
        } else if self.rollouts.penalize(cluster, name, instance)
            && let Some(failure) = judge_failure(cluster, &cluster.registry.apps[name], instance)
        {
            self.fail_update(name, failure);
        }
    }

    pub(super) fn define(&mut self, spec: Arc<AppSpec>, deployment: Deployment) {
        let name = spec.name.clone();
        let is_new_version = self.cx.cluster.registry.apps[&name].version() != deployment.version;
        self.cx.record(Change::Define(spec, Arc::new(deployment)));
        if is_new_version {
            // Penalties apply only to the version that failed.
            self.cx.cluster.penalties.forget(&name);
            self.advance_instances(&name);
            self.cx.needs_allocation = true;
        }
    }

    /// Gives up the latest update, and returns to the last good version if that is safe.
    pub(super) fn fail_update(&mut self, name: &AppName, Failure { reason, task }: Failure) {
        let app = &self.cx.cluster.registry.apps[name];
        let deployment = app.deployment.as_deref().expect("the app was applied").clone();
        let Some(fallback) = deployment.fallback.clone() else {
            return self.mark_failed(name, deployment, Setback::of(app, &reason, task));
        };

        // The failed version may have converted the data in a volume, which the old one would then
        // misread or damage. Only the operator knows, and the fallback stays for that request.
        if app.spec.has_volume() || fallback.spec.has_volume() {
            let reason = format!(
                "{reason}; the app has a volume, so it was not rolled back to version {}",
                fallback.version
            );
            return self.mark_failed(name, deployment, Setback::of(app, &reason, task));
        }

        let setback = Setback::of(app, &reason, task);
        let versions = app.kept_after_rollback(fallback.version);
        self.return_to(name, fallback, setback);
        keep_versions(self.cx, name, versions);
    }

    fn mark_failed(&mut self, name: &AppName, deployment: Deployment, setback: Setback) {
        let spec = self.cx.cluster.registry.apps[name].spec.clone();
        let state = RolloutState::Failed;
        self.define(spec, Deployment { state, setback: Some(setback), ..deployment });
    }

    /// Starts a rollback, which also undoes a change of the owner.
    pub(super) fn return_to(&mut self, name: &AppName, target: Fallback, setback: Setback) {
        let app = &self.cx.cluster.registry.apps[name];
        let deployment = Deployment {
            version: target.version,
            applied: app.version(),
            highest: app.highest_version(),
            settings: target.settings,
            fallback: None,
            state: RolloutState::RollingBack,
            since_ms: self.cx.cluster.now_ms,
            setback: Some(setback),
        };
        let mut versions = app.extras.kept.versions.iter();
        if let Some(kept) = versions.find(|kept| kept.definition.version == target.version) {
            set_owner(self.cx, name, kept.owner.clone());
        }
        self.define(target.spec, deployment);
    }
}
