//! The front of a service: its routes, background tasks and graceful stop in a running node.

use std::net::IpAddr;
use std::pin::Pin;

use synod_cluster::config::Node;
use synod_http::{Hosted, HttpServer};
use synod_kv_server::Server;
use synod_runtime::AnyNode;

/// Opens the front of a service, given the running node and its file. It is called within the runtime of
/// the main thread, where it may spawn tasks. An error is a message for the operator.
pub(crate) type Open = Box<dyn FnOnce(&mut AnyNode, &Node) -> Result<Front, String>>;

/// The running front of one service.
#[derive(Default)]
pub struct Front {
    /// The service's HTTP routes.
    pub shown: Option<Hosted>,
    /// To be awaited after the node has stopped serving HTTP, and before its groups stop.
    pub stop: Option<Pin<Box<dyn Future<Output = ()>>>>,
    /// To be called once the node's servers exist, and before they accept connections.
    pub attach: Option<Attach>,
}

/// Starts a protocol that shares the node's ports.
type Attach = Box<dyn FnOnce(&Attachment<'_>)>;

/// The servers of a node.
pub struct Attachment<'a> {
    /// The server of the key-value store.
    pub server: &'a Server,
    /// The HTTP server, with all services.
    pub http: &'a HttpServer,
    /// The addresses at which the node listens for clients.
    pub client_addresses: &'a [IpAddr],
    /// The options of the etcd API, if the node's file does not give them.
    #[cfg(feature = "etcd")]
    pub etcd: Option<synod_kv_etcd::Options>,
}

/// The fronts of a node's services, before they are opened.
#[derive(Default)]
pub struct Fronts(pub(crate) Vec<Open>);

impl Fronts {
    /// Opens all fronts. Call this within a tokio runtime that runs as long as the node.
    ///
    /// # Errors
    /// The reason why a service cannot start.
    pub fn open(self, node: &mut AnyNode, file: &Node) -> Result<Vec<Front>, String> {
        self.0.into_iter().map(|open| open(node, file)).collect()
    }
}
