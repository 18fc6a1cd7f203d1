//! What schedulers, operators, masters, agents and executors say to each other. The names are those of Mesos.
//!
//! Between a master and an agent messages travel in order over one link. When it breaks, the agent's next
//! [`Registration`] says all that the master must know, so nothing is repeated on a timer.

#![expect(missing_docs, reason = "fields are named after what they hold")]

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    AgentId, AgentInfo, AppName, AppSpec, Container, ContainerId, ExecutorId, ExecutorSpec,
    FrameworkId, FrameworkInfo, Json, Offer, OfferId, Report, Resources, Role, Status, Task,
    TaskId, TaskKey, TaskSpec, Text,
};

/// A scheduler asks for the events of a framework.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// `None` makes a new framework.
    pub id: Option<FrameworkId>,
    pub info: Arc<FrameworkInfo>,
    /// It waits until the framework has no scheduler, where it would else replace that.
    pub is_standby: bool,
    pub suppressed: Vec<Role>,
}

/// What a subscribed scheduler asks. An empty list of roles or of tasks means all.
#[derive(Clone, Debug)]
pub enum Call {
    /// Without operations it declines. What is left is not offered again for `refuse_ms`.
    Accept {
        offers: Vec<OfferId>,
        operations: Vec<Operation>,
        refuse_ms: u64,
    },
    Revive(Vec<Role>),
    Suppress(Vec<Role>),
    Kill {
        task: TaskId,
        agent: Option<AgentId>,
        grace_ms: Option<u64>,
    },
    Shutdown {
        agent: AgentId,
        executor: ExecutorId,
    },
    Acknowledge {
        agent: AgentId,
        task: TaskId,
        uuid: u128,
    },
    Reconcile(Vec<(TaskId, Option<AgentId>)>),
    Message {
        agent: AgentId,
        executor: ExecutorId,
        data: Text,
    },
    Update {
        info: Arc<FrameworkInfo>,
        suppressed: Vec<Role>,
    },
    /// Asks for resources, which the allocator ignores as that of Mesos does.
    Request,
    Teardown,
}

/// What is done with an offer.
#[derive(Clone, Debug)]
pub enum Operation {
    Launch(TaskSpec),
    /// All of them start or none, and one that fails takes the others along.
    LaunchGroup(ExecutorSpec, Vec<TaskSpec>),
    Reserve(Resources),
    Unreserve(Resources),
}

/// What a scheduler hears.
#[derive(Clone, Debug)]
pub enum Event {
    Subscribed(FrameworkId),
    Offers(Vec<Arc<Offer>>),
    Rescind(OfferId),
    Update {
        task: TaskId,
        agent: Option<AgentId>,
        executor: Option<ExecutorId>,
        status: Arc<Status>,
    },
    Message {
        agent: AgentId,
        executor: ExecutorId,
        data: Text,
    },
    /// An agent is lost, or an executor has ended with this status of `wait`.
    Failure {
        agent: AgentId,
        executor: Option<(ExecutorId, i32)>,
    },
    /// The stream ends.
    Error(Text),
}

/// What an operator asks.
#[derive(Clone, Debug)]
pub enum Order {
    /// In thousandths.
    Weights(Vec<(Role, u64)>),
    /// Limits in thousandths; none takes the quota away.
    Quotas(Vec<(Role, Vec<(Text, u64)>)>),
    Reserve(AgentId, Resources),
    Unreserve(AgentId, Resources),
    MarkGone(AgentId),
    Teardown(FrameworkId),
    Run(Arc<AppSpec>),
    Scale(AppName, u32),
}

/// What operators who watch hear.
#[derive(Clone, Debug)]
pub enum News {
    TaskAdded(AgentId, Report),
    TaskUpdated(AgentId, Report),
    AgentAdded(AgentId, Arc<AgentInfo>),
    AgentRemoved(AgentId),
    FrameworkAdded(FrameworkId, Arc<FrameworkInfo>),
    FrameworkUpdated { id: FrameworkId, info: Arc<FrameworkInfo>, is_connected: bool },
    FrameworkRemoved(FrameworkId, Arc<FrameworkInfo>),
}

/// Why a request changed nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// It makes no sense, or comes from a scheduler that was replaced.
    Invalid(String),
    /// What it names is not there.
    Unknown(String),
    /// The framework has no scheduler.
    NotSubscribed,
    /// It cannot be done as things are.
    Conflict(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(why) | Self::Unknown(why) | Self::Conflict(why) => f.write_str(why),
            Self::NotSubscribed => f.write_str("the framework is not subscribed"),
        }
    }
}

/// The first word of an agent on a link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Registration {
    pub id: AgentId,
    /// The cluster that has admitted it, if one has.
    pub cluster: Option<u64>,
    /// How often it has started, and how often it has connected since.
    pub session: (u64, u64),
    pub info: Arc<AgentInfo>,
    /// Why it takes no tasks.
    pub trouble: Option<Text>,
    /// Without their pending updates, which may be large and follow one by one.
    pub tasks: Vec<Report>,
    /// Without those of commands.
    pub containers: Vec<Arc<Container>>,
}

/// From an agent to the master.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToMaster {
    Register(Arc<Registration>),
    Ping {
        trouble: Option<Text>,
    },
    Report(Report),
    /// The task has ended, and its scheduler has acknowledged that.
    Forgotten(TaskKey),
    Exited {
        container: ContainerId,
        status: i32,
    },
    Message {
        framework: FrameworkId,
        executor: ExecutorId,
        data: Text,
    },
}

/// Tasks for one executor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Launch {
    pub container: Arc<Container>,
    /// Whether the container is to be started. If not, and it has ended meanwhile, the tasks are dropped: the master
    /// is about to offer its resources to others.
    pub is_new: bool,
    /// The `FrameworkInfo`.
    pub framework: Json,
    /// Each with its `TaskInfo`.
    pub tasks: Vec<(Arc<Task>, Json)>,
    pub is_group: bool,
}

/// From the master to an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToAgent {
    Registered {
        cluster: u64,
    },
    Refused(Text),
    /// Its tasks were given up: it ends them, and comes back under another id.
    Gone,
    Pong,
    Launch(Arc<Launch>),
    Kill {
        task: TaskKey,
        grace_ms: Option<u64>,
    },
    Acknowledge {
        task: TaskKey,
        uuid: u128,
    },
    Shutdown(ContainerId),
    /// Ends all executors of a framework.
    Teardown(FrameworkId),
    Message {
        container: ContainerId,
        data: Text,
    },
}

/// From an agent to an executor.
#[derive(Clone, Debug)]
pub enum ToExecutor {
    Subscribed { container: Arc<Container>, framework: Json },
    Launch { tasks: Vec<(Arc<Task>, Json)>, is_group: bool },
    Kill { task: TaskId, grace_ms: Option<u64> },
    Acknowledged { task: TaskId, uuid: u128 },
    Message(Text),
    Shutdown,
}
