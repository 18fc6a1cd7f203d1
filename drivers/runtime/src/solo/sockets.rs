//! The UDP sockets of a solo node: one for each of its addresses. With a key, they seal and open
//! all datagrams. Without one, they drop those of strangers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Instant;

use synod_key::{Guard, KeyFile};
use tokio::net::UdpSocket;
use tracing::{debug, warn};

/// Maximum number of sockets that are kept for addresses which the node's name no longer has.
const MAX_OUTDATED: usize = 4;

/// Maximum number of datagrams that one call reads while the guard releases none.
const MAX_UNOPENED: usize = 64;

/// The sockets and their addresses. Those of the name's current addresses come first.
pub(crate) struct Sockets {
    bound: Vec<(SocketAddr, UdpSocket)>,
    /// The socket that is read first. It rotates, so that a busy socket starves no other.
    next: usize,
    key: Option<KeyFile>,
    guard: Guard,
    /// Datagrams that the guard has released, with their sources.
    opened: VecDeque<(SocketAddr, Vec<u8>)>,
    /// The datagram as it is on the wire.
    sealed: Vec<u8>,
}

impl Sockets {
    /// Takes over bound sockets. Must be called within a runtime.
    pub(crate) fn new(sockets: Vec<std::net::UdpSocket>, key: Option<KeyFile>) -> io::Result<Self> {
        let bound = sockets.into_iter().map(register).collect::<io::Result<_>>()?;
        let guard = Guard::new(key.clone(), "solo");
        Ok(Self { bound, next: 0, key, guard, opened: VecDeque::new(), sealed: Vec::new() })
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
    pub(crate) async fn readable(&self) -> io::Result<()> {
        poll_fn(|context| {
            let mut polls = self.bound.iter().map(|(_, socket)| socket.poll_recv_ready(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }

    /// Takes a datagram, and returns its length and source. `None` if none is ready, or the system
    /// reports an unreachable peer. A datagram that is longer than `buffer` is cut.
    pub(crate) fn receive(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        if self.key.is_none() {
            return self.receive_plain(buffer);
        }

        // The sockets stay readable, so the caller returns for whatever is beyond this limit.
        self.sealed.resize(buffer.len() + self.guard.overhead(), 0);
        for _ in 0..MAX_UNOPENED {
            if !self.opened.is_empty() {
                break;
            }
            let (length, source, _) = receive_raw(&self.bound, &mut self.next, &mut self.sealed)?;
            self.guard.open(source, &self.sealed[..length], Instant::now(), |source, plain| {
                self.opened.push_back((source, plain.to_vec()));
            });
            self.send_replies();
        }
        let (source, plain) = self.opened.pop_front()?;
        buffer[..plain.len()].copy_from_slice(&plain);
        Some((plain.len(), source))
    }

    fn receive_plain(&mut self, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
        for _ in 0..MAX_UNOPENED {
            let (length, source, own) = receive_raw(&self.bound, &mut self.next, buffer)?;
            if self.guard.admits(own, source, &buffer[..length], Instant::now()) {
                return Some((length, source));
            }
            self.send_replies();
        }
        None
    }

    /// Reports a datagram that could not be parsed, in case its sender uses a key.
    pub(crate) fn explain(&mut self, source: SocketAddr, datagram: &[u8]) {
        self.guard.explain(source, datagram, Instant::now());
        self.send_replies();
    }

    /// Sends a datagram, and returns whether a socket took it.
    pub(crate) fn send(&mut self, bytes: &[u8], to: SocketAddr) -> bool {
        self.sealed.clear();
        self.guard.seal(to, bytes, &mut self.sealed, Instant::now());
        self.send_raw(&self.sealed, to)
    }

    fn send_replies(&mut self) {
        while let Some((to, reply)) = self.guard.take_reply() {
            self.send_raw(&reply, to);
        }
    }

    /// Sends through the first socket that takes the datagram. The system refuses another address
    /// family, loopback towards another host, and a lost address.
    fn send_raw(&self, bytes: &[u8], to: SocketAddr) -> bool {
        self.bound.iter().any(|(_, socket)| socket.try_send_to(bytes, to).is_ok())
    }
}

/// Returns the length of a datagram, its source, and the address at which it arrived.
fn receive_raw(
    bound: &[(SocketAddr, UdpSocket)],
    next: &mut usize,
    buffer: &mut [u8],
) -> Option<(usize, SocketAddr, SocketAddr)> {
    (0..bound.len()).find_map(|_| {
        *next = (*next + 1) % bound.len();
        let (own, socket) = &bound[*next];
        let (length, source) = socket.try_recv_from(buffer).ok()?;
        Some((length, source, *own))
    })
}

fn register(socket: std::net::UdpSocket) -> io::Result<(SocketAddr, UdpSocket)> {
    socket.set_nonblocking(true)?;
    Ok((socket.local_addr()?, UdpSocket::from_std(socket)?))
}
