//! Starts updates and rollbacks, and decides when an update is done or has failed. `instances`
//! replaces the tasks.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;

use super::Master;
use super::instances::duration;
use crate::app::{OVERDUE, Phase};
use crate::deployment::{Deployment, Fallback, Setback, first_version};
use crate::registry::Change;
use crate::{
    App, AppName, AppOptions, AppSpec, Plan, Refusal, Restart, RolloutState, Rules, Slot, TaskId,
    UpdateSettings,
};

/// Number of consecutive early failures of one instance that fail an update.
const MAX_FAILURES: u32 = 3;
/// Number of consecutive failures that fail an update if the last one is a missed deadline.
const MAX_OVERDUE: u32 = 2;

impl<R: Rules> Master<R> {
    pub(super) fn apply(
        &mut self,
        spec: &Arc<AppSpec>,
        settings: UpdateSettings,
        options: &AppOptions,
    ) -> Result<(), Refusal> {
        let name = &spec.name;
        let version = match self.cluster.plan(spec, &settings, options)? {
            Plan::Unchanged => return Ok(()),
            Plan::Adjust => {
                self.set_options(name, options);
                self.change_settings(name, settings);
                self.retry_failed_version(name);
                return self.scale(name, spec.instances);
            }
            Plan::Create => first_version(),
            Plan::Update { version } => version,
        };
        self.start_update(spec, settings, options, version)
    }

    pub(super) fn start_update(
        &mut self,
        spec: &Arc<AppSpec>,
        settings: UpdateSettings,
        options: &AppOptions,
        version: u32,
    ) -> Result<(), Refusal> {
        let name = &spec.name;
        let app = self.cluster.registry.apps.get(name);
        let known = app.and_then(|app| app.deployment.as_ref());
        let fallback = app.and_then(|app| self.last_good_version(app));
        let deployment = Deployment {
            version,
            applied: version,
            highest: version.max(known.map_or(0, |known| known.highest)),
            settings,
            fallback: fallback.filter(|fallback| fallback.version != version),
            state: RolloutState::Updating,
            since_ms: self.cluster.now_ms,
            setback: None,
        };
        if app.is_none_or(|app| app.is_over()) {
            self.create(spec, options)?;
        }
        self.set_options(name, options);
        self.define(spec.clone(), deployment);
        self.scale(name, spec.instances)
    }

    /// The version to return to if the next update fails. An app that has ended has none, because a
    /// rollback must not start a program that was stopped, or run a job again.
    fn last_good_version(&self, app: &App) -> Option<Fallback> {
        if app.is_over() {
            return None;
        }
        let is_unproven = app.is_in(RolloutState::Updating) || app.is_in(RolloutState::Failed);
        if is_unproven && app.fallback().is_some() {
            return app.fallback().cloned();
        }
        let mut slots = app.slots.values().filter(|slot| slot.version == app.version());
        let is_good = !is_unproven || slots.any(Slot::is_ready);
        let (version, spec, settings) = (app.version(), app.spec.clone(), app.settings());
        is_good.then_some(Fallback { version, spec, settings })
    }

    fn change_settings(&mut self, name: &AppName, settings: UpdateSettings) {
        let app = &self.cluster.registry.apps[name];
        if app.settings() == settings {
            return;
        }
        let version = app.version();
        let deployment = app.deployment.as_deref().cloned().unwrap_or(Deployment {
            version,
            applied: version,
            highest: version,
            settings,
            fallback: None,
            state: RolloutState::Done,
            since_ms: self.cluster.now_ms,
            setback: None,
        });
        self.define(app.spec.clone(), Deployment { settings, ..deployment });
    }

    /// Judges a failed version again, because its new count or settings may let it succeed.
    fn retry_failed_version(&mut self, name: &AppName) {
        let app = &self.cluster.registry.apps[name];
        let failed = app.deployment.as_deref().filter(|_| app.is_in(RolloutState::Failed));
        let Some(failed) = failed.cloned() else { return };
        let (state, since_ms) = (RolloutState::Updating, self.cluster.now_ms);
        self.define(app.spec.clone(), Deployment { state, since_ms, setback: None, ..failed });
    }

    fn define(&mut self, spec: Arc<AppSpec>, deployment: Deployment) {
        let name = spec.name.clone();
        let is_new_version = self.cluster.registry.apps[&name].version() != deployment.version;
        self.record(Change::Define(spec, Arc::new(deployment)));
        if is_new_version {
            // Penalties apply only to the version that failed.
            self.cluster.penalties.remove(&name);
            self.advance_instances(&name);
            self.needs_allocation = true;
        }
    }

    pub(super) fn roll_back(&mut self, name: &AppName) -> Result<(), Refusal> {
        let app = self.app(name)?;
        if app.is_in(RolloutState::RollingBack) {
            return Ok(());
        }
        if app.fallback().is_none() {
            return Err(Refusal::Conflict(format!("{name} has no earlier good version")));
        }
        self.fail_update(name, "the rollback was requested", None);
        Ok(())
    }

    /// Gives up the latest update, and returns to the last good version if there is one.
    pub(super) fn fail_update(&mut self, name: &AppName, reason: &str, task: Option<TaskId>) {
        let app = &self.cluster.registry.apps[name];
        let mut deployment = app.deployment.as_deref().expect("the app was applied").clone();
        let max_unavailable = deployment.settings.max_unavailable;
        deployment.setback = Some(Setback { reason: reason.into(), task, max_unavailable });
        match deployment.fallback.take() {
            Some(Fallback { version, spec, settings }) => {
                let (state, since_ms) = (RolloutState::RollingBack, self.cluster.now_ms);
                self.define(spec, Deployment { version, settings, state, since_ms, ..deployment });
            }
            None => {
                let state = RolloutState::Failed;
                self.define(app.spec.clone(), Deployment { state, ..deployment });
            }
        }
    }

    /// Fails the update if an instance keeps failing, and one broken machine cannot be the cause.
    pub(super) fn judge_failure(&mut self, name: &AppName, instance: u32) {
        let app = &self.cluster.registry.apps[name];
        let slot = &app.slots[&instance];
        let Some(end) = slot.end.as_ref().filter(|_| app.is_in(RolloutState::Updating)) else {
            return;
        };
        let (task, failures) = (slot.task.key.1.clone(), slot.failures_after(end));
        let why = end.message.as_deref().unwrap_or("no reason was given");
        let is_overdue = end.reason.as_deref() == Some(OVERDUE);
        let reason = if app.spec.restart == Restart::Never {
            format!("{task} failed: {why}")
        } else if failures < if is_overdue { MAX_OVERDUE } else { MAX_FAILURES }
            || !self.cluster.fails_everywhere(app)
        {
            return;
        } else if is_overdue {
            format!("{task} missed its deadline: {why}")
        } else {
            format!("instance {instance} failed {failures} times in a row, last as {task}: {why}")
        };
        self.fail_update(name, &reason, Some(task));
    }

    /// Restarts the time within which an update must make progress.
    pub(super) fn note_progress(&mut self, name: &AppName) {
        self.progress_ms.insert(name.clone(), self.cluster.now_ms);
    }

    /// Ends an update or rollback that is complete, and fails an update that is stalled.
    pub(super) fn watch_rollout(&mut self, name: &AppName) {
        let app = &self.cluster.registry.apps[name];
        let Some(deployment) = app.deployment.as_deref() else { return };
        let (state, setback) = match deployment.state {
            RolloutState::RollingBack => (RolloutState::RolledBack, deployment.setback.clone()),
            // Without instances, nothing shows that the version works.
            RolloutState::Updating | RolloutState::Failed if app.instances > 0 => {
                (RolloutState::Done, None)
            }
            _ => return,
        };
        if (0..app.instances).all(|instance| app.is_updated(instance)) {
            self.define(app.spec.clone(), Deployment { state, setback, ..deployment.clone() });
        } else if self.is_stalled(app, deployment) {
            let (reason, task) = self.describe_stall(app);
            self.fail_update(name, &reason, task);
        }
    }

    /// Whether an update has made no progress within its deadline. It is not stalled while a task
    /// starts, which has its own deadline, or stops, which has its grace period.
    fn is_stalled(&self, app: &App, deployment: &Deployment) -> bool {
        let cluster = &self.cluster;
        let progress_ms = self.progress_ms.get(&app.spec.name).copied().unwrap_or(0);
        let since_ms = progress_ms.max(deployment.since_ms).max(cluster.since_ms);
        let mut live = app.slots.range(..app.instances).filter(|(_, slot)| slot.end.is_none());
        deployment.state == RolloutState::Updating
            && cluster.now_ms >= since_ms + deployment.settings.deadline_ms
            && cluster.awaited == 0
            && !live.any(|(_, slot)| match slot.phase {
                Phase::Starting => slot.version == app.version(),
                Phase::Stopping => true,
                Phase::Ready | Phase::Unhealthy => false,
            })
    }

    fn describe_stall(&self, app: &App) -> (String, Option<TaskId>) {
        let start = format!("it made no progress for {}", duration(app.settings().deadline_ms));
        let slots = app.slots.range(..app.instances).map(|(_, slot)| slot);
        let failure = slots.filter(|slot| slot.version == app.version()).find_map(|slot| {
            let why = match &slot.end {
                Some(end) => end.message.as_deref().unwrap_or("it has ended"),
                None if slot.phase == Phase::Unhealthy => "its health check fails",
                None => return None,
            };
            Some((slot.task.key.1.clone(), why))
        });
        match failure {
            Some((task, why)) => (format!("{start}; {task}: {why}"), Some(task)),
            None => (format!("{start}: {}", self.cluster.describe_lack_of_room(app)), None),
        }
    }
}
