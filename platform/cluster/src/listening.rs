//! A node's listen addresses: every address of its advertised names, all reserved before anything
//! is written.
//!
//! Some systems, such as Debian, resolve the host's own name to 127.0.1.1, where no other host can
//! connect. If a name resolves only to loopback and other nodes are remote, the node therefore also
//! listens on the address from which it reaches them.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use synod_runtime::{Reserved, Resolver};
use tokio::net::TcpListener;

use crate::config::{Node, Profile};
#[allow(deprecated)]
pub use crate::deprecated::services::reserve_cache;
use crate::error::{Error, Kind, Result};

/// A node's reserved addresses. Connections are refused until the node serves.
#[derive(Debug)]
pub struct Listening {
    /// The reserved addresses for clients.
    pub clients: Vec<Reserved>,
    /// The reserved addresses for other nodes.
    pub peers: Vec<Reserved>,
    /// The reserved addresses for metrics and health checks.
    pub http: Vec<Reserved>,
}

impl Listening {
    /// Reserves all addresses of a node.
    ///
    /// # Errors
    /// If an address is in use or does not belong to this host.
    pub fn take(config: &Node, resolver: &Resolver) -> Result<Self> {
        let Self { clients, peers, http } = Self::reserve(config, resolver)?;
        let shown = |taken: &[Reserved]| {
            let shown: Vec<_> = taken.iter().map(|taken| taken.address().to_string()).collect();
            shown.join(" ")
        };
        let (at, from, for_http) = (shown(&clients), shown(&peers), shown(&http));
        tracing::info!(node = config.id, clients = at, peers = from, http = for_http, "listening");
        Ok(Self { clients, peers, http })
    }

    /// Takes all addresses as [`take`](Self::take) does, and gives them back at once.
    ///
    /// # Errors
    /// As [`take`](Self::take).
    pub fn check(config: &Node, resolver: &Resolver) -> Result<()> {
        let _held = Self::reserve(config, resolver)?;
        let services = config.services.profiles().map(|profile| profile.reserve(config, resolver));
        services.collect::<Result<Vec<_>>>()?;
        Ok(())
    }

    fn reserve(config: &Node, resolver: &Resolver) -> Result<Self> {
        let (client, peer, http) = config.listen();
        let outward = || outward(config, resolver);
        let take = |endpoint: &str, purpose| take(endpoint, purpose, resolver, outward);
        let clients = take(client, "clients")?;
        let peers = take(peer, "peers")?;
        // The port for clients passes HTTP on, so one listener serves both.
        let http = http.filter(|http| *http != client);
        let http = http.map_or(Ok(Vec::new()), |http| take(http, "metrics and health"))?;
        Ok(Self { clients, peers, http })
    }
}

impl Profile {
    /// Reserves the addresses of each of the service's [ports](Self::ports), in their order.
    ///
    /// # Errors
    /// If an address is in use or does not belong to this host.
    pub fn reserve(&self, config: &Node, resolver: &Resolver) -> Result<Vec<Vec<Reserved>>> {
        let addresses = self.addresses(config).map_err(|why| Error::new(Kind::Usage, why))?;
        let reserved = self.ports.iter().zip(addresses).map(|(port, address)| {
            let purpose = format!("the {0} (`{1}` in `[{0}]`)", self.name, port.listen_key);
            take(&address.listen, &purpose, resolver, || outward(config, resolver))
        });
        reserved.collect()
    }
}

/// Starts listening on the reserved addresses. Must be called within a runtime.
///
/// # Errors
/// Any error from a socket.
pub fn listen(taken: Vec<Reserved>) -> Result<Vec<TcpListener>> {
    let listen = |taken: Reserved| {
        let address = taken.address();
        let listener = taken.listen().and_then(|listener| {
            listener.set_nonblocking(true)?;
            TcpListener::from_std(listener)
        });
        listener.map_err(|error| {
            Error::new(Kind::Address, format!("cannot listen on {address}: {error}"))
        })
    };
    taken.into_iter().map(listen).collect()
}

/// Raises the limit on open files to cover all clients and the node itself. Warns if the system
/// allows fewer, because connections of clients and peers may then be refused.
pub fn allow_connections(clients: u32) {
    /// Descriptors for log segments, snapshots and peers.
    const OWN: u64 = 512;
    let wanted = u64::from(clients) + OWN;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current.is_none_or(|current| current >= wanted) {
        return;
    }
    let allowed = maximum.map_or(wanted, |maximum| maximum.min(wanted));
    let raised = setrlimit(Resource::Nofile, Rlimit { current: Some(allowed), maximum });
    if raised.is_err() || allowed < wanted {
        tracing::warn!(
            wanted,
            allowed,
            "the system allows fewer open files than max_connections and the node may need: raise its \
             limit (ulimit -n), or lower max_connections"
        );
    }
}

/// Reserves every address of `endpoint` that belongs to this host.
fn take(
    endpoint: &str,
    purpose: &str,
    resolver: &Resolver,
    outward: impl FnOnce() -> Outward,
) -> Result<Vec<Reserved>> {
    let failed = |at: &str, why: &dyn std::fmt::Display, hint: &str| {
        let what = format!("cannot listen on {at} for {purpose}: {why}; nothing was changed{hint}");
        Error::new(Kind::Address, what)
    };
    let mut addresses = resolver.find(endpoint).map_err(|error| {
        failed(
            endpoint,
            &error,
            "; set `[listen]` to listen on another address than the advertised one",
        )
    })?;
    if is_name(endpoint) && addresses.iter().all(|address| address.ip().is_loopback()) {
        let resolved = addresses[0].ip();
        match outward() {
            Outward::From(ip) => {
                tracing::warn!(
                    "{endpoint} means {resolved} on this host, which other hosts cannot reach: also \
                     listening for {purpose} on {ip}; set `[listen]` to choose the address"
                );
                addresses.push(SocketAddr::new(ip, addresses[0].port()));
            }
            Outward::Unknown => tracing::warn!(
                "{endpoint} means {resolved} on this host, which other hosts cannot reach: set the \
                 address for {purpose} in `[listen]`"
            ),
            Outward::AllLocal => {}
        }
    }
    let mut taken = Vec::new();
    let mut elsewhere = None;
    for address in addresses {
        match Reserved::take(address) {
            Ok(reserved) => taken.push(reserved),
            Err(error) if error.kind() == std::io::ErrorKind::AddrNotAvailable => {
                elsewhere = Some((address, error));
            }
            Err(error) => {
                let hint = "; is another node or program using it?";
                return Err(failed(&address.to_string(), &error, hint));
            }
        }
    }
    match elsewhere {
        Some((address, error)) if taken.is_empty() => {
            let hint = "; this host does not have that address; set another one in `[listen]`";
            Err(failed(&address.to_string(), &error, hint))
        }
        _ => Ok(taken),
    }
}

/// The source address from which this host reaches the other nodes.
enum Outward {
    From(IpAddr),
    /// All other nodes are on this host.
    AllLocal,
    Unknown,
}

fn outward(config: &Node, resolver: &Resolver) -> Outward {
    let others = config.peers();
    let others: Vec<_> = others.values().map(|endpoint| resolver.find(endpoint)).collect();
    let found = others.iter().flatten().flatten();
    let from = found.clone().filter(|address| !address.ip().is_loopback()).find_map(source);
    match from {
        Some(ip) => Outward::From(ip),
        None if !others.is_empty()
            && others.iter().all(std::result::Result::is_ok)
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
