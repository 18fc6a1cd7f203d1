//! Starts updates and rollbacks, and decides when an update is done or has failed. `instances`
//! replaces the tasks.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_lifecycle::FeatureLevel;

use super::Master;
use super::instances::duration;
use crate::app::{OVERDUE, Phase};
use crate::deployment::{Deployment, Fallback, Setback, first_version};
use crate::registry::Change;
use crate::versions::{Kept, KeptVersion};
use crate::{
    App, AppName, AppOptions, AppSpec, Plan, Refusal, RolloutState, Rules, TaskId, UpdateSettings,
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
        let versions = app.map(|app| app.kept_after_update(spec, options)).unwrap_or_default();
        // A failure must not start a program that was stopped, or run a job again.
        let fallback = app.filter(|app| !app.is_over()).and_then(|app| app.last_good_version());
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
        self.keep_versions(name, versions);
        self.set_options(name, options);
        self.define(spec.clone(), deployment);
        self.scale(name, spec.instances)
    }

    /// Records an app's earlier versions, once all nodes can read them.
    pub(super) fn keep_versions(&mut self, name: &AppName, versions: Vec<KeptVersion>) {
        let kept = &self.cluster.registry.apps[name].extras.kept;
        if self.cluster.nodes.level >= FeatureLevel::APPS && kept.versions != versions {
            let kept = Kept { versions, former_instances: kept.former_instances };
            self.record(Change::Kept(name.clone(), kept));
        }
    }

    fn change_settings(&mut self, name: &AppName, settings: UpdateSettings) {
        let app = &self.cluster.registry.apps[name];
        if app.deployment.is_some() && app.settings() == settings {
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

    pub(super) fn roll_back(&mut self, name: &AppName, to: Option<u32>) -> Result<(), Refusal> {
        let app = self.app(name)?;
        let Some(version) = to.or(app.rollback_version()) else {
            return Err(Refusal::Conflict(format!("{name} has no earlier good version")));
        };
        if version == app.version() {
            // The request was repeated.
            return Ok(());
        }
        let Some(target) = app.definition_of(version).cloned() else {
            let kept: Vec<_> = app.earlier_versions().iter().map(u32::to_string).collect();
            let kept = if kept.is_empty() { "none".into() } else { kept.join(", ") };
            let why =
                format!("{name} has not kept version {version}; its earlier versions: {kept}");
            return Err(Refusal::Conflict(why));
        };
        let versions = app.kept_after_rollback(version);
        let setback = Setback::of(app, "the rollback was requested", None);
        self.return_to(name, target, setback);
        self.keep_versions(name, versions);
        Ok(())
    }

    /// Gives up the latest update, and returns to the last good version if that is safe.
    pub(super) fn fail_update(&mut self, name: &AppName, reason: &str, task: Option<TaskId>) {
        let app = &self.cluster.registry.apps[name];
        let deployment = app.deployment.as_deref().expect("the app was applied").clone();
        let Some(fallback) = deployment.fallback.clone() else {
            return self.mark_failed(name, deployment, Setback::of(app, reason, task));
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

        let setback = Setback::of(app, reason, task);
        let versions = app.kept_after_rollback(fallback.version);
        self.return_to(name, fallback, setback);
        self.keep_versions(name, versions);
    }

    fn mark_failed(&mut self, name: &AppName, deployment: Deployment, setback: Setback) {
        let spec = self.cluster.registry.apps[name].spec.clone();
        let state = RolloutState::Failed;
        self.define(spec, Deployment { state, setback: Some(setback), ..deployment });
    }

    /// Starts a rollback, which also undoes a change of the owner.
    fn return_to(&mut self, name: &AppName, target: Fallback, setback: Setback) {
        let app = &self.cluster.registry.apps[name];
        let deployment = Deployment {
            version: target.version,
            applied: app.version(),
            highest: app.highest_version(),
            settings: target.settings,
            fallback: None,
            state: RolloutState::RollingBack,
            since_ms: self.cluster.now_ms,
            setback: Some(setback),
        };
        let mut versions = app.extras.kept.versions.iter();
        if let Some(kept) = versions.find(|kept| kept.definition.version == target.version) {
            self.set_owner(name, kept.owner.clone());
        }
        self.define(target.spec, deployment);
    }

    /// Fails the update if an instance keeps failing, and one broken machine cannot be the cause.
    pub(super) fn judge_failure(&mut self, name: &AppName, instance: u32) {
        let app = &self.cluster.registry.apps[name];
        let slot = &app.slots[&instance];
        // A finished update stays finished: a good version also crashes while its database is away.
        if !app.is_in(RolloutState::Updating) {
            return;
        }
        let Some(end) = &slot.end else { return };

        let (task, failures) = (slot.task.key.1.clone(), app.failures_after(slot, end));
        let why = end.message.as_deref().unwrap_or("no reason was given");
        let is_overdue = end.reason.as_deref() == Some(OVERDUE);
        let limit = if is_overdue { MAX_OVERDUE } else { MAX_FAILURES };
        if failures < limit || !self.cluster.fails_everywhere(app) {
            return;
        }
        let reason = if is_overdue {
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

    /// Ends an update or rollback that is complete. Fails an update that is stalled, and a job that
    /// has failed.
    pub(super) fn watch_rollout(&mut self, name: &AppName) {
        let app = &self.cluster.registry.apps[name];
        let Some(deployment) = app.deployment.as_deref() else { return };
        let is_judged = app.runs_once() && deployment.state != RolloutState::Failed;
        if is_judged && let Some(slot) = app.final_failure() {
            let why = slot.end.as_ref().and_then(|end| end.message.as_deref());
            let task = slot.task.key.1.clone();
            let reason = format!("{task} failed: {}", why.unwrap_or("no reason was given"));
            return self.fail_update(name, &reason, Some(task));
        }

        let (state, since_ms, setback) = match deployment.state {
            RolloutState::RollingBack => {
                (RolloutState::RolledBack, deployment.since_ms, deployment.setback.clone())
            }
            // Without instances, nothing shows that the version works.
            RolloutState::Updating | RolloutState::Failed if app.instances > 0 => {
                (RolloutState::Done, self.cluster.now_ms, None)
            }
            _ => return,
        };
        if (0..app.instances).all(|instance| app.is_updated(instance)) {
            self.define(
                app.spec.clone(),
                Deployment { state, since_ms, setback, ..deployment.clone() },
            );
        } else if self.is_stalled(app, deployment) {
            let (reason, task) = self.describe_stall(app);
            self.fail_update(name, &reason, task);
        }
    }

    /// Whether an update has made no progress within its deadline. It is not stalled while a task
    /// starts, which has its own deadline, or stops, which has its grace period, or while a job runs.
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
                Phase::Ready | Phase::Unhealthy => app.is_job(),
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
