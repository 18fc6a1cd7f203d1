//! The operator's orders that start or stop tasks of an app.

use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::definitions::{keep_versions, set_options};
use super::{AppScheduler, runs};
use crate::deployment::{Deployment, Setback, first_version};
use crate::registry::Change;
use crate::{
    AppName, AppOptions, AppSpec, Plan, Refusal, Restart, RolloutState, Slot, State, Status,
    UpdateSettings,
};

impl AppScheduler<'_> {
    pub(in crate::master) fn run(
        &mut self,
        spec: &Arc<AppSpec>,
        options: &AppOptions,
    ) -> Result<(), Refusal> {
        self.cx.cluster.check_app(spec)?;
        self.cx.cluster.check_options(spec, options)?;
        match self.cx.cluster.registry.apps.get(&spec.name) {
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
                keep_versions(self.cx, &spec.name, Vec::new());
                Ok(())
            }
        }
    }

    /// Records an app without tasks or history, in place of any ended app with its name.
    fn create(&mut self, spec: &Arc<AppSpec>, options: &AppOptions) -> Result<(), Refusal> {
        if let Some(over) = self.cx.cluster.app_to_forget(&spec.name)? {
            self.forget(&over)?;
        }
        self.cx.cluster.penalties.forget(&spec.name);
        self.cx.record(Change::Run(spec.clone()));
        set_options(self.cx, &spec.name, options);
        Ok(())
    }

    pub(in crate::master) fn forget(&mut self, name: &AppName) -> Result<(), Refusal> {
        if !self.cx.cluster.app(name)?.is_over() {
            return Err(Refusal::Conflict(format!("{name} still runs; stop it first")));
        }
        self.rollouts.forget(name);
        self.cx.record(Change::ForgetApp(name.clone()));
        Ok(())
    }

    pub(in crate::master) fn scale(
        &mut self,
        name: &AppName,
        instances: u32,
    ) -> Result<(), Refusal> {
        let app = self.cx.cluster.app(name)?;
        self.cx.cluster.check_instances(name, instances)?;
        // Stopping a restored app makes it forget its former count.
        if instances != app.instances || app.former_instances().is_some() {
            // The previous master may have logged a smaller count without the stops that follow.
            self.advance_instances(name);
            runs::scale(self.cx, name, instances);
            self.cx.record(Change::Scale(name.clone(), instances));
            self.advance_instances(name);
            self.rollouts.note_progress(name, self.cx.cluster.now_ms);
        }
        self.revive(name);
        Ok(())
    }

    /// Starts the instances of a service again that have exited with 0.
    fn revive(&mut self, name: &AppName) {
        let finished: Vec<_> = self.cx.cluster.registry.apps[name].finished_instances().collect();
        for instance in finished {
            let slot = self.cx.cluster.registry.apps[name].slots[&instance].clone();
            // A dropped task is due under every policy.
            let dropped = |end: &Arc<Status>| Status { state: State::Dropped, ..(**end).clone() };
            let end = slot.end.as_ref().map(dropped).map(Arc::new);
            self.set_instance(name, instance, &Slot { end, ..slot }, None);
        }
    }

    pub(in crate::master) fn apply(
        &mut self,
        spec: &Arc<AppSpec>,
        settings: UpdateSettings,
        options: &AppOptions,
    ) -> Result<(), Refusal> {
        let name = &spec.name;
        let version = match self.cx.cluster.plan(spec, &settings, options)? {
            Plan::Unchanged => return Ok(()),
            Plan::Adjust => {
                set_options(self.cx, name, options);
                self.change_settings(name, settings);
                self.retry_failed_version(name);
                return self.scale(name, spec.instances);
            }
            Plan::Create => first_version(),
            Plan::Update { version } => version,
        };
        self.start_update(spec, settings, options, version)
    }

    fn start_update(
        &mut self,
        spec: &Arc<AppSpec>,
        settings: UpdateSettings,
        options: &AppOptions,
        version: u32,
    ) -> Result<(), Refusal> {
        let name = &spec.name;
        let app = self.cx.cluster.registry.apps.get(name);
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
            since_ms: self.cx.cluster.now_ms,
            setback: None,
        };
        if app.is_none_or(|app| app.is_over()) {
            self.create(spec, options)?;
        }
        keep_versions(self.cx, name, versions);
        set_options(self.cx, name, options);
        self.define(spec.clone(), deployment);
        self.scale(name, spec.instances)
    }

    fn change_settings(&mut self, name: &AppName, settings: UpdateSettings) {
        let app = &self.cx.cluster.registry.apps[name];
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
            since_ms: self.cx.cluster.now_ms,
            setback: None,
        });
        self.define(app.spec.clone(), Deployment { settings, ..deployment });
    }

    /// Judges a failed version again, because its new count or settings may let it succeed.
    fn retry_failed_version(&mut self, name: &AppName) {
        let app = &self.cx.cluster.registry.apps[name];
        if !app.is_in(RolloutState::Failed) {
            return;
        }
        let Some(failed) = app.deployment.as_deref().cloned() else { return };
        let (state, since_ms) = (RolloutState::Updating, self.cx.cluster.now_ms);
        self.define(app.spec.clone(), Deployment { state, since_ms, setback: None, ..failed });
    }

    pub(in crate::master) fn roll_back(
        &mut self,
        name: &AppName,
        to: Option<u32>,
    ) -> Result<(), Refusal> {
        let app = self.cx.cluster.app(name)?;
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
        keep_versions(self.cx, name, versions);
        Ok(())
    }

    /// Replaces all tasks of an app as an update does, or runs a periodic app now.
    pub(in crate::master) fn restart(
        &mut self,
        name: &AppName,
        generation: u64,
        abandons_volumes: bool,
    ) -> Result<(), Refusal> {
        let app = self.cx.cluster.app(name)?;
        if app.generation() != generation {
            // The request was repeated, or another one has already replaced the tasks.
            return Ok(());
        }
        let refuse = |why: &str| Err(Refusal::Conflict(format!("{name} {why}")));
        if app.instances == 0 {
            return refuse("is stopped; `synod tasks scale` starts it");
        }
        if app.spec.restart == Restart::Never && app.has_live_task() {
            return refuse("has not ended, and its tasks must not run twice");
        }
        let blocked =
            (0..app.instances).find_map(|instance| self.cx.cluster.explain_home(app, instance));
        if !abandons_volumes && let Some(why) = blocked {
            return refuse(&format!("cannot be restarted: {why}"));
        }
        // A new master has not seen its agents yet, and would take every volume for lost.
        if abandons_volumes && self.cx.cluster.awaited > 0 {
            return refuse("cannot give up volumes while the master waits for agents");
        }

        let (runs, options) = (app.runs(), app.options().clone());
        let settings = match &app.deployment {
            Some(deployment) => deployment.settings,
            None => UpdateSettings::default_for(&app.spec),
        };
        let spec = Arc::new(AppSpec { instances: app.instances, ..(*app.spec).clone() });
        let version = app.highest_version() + 1;
        if abandons_volumes {
            for instance in self.cx.cluster.stranded_instances(app) {
                self.cx.record(Change::Home(name.clone(), instance, None));
            }
        }
        match runs {
            // The run that has waited for its volume starts now.
            Some(_) if abandons_volumes && !self.cx.cluster.app(name)?.is_idle() => Ok(()),
            Some(runs) => runs::start(self.cx, name, runs),
            None => self.start_update(&spec, settings, &options, version),
        }
    }
}
