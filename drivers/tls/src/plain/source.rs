//! The facts that the kernel knows about a caller.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use synod_io::socket::{Transport, is_ambiguous, is_lookup_cheap, owner};
use tokio::net::TcpStream;

/// The request headers by which a proxy speaks for another caller.
const PROXY_HEADERS: [&str; 7] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-forwarded-server",
    "x-real-ip",
];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Source {
    /// A process of this machine, with this uid.
    User(u32),
    /// A process of this machine, whose user this process's user namespace may not map.
    Unmapped,
    /// Another machine.
    Host(IpAddr),
    /// A proxy. Its own user or address does not identify its client.
    Proxy,
    /// A socket of this machine that is already closed, or that the system does not report.
    Unknown,
}

impl Source {
    /// The other end of a connection.
    pub fn of(socket: &TcpStream) -> Self {
        match (socket.local_addr(), socket.peer_addr()) {
            (Ok(own), Ok(other)) => Self::between(Transport::Tcp, own, other),
            _ => Self::Unknown,
        }
    }

    /// The socket at `other`, which has reached this process at `own`.
    pub fn between(transport: Transport, own: SocketAddr, other: SocketAddr) -> Self {
        // A connection to an address of the same machine mostly has that address as its source. One to
        // a secondary address has the primary, which shows where the kernel is cheap to ask. UDP
        // sockets and listeners are left out, because they may be bound to every address.
        let ip = other.ip().to_canonical();
        let is_local = ip.is_loopback() || ip == own.ip().to_canonical();
        let is_connection = transport == Transport::Tcp && own.port() != 0;
        let may_be_local = is_local || is_connection && is_lookup_cheap();
        match may_be_local.then(|| owner(transport, other, own)) {
            Some(Ok(Some(uid))) if is_ambiguous(uid) => Self::Unmapped,
            Some(Ok(Some(uid))) => Self::User(uid),
            _ if is_local => Self::Unknown,
            _ => Self::Host(ip),
        }
    }

    /// The server at `other`, to which this process has connected from `own`.
    pub fn of_server(own: SocketAddr, other: SocketAddr) -> Self {
        // A connection has no owner until it is accepted. Port 0 asks for the listener's.
        match Self::between(Transport::Tcp, own, other) {
            Self::Unknown => Self::between(Transport::Tcp, SocketAddr::new(own.ip(), 0), other),
            source => source,
        }
    }

    /// The source of one HTTP request on a connection. `has_header` gets names in lower case.
    pub fn of_request(self, has_header: impl Fn(&'static str) -> bool) -> Self {
        if PROXY_HEADERS.into_iter().any(has_header) { Self::Proxy } else { self }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(uid) => write!(f, "the local user {uid}"),
            Self::Unmapped => f.write_str("a local user that this user namespace does not map"),
            Self::Host(ip) => write!(f, "the machine {ip}"),
            Self::Proxy => f.write_str("behind a proxy"),
            Self::Unknown => f.write_str("unknown to the system, or has closed its socket"),
        }
    }
}
