//! The built-in scheduler. It takes its turn in the allocator like any framework, but knows what it wants, so it
//! needs no offers.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Master;
use crate::app::Phase;
use crate::options::Limits;
use crate::registry::Change;
use crate::task::RestartPermit;
use crate::{
    AgentId, App, AppName, AppOptions, AppSpec, AppTaskId, BUILT_IN, Refusal, Resources, Restart,
    Rules, Slot, State, Status, TaskKey, TaskSpec, Text, ToAgent,
};

/// The instances of each app that need a task now.
pub(super) type Waiting = BTreeMap<AppName, VecDeque<u32>>;

impl<R: Rules> Master<R> {
    pub(super) fn app(&self, name: &AppName) -> Result<&App, Refusal> {
        let app = self.cluster.registry.apps.get(name);
        app.map(|app| &**app).ok_or_else(|| Refusal::Unknown(format!("there is no app {name}")))
    }

    pub(super) fn run(&mut self, spec: &Arc<AppSpec>, options: &AppOptions) -> Result<(), Refusal> {
        self.cluster.check_app(spec)?;
        self.cluster.check_options(spec, options)?;
        match self.cluster.registry.apps.get(&spec.name) {
            // The client has repeated its request.
            Some(app) if app.spec == *spec => Ok(()),
            Some(app) if !app.is_over() => {
                // Any user may repeat a `run`, and it keeps its owner.
                let owner = app.options().owner.clone();
                let is_same = app.spec.has_same_tasks(spec)
                    && app.instances == spec.instances
                    && *app.options() == AppOptions { owner, ..options.clone() };
                is_same.then_some(()).ok_or_else(|| {
                    Refusal::Conflict(format!("{} runs already; stop it first", spec.name))
                })
            }
            Some(_) | None => {
                self.create(spec, options)?;
                // The numbers of versions begin again.
                self.keep_versions(&spec.name, Vec::new());
                Ok(())
            }
        }
    }

    /// Records an app without tasks or history, in place of any ended app with its name.
    pub(super) fn create(
        &mut self,
        spec: &Arc<AppSpec>,
        options: &AppOptions,
    ) -> Result<(), Refusal> {
        if let Some(over) = self.cluster.app_to_forget(&spec.name)? {
            self.forget_app(&over)?;
        }
        self.cluster.penalties.remove(&spec.name);
        self.record(Change::Run(spec.clone()));
        self.set_options(&spec.name, options);
        Ok(())
    }

    pub(super) fn set_options(&mut self, name: &AppName, options: &AppOptions) {
        let app = self.cluster.registry.apps[name].clone();
        if app.options() == options {
            return;
        }
        self.record(Change::Options(name.clone(), options.clone(), self.cluster.now_ms));
        let AppOptions { time_limit_ms, owner, .. } = options.clone();
        let limits = Limits { time_limit_ms, owner, ..app.extras.limits() };
        if limits != app.extras.limits() {
            self.record(Change::Limits(name.clone(), limits));
        }
        for slot in (0..app.instances).flat_map(|instance| app.tasks_of(instance)) {
            self.send_permit(&slot.agent, &slot.task.key);
        }
    }

    pub(super) fn set_owner(&mut self, name: &AppName, owner: Option<Text>) {
        let options = self.cluster.registry.apps[name].options().clone();
        self.set_options(name, &AppOptions { owner, ..options });
    }

    pub(super) fn change_owner(
        &mut self,
        name: &AppName,
        from: &Text,
        to: Option<&Text>,
    ) -> Result<(), Refusal> {
        let app = self.app(name)?;
        let mut versions = app.extras.kept.versions.clone();
        if app.options().owner.as_ref() == Some(from) {
            self.set_owner(name, to.cloned());
        }
        for kept in versions.iter_mut().filter(|kept| kept.owner.as_ref() == Some(from)) {
            kept.owner = to.cloned();
        }
        self.keep_versions(name, versions);
        Ok(())
    }

    /// Sends an agent the conditions under which it may restart a task without a master. The
    /// message also shows the agent that it has a master now.
    fn send_permit(&mut self, agent: &AgentId, key: &TaskKey) {
        let cluster = &self.cluster;
        let report = cluster.agents.get(agent).and_then(|view| view.tasks.get(key));
        let Some(report) = report else { return };
        let app = cluster.wanted_slot(key).and(cluster.instance_of(key)).map(|(app, _)| app);
        // Only a master enforces the time limit of a run, so no agent may prolong that run.
        let app = app.filter(|app| app.options().time_limit_ms.is_none());
        // Only the app's own setting ends the restarts. With the default, an outage of all masters
        // would leave crashed tasks down after less than a minute.
        let replace_after_ms = app.and_then(|app| app.options().replace_after_ms);
        let permit = RestartPermit {
            restart: app.map_or(Restart::Never, |app| app.spec.restart),
            within_ms: replace_after_ms.map(|ms| ms.saturating_add(cluster.policy.unreachable_ms)),
        };
        let message = ToAgent::Message { container: report.task.container, data: permit.json() };
        self.send_to_agent(agent, message);
    }

    pub(super) fn forget_app(&mut self, name: &AppName) -> Result<(), Refusal> {
        if !self.app(name)?.is_over() {
            return Err(Refusal::Conflict(format!("{name} still runs; stop it first")));
        }
        self.progress_ms.remove(name);
        self.record(Change::ForgetApp(name.clone()));
        Ok(())
    }

    pub(super) fn scale(&mut self, name: &AppName, instances: u32) -> Result<(), Refusal> {
        let app = self.app(name)?;
        self.cluster.check_instances(name, instances)?;
        // Stopping a restored app makes it forget its former count.
        if instances != app.instances || app.former_instances().is_some() {
            // The previous master may have logged a smaller count without the stops that follow.
            self.advance_instances(name);
            self.scale_runs(name, instances);
            self.record(Change::Scale(name.clone(), instances));
            self.advance_instances(name);
            self.note_progress(name);
        }
        self.revive(name);
        Ok(())
    }

    pub(super) fn find_waiting(&self) -> Waiting {
        let apps = self.cluster.registry.apps.iter();
        let apps = apps.map(|(name, app)| {
            let mut waiting = self.cluster.waiting_instances(app);
            waiting.retain(|instance| app.home(*instance).is_none());
            (name, waiting)
        });
        apps.filter(|(_, instances)| !instances.is_empty())
            .map(|(name, instances)| (name.clone(), instances.into()))
            .collect()
    }

    /// Launches a task for an instance. A task that still runs becomes the instance's previous one.
    pub(super) fn place(
        &mut self,
        name: &AppName,
        instance: u32,
        agent: &AgentId,
        resources: Resources,
    ) {
        self.bind_to_volume(name, instance, agent);
        let session = self.cluster.agents[agent].session.expect("the agent is connected");
        if self.cluster.registry.sessions.get(agent) != Some(&session) {
            self.record(Change::Session(agent.clone(), session));
        }
        let registry = &self.cluster.registry;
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
        let launch = self.launch(&BUILT_IN.into(), &spec.role, agent, None, &[task], false);
        let (task, agent, since_ms) =
            (launch.tasks[0].0.clone(), agent.clone(), self.cluster.now_ms);
        let phase = Phase::Starting;
        let slot = Slot { task, agent, since_ms, failures, end: None, version, phase };
        self.set_instance(name, instance, &slot, previous.as_ref());
    }

    /// Handles the status of an app's task: records its end or its failing health check, or stops it
    /// if it is not wanted.
    pub(super) fn handle_app_status(&mut self, agent: &AgentId, key: &TaskKey, status: &Status) {
        let is_over = status.state.is_terminal();
        if !is_over {
            self.send_permit(agent, key);
        }
        if !is_over && self.cluster.wanted_slot(key).is_none() {
            return self.stop_task(agent, key);
        }
        let Some((app, instance)) = self.cluster.instance_of(key) else { return };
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

    /// Records the end of an instance's latest task.
    pub(super) fn end_task(&mut self, name: &AppName, instance: u32, status: &Status) {
        let app = &self.cluster.registry.apps[name];
        // Pauses are measured on the clock of the master.
        let end = Some(Arc::new(Status { at_ms: self.cluster.now_ms, ..status.brief() }));
        let slot = Slot { end, ..app.slots[&instance].clone() };
        let (phase, previous) = (slot.phase, app.previous.get(&instance).cloned());
        self.set_instance(name, instance, &slot, previous.as_ref());
        if phase == Phase::Stopping {
            self.note_progress(name);
        } else if self.penalize(name, instance) {
            self.judge_failure(name, instance);
        }
    }

    /// Penalizes the machine and ports of an instance's last task, if that task failed early.
    /// Returns whether it did.
    fn penalize(&mut self, name: &AppName, instance: u32) -> bool {
        let app = &self.cluster.registry.apps[name];
        let slot = &app.slots[&instance];
        let Some(end) = &slot.end else { return false };
        let is_failure =
            end.is_crash() || end.state == State::Finished && app.due_ms(instance).is_some();
        let is_early = app.failures_after(slot, end) > 0;
        let Some(admission) = self.cluster.registry.agents.get(&slot.agent) else { return false };
        if !(is_failure && is_early && slot.version == app.version()) {
            return false;
        }
        let penalties = Arc::make_mut(self.cluster.penalties.entry(name.clone()).or_default());
        let penalty = penalties.entry(admission.info.hostname.clone()).or_default();
        if penalty.add(slot, end.at_ms, app.settings().deadline_ms) {
            // The next attempt goes to another machine, and gets the full deadline there.
            self.note_progress(name);
        }
        true
    }

    /// Restores the penalties of a new master from the ends in the registry.
    pub(super) fn load_penalties(&mut self) {
        for (name, app) in &self.cluster.registry.clone().apps {
            for instance in app.slots.range(..app.instances).map(|(instance, _)| *instance) {
                self.penalize(name, instance);
            }
        }
    }

    /// Takes the next step for every app.
    pub(super) fn watch_apps(&mut self) {
        let now_ms = self.cluster.now_ms;
        self.cluster.penalties.retain(|_, penalties| {
            if penalties.values().any(|penalty| penalty.until_ms <= now_ms) {
                Arc::make_mut(penalties).retain(|_, penalty| penalty.until_ms > now_ms);
            }
            !penalties.is_empty()
        });
        for name in self.cluster.registry.apps.keys().cloned().collect::<Vec<_>>() {
            self.watch_time_limit(&name);
            self.advance_instances(&name);
            self.watch_rollout(&name);
            self.serve_bound_instances(&name);
        }
        self.waiting = self.find_waiting();
        self.needs_allocation |= !self.waiting.is_empty();
        self.waiting.clone().iter().for_each(|(name, waiting)| self.make_room(name, waiting));
    }
}
