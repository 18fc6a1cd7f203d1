//! A program's own decision whether the other side of a connection is one of its nodes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, io};

use synod_error::ErrorMessage;

use crate::Stream;

/// The other side of a connection, for [`Connector::checking`](crate::Connector::checking).
#[derive(Debug)]
#[non_exhaustive]
pub struct Remote {
    /// The other side's address. An IPv4 address is never mapped to IPv6.
    pub address: SocketAddr,
    /// Whether the other side runs on this machine.
    pub is_local: bool,
    /// Whether this side has opened the connection.
    pub is_dialled: bool,
    /// The certificates that the other side has sent, in DER. The handshake has verified the first.
    /// Empty without TLS.
    pub chain: Vec<Vec<u8>>,
}

impl Remote {
    pub(crate) fn new(own: SocketAddr, other: SocketAddr, chain: Vec<Vec<u8>>) -> Self {
        let ip = other.ip().to_canonical();
        // A connection to an address of the same machine has that address as its source.
        let is_local = ip.is_loopback() || ip == own.ip().to_canonical();
        Self { address: SocketAddr::new(ip, other.port()), is_local, is_dialled: false, chain }
    }

    pub(crate) fn of(stream: &Stream) -> io::Result<Self> {
        Ok(Self::new(
            stream.socket().local_addr()?,
            stream.socket().peer_addr()?,
            stream.shown_chain(),
        ))
    }
}

type CheckFn = dyn Fn(&Remote) -> Result<(), ErrorMessage> + Send + Sync;

/// Returns the reason why the other side is no node. May block.
#[derive(Clone)]
pub(crate) struct Check(pub(crate) Arc<CheckFn>);

impl Check {
    pub(crate) async fn run(&self, remote: io::Result<Remote>) -> Result<(), ErrorMessage> {
        let remote = remote.map_err(ErrorMessage::new)?;
        let check = self.0.clone();
        let verdict = synod_io::task::spawn_blocking(move || check(&remote)).await;
        verdict.map_err(ErrorMessage::new)?
    }
}

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Check")
    }
}
