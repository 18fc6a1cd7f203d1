//! Apps: commands of which the built-in scheduler keeps a given number of instances running.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::deployment::{Deployment, first_version};
use crate::options::Extras;
use crate::{AgentId, AppName, Json, Resources, Role, RolloutState, State, Status, Task, Text};

/// The id of the framework that runs apps.
pub const BUILT_IN: &str = "synod";

/// The pause before an instance is started again doubles with each early end, up to this.
pub(crate) const MAX_PAUSE_MS: u64 = 30_000;

/// The reason code of a task that was not healthy within its deadline.
pub(crate) const OVERDUE: &str = "REASON_DEADLINE_MISSED";

/// The restart policy for an instance that has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Restart {
    /// Restart after any exit.
    Always,
    /// Restart unless the exit code was 0.
    OnFailure,
    /// Restart only if the task never ran.
    Never,
}

impl Restart {
    /// The policy of an app that names none. A service is an app of `apply`, or one with ports or a
    /// health check. If it exits with 0, it was stopped from outside or has given up.
    pub fn default_for(is_service: bool, is_periodic: bool) -> Self {
        match (is_periodic, is_service) {
            (true, _) => Self::Never,
            (false, true) => Self::Always,
            (false, false) => Self::OnFailure,
        }
    }

    /// The word in files and requests.
    pub fn name(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::OnFailure => "on-failure",
            Self::Never => "never",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AppSpec {
    pub name: AppName,
    /// A random id from the client, which identifies a repeated request.
    pub request: u64,
    /// The role whose share the app counts against.
    pub role: Role,
    /// The scalars of each instance.
    pub resources: Resources,
    /// Number of ports per instance.
    pub ports: u32,
    /// Initial number of instances.
    pub instances: u32,
    pub restart: Restart,
    /// Attributes that an agent must have to run the app.
    pub attributes: Vec<(Text, Text)>,
    /// The `TaskInfo` of each instance, without ids and resources.
    pub json: Json,
}

/// The master's judgement of a task.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// The task has not been ready yet.
    #[default]
    Starting,
    /// The task has been healthy for the app's minimum time.
    Ready,
    /// The task was ready, and then failed a health check.
    Unhealthy,
    /// The task has left the address list for good, and will be killed.
    Stopping,
}

/// A task of one instance. It is in the log before it is launched, so no later master launches another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Slot {
    pub task: Arc<Task>,
    /// The agent on which the task was launched.
    pub agent: AgentId,
    /// The launch time.
    pub since_ms: u64,
    /// Number of consecutive earlier tasks that ended early.
    pub failures: u32,
    /// The final status, once the task has ended.
    pub end: Option<Arc<Status>>,
    /// The version of the app that the task runs.
    #[serde(skip, default = "first_version")]
    pub version: u32,
    #[serde(skip)]
    pub(crate) phase: Phase,
}

impl Status {
    /// Whether the task's program has failed, as opposed to finishing or being lost with its agent.
    pub(crate) fn is_crash(&self) -> bool {
        matches!(self.state, State::Failed | State::Killed | State::Error)
    }
}

impl Slot {
    /// Whether the task has not ended and is not being stopped.
    pub(crate) fn is_wanted(&self) -> bool {
        self.end.is_none() && self.phase != Phase::Stopping
    }

    /// Whether the task has been healthy for the app's minimum time, and is not being stopped.
    pub fn is_ready(&self) -> bool {
        self.end.is_none() && self.phase == Phase::Ready
    }
}

/// An app in the registry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct App {
    pub spec: Arc<AppSpec>,
    /// The desired number of instances.
    pub instances: u32,
    /// The latest task of each instance, by instance number.
    pub slots: BTreeMap<u32, Slot>,
    /// The tasks that keep running until the latest task of their instance is ready.
    #[serde(skip)]
    pub previous: BTreeMap<u32, Slot>,
    /// `None` if the app was only ever `run`.
    #[serde(skip)]
    pub(crate) deployment: Option<Arc<Deployment>>,
    #[serde(skip)]
    pub(crate) extras: Arc<Extras>,
}

impl App {
    pub(crate) fn new(spec: Arc<AppSpec>, instances: u32) -> Self {
        Self {
            spec,
            instances,
            slots: BTreeMap::new(),
            previous: BTreeMap::new(),
            deployment: None,
            extras: Arc::default(),
        }
    }

    /// The tasks of an instance that should keep running: the previous one first, then the latest.
    pub fn tasks_of(&self, instance: u32) -> impl Iterator<Item = &Slot> {
        let slots = self.previous.get(&instance).into_iter().chain(self.slots.get(&instance));
        slots.filter(move |slot| instance < self.instances && slot.is_wanted())
    }

    /// The instance's task, if it has exactly one, so that a replacement may start.
    pub(crate) fn replaceable(&self, instance: u32) -> Option<&Slot> {
        let slot = self.slots.get(&instance)?;
        (slot.is_wanted() && !self.previous.contains_key(&instance)).then_some(slot)
    }

    /// Whether the app has no schedule, and its tasks are never restarted.
    pub(crate) fn runs_once(&self) -> bool {
        self.spec.restart == Restart::Never && !self.is_periodic()
    }

    /// Whether the app runs once and serves nobody, so that only its end shows its success.
    pub fn is_job(&self) -> bool {
        self.runs_once() && !self.spec.is_service()
    }

    /// A task that has ended without success, and that no other replaces.
    pub fn final_failure(&self) -> Option<&Slot> {
        let (_, slot) = self.slots.range(..self.instances).find(|(instance, slot)| {
            slot.end.as_ref().is_some_and(|end| end.state != State::Finished)
                && self.due_ms(**instance).is_none()
        })?;
        Some(slot)
    }

    /// The number of consecutive early ends of an instance, including this task's `end`. However
    /// long a task ran, it has ended early if it was never ready, or has crashed during an update.
    pub(crate) fn failures_after(&self, slot: &Slot, end: &Status) -> u32 {
        let is_early = end.at_ms.saturating_sub(slot.since_ms) < MAX_PAUSE_MS
            || slot.phase == Phase::Starting
            || end.is_crash() && self.is_in(RolloutState::Updating);
        if is_early && slot.phase != Phase::Stopping { slot.failures.saturating_add(1) } else { 0 }
    }

    /// Whether an instance is ready with the current version, or has finished with it. The instance
    /// of a job must have finished.
    pub(crate) fn is_updated(&self, instance: u32) -> bool {
        // A new version of a periodic app replaces no task. The next run has it.
        self.is_periodic()
            || self.slots.get(&instance).is_some_and(|slot| {
                let is_finished = slot.end.as_ref().is_some_and(|end| end.state == State::Finished);
                slot.version == self.version()
                    && (slot.is_ready() && !self.is_job()
                        || is_finished && self.due_ms(instance).is_none())
            })
    }

    /// The time from which this instance needs a new task; `None` if it needs none.
    pub fn due_ms(&self, instance: u32) -> Option<u64> {
        if instance >= self.runs().map_or(self.instances, |runs| runs.instances) {
            return None;
        }
        let Some(slot) = self.slots.get(&instance) else { return Some(0) };
        let end = slot.end.as_ref()?;
        if slot.version != self.version() && !self.is_periodic() {
            return Some(0);
        }
        // A new version that exits before it is ready must not replace a task that serves.
        let is_updating =
            self.previous.get(&instance).is_some_and(|old| old.version != slot.version);
        let is_again = match self.spec.restart {
            Restart::Always => true,
            Restart::OnFailure => end.state != State::Finished || is_updating,
            Restart::Never => end.state == State::Dropped,
        };
        let pause_ms = MAX_PAUSE_MS.min(125 << self.failures_after(slot, end).min(10));
        is_again.then(|| end.at_ms.saturating_add(pause_ms))
    }

    /// The instances of a service that have exited with 0, and that its policy leaves at that.
    pub(crate) fn finished_instances(&self) -> impl Iterator<Item = u32> {
        let is_affected = self.spec.restart == Restart::OnFailure
            && !self.is_periodic()
            && self.spec.is_service();
        let slots = self.slots.range(..if is_affected { self.instances } else { 0 });
        let finished = slots.filter(|(instance, slot)| {
            slot.end.as_ref().is_some_and(|end| end.state == State::Finished)
                && self.due_ms(**instance).is_none()
        });
        finished.map(|(instance, _)| *instance)
    }

    pub(crate) fn has_live_task(&self) -> bool {
        self.slots.values().any(|slot| slot.end.is_none()) || !self.previous.is_empty()
    }

    /// Whether no task of the app runs or is due. A periodic app is idle between its runs.
    pub fn is_idle(&self) -> bool {
        !self.has_live_task() && (0..self.instances).all(|instance| self.due_ms(instance).is_none())
    }

    /// Whether no task of the app runs or will run.
    pub fn is_over(&self) -> bool {
        (self.instances == 0 || !self.is_periodic()) && self.is_idle()
    }
}
