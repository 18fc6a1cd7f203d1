//! Applies the node's [rule for callers without TLS](synod_tls::PlainAccess) to its peers.

use std::net::SocketAddr;
use std::sync::Arc;

use synod_tls::{Connector, Relation, Source, Stranger, Stream};

use super::Net;
use super::handshake::Failure;

/// Lets the rule know the peers' addresses, for as long as the node runs.
pub(super) fn follow_members(net: &Arc<Net>) {
    // A slow lookup of the own name must not delay the listener.
    let access = net.connector.plain_access();
    let own = net.contacts.of(net.me).map(|contact| contact.address).unwrap_or_default();
    synod_io::task::spawn(async move {
        if let Ok(found) = tokio::net::lookup_host(own).await {
            access.call_from(found.map(|address| address.ip().to_canonical()).collect());
        }
    });

    let weak = Arc::downgrade(net);
    net.connector.plain_access().follow_members(move || {
        let Some(net) = weak.upgrade() else { return Vec::new() };
        let peers = net.peers.all();
        peers.iter().flat_map(|peer| net.contacts.addresses(peer.node, &peer.named)).collect()
    });
}

/// Checks the caller at the peer port.
pub(super) async fn check_caller(connector: &Connector, stream: &Stream) -> Result<(), Failure> {
    if stream.is_secure() {
        return Ok(());
    }
    let access = connector.plain_access();
    let source = stream.source();
    if access.admits_as_node(access.relation(source).await) {
        return Ok(());
    }
    Err(match source {
        // A peer that gives up an attempt closes its socket at once, which deserves no warning.
        Source::Unknown => Failure::Broken(format!("the caller is {source}")),
        Source::Host(ip) => Failure::Untrusted(format!(
            "{ip} is no member's address; if a member calls from there, as behind NAT, name it in \
             `trusted_hosts` or SYNOD_TRUSTED_HOSTS, or use TLS"
        )),
        Source::User(_) | Source::Unmapped | Source::Proxy => {
            Failure::Untrusted(Stranger(source).reason())
        }
    })
}

/// Connects to a peer's port, and [checks the listener](check_listener).
pub(super) async fn connect(connector: &Connector, address: SocketAddr) -> Result<Stream, Failure> {
    let stream = connector.connect(&address.to_string()).await?;
    if !stream.is_secure() {
        check_listener(connector, stream.socket().local_addr()?, address)?;
    }
    Ok(stream)
}

/// Checks the other end of a plain connection from `own` to `peer`, before anything is sent or
/// believed. While a node is down, another user of its machine can take its port.
pub(crate) fn check_listener(
    connector: &Connector,
    own: SocketAddr,
    peer: SocketAddr,
) -> Result<(), Failure> {
    let access = connector.plain_access();
    if access.admits_as_node(Relation::Stranger) {
        return Ok(());
    }

    let source = Source::of_server(own, peer);
    match source {
        Source::Host(_) => Ok(()),
        _ if access.is_owner(source) => Ok(()),
        Source::User(_) | Source::Unmapped => Err(Failure::Untrusted(format!(
            "{source} has the peer's port; if the peer runs as that user, name it in `local_users`"
        ))),
        Source::Unknown | Source::Proxy => {
            Err(Failure::Broken(format!("the listener is {source}")))
        }
    }
}
