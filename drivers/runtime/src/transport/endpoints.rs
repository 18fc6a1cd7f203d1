//! Network settings beyond the numeric addresses in [`NodeConfig`](crate::NodeConfig): peer host
//! names, advertised addresses, and addresses reserved before startup.
//!
//! Next: [`start_at`](crate::start_at).

use std::fmt;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use synod_engine::{NodeId, SmallMap};
use synod_key::KeyFile;
use synod_tls::{Connector, Tls};

use crate::OwnAddresses;

/// Connections that the system accepts before the node does.
const BACKLOG: i32 = 1_024;

/// A node's listen addresses, advertised addresses and peer host names.
#[derive(Default)]
pub struct Endpoints {
    pub(crate) listen: Vec<Reserved>,
    pub(crate) peers: SmallMap<NodeId, String>,
    pub(crate) advertised: Option<(String, String)>,
    pub(crate) http: String,
    pub(crate) resolver: Resolver,
    pub(crate) connector: Connector,
    pub(crate) round_trip: Option<Box<RoundTrip>>,
    /// Whether `peers` names all members of a group that never changes.
    pub(crate) is_fixed: bool,
    pub(crate) has_founding: bool,
    pub(crate) maximum: Option<Arc<AtomicU64>>,
    pub(crate) key: Option<KeyFile>,
}

/// A callback that receives the round-trip time to a peer.
pub(crate) type RoundTrip = dyn Fn(NodeId, Duration) + Send + Sync;

impl Endpoints {
    /// Adds a reserved listen address for peers. Without any, the node uses
    /// [`NodeConfig::listen`](crate::NodeConfig::listen).
    pub fn listen(mut self, at: Reserved) -> Self {
        self.listen.push(at);
        self
    }

    /// Sets peer addresses as `host:port`, in addition to
    /// [`NodeConfig::peers`](crate::NodeConfig::peers). A name is resolved at every dial, and all
    /// its addresses are tried.
    pub fn peers(mut self, peers: SmallMap<NodeId, String>) -> Self {
        self.peers = peers;
        self
    }

    /// The endpoints of a standalone group, whose `members` never change. They include this node,
    /// which listens on the [addresses](OwnAddresses) of its own entry.
    ///
    /// The node advertises no address, because that would lead peers around a proxy or a tunnel.
    pub fn fixed_group(members: SmallMap<NodeId, String>) -> Self {
        Self { is_fixed: true, ..Self::default() }.peers(members).advertise("", "")
    }

    /// Makes the members of the first group agree on a [founding](crate::Founding) before they open
    /// links. All other groups must have the same members.
    pub fn with_founding(mut self) -> Self {
        self.has_founding = true;
        self
    }

    /// Shares a number within a [fixed group](Self::fixed_group). The node sends it to each peer
    /// at their first contact, and raises it to any higher number that it receives. Peers that
    /// share no number ignore it.
    pub fn share_maximum(mut self, maximum: Arc<AtomicU64>) -> Self {
        self.maximum = Some(maximum);
        self
    }

    /// Closes a [fixed group](Self::fixed_group) with a key. Connections then use TLS with
    /// certificates that are derived from it, and datagrams are sealed.
    /// Fails if `synod-tls` was built without its feature `rustls`.
    pub fn key(mut self, key: KeyFile) -> io::Result<Self> {
        self.key = Some(key.clone());
        Ok(self.connector(Connector::new(Tls::group(move || key.derive("runtime tls"))?)))
    }

    /// The addresses on which `me` listens: those of its name in a fixed group, or else `default`.
    pub(crate) fn own_addresses(&self, me: NodeId, default: SocketAddr) -> OwnAddresses {
        let name = self.peers.get(&me).filter(|_| self.is_fixed);
        let find = |name: &String| OwnAddresses::find(name, &self.others(me), &self.resolver).ok();
        let own = name.and_then(find).unwrap_or_else(|| OwnAddresses::single(default));
        own.warn_of_loopback("peers", "--peers");
        own
    }

    /// The endpoints of all peers except `me`.
    pub(crate) fn others(&self, me: NodeId) -> Vec<String> {
        let others = self.peers.iter().filter(|(node, _)| **node != me);
        others.map(|(_, name)| name.clone()).collect()
    }

    /// Sets the `host:port` addresses advertised to peers: one for peers and one for clients. The
    /// defaults are the listen address and no client address.
    pub fn advertise(
        mut self,
        address: impl Into<String>,
        client_address: impl Into<String>,
    ) -> Self {
        self.advertised = Some((address.into(), client_address.into()));
        self
    }

    /// Sets the HTTP address advertised to peers, as `host:port`. See
    /// [`Handle::http_address`](crate::Handle::http_address).
    pub fn advertise_http(mut self, address: impl Into<String>) -> Self {
        self.http = address.into();
        self
    }

    /// Sets the connector for dialling peers. If it has [the TLS of a node](synod_tls::Tls::node),
    /// incoming peers must also present a node certificate before their data is read.
    pub fn connector(mut self, connector: Connector) -> Self {
        self.connector = connector;
        self
    }

    pub fn resolver(mut self, resolver: Resolver) -> Self {
        self.resolver = resolver;
        self
    }

    /// Calls `callback` with the round-trip time whenever this node has dialled a peer.
    pub fn on_round_trip(
        mut self,
        callback: impl Fn(NodeId, Duration) + Send + Sync + 'static,
    ) -> Self {
        self.round_trip = Some(Box::new(callback));
        self
    }
}

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { listen, peers, advertised, http, .. } = self;
        let mut shown = f.debug_struct("Endpoints");
        shown.field("listen", listen).field("peers", peers).field("advertised", advertised);
        shown.field("http", http);
        shown.finish_non_exhaustive()
    }
}

/// Resolves `host:port`, through the system or a test's function.
#[derive(Clone)]
pub struct Resolver(Arc<Lookup>);

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

impl Resolver {
    /// Resolves names with `lookup`, which may block.
    pub fn of(
        lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(lookup))
    }

    /// Returns the distinct addresses of `name`. May block.
    /// Fails if the lookup fails or finds no address.
    pub fn find(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let mut found = Vec::new();
        for address in (self.0)(name)? {
            if !found.contains(&address) {
                found.push(address);
            }
        }
        if found.is_empty() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the name has no address"));
        }
        Ok(found)
    }
}

impl Default for Resolver {
    fn default() -> Self {
        Self::of(|name| Ok(synod_tls::address::resolvable(name).to_socket_addrs()?.collect()))
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver")
    }
}

/// A reserved address that does not accept yet: connections are refused at once.
///
/// A node reserves its addresses before it touches its directory, and listens once it can serve.
/// Binding is not enough: a stopped node's connections may still hold the address, and Linux lets
/// two reusing sockets bind it until one listens. This socket therefore listens briefly and then
/// disables address reuse.
#[derive(Debug)]
pub struct Reserved {
    socket: Socket,
    address: SocketAddr,
}

impl Reserved {
    /// Reserves `address`. Port 0 takes any free port; connections to it wait instead of being
    /// refused.
    /// Fails if the address is in use or does not belong to this host.
    pub fn take(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        // Pausing would release a port that the system chose. Systems that cannot pause a listener
        // return an error.
        if address.port() != 0 && socket.shutdown(Shutdown::Read).is_ok() {
            socket.set_reuse_address(false)?;
        }
        let address = socket.local_addr()?.as_socket().unwrap_or(address);
        Ok(Self { socket, address })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { socket: self.socket.try_clone()?, address: self.address })
    }

    /// Starts listening.
    pub fn listen(self) -> io::Result<TcpListener> {
        // Connections inherit it, and must not hold the address when the node is started again.
        self.socket.set_reuse_address(true)?;
        self.socket.listen(BACKLOG)?;
        Ok(self.socket.into())
    }
}

/// Frees a node's peer addresses when it is dropped.
///
/// A child that another thread has just forked shares every socket until it executes its program.
/// Closing the sockets would leave the addresses with that child, and a restart would fail.
/// Only Linux lets a listener be shut down.
pub(crate) struct HeldAddresses(Vec<Reserved>);

impl HeldAddresses {
    pub(crate) fn of(reserved: &[Reserved]) -> io::Result<Self> {
        reserved.iter().map(Reserved::try_clone).collect::<Result<_, _>>().map(Self)
    }
}

impl Drop for HeldAddresses {
    fn drop(&mut self) {
        for Reserved { socket, .. } in &self.0 {
            // The first call fails if the socket does not listen. Closing follows in any case.
            socket.shutdown(Shutdown::Read).ok();
            socket.set_reuse_address(true).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read};
    use std::net::TcpStream;

    use super::*;

    /// An address that was free a moment ago, on a random loopback IP where no other test takes it.
    fn free() -> SocketAddr {
        let [a, b, ..] = synod_io::random::u64().to_le_bytes();
        let ip = if cfg!(target_os = "linux") { [127, a, b, 2] } else { [127, 0, 0, 1] };
        TcpListener::bind(SocketAddr::from((ip, 0))).unwrap().local_addr().unwrap()
    }

    #[test]
    fn a_reserved_address_cannot_be_bound_again() {
        let address = free();
        let reserved = Reserved::take(address).unwrap();
        assert_eq!(Reserved::take(address).unwrap_err().kind(), ErrorKind::AddrInUse);
        assert_eq!(TcpListener::bind(address).unwrap_err().kind(), ErrorKind::AddrInUse);
        let refused = TcpStream::connect(address).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
        let listener = reserved.listen().unwrap();
        assert_eq!(listener.local_addr().unwrap(), address);
        assert_eq!(Reserved::take(address).unwrap_err().kind(), ErrorKind::AddrInUse);
    }

    #[test]
    fn a_restarted_node_rebinds_its_address_after_closing_a_connection() {
        let address = free();
        for _ in 0..3 {
            let listener = Reserved::take(address).unwrap().listen().unwrap();
            let mut there = TcpStream::connect(address).unwrap();
            drop(listener.accept().unwrap());
            assert_eq!(there.read(&mut [0]).unwrap(), 0, "the node's end waits for stragglers");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_forked_child_does_not_keep_the_address_of_a_stopped_node() {
        for has_listened in [false, true] {
            let address = free();
            let reserved = [Reserved::take(address).unwrap()];
            let held = HeldAddresses::of(&reserved).unwrap();
            let _in_child = reserved[0].try_clone().unwrap();
            if has_listened {
                drop(reserved.map(|reserved| reserved.listen().unwrap()));
            }
            assert_eq!(Reserved::take(address).unwrap_err().kind(), ErrorKind::AddrInUse);

            drop(held);
            Reserved::take(address).unwrap();
        }
    }

    #[test]
    fn a_port_that_the_system_chose_is_kept() {
        let reserved = Reserved::take(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
        let address = reserved.address();
        assert_ne!(address.port(), 0);
        assert_eq!(reserved.listen().unwrap().local_addr().unwrap(), address);
    }
}
