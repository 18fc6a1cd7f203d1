//! The fronts of a node's services, as the program that runs the node sees them. These types name
//! the node's servers, which those of [`synod_service`] cannot.

use std::any::Any;
use std::net::IpAddr;
use std::pin::Pin;

use synod_cluster::config::Node;
use synod_http::{Hosted, HttpServer};
use synod_kv_server::Server;
use synod_runtime::AnyNode;
use synod_service::Open;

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
        self.0.into_iter().map(|open| open(node, file).map(adapt)).collect()
    }
}

fn adapt(synod_service::Front { shown, stop, attach }: synod_service::Front) -> Front {
    let Some(attach) = attach else { return Front { shown, stop, attach: None } };
    let attach = move |node: &Attachment<'_>| {
        let extensions: &[&dyn Any] = &[
            node.server,
            #[cfg(feature = "etcd")]
            node.etcd.as_ref().map_or(&() as &dyn Any, |options| options),
        ];
        let Attachment { http, client_addresses, .. } = *node;
        attach(&synod_service::Attachment { http, client_addresses, extensions });
    };
    Front { shown, stop, attach: Some(Box::new(attach)) }
}
