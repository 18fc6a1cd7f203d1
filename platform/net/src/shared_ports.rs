//! Lets every port of a node serve every client protocol, so that users need only one address.
//!
//! A listener accepts a connection, with TLS if the client uses it, and calls
//! [`SharedPorts::route`]. The first bytes show the protocol. A connection that belongs to another
//! listener moves there, and counts against that listener's limits from then on.
//!
//! A connection moves only if the other listener is bound to the same IP address or to all addresses.
//! HTTP that is bound to loopback therefore stays private.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use synod_tls::{Credential, Refused, Stream, send_and_close};
use tokio::sync::mpsc;

use crate::hello;

/// Maximum number of connections that wait for a listener to take them.
const MAX_WAITING: usize = 64;

const HTTP_METHODS: [&str; 7] = ["GET ", "HEAD ", "POST ", "PUT ", "DELETE ", "OPTIONS ", "PATCH "];

/// Status 421 means that the request had no effect, and that another address may serve it.
const NO_HTTP: &[u8] = b"HTTP/1.1 421 Misdirected Request\r\nconnection: close\r\n\r\n\
    {\"error\":\"the node serves no HTTP at this IP address; see `http` in its configuration\"}\n";

/// A kind of port, and the protocol that it serves itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Port {
    /// The native protocol of the key-value store.
    Client,
    Http,
    /// The protocol between nodes. Never served at another port.
    Peer,
    /// A service's protocol that has no port of its own.
    Claimed(&'static PortProtocol),
}

/// The connections that a service takes from the node's ports. Claims are tried before the node's
/// own protocols, in the order of their registration.
#[derive(PartialEq, Eq, Debug)]
pub struct PortProtocol {
    /// The ports at which the protocol is served.
    pub ports: &'static [Port],
    /// The possible first bytes of a connection.
    pub starts: &'static [&'static str],
    /// Entries of `starts` that a port keeps for itself.
    pub except: &'static [(Port, &'static str)],
}

impl PortProtocol {
    /// Whether a connection that arrived at `port` belongs to the service. Consumes no bytes.
    async fn matches(&self, port: Port, stream: &mut Stream) -> bool {
        let mut starts = self.starts.to_vec();
        starts.retain(|start| !self.except.contains(&(port, start)));
        starts_with_any(stream, &starts).await
    }
}

/// A new connection, after the TLS handshake if there was one.
#[derive(Debug)]
pub enum Arrival {
    /// The connection may be served.
    Accepted(Stream),
    /// The client uses no TLS, which is required. It gets an error in its own protocol.
    LacksTls(Stream),
}

impl Arrival {
    /// Converts the result of [`synod_tls::accept`]. Returns `None` if the connection has ended.
    pub fn of(accepted: Result<Stream, Refused>) -> Option<Self> {
        match accepted {
            Ok(stream) => Some(Self::Accepted(stream)),
            Err(Refused::Plain(socket)) => Some(Self::LacksTls(socket.into())),
            Err(Refused::Gone | Refused::Handshake(_)) => None,
        }
    }

    /// The connection.
    pub fn stream(&mut self) -> &mut Stream {
        let (Self::Accepted(stream) | Self::LacksTls(stream)) = self;
        stream
    }
}

/// The listeners of one node that take connections from its other ports.
#[derive(Debug, Default)]
pub struct SharedPorts {
    listeners: Mutex<Vec<Listener>>,
    /// Whether the peer port passes clients on to listeners at any IP address.
    is_peer_port_open: AtomicBool,
}

#[derive(Debug)]
struct Listener {
    port: Port,
    ip: IpAddr,
    arrivals: mpsc::Sender<Arrival>,
}

impl SharedPorts {
    /// Registers a listener that is bound to `ip`, until the result is dropped.
    pub fn register(&self, port: Port, ip: IpAddr) -> mpsc::Receiver<Arrival> {
        let (arrivals, receiver) = mpsc::channel(MAX_WAITING);
        self.listeners().push(Listener { port, ip, arrivals });
        receiver
    }

    /// Returns a connection that arrived at `port` if that port is to answer it. Otherwise the
    /// connection is passed on or refused. Waits for the client's first bytes, so apply a timeout.
    pub async fn route(&self, port: Port, mut arrival: Arrival) -> Option<Arrival> {
        let ip = arrival.stream().socket().local_addr().ok()?.ip().to_canonical();
        for claim in self.claims_at(port) {
            if let Some(service) = self.listener(Port::Claimed(claim), Some(ip))
                && claim.matches(port, arrival.stream()).await
            {
                return service.send(arrival).await.err().map(|refused| refused.0);
            }
        }

        let Some(wanted) = detect(arrival.stream()).await.filter(|wanted| *wanted != port) else {
            return Some(arrival);
        };
        let is_open = port == Port::Peer && self.is_peer_port_open.load(Ordering::Relaxed);
        let mut arrival = match self.listener(wanted, (!is_open).then_some(ip)) {
            Some(listener) => listener.send(arrival).await.err()?.0,
            None => arrival,
        };
        if wanted != Port::Http {
            return Some(arrival);
        }
        send_and_close(arrival.stream(), NO_HTTP).await;
        None
    }

    /// Serves synod's own clients at the peer port, even if their listeners are at other IP addresses.
    /// For nodes that know only each other's peer addresses.
    pub fn open_peer_port(&self) {
        self.is_peer_port_open.store(true, Ordering::Relaxed);
    }

    /// Whether a connection that arrived at `ip` may be served the protocol of `port`.
    pub fn serves(&self, port: Port, ip: IpAddr) -> bool {
        self.listener(port, Some(ip.to_canonical())).is_some()
    }

    fn claims_at(&self, port: Port) -> Vec<&'static PortProtocol> {
        let claim = |listener: &Listener| match listener.port {
            Port::Claimed(claim) if claim.ports.contains(&port) => Some(claim),
            _ => None,
        };
        self.listeners().iter().filter_map(claim).collect()
    }

    /// The listener of `port` that may take a connection which arrived at `ip`, or anywhere.
    fn listener(&self, port: Port, ip: Option<IpAddr>) -> Option<mpsc::Sender<Arrival>> {
        let is_reachable =
            |bound: IpAddr| bound.is_unspecified() || ip.is_none_or(|ip| ip == bound);
        self.listeners()
            .iter()
            .find(|listener| listener.port == port && is_reachable(listener.ip))
            .map(|listener| listener.arrivals.clone())
    }

    fn listeners(&self) -> MutexGuard<'_, Vec<Listener>> {
        let mut listeners = self.listeners.lock().unwrap_or_else(PoisonError::into_inner);
        listeners.retain(|listener| !listener.arrivals.is_closed());
        listeners
    }
}

/// Whether a connection begins with one of `starts`. Consumes no bytes.
async fn starts_with_any(stream: &mut Stream, starts: &[&str]) -> bool {
    let mut count = 1;
    while let Some(first) = stream.peek(count).await.ok().filter(|first| first.len() >= count) {
        if starts.iter().any(|start| first.starts_with(start.as_bytes())) {
            return true;
        }
        if !starts.iter().any(|start| start.as_bytes().starts_with(first)) {
            break;
        }
        count = first.len() + 1;
    }
    false
}

/// Finds the client protocol of a connection, and consumes no bytes.
async fn detect(stream: &mut Stream) -> Option<Port> {
    let mut count = 1;
    loop {
        let first = stream.peek(count).await.ok().filter(|first| first.len() >= count)?;
        match classify(first) {
            Recognition::Is(port) => return Some(port),
            Recognition::Neither => return None,
            Recognition::TooShort => count = first.len() + 1,
        }
    }
}

#[derive(PartialEq, Eq, Debug)]
enum Recognition {
    Is(Port),
    Neither,
    TooShort,
}

fn classify(first: &[u8]) -> Recognition {
    let methods = HTTP_METHODS.iter().map(|method| (method.as_bytes(), Port::Http));
    for (prefix, port) in methods.chain([(&Credential::MARK[..], Port::Client)]) {
        if first.starts_with(prefix) {
            return Recognition::Is(port);
        } else if prefix.starts_with(first) {
            return Recognition::TooShort;
        }
    }
    // A client's first frame has format 1 and a length of 16 to 28 bytes. It is a hello, or has kind
    // 1 as in release 0.1.6. A peer's first frame is longer, and its payload begins with "synod".
    let fits = |(offset, byte): (usize, &u8)| match offset {
        0 => (16..=28).contains(byte),
        1..=3 => *byte == 0,
        12 => *byte == 1,
        13 => matches!(*byte, 1 | hello::FRAME_KIND),
        18 => *byte != b's',
        _ => true,
    };
    match first.iter().enumerate().all(fits) {
        false => Recognition::Neither,
        true if first.len() > 18 => Recognition::Is(Port::Client),
        true => Recognition::TooShort,
    }
}
