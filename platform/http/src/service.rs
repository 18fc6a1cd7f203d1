//! What a node shows of a service that it hosts.
//!
//! Next: [`Small`](crate::Small), a service whose clients speak JSON over HTTP and nothing else.

use std::sync::Arc;

use axum::Router;
use serde_json::{Map, Value};
use synod_engine::NodeId;
use synod_runtime::NodeStatus;

use crate::readiness::Question;
use crate::{Gate, Needs};

/// A service, as [`HttpServer`](crate::HttpServer) asks and shows it.
pub trait Service: Send + Sync + 'static {
    /// Its name: `/status` tells of it under that, and its own routes begin with it.
    fn name(&self) -> &str;

    /// How the log of its group is at this node.
    fn status(&self) -> NodeStatus;

    /// Peers that are two processes each: see [`Handle::twins`](synod_runtime::Handle::twins).
    fn twins(&self) -> Vec<NodeId>;

    /// The HTTP address that `node` announced to this one.
    fn http_address(&self, node: NodeId) -> Option<String> {
        let _ = node;
        None
    }

    /// Asks the node a read like any client's, and passes on whether it was answered.
    fn ask(&self, question: Question);

    /// Why clients are turned away at the moment, if they are.
    fn is_full(&self) -> Option<String> {
        None
    }

    /// What `/status` says of it besides.
    fn state(&self) -> Map<String, Value> {
        Map::new()
    }

    /// What clients may ask of it over HTTP. `/push` here is `/NAME/push` there; each request is within
    /// [`HttpLimits`](crate::HttpLimits).
    fn routes(&self) -> Router {
        Router::new()
    }

    /// Routes that move bulk bytes, or upgrade their connection. They have their paths as they are, and no
    /// limit on time: each must give up by itself on a client that falls silent.
    fn streams(&self) -> Router {
        Router::new()
    }

    /// What a request for this whole path needs of its caller, if not the usual: the right to all of the service,
    /// `read` for a plain `GET` or `HEAD` and else `write`.
    fn needs(&self, path: &str) -> Option<Needs> {
        let _ = path;
        None
    }

    /// The users, if this is the service that knows them.
    fn gate(&self) -> Option<Arc<dyn Gate>> {
        None
    }
}
