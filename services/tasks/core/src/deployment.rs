//! The versions of an app, its update settings, and the state of its latest update.
//!
//! ```text
//!  apply ─▶ Updating ──all instances ready──▶ Done ──rollback──▶ RollingBack ─▶ RolledBack
//!              ├──the version fails, or rollback──────────────────────▲
//!              └──it fails with a volume, or without a good version──▶ Failed ──all ready──▶ Done
//! ```

use alloc::format;
use alloc::sync::Arc;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{App, AppName, AppOptions, AppSpec, Cluster, Refusal, Restart, Slot, TaskId, Text};

const MAX_APPS: usize = 1_000;
/// Maximum instances of all apps together.
const MAX_INSTANCES: u64 = 10_000;
/// Upper bound for each time in [`UpdateSettings`].
const DAY_MS: u64 = 86_400_000;

/// The version of an app that was never updated.
pub(crate) fn first_version() -> u32 {
    1
}

/// Controls how the tasks of an app are replaced and stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UpdateSettings {
    /// Number of instances that an update replaces at a time.
    pub parallel: u32,
    /// Number of instances whose old task may stop first, if there is no room for the new one.
    pub max_unavailable: u32,
    /// Time for which a new task must be healthy before it is ready and the old one stops.
    pub min_healthy_ms: u64,
    /// Time that a new task gets to become healthy, and that an update may go without progress.
    pub deadline_ms: u64,
    /// Time from leaving the address list to TERM.
    pub unlist_ms: u64,
}

impl Default for UpdateSettings {
    fn default() -> Self {
        Self {
            parallel: 1,
            max_unavailable: 0,
            // Long enough for most programs to fail on a bad flag or an occupied port.
            min_healthy_ms: 2_000,
            deadline_ms: 120_000,
            // Enough for a client that reads the address list once per second.
            unlist_ms: 2_000,
        }
    }
}

impl UpdateSettings {
    /// The settings of a new version that names none.
    pub fn default_for(spec: &AppSpec) -> Self {
        match spec.has_health_check() {
            true => Self::default(),
            // Survival is the only evidence, and a program may take seconds to give up on a database.
            false => Self { min_healthy_ms: 10_000, ..Self::default() },
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        let why = if self.parallel == 0 {
            "an update must replace at least 1 instance at a time"
        } else if self.deadline_ms <= self.min_healthy_ms {
            "the deadline of an update must be longer than its minimum healthy time"
        } else if self.deadline_ms.max(self.unlist_ms) > DAY_MS {
            "the times of an update may be one day at most"
        } else {
            return Ok(());
        };
        Err(Refusal::Invalid(why.into()))
    }
}

/// The state of an app's latest update.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RolloutState {
    /// Instances are being started or replaced.
    Updating,
    /// The app was stopped during the update, which continues when the app is scaled up.
    Paused,
    /// All instances have been ready with the new version.
    Done,
    /// Instances are returning to the last good version.
    RollingBack,
    /// All instances have returned to the last good version.
    RolledBack,
    /// The version has failed, and the app has a volume or no good version. It is still retried.
    Failed,
}

impl fmt::Display for RolloutState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Updating => "updating",
            Self::Paused => "paused",
            Self::Done => "done",
            Self::RollingBack => "rolling back",
            Self::RolledBack => "rolled back",
            Self::Failed => "failed",
        })
    }
}

/// An earlier version that an app can return to.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Fallback {
    pub(crate) version: u32,
    pub(crate) spec: Arc<AppSpec>,
    pub(crate) settings: UpdateSettings,
}

/// The reason why an update was given up.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Setback {
    pub(crate) reason: Text,
    pub(crate) task: Option<TaskId>,
    /// The setting of the abandoned update. Its rollback may need as much to find room.
    pub(crate) max_unavailable: u32,
}

impl Setback {
    pub(crate) fn of(app: &App, reason: &str, task: Option<TaskId>) -> Self {
        Self { reason: reason.into(), task, max_unavailable: app.settings().max_unavailable }
    }
}

/// The replicated state of an app that was created or changed by `apply`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Deployment {
    /// The version that all instances should run.
    pub(crate) version: u32,
    /// The version of the latest update or, after a rollback, the version that was left.
    pub(crate) applied: u32,
    /// The highest version so far.
    pub(crate) highest: u32,
    pub(crate) settings: UpdateSettings,
    pub(crate) fallback: Option<Fallback>,
    /// Never `Paused`, which follows from the number of instances.
    pub(crate) state: RolloutState,
    /// The start of the update or of its rollback, or the time at which the update was done.
    pub(crate) since_ms: u64,
    pub(crate) setback: Option<Setback>,
}

/// A read-only view of an app's latest update.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Rollout {
    pub state: RolloutState,
    /// The version that was applied. After a rollback, the app runs [`App::version`] instead.
    pub version: u32,
    /// The last good version, to which the app would return or has returned.
    pub fallback: Option<u32>,
    /// The start of the update or of its rollback, or the time at which the update was done.
    pub since_ms: u64,
    /// Number of instances that are ready with [`App::version`], or have finished with it.
    pub updated: u32,
    /// Number of instances that have a healthy task of any version.
    pub healthy: u32,
    /// The master stops no healthy task if fewer healthy instances than this would remain.
    pub promised: u32,
    /// The reason why the update was given up.
    pub reason: Option<Text>,
    /// The task whose failure ended the update.
    pub failed_task: Option<TaskId>,
}

/// The effect that applying a definition would have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Plan {
    /// The app is new.
    Create,
    /// The app already has this definition.
    Unchanged,
    /// Only the count, the options or the update settings change, or finished instances start again.
    Adjust,
    /// All instances are replaced, or a job that has failed runs again.
    Update {
        /// The version that replaces them.
        version: u32,
    },
}

impl AppSpec {
    /// Whether both specifications start the same tasks, whatever their number.
    pub(crate) fn has_same_tasks(&self, other: &Self) -> bool {
        *self == Self { request: self.request, instances: self.instances, ..other.clone() }
    }
}

impl App {
    /// The version that all instances should run.
    pub fn version(&self) -> u32 {
        self.deployment.as_ref().map_or_else(first_version, |deployment| deployment.version)
    }

    /// The update settings. An app of `run` has the defaults.
    pub fn settings(&self) -> UpdateSettings {
        self.deployment.as_ref().map(|deployment| deployment.settings).unwrap_or_default()
    }

    /// The specification of the current version, or of an earlier one that is kept.
    pub fn spec_of(&self, version: u32) -> Option<&Arc<AppSpec>> {
        let earlier = self.definition_of(version).map(|earlier| &earlier.spec);
        (version == self.version()).then_some(&self.spec).or(earlier)
    }

    /// The current version.
    pub(crate) fn definition(&self) -> Fallback {
        Fallback { version: self.version(), spec: self.spec.clone(), settings: self.settings() }
    }

    /// Whether the current version has never been ready on all instances.
    pub(crate) fn is_unproven(&self) -> bool {
        self.is_in(RolloutState::Updating) || self.is_in(RolloutState::Failed)
    }

    /// The latest version that is known to work.
    pub(crate) fn last_good_version(&self) -> Option<Fallback> {
        if let Some(fallback) = self.fallback().filter(|_| self.is_unproven()) {
            return Some(fallback.clone());
        }
        let mut slots = self.slots.values().filter(|slot| slot.version == self.version());
        (!self.is_unproven() || slots.any(Slot::is_ready)).then(|| self.definition())
    }

    /// Whether the app was only ever `run`, and has ended without being stopped.
    pub fn is_finished_run(&self) -> bool {
        self.deployment.is_none() && self.instances > 0 && self.is_over()
    }

    pub(crate) fn highest_version(&self) -> u32 {
        self.deployment.as_ref().map_or_else(first_version, |deployment| deployment.highest)
    }

    pub(crate) fn fallback(&self) -> Option<&Fallback> {
        self.deployment.as_ref()?.fallback.as_ref()
    }

    pub(crate) fn is_in(&self, state: RolloutState) -> bool {
        self.deployment.as_ref().is_some_and(|deployment| deployment.state == state)
    }

    /// The number of instances whose healthy task may stop before its replacement is ready.
    pub(crate) fn max_unavailable(&self) -> u32 {
        let setback = self.deployment.as_ref().and_then(|deployment| deployment.setback.as_ref());
        let inherited = setback.filter(|_| self.is_in(RolloutState::RollingBack));
        let allowed = inherited.map_or(0, |setback| setback.max_unavailable);
        // The old task of an instance with a volume always stops first.
        let stopped_first = if self.extras.homes.is_empty() { 0 } else { self.settings().parallel };
        self.settings().max_unavailable.max(allowed).max(stopped_first)
    }

    /// The number of healthy instances that updates and drains keep.
    pub fn promised(&self) -> u32 {
        self.instances.saturating_sub(self.max_unavailable())
    }
}

impl Cluster {
    /// The latest update of an app; `None` if the app was only ever `run`.
    pub fn rollout(&self, app: &App) -> Option<Rollout> {
        let Deployment { version, applied, state, since_ms, setback, .. } =
            app.deployment.as_deref()?;
        let count = |holds: &dyn Fn(u32) -> bool| {
            (0..app.instances).filter(|instance| holds(*instance)).count() as u32
        };
        let is_paused = *state == RolloutState::Updating && app.instances == 0;
        let returned = (version != applied).then_some(*version);
        Some(Rollout {
            state: if is_paused { RolloutState::Paused } else { *state },
            version: *applied,
            fallback: returned.or(app.fallback().map(|fallback| fallback.version)),
            since_ms: *since_ms,
            updated: count(&|instance| app.is_updated(instance)),
            healthy: count(&|instance| app.tasks_of(instance).any(|slot| self.is_serving(slot))),
            promised: app.promised(),
            reason: setback.as_ref().map(|setback| setback.reason.clone()),
            failed_task: setback.as_ref().and_then(|setback| setback.task.clone()),
        })
    }

    /// The effect of [`Order::Apply`](crate::Order::Apply), without any change.
    ///
    /// # Errors
    /// The refusal that the order would get.
    pub fn plan(
        &self,
        spec: &AppSpec,
        settings: &UpdateSettings,
        options: &AppOptions,
    ) -> Result<Plan, Refusal> {
        settings.check()?;
        self.check_app(spec)?;
        self.check_options(spec, options)?;
        let Some(app) = self.registry.apps.get(&spec.name) else { return Ok(Plan::Create) };
        // A client repeats its request after a change of master, which must not run a job again.
        let is_retry = app.runs_once()
            && app.is_over()
            && app.final_failure().is_some()
            && app.spec.request != spec.request;
        if app.spec.has_same_tasks(spec) && !is_retry {
            // An app of `run` needs a deployment, so that its outcome can be followed.
            let is_same = app.deployment.is_some()
                && (app.instances, app.settings()) == (spec.instances, *settings)
                && app.options() == options
                && app.finished_instances().next().is_none();
            return Ok(if is_same { Plan::Unchanged } else { Plan::Adjust });
        }
        let is_single_run = [app.spec.restart, spec.restart].contains(&Restart::Never);
        if is_single_run && !app.is_periodic() && !app.is_over() {
            return Err(Refusal::Conflict(format!(
                "a task that is never restarted cannot be replaced; stop {} first",
                spec.name
            )));
        }
        // Returning to the fallback in the middle of an update keeps the tasks that still run it.
        let resumed = app
            .fallback()
            .filter(|fallback| app.is_unproven() && fallback.spec.has_same_tasks(spec));
        let version = resumed.map_or(app.highest_version() + 1, |fallback| fallback.version);
        Ok(Plan::Update { version })
    }

    /// Checks the name of an app, and the limits on apps and instances.
    pub(crate) fn check_app(&self, spec: &AppSpec) -> Result<(), Refusal> {
        let name = &spec.name;
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_".contains(letter);
        if !(1..=63).contains(&name.len()) || !name.chars().all(is_plain) {
            return Err(Refusal::Invalid("a name has 1 to 63 letters, digits, - and _".into()));
        }
        // Pairs that an earlier release has accepted can still be updated.
        if !self.registry.apps.contains_key(name)
            && let Some(other) =
                self.registry.apps.keys().find(|app| app.eq_ignore_ascii_case(name))
        {
            return Err(Refusal::Conflict(format!(
                "{name} and the app {other} have one name in DNS; choose another name, or delete {other}"
            )));
        }
        self.check_instances(name, spec.instances)?;
        self.app_to_forget(name).map(drop)
    }

    pub(crate) fn check_instances(&self, name: &AppName, instances: u32) -> Result<(), Refusal> {
        let apps = self.registry.apps.iter();
        let others = apps.filter(|(other, app)| *other != name && !app.is_over());
        let others: u64 = others.map(|(_, app)| u64::from(app.instances)).sum();
        if others + u64::from(instances) > MAX_INSTANCES {
            return Err(Refusal::Conflict(format!("all apps may have {MAX_INSTANCES} instances")));
        }
        Ok(())
    }

    /// The ended app that must make room in the registry for `name`, if the registry is full.
    pub(crate) fn app_to_forget(&self, name: &AppName) -> Result<Option<AppName>, Refusal> {
        let apps = &self.registry.apps;
        if apps.len() < MAX_APPS || apps.contains_key(name) {
            return Ok(None);
        }
        let over = apps.values().find(|app| app.is_over());
        let over = over.ok_or_else(|| Refusal::Conflict(format!("{MAX_APPS} apps run")))?;
        Ok(Some(over.spec.name.clone()))
    }
}
