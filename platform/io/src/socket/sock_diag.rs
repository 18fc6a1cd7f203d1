//! Asks Linux for one socket, as in `sock_diag(7)`.

use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::{Mutex, OnceLock};

use socket2::{Domain, Protocol, Socket, Type};

use super::{Transport, proc_net};
use crate::sync::lock;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;

// Offsets in a reply, which is an `nlmsghdr` followed by an `inet_diag_msg` or an error code.
const TYPE_AT: usize = 4;
const ERROR_AT: usize = 16;
const PEER_PORT_AT: usize = 22;
const UID_AT: usize = 80;
const INODE_AT: usize = 84;

/// Opening a netlink socket costs more than a question, so the process keeps one.
static NETLINK: Mutex<Option<Socket>> = Mutex::new(None);

pub(super) fn owner(
    transport: Transport,
    address: SocketAddr,
    peer: SocketAddr,
) -> io::Result<Option<u32>> {
    match look_up(transport, address, peer) {
        Ok(None) | Err(_) if !is_supported(transport)? => {
            Ok(proc_net::owner(transport, address, peer))
        }
        found => found,
    }
}

/// A kernel that lacks the protocol's module answers that there is no such socket. Only a socket
/// that is known to exist shows the difference.
pub(super) fn is_supported(transport: Transport) -> io::Result<bool> {
    static KNOWN: [OnceLock<bool>; 2] = [const { OnceLock::new() }; 2];
    let known = &KNOWN[transport as usize];
    if let Some(is_supported) = known.get() {
        return Ok(*is_supported);
    }

    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let probe = match transport {
        Transport::Tcp => Socket::from(TcpListener::bind(any_port)?),
        Transport::Udp => Socket::from(UdpSocket::bind(any_port)?),
    };
    let address = probe.local_addr()?.as_socket().expect("the probe has an IP address");
    let found = look_up(transport, address, any_port);
    Ok(*known.get_or_init(|| matches!(found, Ok(Some(_)))))
}

fn look_up(transport: Transport, address: SocketAddr, peer: SocketAddr) -> io::Result<Option<u32>> {
    let reply = ask(&request(transport, address, peer))?;
    let word = |at: usize| [reply[at], reply[at + 1], reply[at + 2], reply[at + 3]];
    if u16::from_ne_bytes([reply[TYPE_AT], reply[TYPE_AT + 1]]) != SOCK_DIAG_BY_FAMILY {
        return match -i32::from_ne_bytes(word(ERROR_AT)) {
            libc::ENOENT => Ok(None),
            code => Err(io::Error::from_raw_os_error(code)),
        };
    }

    // Without such a connection, the kernel returns the listener that would accept it.
    let peer_port = u16::from_be_bytes([reply[PEER_PORT_AT], reply[PEER_PORT_AT + 1]]);
    let is_other_socket = transport == Transport::Tcp && peer_port != peer.port();
    // A closed socket has no inode, and may be listed as root's.
    let is_closed = word(INODE_AT) == [0; 4];
    Ok((!is_other_socket && !is_closed).then(|| u32::from_ne_bytes(word(UID_AT))))
}

fn request(transport: Transport, address: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    // For UDP, the kernel takes the addresses of a packet that the socket would receive.
    let (protocol, source, destination) = match transport {
        Transport::Tcp => (libc::IPPROTO_TCP, address, peer),
        Transport::Udp => (libc::IPPROTO_UDP, peer, address),
    };
    // A socket that is bound to a device is found only on that device. Loopback has the index 1.
    let loopback = u32::from(address.ip().is_loopback());
    let (family, interface) = match address {
        SocketAddr::V4(_) => (libc::AF_INET, loopback),
        SocketAddr::V6(address) => (libc::AF_INET6, address.scope_id().max(loopback)),
    };
    let padded = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };

    let sequence_and_port_id = [0; 8];
    let all_states = [0xff; 4];
    let no_cookie = [0xff; 8];
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &sequence_and_port_id,
        &[family as u8, protocol as u8, 0, 0],
        &all_states,
        &source.port().to_be_bytes(),
        &destination.port().to_be_bytes(),
        &padded(source.ip()),
        &padded(destination.ip()),
        &interface.to_ne_bytes(),
        &no_cookie,
    ]
    .concat()
}

/// Returns the start of the kernel's reply. Only privileged processes can write to the socket too.
fn ask(request: &[u8]) -> io::Result<[u8; 128]> {
    let mut kept = lock(&NETLINK);
    // After an error the socket is dropped, so that a late reply cannot answer the next question.
    let mut socket = match kept.take() {
        Some(socket) => socket,
        None => Socket::new(
            Domain::from(libc::AF_NETLINK),
            Type::DGRAM.nonblocking(),
            Some(Protocol::from(libc::NETLINK_SOCK_DIAG)),
        )?,
    };

    // The kernel has answered when `send` returns.
    socket.send(request)?;
    let mut reply = [0; 128];
    if socket.read(&mut reply)? < ERROR_AT + 4 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    *kept = Some(socket);
    Ok(reply)
}
