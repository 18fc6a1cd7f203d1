//! The interface between etcd's command line and the program that hosts the services.
//!
//! A member is a whole node. Only the program knows all services, so it assembles that node.

use std::path::PathBuf;
use std::sync::Arc;

use synod_cli::exit::{Exit, Result};
use synod_cluster::config::Node;
use synod_cluster::listening::Listening;
use synod_engine::{ClusterId, GroupId};
use synod_http::HttpServer;
use synod_kv_etcd::Options;
use synod_tls::Connector;
use tokio::sync::Notify;

/// The functions that the program supplies.
pub struct Program {
    pub version: &'static str,
    /// As process 1, runs the program as a child and exits with it. Otherwise returns at once.
    pub supervise_as_init: fn() -> Result<()>,
    /// Runs a node until a signal or a failure stops it.
    pub run_node: fn(&Node, NodeParts) -> Result<Exit>,
    /// Makes the stopped node in this directory a cluster of its own, and returns the new id.
    pub refound: fn(PathBuf) -> Result<ClusterId>,
    /// The group of the service with this name.
    pub group_of: fn(&str) -> Option<GroupId>,
}

/// The parts of a node that etcd's flags describe, and that a node's file cannot.
pub struct NodeParts {
    /// The peer addresses, which also serve synod's own clients and HTTP.
    pub listening: Listening,
    /// The connector for other members, if they use TLS.
    pub connector: Option<Connector>,
    /// Sets up TLS and permissions for clients.
    pub secure: Secure,
    /// Notified once the node is no longer a member.
    pub removed: Arc<Notify>,
    /// The listeners and the limits of the etcd API.
    pub options: Options,
}

type Secure = Box<dyn FnOnce(&HttpServer) -> Result<()>>;
