//! Connections from other nodes, which arrive at the peer port.

use synod_net::Arrival;
use synod_tls::{Certificate, Stream};
use tokio::sync::mpsc;

/// Passes on the connections that keep the rule of the peer protocol: with TLS, the caller needs
/// the certificate of a node.
pub(crate) async fn serve_nodes(
    mut arrivals: mpsc::Receiver<Arrival>,
    mut serve: impl FnMut(Stream),
) {
    while let Some(arrival) = arrivals.recv().await {
        if let Arrival::Accepted(stream) = arrival
            && (!stream.is_secure() || stream.certificate().is_some_and(Certificate::is_node))
        {
            serve(stream);
        }
    }
}
