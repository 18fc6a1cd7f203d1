//! The interface between a hosted service and the node's HTTP server.
//!
//! Next: [`JsonService`](crate::Small), a service that has only a JSON API over HTTP.

use std::sync::Arc;

use axum::Router;
use serde_json::{Map, Value};
use synod_engine::NodeId;
use synod_runtime::{Health, MemoryQuota, NodeControl, NodeStatus};

use crate::readiness::ReadinessProbe;
use crate::{Gate, Needs};

/// A service that an [`HttpServer`](crate::HttpServer) hosts.
pub trait Service: Send + Sync + 'static {
    /// The service's name: its key in `/status` and the prefix of its routes.
    fn name(&self) -> &str;

    fn status(&self) -> NodeStatus;

    /// Peers that are two processes each: see [`Handle::twins`](synod_runtime::Handle::twins).
    fn twins(&self) -> Vec<NodeId>;

    /// The HTTP address that `node` announced to this one.
    fn http_address(&self, node: NodeId) -> Option<String> {
        let _ = node;
        None
    }

    /// Runs a linearizable read as a readiness probe, and marks `probe` if it succeeds.
    fn ask(&self, probe: ReadinessProbe);

    /// Whether this node knows that it is no member: see
    /// [`Handle::is_removed`](synod_runtime::Handle::is_removed). Only the first service is asked.
    fn is_removed(&self) -> bool {
        false
    }

    /// The reason why clients are currently refused, if any.
    fn is_full(&self) -> Option<String> {
        None
    }

    /// The account of the service's group in the node's memory quota.
    fn memory(&self) -> Option<MemoryQuota> {
        None
    }

    fn node_control(&self) -> Option<&NodeControl> {
        None
    }

    /// The verdict on the service's group. While it names a fault, the service's routes are refused.
    fn health(&self) -> Option<&Health> {
        None
    }

    /// Whether the route at this full path is served despite a fault, because operators need it or
    /// it follows the verdict itself.
    fn ignores_faults(&self, path: &str) -> bool {
        let _ = path;
        false
    }

    /// Additional fields for `/status`.
    fn state(&self) -> Map<String, Value> {
        Map::new()
    }

    /// The service's routes. `/push` is served as `/NAME/push`. Each request is subject to
    /// [`HttpLimits`](crate::HttpLimits).
    fn routes(&self) -> Router {
        Router::new()
    }

    /// Routes that move bulk bytes, or upgrade their connection. Their paths get no prefix. They
    /// have no timeout, so each must detect a silent client itself. Their responses end with the
    /// caller's permissions, as do the connections of [`serve_upgraded`](crate::serve_upgraded).
    fn streams(&self) -> Router {
        Router::new()
    }

    /// The permission required for this full path. `None` means the default: a right to the whole
    /// service, `read` for a plain `GET` or `HEAD` and otherwise `write`.
    fn needs(&self, path: &str) -> Option<Needs> {
        let _ = path;
        None
    }

    /// Whether the route at this full path serves callers without a login. It gets no
    /// [`Caller`](crate::Caller).
    fn is_public(&self, path: &str) -> bool {
        let _ = path;
        false
    }

    /// Whether the service's workers, such as storage nodes, act as nodes in the route at this full path.
    fn is_for_workers(&self, path: &str) -> bool {
        let _ = path;
        false
    }

    /// Whether the service runs its callers' programs, which can read the node's directory. Strangers
    /// lose such a service once [any other demands a login](crate::Security::protect).
    fn runs_programs(&self) -> bool {
        false
    }

    /// The users, if this is the service that knows them.
    fn gate(&self) -> Option<Arc<dyn Gate>> {
        None
    }
}
