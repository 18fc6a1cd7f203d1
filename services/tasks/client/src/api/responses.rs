//! The responses to changes and to `/tasks/watch`.

use serde::{Deserialize, Serialize};
use synod_tasks_core::routes::{PortBinding, Target};
use synod_tasks_core::{AgentId, AppName, Text};

use super::AgentMode;

/// The response to a change that has nothing to report: `{}`.
#[derive(Serialize, Deserialize)]
pub struct Done {}

/// The response of `/tasks/apply`, `/tasks/rollback` and `/tasks/restart`.
#[derive(Serialize, Deserialize)]
pub struct Plan {
    pub name: AppName,
    pub action: Action,
    /// The version that the app should run. `None` if the app was deleted meanwhile.
    pub version: Option<u32>,
    /// Only `/tasks/apply` has these keys.
    #[serde(flatten)]
    pub comparison: Option<Comparison>,
}

/// The first four are those of [`synod_tasks_core::Plan`].
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Create,
    #[serde(rename = "none")]
    Unchanged,
    Adjust,
    Update,
    Rollback,
    Restart,
    /// `synod tasks resume` prints this action, and no route sends it.
    Resume,
}

/// The differences between an applied definition and the app.
#[derive(Serialize, Deserialize)]
pub struct Comparison {
    pub changes: Vec<Change>,
    pub dry_run: bool,
}

/// A key of `app.toml`. A value that is not set is `None`.
#[derive(Serialize, Deserialize)]
pub struct Change {
    pub key: String,
    pub old: Option<String>,
    pub new: Option<String>,
}

/// The response of `/tasks/drain` and `/tasks/undrain`.
#[derive(Serialize, Deserialize)]
pub struct DrainProgress {
    pub id: AgentId,
    pub name: String,
    pub mode: AgentMode,
    /// The work that a running drain still waits for.
    pub progress: Option<String>,
}

#[derive(Serialize)]
pub struct Adopted {
    pub apps: Vec<AppName>,
}

/// The SHA-256 of each piece of a declared file that the cluster lacks.
#[derive(Serialize, Deserialize)]
pub struct MissingPieces {
    pub missing: Vec<String>,
}

/// The response of `/tasks/watch`.
#[derive(Serialize, Deserialize)]
pub struct Addresses {
    /// Each is `host:port`.
    pub addresses: Vec<String>,
    /// The parameter `seen` of the next request.
    pub digest: String,
    /// With these, a client that loses the master can ask the agents about its list.
    pub targets: Vec<Target>,
}

/// The response of `/tasks/watch` with `vouch`: hosts with their claims.
#[derive(Serialize, Deserialize)]
pub struct Vouched {
    pub vouched: Vec<(Text, PortBinding)>,
}
