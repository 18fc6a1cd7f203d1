//! A node's listen addresses: every address of its advertised names, all reserved before anything
//! is written. [`OwnAddresses`] chooses them.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use synod_runtime::{OwnAddresses, Reserved, Resolver};
use tokio::net::TcpListener;

use crate::config::{Node, Profile};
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
    /// Fails if an address is in use or does not belong to this host.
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
    /// Errors: as [`take`](Self::take).
    pub fn check(config: &Node, resolver: &Resolver) -> Result<()> {
        let _held = Self::reserve(config, resolver)?;
        let services = config.services.profiles().map(|profile| profile.reserve(config, resolver));
        services.collect::<Result<Vec<_>>>()?;
        Ok(())
    }

    fn reserve(config: &Node, resolver: &Resolver) -> Result<Self> {
        let (client, peer, http) = config.listen();
        let take = |endpoint: &str, purpose| take(endpoint, purpose, config, resolver);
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
    /// Fails if an address is in use or does not belong to this host.
    pub fn reserve(&self, config: &Node, resolver: &Resolver) -> Result<Vec<Vec<Reserved>>> {
        let addresses = self.addresses(config).map_err(|why| Error::new(Kind::Usage, why))?;
        let reserved = self.ports.iter().zip(addresses).map(|(port, address)| {
            let purpose = format!("the {0} (`{1}` in `[{0}]`)", self.name, port.listen_key);
            take(&address.listen, &purpose, config, resolver)
        });
        reserved.collect()
    }
}

/// Refuses a node that would listen beyond loopback without TLS, unless it is `insecure`.
/// The error is a message that names the address, and the ways on.
pub fn check_exposure(config: &Node, resolver: &Resolver) -> Result<()> {
    let access = config.plain_access()?;
    let is_exempt = config.services.profiles().any(|own| (own.follows_other_system)(config));
    if config.requires_tls() || access.is_insecure() || is_exempt {
        return Ok(());
    }
    let safe_way = match config.tls {
        Some(_) => "remove `accept_plain`",
        None => "set up TLS with `synod init`",
    };

    // An invalid address is reported when it is reserved.
    let services = config.services.profiles().flat_map(|profile| profile.addresses(config));
    let (client, peer, http) = config.listen();
    let own = [client, peer].into_iter().chain(http).map(str::to_owned);
    let others = Vec::from_iter(config.peers().into_values());
    for endpoint in own.chain(services.flatten().map(|port| port.listen)) {
        let Ok(addresses) = OwnAddresses::find(&endpoint, &others, resolver) else { continue };
        for address in addresses.bind(Ok).unwrap_or_default() {
            let refused = |why| Error::new(Kind::Usage, format!("{why}; nothing was changed"));
            access.check_listen(address, safe_way).map_err(refused)?;
        }
    }
    Ok(())
}

/// Starts listening on the reserved addresses. Must be called within a runtime.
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
    config: &Node,
    resolver: &Resolver,
) -> Result<Vec<Reserved>> {
    let failed = |at: &str, why: &dyn std::fmt::Display, hint: &str| {
        let what = format!("cannot listen on {at} for {purpose}: {why}; nothing was changed{hint}");
        Error::new(Kind::Address, what)
    };
    let others: Vec<_> = config.peers().into_values().collect();
    let addresses = OwnAddresses::find(endpoint, &others, resolver).map_err(|error| {
        failed(
            endpoint,
            &error,
            "; set `[listen]` to listen on another address than the advertised one",
        )
    })?;
    addresses.warn_of_loopback(purpose, "[listen]");
    addresses.bind(Reserved::take).map_err(|(address, error)| {
        let hint = if error.kind() == std::io::ErrorKind::AddrNotAvailable {
            "; this host does not have that address; set another one in `[listen]`"
        } else {
            "; is another node or program using it?"
        };
        failed(&address.to_string(), &error, hint)
    })
}
