//! The messages between schedulers, operators, masters, agents and executors. The names are those
//! of Mesos.
//!
//! Messages between a master and an agent travel in order over one link. When it breaks, the
//! agent's next [`Registration`] carries all state that the master needs, so nothing is repeated on
//! a timer.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    AgentId, AgentInfo, AppName, AppOptions, AppSpec, Container, ContainerId, ExecutorId,
    ExecutorSpec, FrameworkId, FrameworkInfo, InverseOffer, Json, MaintenanceOrder, Offer, OfferId,
    Report, Resources, Role, Status, Task, TaskId, TaskKey, TaskSpec, Text, UpdateSettings,
};

/// A scheduler asks for the events of a framework.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// `None` makes a new framework.
    pub id: Option<FrameworkId>,
    pub info: Arc<FrameworkInfo>,
    /// Whether to wait until the framework has no scheduler, instead of replacing the current one.
    pub is_standby: bool,
    pub suppressed: Vec<Role>,
}

/// A request from a subscribed scheduler. An empty list of roles or of tasks means all.
#[derive(Clone, Debug)]
pub enum Call {
    /// Accepts offers, or declines them if there are no operations. The remainder is not offered
    /// again for `refuse_ms`.
    Accept {
        offers: Vec<OfferId>,
        operations: Vec<Operation>,
        refuse_ms: u64,
    },
    /// Reports to operators whether the framework can leave agents before their downtime. The question
    /// is repeated after `refuse_ms`.
    AnswerInverseOffers {
        offers: Vec<OfferId>,
        is_accepted: bool,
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

/// An operation on an offer.
#[derive(Clone, Debug)]
pub enum Operation {
    Launch(TaskSpec),
    /// Launches all tasks or none. If one fails, the others are killed.
    LaunchGroup(ExecutorSpec, Vec<TaskSpec>),
    Reserve(Resources),
    Unreserve(Resources),
}

#[derive(Clone, Debug)]
pub enum Event {
    Subscribed(FrameworkId),
    Offers(Vec<Arc<Offer>>),
    Rescind(OfferId),
    InverseOffers(Vec<Arc<InverseOffer>>),
    RescindInverseOffer(OfferId),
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

/// A request from an operator.
#[derive(Clone, Debug)]
pub enum Order {
    /// Sets the weights of roles, in thousandths.
    Weights(Vec<(Role, u64)>),
    /// Sets the limits of roles, in thousandths. An empty list removes the quota.
    Quotas(Vec<(Role, Vec<(Text, u64)>)>),
    Reserve(AgentId, Resources),
    Unreserve(AgentId, Resources),
    MarkGone(AgentId),
    Teardown(FrameworkId),
    /// Creates an app, unless one with its name runs.
    Run {
        spec: Arc<AppSpec>,
        options: AppOptions,
    },
    Scale(AppName, u32),
    /// Creates an app, or updates it to this definition.
    Apply {
        spec: Arc<AppSpec>,
        settings: UpdateSettings,
        options: AppOptions,
    },
    /// Returns an app to this earlier version, or to its [last good one](crate::App::rollback_version).
    Rollback(AppName, Option<u32>),
    /// Drops all but this number of an app's kept versions, which releases their files.
    KeepVersions(AppName, usize),
    /// Replaces an owner of an app and of its kept versions.
    ChangeOwner {
        name: AppName,
        from: Text,
        to: Option<Text>,
    },
    /// Removes an app that is over.
    Forget(AppName),
    /// Deactivates or drains agents, or plans their downtime.
    Maintenance(MaintenanceOrder),
    /// Starts the run of a periodic app that is scheduled for this time, unless it was started.
    Trigger(AppName, u64),
    /// Replaces the tasks of an app, or runs a periodic one now, if it still has this
    /// [generation](crate::App::generation).
    Restart {
        name: AppName,
        generation: u64,
        abandons_volumes: bool,
    },
}

impl Order {
    /// [`Order::Run`] with the default options.
    pub fn run(spec: Arc<AppSpec>) -> Self {
        Self::Run { spec, options: AppOptions::default() }
    }

    /// [`Order::Apply`] with the default options.
    pub fn apply(spec: Arc<AppSpec>, settings: UpdateSettings) -> Self {
        Self::Apply { spec, settings, options: AppOptions::default() }
    }
}

/// An event for subscribed operators.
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

/// The reason why a request was refused. No state was changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The request is invalid, or comes from a scheduler that was replaced.
    Invalid(String),
    /// The request names something that does not exist.
    Unknown(String),
    /// The framework has no scheduler.
    NotSubscribed,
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

/// The first message of an agent on a link.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Registration {
    pub id: AgentId,
    /// The cluster that has admitted the agent, if any.
    pub cluster: Option<u64>,
    /// The agent's start count, and its connection count since the last start.
    pub session: (u64, u64),
    pub info: Arc<AgentInfo>,
    /// The reason why the agent accepts no tasks.
    pub trouble: Option<Text>,
    /// The tasks, without their pending updates, which may be large and follow one by one.
    pub tasks: Vec<Report>,
    /// The containers, except those of commands.
    pub containers: Vec<Arc<Container>>,
}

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
    pub framework: Json,
    /// The tasks, each with its `TaskInfo`.
    pub tasks: Vec<(Arc<Task>, Json)>,
    pub is_group: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToAgent {
    Registered {
        cluster: u64,
    },
    Refused(Text),
    /// The agent was declared gone. It ends its tasks and registers under a new id.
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
    /// Another process has the agent's id, and this one must exit.
    Duplicate(Text),
}

#[derive(Clone, Debug)]
pub enum ToExecutor {
    Subscribed { container: Arc<Container>, framework: Json },
    Launch { tasks: Vec<(Arc<Task>, Json)>, is_group: bool },
    Kill { task: TaskId, grace_ms: Option<u64> },
    Acknowledged { task: TaskId, uuid: u128 },
    Message(Text),
    Shutdown,
}
