//! Connections for blob transfers.
//!
//! The node that dialled the link also dials for a blob, to send or to fetch it. The other
//! direction may be blocked by a firewall or NAT.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use synod_engine::{GroupId, Incarnation, NodeId};

use super::Transfer;
use super::stream::Stream;
use crate::storage::known_peers::PeerMatch;
use crate::transport::contacts::Route;
use crate::transport::handshake::{self, Failure, Purpose};
use crate::transport::version::PeerVersion;
use crate::transport::{Net, kind, strangers, tune};

const VERSION: PeerVersion = PeerVersion::TRANSFER;

/// Opens a connection for sending a blob of `group` to a peer.
pub(super) fn reach(
    net: &Net,
    transfer: &Transfer,
    to: NodeId,
    group: GroupId,
) -> io::Result<Stream> {
    let outbox = net.peers.get(to).map(|peer| peer.outbox.clone());
    let has_called = matches!(net.contacts.route(to), Some(Route::Called(_)));
    let Some(outbox) = outbox.filter(|outbox| has_called && outbox.is_open()) else {
        return dial(net, transfer, to, Purpose::Blob, group).map(|(stream, _)| stream);
    };
    let fetched = transfer.is_fetched();
    if !outbox.push_control(kind::FETCH, &()) {
        return Err(io::Error::other("the link has ended"));
    }
    let late = |_| io::Error::other("the peer did not connect to fetch the blob");
    let (stream, buffer) = fetched.recv_timeout(transfer_timeout(net)).map_err(late)?;
    let socket = stream.into_blocking()?;
    prepare(net, transfer, socket.socket())?;
    Ok(Stream::new(socket, buffer, group))
}

/// Tries each known address of a peer. Returns the connection and the peer's incarnation.
pub(super) fn dial(
    net: &Net,
    transfer: &Transfer,
    to: NodeId,
    purpose: Purpose,
    group: GroupId,
) -> io::Result<(Stream, Incarnation)> {
    let named = net.peers.get(to).map(|peer| peer.named.clone()).unwrap_or_default();
    let mut trouble = io::Error::other("the peer has no known address");
    for name in net.contacts.addresses(to, &named) {
        let addresses = net.resolver.find(&name).unwrap_or_else(|error| {
            trouble = error;
            Vec::new()
        });
        for address in addresses {
            if net.stopped.load(Ordering::Relaxed) {
                return Err(io::Error::other("the node stops"));
            }
            match dial_at(net, transfer, to, address, purpose, group) {
                Ok(connected) => return Ok(connected),
                Err(error) => trouble = io::Error::new(error.kind(), format!("{address}: {error}")),
            }
        }
    }
    Err(trouble)
}

fn dial_at(
    net: &Net,
    transfer: &Transfer,
    to: NodeId,
    address: SocketAddr,
    purpose: Purpose,
    group: GroupId,
) -> io::Result<(Stream, Incarnation)> {
    let failed = |failure: Failure| io::Error::other(failure.to_string());
    let socket = net.connector.connect_blocking(address, net.handshake_timeout())?;
    if !socket.is_secure() {
        let own = socket.socket().local_addr()?;
        strangers::check_listener(&net.connector, own, address).map_err(failed)?;
    }
    prepare(net, transfer, socket.socket())?;
    socket.socket().set_read_timeout(Some(net.handshake_timeout()))?;
    let mut stream = Stream::new(socket, BytesMut::new(), group);
    handshake::write_hello(net, to, purpose, VERSION, &mut stream.out);
    stream.framed.stream_mut().send(&stream.out)?;
    let welcome = handshake::answer(stream.next(handshake::MAX_BYTES)?, VERSION).map_err(failed)?;
    match net.recognise(to, welcome.incarnation)? {
        PeerMatch::Known => {
            stream.out.clear();
            handshake::write(kind::READY, VERSION, &(), &mut stream.out);
            stream.framed.stream_mut().send(&stream.out)?;
            stream.framed.stream_mut().socket().set_read_timeout(Some(transfer_timeout(net)))?;
            Ok((stream, welcome.incarnation))
        }
        PeerMatch::Replaced { .. } => Err(io::Error::other("the peer's directory was replaced")),
    }
}

/// Sets the socket's timeouts. They must allow for the receiver's sync before it replies.
pub(super) fn prepare(net: &Net, transfer: &Transfer, socket: &TcpStream) -> io::Result<()> {
    transfer.uses(socket)?;
    tune(socket, transfer_timeout(net))?;
    socket.set_read_timeout(Some(transfer_timeout(net)))?;
    socket.set_write_timeout(Some(transfer_timeout(net)))
}

fn transfer_timeout(net: &Net) -> Duration {
    Duration::from_millis(net.limits.bulk_timeout_ms.max(1))
}
