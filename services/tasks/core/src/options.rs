//! An app's options, the state of its schedule, the places of its volumes, and its history.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::format;

use serde::{Deserialize, Serialize};

use crate::deployment::Deployment;
use crate::versions::Kept;
use crate::volumes::Home;
use crate::{App, AppSpec, Cluster, Refusal, Restart, RolloutState, Text};

/// Number of versions that an app remembers.
const MAX_HISTORY: usize = 10;

/// The settings of an app that belong to no version. A change restarts no task.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AppOptions {
    /// The port that every agent forwards to the ready instances.
    pub port: Option<u16>,
    /// Time after which an unreachable task is replaced, instead of the default.
    pub replace_after_ms: Option<u64>,
    /// The times at which a periodic app runs.
    pub schedule: Option<Schedule>,
    /// Time after which the tasks of a periodic run are stopped.
    #[serde(skip)]
    pub time_limit_ms: Option<u64>,
    /// The user who is responsible for the app, as the server identifies users.
    #[serde(skip)]
    pub owner: Option<Text>,
}

/// The start of a run that has a time limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct TimedRun {
    /// The run's [number](Runs::count).
    pub(crate) number: u64,
    pub(crate) since_ms: u64,
    pub(crate) has_timed_out: bool,
}

/// The fields of [`Extras`] that its encoding skips. The log and snapshots store them separately.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) time_limit_ms: Option<u64>,
    pub(crate) owner: Option<Text>,
    pub(crate) timed_run: Option<TimedRun>,
}

/// The schedule of a periodic app. The server evaluates it, because that needs the time zone database.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Schedule {
    pub cron: Text,
    pub time_zone: Text,
}

impl Schedule {
    /// Whether the schedule names times of day, with no `*` at the start of its hour, minute or second.
    pub fn has_fixed_times(&self) -> bool {
        let mut time_of_day = self.cron.split_whitespace().rev().skip(3);
        !self.cron.trim().eq_ignore_ascii_case("@hourly")
            && !time_of_day.any(|field| field.starts_with('*'))
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Runs {
    /// No scheduled time up to this one starts a run any more.
    pub handled_ms: u64,
    /// Number of runs so far.
    pub count: u64,
    /// Number of instances of the latest run.
    pub(crate) instances: u32,
}

/// An entry of an app's history of updates.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PastVersion {
    pub version: u32,
    /// The start of the update.
    pub since_ms: u64,
    /// The last state of the update.
    pub state: RolloutState,
    /// The reason why the update was given up.
    pub reason: Option<Text>,
}

/// The state of an app that the encoding of [`App`] skips.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Extras {
    pub(crate) options: AppOptions,
    pub(crate) runs: Runs,
    /// The place of each instance's volume.
    pub(crate) homes: BTreeMap<u32, Home>,
    /// The latest update first.
    pub(crate) history: VecDeque<PastVersion>,
    #[serde(skip)]
    pub(crate) timed_run: Option<TimedRun>,
    #[serde(skip)]
    pub(crate) kept: Kept,
}

impl Extras {
    pub(crate) fn limits(&self) -> Limits {
        let AppOptions { time_limit_ms, owner, .. } = self.options.clone();
        Limits { time_limit_ms, owner, timed_run: self.timed_run }
    }

    pub(crate) fn set_limits(&mut self, limits: Limits) {
        self.options.time_limit_ms = limits.time_limit_ms;
        self.options.owner = limits.owner;
        self.timed_run = limits.timed_run;
    }

    /// Updates the history with the latest state of an update.
    pub(crate) fn note(&mut self, deployment: &Deployment) {
        let (version, state) = (deployment.applied, deployment.state);
        let reason = deployment.setback.as_ref().map(|setback| setback.reason.clone());
        // A rollback restarts `since_ms`, but the history keeps the time of the update.
        let known = self.history.pop_front_if(|latest| latest.version == version);
        let since_ms = known.map_or(deployment.since_ms, |known| known.since_ms);
        self.history.push_front(PastVersion { version, since_ms, state, reason });
        self.history.truncate(MAX_HISTORY);
    }
}

impl AppSpec {
    /// Whether an object in the compact `TaskInfo` has this key. A string cannot fake one, because the
    /// quote before the colon would be escaped.
    pub(crate) fn has_key(&self, key: &str) -> bool {
        let is_key = |(at, _): (usize, &str)| {
            self.json[..at].ends_with('"') && self.json[at + key.len()..].starts_with("\":")
        };
        self.json.match_indices(key).any(is_key)
    }

    pub(crate) fn has_health_check(&self) -> bool {
        self.has_key("health_check")
    }

    /// Whether the app has ports or a health check, so that its instances are expected to keep running.
    pub fn is_service(&self) -> bool {
        self.ports > 0 || self.has_health_check()
    }
}

impl App {
    /// The settings that belong to no version.
    pub fn options(&self) -> &AppOptions {
        &self.extras.options
    }

    /// The runs so far, if the app is periodic.
    pub fn runs(&self) -> Option<Runs> {
        self.is_periodic().then_some(self.extras.runs)
    }

    /// Whether the latest run was stopped at its time limit.
    pub fn has_timed_out(&self) -> bool {
        self.timed_run().is_some_and(|run| run.has_timed_out)
    }

    /// The start of the latest run, if that was recorded.
    pub(crate) fn timed_run(&self) -> Option<TimedRun> {
        self.extras.timed_run.filter(|run| run.number == self.extras.runs.count)
    }

    /// The latest updates, the last one first.
    pub fn history(&self) -> impl Iterator<Item = &PastVersion> {
        self.extras.history.iter()
    }

    /// A number that each restart raises. It identifies a repeated request to restart.
    pub fn generation(&self) -> u64 {
        u64::from(self.highest_version()) + self.extras.runs.count
    }

    pub(crate) fn is_periodic(&self) -> bool {
        self.extras.options.schedule.is_some()
    }
}

impl Cluster {
    /// Checks that an app with this specification can have these options.
    pub(crate) fn check_options(
        &self,
        spec: &AppSpec,
        options: &AppOptions,
    ) -> Result<(), Refusal> {
        let invalid = |why: &str| Err(Refusal::Invalid(why.into()));
        if options.time_limit_ms.is_some_and(|ms| ms == 0 || options.schedule.is_none()) {
            return invalid("time_limit must be above 0, and needs a schedule");
        }
        if options.schedule.is_some() && (spec.restart == Restart::Always || options.port.is_some())
        {
            return invalid(
                "the runs of a periodic app end, so it cannot have a port or restart always",
            );
        }
        if let Some(after_ms) = options.replace_after_ms {
            if spec.has_volume() || spec.restart == Restart::Never && options.schedule.is_none() {
                return invalid(
                    "replace_after does not apply to an app that has a volume or runs only once",
                );
            }
            if after_ms > self.policy.gone_ms {
                return invalid(&format!(
                    "replace_after may be at most the master's gone_ms, which is {}",
                    self.policy.gone_ms
                ));
            }
        }

        let known = self.registry.apps.get(&spec.name).filter(|app| !app.is_over());
        if known.is_some_and(|app| app.is_periodic() != options.schedule.is_some()) {
            let why = format!("stop {} before you add or remove its schedule", spec.name);
            return Err(Refusal::Conflict(why));
        }
        if let Some(port) = options.port {
            self.check_port(spec, port)?;
        }
        Ok(())
    }

    fn check_port(&self, spec: &AppSpec, port: u16) -> Result<(), Refusal> {
        if port == 0 || spec.ports == 0 {
            let why = "port must be from 1 to 65535, and needs a port of the tasks to forward to";
            return Err(Refusal::Invalid(why.into()));
        }
        // A stopped app keeps its port, because `scale` must be able to start it.
        let mut others = self.registry.apps.values().filter(|app| app.spec.name != spec.name);
        if let Some(other) = others.find(|app| app.options().port == Some(port)) {
            return Err(Refusal::Conflict(format!("port {port} belongs to {}", other.spec.name)));
        }
        let gives_it_out =
            |id: &&_| self.admission(id).info.resources.ports().any(|own| own == u32::from(port));
        if let Some(agent) = self.agents.keys().find(gives_it_out) {
            let agent = self.agent_name(agent);
            let why = format!("port {port} is one that agent {agent} gives to tasks");
            return Err(Refusal::Conflict(why));
        }
        Ok(())
    }
}
