//! The document of `/zookeeper/status`, which `synod zookeeper status --json` prints too.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Serialize, Deserialize)]
pub struct Status {
    /// The reporting server.
    pub id: u64,
    pub zxid: i64,
    pub servers: Vec<Server>,
    pub settings: Offered,
    #[serde(flatten)]
    pub figures: Figures,
}

#[derive(Serialize, Deserialize)]
pub struct Server {
    pub id: u64,
    /// The address for clients, if the reporting server knows it.
    pub address: Option<String>,
    pub observer: bool,
    pub leader: bool,
    /// The server's own [`Figures::server_state`]. Only the command adds it, which asks every server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
}

/// The settings that the check of an import compares with ZooKeeper's. None of them is secret.
#[derive(Serialize, Deserialize)]
pub struct Offered {
    pub max_request_bytes: usize,
    pub max_session_timeout_ms: i32,
    pub required_schemes: Vec<String>,
    pub skip_acl: bool,
    /// Whether the cluster has users of its own.
    pub users: bool,
    /// This field and the next two describe how a client may connect.
    pub sasl: bool,
    pub tls: bool,
    pub plain: bool,
}

/// The values of `mntr`, under ZooKeeper's names.
#[derive(Serialize, Deserialize)]
pub struct Figures {
    pub server_state: String,
    pub znode_count: usize,
    pub ephemerals_count: usize,
    pub global_sessions: usize,
    #[serde(flatten)]
    others: Map<String, Value>,
}

impl Status {
    /// The address for clients of the reporting server.
    pub fn own_address(&self) -> Option<&str> {
        self.servers.iter().find(|server| server.id == self.id)?.address.as_deref()
    }

    /// The known addresses for clients.
    pub fn addresses(&self) -> Vec<String> {
        self.servers.iter().filter_map(|server| server.address.clone()).collect()
    }
}
