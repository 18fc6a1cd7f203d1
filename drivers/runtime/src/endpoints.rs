//! What a node is told of the network besides the numbers of its [`NodeConfig`](crate::NodeConfig): the
//! names of its peers, where it says that it is itself, and addresses that were taken before it starts.
//!
//! Next: [`start_at`](crate::start_at).

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use synod_engine::NodeId;
use synod_tls::Connector;

/// Connections that the system accepts before the node does.
const BACKLOG: i32 = 1_024;

/// Where a node is found, and where it finds others, by name.
#[derive(Default)]
pub struct Endpoints {
    pub(crate) listen: Vec<Reserved>,
    pub(crate) peers: BTreeMap<NodeId, String>,
    pub(crate) advertised: Option<(String, String)>,
    pub(crate) http: String,
    pub(crate) resolver: Resolver,
    pub(crate) connector: Connector,
    pub(crate) round_trip: Option<Box<RoundTrip>>,
}

/// Hears how long a round trip to a peer takes.
pub(crate) type RoundTrip = dyn Fn(NodeId, Duration) + Send + Sync;

impl Endpoints {
    /// Peers connect to one more address, which is taken already. Without any,
    /// [`NodeConfig::listen`](crate::NodeConfig::listen) is taken.
    #[must_use]
    pub fn listen(mut self, at: Reserved) -> Self {
        self.listen.push(at);
        self
    }

    /// Where peers are besides [`NodeConfig::peers`](crate::NodeConfig::peers), `host:port`. A name is
    /// looked up whenever the peer is dialled, and all of its addresses are tried.
    #[must_use]
    pub fn peers(mut self, peers: BTreeMap<NodeId, String>) -> Self {
        self.peers = peers;
        self
    }

    /// Where this node tells its peers that it is: `host:port` for them, and for clients. Without it,
    /// where it listens, and nothing.
    #[must_use]
    pub fn advertise(
        mut self,
        address: impl Into<String>,
        client_address: impl Into<String>,
    ) -> Self {
        self.advertised = Some((address.into(), client_address.into()));
        self
    }

    /// Where this node tells its peers that it serves HTTP, `host:port`: see [`Handle::http_address`](crate::Handle::http_address).
    #[must_use]
    pub fn advertise_http(mut self, address: impl Into<String>) -> Self {
        self.http = address.into();
        self
    }

    /// How peers are dialled. If it has [the TLS of a node](synod_tls::Tls::node), peers that call must show the
    /// certificate of a node too, before anything that they say is read.
    #[must_use]
    pub fn connector(mut self, connector: Connector) -> Self {
        self.connector = connector;
        self
    }

    /// How names are looked up.
    #[must_use]
    pub fn resolver(mut self, resolver: Resolver) -> Self {
        self.resolver = resolver;
        self
    }

    /// `hears` is told how long a round trip to a peer takes, whenever this node has dialled one.
    #[must_use]
    pub fn on_round_trip(
        mut self,
        hears: impl Fn(NodeId, Duration) + Send + Sync + 'static,
    ) -> Self {
        self.round_trip = Some(Box::new(hears));
        self
    }
}

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { listen, peers, advertised, http, resolver: _, connector: _, round_trip: _ } =
            self;
        let mut shown = f.debug_struct("Endpoints");
        shown.field("listen", listen).field("peers", peers).field("advertised", advertised);
        shown.field("http", http);
        shown.finish_non_exhaustive()
    }
}

/// How the addresses of `host:port` are found out: by the system, or as a test says.
#[derive(Clone)]
pub struct Resolver(Arc<Lookup>);

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

impl Resolver {
    /// What `lookup` says. It may wait.
    pub fn of(
        lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(lookup))
    }

    /// All addresses of a place, each once. May wait.
    ///
    /// # Errors
    /// What the system says, or that there are none.
    pub fn find(&self, place: &str) -> io::Result<Vec<SocketAddr>> {
        let mut found = Vec::new();
        for address in (self.0)(place)? {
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
        Self::of(|place| Ok(synod_tls::address::resolvable(place).to_socket_addrs()?.collect()))
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Resolver")
    }
}

/// An address that is taken, and at which nobody is served yet: whoever connects is refused at once.
///
/// A node takes its addresses before it touches its directory, and listens when it can serve. Binding alone
/// takes nothing where a stopped node's connections may still hold the address (Linux lets two such
/// sockets have it until one listens). So this one has listened for a moment, and lets nobody share the
/// address since.
#[derive(Debug)]
pub struct Reserved {
    socket: Socket,
    address: SocketAddr,
}

impl Reserved {
    /// Takes `address`. Port 0 takes any free port, where whoever connects waits.
    ///
    /// # Errors
    /// What the system says: somebody has it, or it is none of this host's.
    pub fn take(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        // A port that the system chose would be given back. Systems that cannot pause a listener say so.
        if address.port() != 0 && socket.shutdown(Shutdown::Read).is_ok() {
            socket.set_reuse_address(false)?;
        }
        let address = socket.local_addr()?.as_socket().unwrap_or(address);
        Ok(Self { socket, address })
    }

    /// Which one.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Listens from now on.
    ///
    /// # Errors
    /// What the system says.
    pub fn listen(self) -> io::Result<TcpListener> {
        // Connections inherit it, and must not hold the address when the node is started again.
        self.socket.set_reuse_address(true)?;
        self.socket.listen(BACKLOG)?;
        Ok(self.socket.into())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read};
    use std::net::TcpStream;

    use super::*;

    /// An address that was free a moment ago.
    fn free() -> SocketAddr {
        TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
    }

    #[test]
    fn an_address_is_taken_once_though_nobody_is_served_there_yet() {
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
    fn a_node_that_is_started_again_finds_its_address_free_though_it_hung_up_on_somebody() {
        let address = free();
        for _ in 0..3 {
            let listener = Reserved::take(address).unwrap().listen().unwrap();
            let mut there = TcpStream::connect(address).unwrap();
            drop(listener.accept().unwrap());
            assert_eq!(there.read(&mut [0]).unwrap(), 0, "the node's end waits for stragglers");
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
