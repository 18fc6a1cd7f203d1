//! Tasks, their executors and their states.
//!
//! ```text
//!  Staging ─▶ Starting ─▶ Running ─▶ Killing ─▶ Finished | Failed | Killed       from the agent
//!     │                    ▲   │
//!     ▼               back │   ▼ its agent is silent
//!  Error | Dropped        Unreachable ─▶ GoneByOperator                          from the master
//! ```

use alloc::format;
use alloc::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    AgentId, BUILT_IN, ContainerId, ExecutorId, FrameworkId, Json, Resources, Restart, Role,
    TaskId, TaskKey, Text,
};

/// The text around the count of restarts in [`Status::more`]. It is a label of Mesos, which every
/// client can parse.
const RESTARTS_LABEL: (&str, &str) =
    (r#"{"labels":{"labels":[{"key":"synod.restarts","value":""#, r#""}]}}"#);

/// The state of a task. Frameworks that are not partition-aware receive [`Lost`](Self::Lost) for
/// all variants after it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum State {
    Staging,
    Starting,
    Running,
    Killing,
    Finished,
    Failed,
    Killed,
    Error,
    Lost,
    Dropped,
    Unreachable,
    Gone,
    GoneByOperator,
    Unknown,
}

impl State {
    /// Whether the task is over and its resources are free.
    pub fn is_terminal(self) -> bool {
        self >= Self::Finished && !matches!(self, Self::Unreachable | Self::Unknown)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Source {
    Master,
    Agent,
    Executor,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Status {
    pub state: State,
    pub source: Source,
    /// The Mesos reason code: `REASON_…`.
    pub reason: Option<Text>,
    pub message: Option<Text>,
    /// The result of the health check, if the task has one.
    pub healthy: Option<bool>,
    /// The time, in milliseconds since 1970.
    pub at_ms: u64,
    /// The update's id. A status with an id is repeated until the scheduler acknowledges it.
    pub uuid: Option<u128>,
    /// Other fields from the executor, such as `data`.
    pub more: Option<Json>,
}

impl Status {
    pub fn new(state: State, source: Source, at_ms: u64) -> Self {
        let (reason, message) = (None, None);
        Self { state, source, reason, message, healthy: None, at_ms, uuid: None, more: None }
    }

    pub fn because(self, reason: &str, message: &str) -> Self {
        Self { reason: Some(reason.into()), message: Some(message.into()), ..self }
    }

    /// Number of times that the task's agent has restarted it while no master answered.
    pub fn restarts(&self) -> u32 {
        let (start, end) = RESTARTS_LABEL;
        let count = || self.more.as_ref()?.strip_prefix(start)?.strip_suffix(end)?.parse().ok();
        count().unwrap_or(0)
    }

    pub(crate) fn with_restarts(self, count: u32) -> Self {
        let (start, end) = RESTARTS_LABEL;
        Self { more: (count > 0).then(|| format!("{start}{count}{end}").into()), ..self }
    }

    /// A copy without `uuid` and the executor's `more`, which only the update itself carries.
    pub(crate) fn brief(&self) -> Self {
        Self { uuid: None, ..self.clone() }.with_restarts(self.restarts())
    }
}

/// The master's permission for an agent to restart the task of an app while no master answers. It
/// travels as a message to the task's container.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RestartPermit {
    pub(crate) restart: Restart,
    /// Time from the agent's last contact with a master after which the task may have been replaced.
    pub(crate) within_ms: Option<u64>,
}

impl RestartPermit {
    pub(crate) fn json(self) -> Json {
        let restart = self.restart.name();
        match self.within_ms {
            Some(ms) => format!(r#"{{"restart":"{restart}","within_ms":{ms}}}"#).into(),
            None => format!(r#"{{"restart":"{restart}"}}"#).into(),
        }
    }

    /// The permit that is stored for a container, if it allows any restart.
    pub(crate) fn of(container: &Container, json: &str) -> Option<Self> {
        // A framework writes its own `FrameworkInfo`.
        let rest = json.strip_prefix(r#"{"restart":""#).filter(|_| container.is_of_app())?;
        let (name, rest) = rest.strip_suffix('}')?.split_once('"')?;
        let mut policies = [Restart::Always, Restart::OnFailure].into_iter();
        let restart = policies.find(|policy| policy.name() == name)?;
        let within_ms = match rest {
            "" => None,
            _ => Some(rest.strip_prefix(r#","within_ms":"#)?.parse().ok()?),
        };
        Some(Self { restart, within_ms })
    }
}

/// A task as a scheduler asks for it.
#[derive(Clone, Debug)]
pub struct TaskSpec {
    pub id: TaskId,
    pub name: Text,
    pub agent: AgentId,
    pub resources: Resources,
    /// The task's executor; `None` for a command.
    pub executor: Option<ExecutorSpec>,
    /// The reason why the task cannot run, if parsing found one.
    pub flaw: Option<Text>,
    /// The original `TaskInfo`.
    pub json: Json,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ExecutorKind {
    /// The built-in executor, for one command. Schedulers know nothing of it.
    Command,
    /// The built-in executor, for groups of commands.
    Default,
    /// A program of the framework.
    Custom,
}

/// An executor as a scheduler asks for it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExecutorSpec {
    pub id: ExecutorId,
    pub kind: ExecutorKind,
    /// The resources that the executor uses in addition to its tasks.
    pub resources: Resources,
    /// The original `ExecutorInfo`.
    pub json: Json,
}

/// One run of an executor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Container {
    /// A random id, chosen by the master.
    pub id: ContainerId,
    pub framework: FrameworkId,
    /// The role whose share the container counts against.
    pub role: Role,
    pub executor: ExecutorSpec,
}

impl Container {
    pub(crate) fn is_of_app(&self) -> bool {
        &*self.framework == BUILT_IN
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Task {
    /// The framework id and task id.
    pub key: TaskKey,
    /// The display name.
    pub name: Text,
    /// The role whose share the task counts against.
    pub role: Role,
    /// The resources that the task uses.
    pub resources: Resources,
    pub container: ContainerId,
    /// The task's executor; `None` for a command.
    pub executor: Option<ExecutorId>,
}

/// An agent's report on a task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Report {
    pub task: Arc<Task>,
    pub status: Arc<Status>,
    /// The oldest update that the task's scheduler has not acknowledged.
    pub pending: Option<Arc<Status>>,
}

impl Report {
    /// Whether the task may still use its resources.
    pub fn is_live(&self) -> bool {
        !self.status.state.is_terminal()
    }
}
