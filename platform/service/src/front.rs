//! The front of a service: its routes, background tasks and graceful stop in a running node.

use std::any::Any;
use std::net::IpAddr;
use std::pin::Pin;

use synod_cluster::config::Node;
use synod_http::{Hosted, HttpServer};
use synod_runtime::AnyNode;

/// Opens the front of a service, given the running node and its file. It is called within the runtime of
/// the main thread, where it may spawn tasks. An error is a message for the operator.
pub type Open = Box<dyn FnOnce(&mut AnyNode, &Node) -> Result<Front, String>>;

/// The running front of one service.
#[derive(Default)]
pub struct Front {
    /// The service's HTTP routes, lifecycle and console page.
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
    /// The HTTP server, with all services.
    pub http: &'a HttpServer,
    /// The addresses at which the node listens for clients.
    pub client_addresses: &'a [IpAddr],
    /// Values of types that this crate does not know. See [`find`](Self::find).
    pub extensions: &'a [&'a dyn Any],
}

impl Attachment<'_> {
    /// The extension of this type: the server of the service that has the list of members, or
    /// options that the program gives to one service.
    pub fn find<T: Any>(&self) -> Option<&T> {
        self.extensions.iter().find_map(|extension| extension.downcast_ref())
    }
}
