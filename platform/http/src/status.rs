//! The documents of `/status` and `/members`, for the node that writes them and for all readers.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use synod_engine::SmallMap;
use synod_lifecycle::Problem;
use synod_runtime::PeerVersion;

use crate::AnnouncedPort;

/// The document of `/status`. `log` and `state` describe the first service; `ready` and `reason`
/// cover all.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Status {
    pub cluster: String,
    pub founding: Option<String>,
    pub node: u64,
    pub incarnation: String,
    #[serde(flatten)]
    pub log: Log,
    pub ready: bool,
    pub reason: Option<String>,
    /// `ample` or `low`.
    pub disk: String,
    pub peers: Vec<Peer>,
    #[serde(flatten)]
    pub state: Map<String, Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsStatus>,
    /// Whether the node serves other users and hosts without a login.
    pub insecure: bool,
    /// Services whose data a restore has not written back yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unrestored: Vec<String>,
    /// The id of the backup from which the node's directory was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<String>,
    pub pid: u32,
    /// The release of the node's program.
    pub version: String,
    pub uptime_ms: u64,
    pub services: SmallMap<String, ServiceStatus>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ServiceStatus {
    #[serde(flatten)]
    pub log: Log,
    pub ready: bool,
    pub reason: Option<String>,
    /// The [figures](crate::Service::state) that the service chooses.
    #[serde(flatten)]
    pub state: Map<String, Value>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Log {
    pub role: String,
    pub leader: Option<u64>,
    pub term: u64,
    pub last: u64,
    pub commit: u64,
    pub applied: u64,
    pub snapshot: u64,
    pub voters: Vec<u64>,
}

/// A node's link to another member.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Peer {
    pub node: u64,
    pub connected: bool,
    /// The version on which both nodes have agreed.
    pub version: Option<PeerVersion>,
    /// Whether two processes run as this node, because its directory was copied.
    pub doubled: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct TlsStatus {
    /// The earliest expiry of the node's certificates, in seconds since 1970.
    pub expires_s: i64,
    /// `require`, or `accept` if the node also serves connections without TLS.
    pub mode: String,
    pub problems: Vec<Problem>,
    /// The number of revocations that the node knows.
    pub revoked: usize,
    /// Set if that expiry is near.
    pub warning: Option<String>,
}

/// An entry of `/members`: a member as in `synod members list`, with its leadership and HTTP address.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Member {
    pub node: u64,
    /// `voter`, `learner` or `arbiter`.
    pub seat: String,
    pub priority: u8,
    pub leads: bool,
    pub peer: Option<String>,
    pub client: Option<String>,
    pub http: Option<String>,
    /// The ports of services. A node knows only its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<AnnouncedPort>,
    pub hidden: bool,
    pub incarnation: Option<String>,
}

impl Log {
    pub(crate) fn of(status: &synod_consensus::Status) -> Self {
        Self {
            role: status.role.to_string(),
            leader: status.leader.map(|node| node.0),
            term: status.epoch.0,
            last: status.last.0,
            commit: status.commit.0,
            applied: status.applied.0,
            snapshot: status.snapshot.0,
            voters: status.members.quorum().iter().map(|node| node.0).collect(),
        }
    }
}
