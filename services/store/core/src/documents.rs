//! The JSON of the store's routes, for server and client.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use crate::{Conflicts, NodeView, Ring};

/// The answer of `/store/status`. It can also be read as a [`View`](crate::View), whose fields it
/// repeats: serde cannot read the ring's numeric keys in a flattened field.
#[derive(Serialize, Deserialize)]
pub struct Status {
    pub node: NodeId,
    pub ring: Ring,
    pub nodes: Vec<NodeView>,
    /// The nodes that have yet to bring their rows after `synod recover`.
    pub awaited_survivors: Vec<u64>,
    /// By keyspace, for those that have one.
    pub default_ttl_ms: BTreeMap<String, u64>,
}

/// The request of `/store/keyspaces/expiring`: a [`Keyspace`](crate::Keyspace) with a default time to live.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpiringKeyspace {
    pub name: String,
    pub n: u8,
    #[serde(default)]
    pub conflicts: Conflicts,
    pub ttl_ms: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DropKeyspace {
    pub name: String,
}
