//! The JSON of `synod vm ps` and `synod vm replay`, which the torture workload reads too.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use synod_vm_core::{Metrics, Position, Time};

/// A line of `synod vm ps --json`. Most fields are `None` unless the machine answers.
#[derive(Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) state: String,
    /// The pid of the relay.
    pub(crate) pid: Option<u32>,
    pub(crate) relay: Option<Process>,
    pub(crate) primary: Option<Process>,
    pub(crate) backup: Option<Process>,
    pub(crate) spares: Option<Vec<Process>>,
    pub(crate) warnings: Vec<String>,
    pub(crate) earlier_logs: Vec<String>,
    /// The reason why the primary cannot bring up a new backup.
    pub(crate) new_backup_impossible: Option<String>,
    pub(crate) restart_waits_because: Option<String>,
    pub(crate) listeners: Option<Vec<SocketAddr>>,
    /// Only if the connections pass through the relay.
    pub(crate) connections: Option<usize>,
    pub(crate) metrics: Option<Metrics>,
    /// This field and the next describe a guest that has ended.
    pub(crate) calls: Option<u64>,
    pub(crate) hash: Option<String>,
    pub(crate) dir: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Process {
    pub(crate) id: u64,
    pub(crate) host: IpAddr,
    pub(crate) pid: u32,
    /// A replica's position in the log. A relay has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) entries: Option<u64>,
}

/// The output of `synod vm replay --json`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Replayed {
    pub(crate) calls: u64,
    pub(crate) hash: String,
    pub(crate) ending: Option<String>,
    pub(crate) position: Position,
    pub(crate) time: Time,
    pub(crate) log_stopped: bool,
    pub(crate) memory_bytes: usize,
    pub(crate) memory_hash: String,
}
