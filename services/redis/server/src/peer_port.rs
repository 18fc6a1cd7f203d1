//! Connections from other nodes, which arrive at the peer port.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use synod_engine::NodeId;
use synod_http::HttpServer;
use synod_net::Arrival;
use synod_tls::{Certificate, PlainAccess, Source, Stream};
use tokio::sync::mpsc;
use tokio::time::timeout;

/// Every kind of link begins with a mark of this length, and the id of the calling node.
const MARK_BYTES: usize = 8;
const PREAMBLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of connections that are checked at a time.
const MAX_CHECKS: usize = 256;

/// Passes on the connections that keep the rules of the peer protocol: the caller belongs to this
/// node's founding. With TLS it has the certificate of a node, and without TLS it is no stranger.
pub(crate) async fn serve_nodes(
    http: Option<HttpServer>,
    mut arrivals: mpsc::Receiver<Arrival>,
    mut serve: impl FnMut(Stream),
) {
    let mut checks = FuturesUnordered::new();
    loop {
        tokio::select! {
            arrival = arrivals.recv(), if checks.len() < MAX_CHECKS => match arrival {
                Some(arrival) => checks.push(check(http.as_ref(), arrival)),
                None => return,
            },
            Some(checked) = checks.next() => {
                if let Some(stream) = checked {
                    serve(stream);
                }
            }
        }
    }
}

async fn check(http: Option<&HttpServer>, arrival: Arrival) -> Option<Stream> {
    let Arrival::Accepted(mut stream) = arrival else { return None };
    if stream.is_secure() && !stream.certificate().is_some_and(Certificate::is_node) {
        return None;
    }
    if !stream.is_secure() && !is_node(http, stream.source()).await {
        return None;
    }
    let Some(http) = http else { return Some(stream) };

    let preamble = stream.peek(MARK_BYTES + size_of::<u64>());
    let preamble = timeout(PREAMBLE_TIMEOUT, preamble).await.ok()?.ok()?;
    let caller = NodeId(u64::from_le_bytes(*preamble.get(MARK_BYTES..)?.first_chunk()?));
    http.shares_founding_with(caller).await.then_some(stream)
}

/// These links give all data and ask for no password, so they have the rule of the peer protocol.
async fn is_node(http: Option<&HttpServer>, source: Source) -> bool {
    let own = |http: &HttpServer| http.security().plain_access().clone();
    let access = http.map_or_else(PlainAccess::current, own);
    let is_node = access.admits_as_node(access.relation(source).await);

    // A node that gives up an attempt closes its socket at once, which deserves no warning.
    if !is_node && source != Source::Unknown {
        tracing::warn!("refused a link for Redis's data: the caller is {source}, and no member");
    }
    is_node
}
