//! The UDP sockets of a process that hosts an engine: one for each of its addresses. With a key, they
//! seal and open all datagrams. Without one, they drop those of other users and hosts.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Instant;

use socket2::SockRef;
use synod_key::{Guard, KeyFile};
use tokio::net::UdpSocket;
use tracing::{debug, warn};

/// Maximum number of sockets that are kept for addresses which the node's name no longer has.
const MAX_OUTDATED: usize = 4;

/// Room for any datagram, so that an oversized one is reported as that and not as damaged.
const BUFFER_BYTES: usize = 1 << 16;

/// The sockets and their addresses. Those of the name's current addresses come first.
pub struct Sockets {
    bound: Vec<(SocketAddr, UdpSocket)>,
    /// The socket that is read first. It rotates, so that a busy socket starves no other.
    next: usize,
    key: Option<KeyFile>,
    guard: Guard,
    received: Vec<u8>,
    sealed: Vec<u8>,
}

impl Sockets {
    /// Takes over at least one bound socket. Datagrams that are sealed for one `protocol` are not
    /// valid in another. Must be called within a runtime.
    pub fn new(
        sockets: Vec<std::net::UdpSocket>,
        key: Option<KeyFile>,
        protocol: &'static str,
    ) -> io::Result<Self> {
        let bound = sockets.into_iter().map(register).collect::<io::Result<_>>()?;
        let guard = Guard::new(key.clone(), protocol);
        Ok(Self { bound, next: 0, key, guard, received: vec![0; BUFFER_BYTES], sealed: Vec::new() })
    }

    /// The socket that is preferred for sending, for its options and for [sealed](Self::seal) datagrams.
    pub fn first(&self) -> &UdpSocket {
        &self.bound[0].1
    }

    /// Also listens on those of `addresses` that are new, and prefers `addresses` for sending.
    pub(crate) fn follow(&mut self, addresses: &[SocketAddr]) {
        for &address in addresses {
            if self.bound.iter().any(|(bound, _)| *bound == address) {
                continue;
            }
            if let Err(why) = synod_key::check_listen(self.key.as_ref(), address) {
                debug!("not listening on a new address of this node's name: {why}");
                continue;
            }
            match std::net::UdpSocket::bind(address).and_then(register) {
                Ok(socket) => {
                    warn!("this node's name has a new address: also listening on {address}");
                    self.bound.insert(0, socket);
                }
                // The host may get the address later. The next lookup leads to another attempt.
                Err(error) => debug!("cannot listen on {address}: {error}"),
            }
        }

        // Peers may use an old address until their own lookups catch up, so it stays open.
        self.bound.sort_by_key(|(bound, _)| !addresses.contains(bound));
        self.bound.truncate(addresses.len() + MAX_OUTDATED);
    }

    /// Waits until a socket may have a datagram.
    pub async fn readable(&self) -> io::Result<()> {
        poll_fn(|context| {
            let mut polls = self.bound.iter().map(|(_, socket)| socket.poll_recv_ready(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }

    /// Reads up to `limit` datagrams, and passes the source and contents of the accepted ones to
    /// `take`. Returns whether more may be waiting.
    pub fn receive(&mut self, limit: usize, mut take: impl FnMut(SocketAddr, &[u8])) -> bool {
        for _ in 0..limit {
            let Some((length, source, own)) = self.receive_raw() else { return false };
            let datagram = &self.received[..length];
            let now = Instant::now();
            if self.guard.admits(own, source, datagram, now) {
                self.guard.open(source, datagram, now, &mut take);
            }
            while let Some((to, reply)) = self.guard.take_reply() {
                // The guard repeats a challenge that was lost.
                self.send_raw(to, &reply).ok();
            }
        }
        true
    }

    /// The datagram that carries `plain`. It is valid only for `to`, and only once.
    pub fn seal(&mut self, to: SocketAddr, plain: &[u8]) -> &[u8] {
        self.sealed.clear();
        self.guard.seal(to, plain, &mut self.sealed, Instant::now());
        &self.sealed
    }

    /// Seals and sends a datagram, without waiting for room.
    pub fn send(&mut self, to: SocketAddr, plain: &[u8]) -> io::Result<()> {
        self.seal(to, plain);
        self.send_raw(to, &self.sealed)
    }

    /// Sends through the first socket that takes the datagram. The system refuses another address
    /// family, loopback towards another host, and a lost address.
    fn send_raw(&self, to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
        let mut refusal = io::ErrorKind::AddrNotAvailable.into();
        for (_, socket) in &self.bound {
            // tokio sends only while Linux reports the socket as writable, which ends when half of
            // its buffer is used.
            match SockRef::from(socket).send_to(datagram, &to.into()) {
                Ok(_) => return Ok(()),
                Err(error) => refusal = error,
            }
        }
        Err(refusal)
    }

    /// Returns the length of a datagram, its source, and the address at which it arrived. `None` if
    /// none is ready, or the system reports an unreachable peer.
    fn receive_raw(&mut self) -> Option<(usize, SocketAddr, SocketAddr)> {
        (0..self.bound.len()).find_map(|_| {
            self.next = (self.next + 1) % self.bound.len();
            let (own, socket) = &self.bound[self.next];
            let (length, source) = socket.try_recv_from(&mut self.received).ok()?;
            Some((length, source, *own))
        })
    }
}

fn register(socket: std::net::UdpSocket) -> io::Result<(SocketAddr, UdpSocket)> {
    socket.set_nonblocking(true)?;
    Ok((socket.local_addr()?, UdpSocket::from_std(socket)?))
}
