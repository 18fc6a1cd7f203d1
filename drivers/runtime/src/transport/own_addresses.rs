//! The addresses on which a process listens for its `host:port`. Cluster nodes and the standalone
//! tools both choose them here.
//!
//! Some systems, such as Debian, resolve the host's own name to 127.0.1.1, where no other host can
//! connect. If a name resolves only to loopback and other nodes are remote, the process therefore
//! also listens on the address from which it reaches them.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use crate::Resolver;

/// The addresses to listen on for one `host:port`. There is at least one.
#[derive(Clone, Debug)]
pub struct OwnAddresses {
    addresses: Vec<SocketAddr>,
    /// Set if the name resolves only to loopback, although other nodes may be remote.
    loopback: Option<Loopback>,
}

#[derive(Clone, Debug)]
struct Loopback {
    endpoint: String,
    /// The address that was added for other hosts, if one was found.
    added: Option<IpAddr>,
}

/// The source address from which this host reaches the other nodes.
enum Outward {
    From(IpAddr),
    /// All other nodes are on this host.
    AllLocal,
    Unknown,
}

impl OwnAddresses {
    /// Resolves `endpoint`. The endpoints of the `others` are resolved only if it is a name for
    /// loopback. May block.
    /// Fails if `endpoint` has no address.
    pub fn find(endpoint: &str, others: &[String], resolver: &Resolver) -> io::Result<Self> {
        let mut addresses = resolver.find(endpoint)?;
        if !is_name(endpoint) || !addresses.iter().all(|address| address.ip().is_loopback()) {
            return Ok(Self { addresses, loopback: None });
        }

        let added = match outward(others, resolver) {
            Outward::From(ip) => Some(ip),
            Outward::Unknown => None,
            Outward::AllLocal => return Ok(Self { addresses, loopback: None }),
        };
        let port = addresses[0].port();
        addresses.extend(added.map(|ip| SocketAddr::new(ip, port)));
        Ok(Self { addresses, loopback: Some(Loopback { endpoint: endpoint.to_owned(), added }) })
    }

    /// Logs a warning if the name resolves only to loopback. `purpose` names who connects, and
    /// `setting` names the place where the user can choose the address.
    pub fn warn_of_loopback(&self, purpose: &str, setting: &str) {
        let Some(Loopback { endpoint, added }) = &self.loopback else { return };
        let resolved = self.addresses[0].ip();
        match added {
            Some(ip) => tracing::warn!(
                "{endpoint} means {resolved} on this host, which other hosts cannot reach: also \
                 listening for {purpose} on {ip}; set `{setting}` to choose the address"
            ),
            None => tracing::warn!(
                "{endpoint} means {resolved} on this host, which other hosts cannot reach: set the \
                 address for {purpose} in `{setting}`"
            ),
        }
    }

    /// Calls `bind` for every address, and skips those that this host does not have.
    /// Errors: the address and its error, if one cannot be bound for another reason, or if this host has
    /// none of them.
    pub fn bind<T>(
        &self,
        mut bind: impl FnMut(SocketAddr) -> io::Result<T>,
    ) -> Result<Vec<T>, (SocketAddr, io::Error)> {
        let mut bound = Vec::new();
        let mut elsewhere = None;
        for &address in &self.addresses {
            match bind(address) {
                Ok(socket) => bound.push(socket),
                Err(error) if is_elsewhere(&error) => elsewhere = Some((address, error)),
                Err(error) => return Err((address, error)),
            }
        }
        match elsewhere {
            Some(failure) if bound.is_empty() => Err(failure),
            Some(_) | None => Ok(bound),
        }
    }

    /// All addresses, including those that this host may not have.
    pub fn iter(&self) -> impl Iterator<Item = SocketAddr> {
        self.addresses.iter().copied()
    }

    pub(crate) fn single(address: SocketAddr) -> Self {
        Self { addresses: vec![address], loopback: None }
    }

    pub(crate) fn into_vec(self) -> Vec<SocketAddr> {
        self.addresses
    }
}

/// Whether this host lacks the address, or its whole address family.
fn is_elsewhere(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrNotAvailable
        || error.raw_os_error() == Some(rustix::io::Errno::AFNOSUPPORT.raw_os_error())
}

fn outward(others: &[String], resolver: &Resolver) -> Outward {
    let others: Vec<_> = others.iter().map(|endpoint| resolver.find(endpoint)).collect();
    let found = others.iter().flatten().flatten();
    let from = found.clone().filter(|address| !address.ip().is_loopback()).find_map(source);
    match from {
        Some(ip) => Outward::From(ip),
        None if !others.is_empty()
            && others.iter().all(Result::is_ok)
            && found.clone().all(|address| address.ip().is_loopback()) =>
        {
            Outward::AllLocal
        }
        None => Outward::Unknown,
    }
}

/// The address of this host from which packets to `address` go. None is sent to find out.
fn source(address: &SocketAddr) -> Option<IpAddr> {
    let any = match address {
        SocketAddr::V4(_) => SocketAddr::from(([0, 0, 0, 0], 0)),
        SocketAddr::V6(_) => SocketAddr::from(([0u16; 8], 0)),
    };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(address).ok()?;
    socket.local_addr().ok().map(|from| from.ip()).filter(|ip| !ip.is_loopback())
}

/// Whether `host:port` has a host name other than `localhost`.
fn is_name(endpoint: &str) -> bool {
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    let is_local = host == "localhost" || host.ends_with(".localhost");
    endpoint.parse::<SocketAddr>().is_err() && !is_local
}
