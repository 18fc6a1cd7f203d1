//! The responses of `/tasks/overview` and `/tasks/show`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use synod_tasks_core::{
    self as core, AgentId, AppName, FrameworkId, RolloutState, State, TaskId, Text,
};

use crate::write;

/// The whole cluster or, if the request has a name, only that app and its tasks.
#[derive(Default, Serialize, Deserialize)]
pub struct Overview {
    pub apps: Vec<App>,
    /// Those that have not ended come first.
    pub tasks: Vec<Task>,
    /// Number of tasks that exceed the limit of the list.
    pub more_tasks: usize,
    /// This list and the next two are absent if the request has a name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub frameworks: Option<Vec<Framework>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agents: Option<Vec<Agent>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<Role>>,
    /// Whether these three lists are empty because the caller may read only some apps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
}

#[derive(Serialize, Deserialize)]
pub struct App {
    pub name: AppName,
    pub owner: Option<String>,
    pub is_owner_removed: bool,
    pub role: core::Role,
    /// The requested number, which is 0 for a stopped app.
    pub instances: u32,
    /// Number of instances whose task has not ended.
    pub tasks: u32,
    pub running: u32,
    pub is_over: bool,
    pub is_job: bool,
    pub has_failed: bool,
    pub keeps_failing: bool,
    /// The instances before a restore stopped the app.
    pub former_instances: Option<u32>,
    pub version: u32,
    /// The target of a rollback that names none.
    pub rollback_version: Option<u32>,
    pub earlier_versions: Vec<u32>,
    /// Identifies a restart, so that a repeated request has no effect.
    pub generation: u64,
    /// `None` for an app of `run`.
    pub rollout: Option<Rollout>,
    pub port: Option<Port>,
    pub schedule: Option<Schedule>,
}

/// An app's latest update. [`core::Rollout`] describes the fields.
#[derive(Serialize, Deserialize)]
pub struct Rollout {
    #[serde(with = "RolloutStateName")]
    pub state: RolloutState,
    pub version: u32,
    pub updated: u32,
    pub healthy: u32,
    pub age_s: u64,
    pub reason: Option<Text>,
    pub failed_task: Option<TaskId>,
    pub can_roll_back: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "RolloutState", rename_all = "snake_case")]
enum RolloutStateName {
    Updating,
    Paused,
    Done,
    RollingBack,
    RolledBack,
    Failed,
}

/// An app's fixed port.
#[derive(Serialize, Deserialize)]
pub struct Port {
    pub number: u16,
    /// Number of agents that have not reported the port yet.
    pub pending: usize,
    /// Each agent that does not serve the port, with the reason.
    pub failures: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Schedule {
    pub cron: Text,
    pub time_zone: Text,
    pub runs: u64,
    pub is_idle: bool,
    /// Whether the last run reached its time limit.
    pub has_timed_out: bool,
    /// The time of the next run in the app's time zone. `None` for a stopped app.
    pub next: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub name: Text,
    pub framework: FrameworkId,
    pub agent: AgentId,
    pub agent_name: String,
    pub version: Option<u32>,
    pub container: String,
    #[serde(with = "StateName")]
    pub state: State,
    /// Whether the master has a connection to the task's agent.
    pub is_connected: bool,
    pub has_ended: bool,
    /// Whether this is the latest task of an app's instance.
    pub is_latest: bool,
    pub is_stopping: bool,
    pub healthy: Option<bool>,
    /// Number of restarts by the agent, while no master answered.
    pub restarts: u32,
    /// The reason code of Mesos: `REASON_…`.
    pub reason: Option<Text>,
    pub message: Option<Text>,
    /// Time since the last change of the status.
    pub age_s: u64,
    pub resources: Amounts,
    /// Each is `host:port`.
    pub addresses: Vec<String>,
}

impl Task {
    /// The state as the JSON names it.
    pub fn state_name(&self) -> String {
        write::state(self.state)["TASK_".len()..].to_lowercase()
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "State", rename_all = "snake_case")]
enum StateName {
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

/// Resources by name: `{"cpus": 1.0, "ports": "[80-81]"}`. `mem` and `disk` are in MiB.
pub type Amounts = BTreeMap<Text, Amount>;

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum Amount {
    Scalar(f64),
    Ranges(String),
}

#[derive(Serialize, Deserialize)]
pub struct Framework {
    pub id: FrameworkId,
    pub name: Text,
    pub roles: Vec<core::Role>,
    pub connected: bool,
    pub standbys: usize,
    pub offers: usize,
}

#[derive(Serialize, Deserialize)]
pub struct Agent {
    pub id: AgentId,
    pub name: String,
    pub mode: AgentMode,
    /// The work that a running drain still waits for.
    pub progress: Option<String>,
    pub hostname: Text,
    pub state: AgentState,
    pub trouble: Option<Text>,
    pub attributes: BTreeMap<Text, Text>,
    pub isolation: Text,
    pub total: Amounts,
    pub used: Amounts,
    /// Number of tasks that have not ended.
    pub tasks: usize,
}

/// Whether an agent takes tasks.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AgentMode {
    Active,
    Deactivated,
    Draining,
    Drained,
    Gone,
}

impl fmt::Display for AgentMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AgentState {
    Connected,
    Disconnected,
    Unreachable,
}

impl fmt::Display for AgentState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

#[derive(Serialize, Deserialize)]
pub struct Role {
    pub name: core::Role,
    pub weight: f64,
    /// The dominant share of the cluster, from 0 to 1.
    pub share: f64,
    pub held: Amounts,
    pub quota: Option<BTreeMap<Text, f64>>,
}

/// The overview of one app, with its definition, its versions, and what its tasks use.
#[derive(Serialize, Deserialize)]
pub struct Shown {
    pub apps: [App; 1],
    pub tasks: Vec<MeasuredTask>,
    pub more_tasks: usize,
    /// The keys and values of `app.toml`.
    pub definition: BTreeMap<String, String>,
    pub versions: Vec<Version>,
}

#[derive(Serialize, Deserialize)]
pub struct MeasuredTask {
    #[serde(flatten)]
    pub task: Task,
    /// `None` if the task does not run, or its agent has not answered.
    pub used: Option<Usage>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Usage {
    /// In cores.
    pub cpus: f64,
    /// In MiB.
    pub mem: u64,
}

/// An entry of an app's history.
#[derive(Serialize, Deserialize)]
pub struct Version {
    pub version: u32,
    #[serde(with = "RolloutStateName")]
    pub state: RolloutState,
    pub age_s: u64,
    /// The reason why the update was given up.
    pub reason: Option<Text>,
    pub is_current: bool,
}
