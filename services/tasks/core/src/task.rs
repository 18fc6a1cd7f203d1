//! Tasks, their executors and their states.
//!
//! ```text
//!  Staging ─▶ Starting ─▶ Running ─▶ Killing ─▶ Finished | Failed | Killed       told by the agent
//!     │                    ▲   │
//!     ▼               back │   ▼ its agent is silent
//!  Error | Dropped        Unreachable ─▶ GoneByOperator                          told by the master
//! ```

use alloc::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    AgentId, ContainerId, ExecutorId, FrameworkId, Json, Resources, Role, TaskId, TaskKey, Text,
};

/// How a task is. Frameworks that are not partition-aware hear [`Lost`](Self::Lost) for all that follow it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "they are those of Mesos, and drawn above")]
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
    #[must_use]
    pub fn is_terminal(self) -> bool {
        self >= Self::Finished && !matches!(self, Self::Unreachable | Self::Unknown)
    }
}

/// Who made a status.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the three parties")]
pub enum Source {
    Master,
    Agent,
    Executor,
}

/// What is said of a task at one time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Status {
    /// How it is.
    pub state: State,
    /// Who says so.
    pub source: Source,
    /// Why, as Mesos names it: `REASON_…`.
    pub reason: Option<Text>,
    /// Why, for people.
    pub message: Option<Text>,
    /// What its health check says, if it has one.
    pub healthy: Option<bool>,
    /// When, in milliseconds since 1970.
    pub at_ms: u64,
    /// With one, it is repeated until the scheduler acknowledges it.
    pub uuid: Option<u128>,
    /// What else the executor said, such as `data`.
    pub more: Option<Json>,
}

impl Status {
    /// Nothing but a state.
    #[must_use]
    pub fn new(state: State, source: Source, at_ms: u64) -> Self {
        let (reason, message) = (None, None);
        Self { state, source, reason, message, healthy: None, at_ms, uuid: None, more: None }
    }

    /// The same, with a cause.
    #[must_use]
    pub fn because(self, reason: &str, message: &str) -> Self {
        Self { reason: Some(reason.into()), message: Some(message.into()), ..self }
    }

    /// The same without what only the update itself carries.
    pub(crate) fn brief(&self) -> Self {
        Self { uuid: None, more: None, ..self.clone() }
    }
}

/// A task as a scheduler asks for it.
#[derive(Clone, Debug)]
pub struct TaskSpec {
    /// Its id.
    pub id: TaskId,
    /// For people.
    pub name: Text,
    /// Where it is to run.
    pub agent: AgentId,
    /// What it uses.
    pub resources: Resources,
    /// Who runs it; without one, it is a command.
    pub executor: Option<ExecutorSpec>,
    /// Why it cannot run, if the front has found that.
    pub flaw: Option<Text>,
    /// Its `TaskInfo`.
    pub json: Json,
}

/// What runs tasks.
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
    /// Its id.
    pub id: ExecutorId,
    /// What it is.
    pub kind: ExecutorKind,
    /// What it uses besides its tasks.
    pub resources: Resources,
    /// Its `ExecutorInfo`.
    pub json: Json,
}

/// One run of an executor.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Container {
    /// The master draws it.
    pub id: ContainerId,
    /// Whose it is.
    pub framework: FrameworkId,
    /// Whose share it counts for.
    pub role: Role,
    /// What runs in it.
    pub executor: ExecutorSpec,
}

/// A task that was launched.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Task {
    /// Its framework and id.
    pub key: TaskKey,
    /// For people.
    pub name: Text,
    /// Whose share it counts for.
    pub role: Role,
    /// What it uses.
    pub resources: Resources,
    /// Where it runs.
    pub container: ContainerId,
    /// Its executor, unless it is a command.
    pub executor: Option<ExecutorId>,
}

/// What an agent says of a task.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Report {
    /// Which.
    pub task: Arc<Task>,
    /// How it is now.
    pub status: Arc<Status>,
    /// The oldest update that its scheduler has not acknowledged.
    pub pending: Option<Arc<Status>>,
}

impl Report {
    /// Whether it may still use its resources.
    #[must_use]
    pub fn is_live(&self) -> bool {
        !self.status.state.is_terminal()
    }
}
