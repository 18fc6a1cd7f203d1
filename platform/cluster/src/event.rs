//! The events of `synod up --json`. With `--detach`, another `synod up` reads them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use synod_engines::EngineName;

#[derive(Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// The processes run, but may not serve yet.
    Started {
        cluster: String,
        engine: EngineName,
        services: Vec<String>,
        dir: PathBuf,
        nodes: Vec<StartedNode>,
    },
    Ready {
        leader: u64,
        /// Services whose data a restore has not written back yet.
        unrestored: Vec<String>,
    },
    Ended(EndedNode),
    /// A node was started again on request.
    Restarted {
        node: u64,
        pid: u32,
    },
    /// A node stays down, because it is no member.
    Removed {
        node: u64,
    },
    /// Another `synod up` already runs the cluster.
    Running {
        pid: i32,
        dir: PathBuf,
    },
    Stopped,
}

#[derive(Serialize, Deserialize)]
pub struct StartedNode {
    pub node: u64,
    pub pid: Option<u32>,
    pub client: String,
    pub peer: String,
    pub http: Option<String>,
    pub log: PathBuf,
    /// The addresses of the services' own ports, by service and by port.
    #[serde(flatten)]
    pub ports: BTreeMap<String, BTreeMap<String, String>>,
}

#[derive(Serialize, Deserialize)]
pub struct EndedNode {
    pub node: u64,
    pub pid: u32,
    /// As in [`Ended`](crate::processes::Ended).
    pub how: String,
    /// The pid of the node's new process, with `--restart`.
    pub restarted: Option<u32>,
    /// The number of nodes that run now.
    pub running: usize,
    /// The number of nodes that were started.
    pub nodes: usize,
}
