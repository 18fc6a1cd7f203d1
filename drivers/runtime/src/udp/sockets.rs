//! The UDP sockets of a process that hosts an engine: one for each of its addresses. With a key, they
//! seal and open all datagrams. Without one, they drop those of other users and hosts.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Instant;

use socket2::SockRef;
use synod_key::{Guard, KeyFile};
use tokio::io::Interest;
use tracing::{debug, warn};

use super::outbox::Outbox;
use super::{Gate, Membership, Socket, Source};

/// Maximum number of sockets that are kept for addresses which the node's name no longer has.
const MAX_OUTDATED: usize = 4;

pub struct Sockets {
    /// The unicast sockets with their addresses, never empty. The first is preferred for sending.
    bound: Vec<(SocketAddr, Socket)>,
    membership: Option<Membership>,
    key: Option<KeyFile>,
    gate: Gate,
    outbox: Outbox,
    /// Whether the member has datagrams that wait for the first socket to become writable.
    awaits_room: bool,
    /// The number of received datagrams that the guard did not deliver.
    pub refused: u64,
}

impl Sockets {
    /// Takes over at least one socket. Datagrams that are sealed for one `protocol` are not valid in
    /// another.
    pub fn new(
        sockets: Vec<Socket>,
        membership: Option<Membership>,
        key: Option<KeyFile>,
        protocol: &'static str,
    ) -> io::Result<Self> {
        let with_address = |socket: Socket| Ok((socket.address()?, socket));
        let bound: Vec<_> = sockets.into_iter().map(with_address).collect::<io::Result<_>>()?;
        let gate = Gate::new(Guard::new(key.clone(), protocol), bound[0].0);
        let outbox = Outbox::default();
        Ok(Self { bound, membership, key, gate, outbox, awaits_room: false, refused: 0 })
    }

    /// The address of the first socket.
    pub fn address(&self) -> SocketAddr {
        self.bound[0].0
    }

    pub fn guard(&self) -> &Guard {
        &self.gate.guard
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
            match std::net::UdpSocket::bind(address).and_then(Socket::plain) {
                Ok(socket) => {
                    warn!("this node's name has a new address: also listening on {address}");
                    self.bound.insert(0, (address, socket));
                }
                // The host may get the address later. The next lookup leads to another attempt.
                Err(error) => debug!("cannot listen on {address}: {error}"),
            }
        }

        // Peers may use an old address until their own lookups catch up, so it stays open.
        self.bound.sort_by_key(|(bound, _)| !addresses.contains(bound));
        self.bound.truncate(addresses.len() + MAX_OUTDATED);
    }

    /// Follows a multicast interface that was created again. Returns the number of datagrams that
    /// the kernel has dropped.
    pub fn check(&mut self) -> u64 {
        let mut dropped = self.bound.iter().map(|(_, socket)| socket.dropped()).sum();
        if let Some(membership) = &mut self.membership {
            dropped += membership.socket.dropped();
            if membership.renew(Instant::now()) {
                // If this fails, the probes go unanswered and the members get unicast copies.
                self.bound[0].1.cast_via(membership.via).ok();
            }
        }
        dropped
    }

    /// Waits for a datagram if `takes_datagrams`, and for room to send if that is awaited.
    pub(super) async fn ready(&self, takes_datagrams: bool) -> io::Result<()> {
        poll_fn(|context| {
            if self.awaits_room && self.bound[0].1.socket.poll_send_ready(context).is_ready() {
                return Poll::Ready(Ok(()));
            }
            if !takes_datagrams {
                return Poll::Pending;
            }
            let unicast = self.bound.iter().map(|(_, socket)| socket);
            let all = unicast.chain(self.membership.as_ref().map(|membership| &membership.socket));
            let mut polls = all.map(|socket| socket.socket.poll_recv_ready(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }

    /// Reads a bounded number of datagrams from each socket, and passes the contents of the accepted
    /// ones to `take`. Returns whether more may be waiting.
    pub(crate) fn receive(&mut self, mut take: impl FnMut(Source, &[u8])) -> io::Result<bool> {
        let Self { bound, membership, gate, refused, .. } = self;
        let mut read = |own: SocketAddr, socket: &mut Socket, by_group: bool| {
            gate.own = own;
            socket.receive(|from, all| *refused += gate.open(from, all, by_group, &mut take) as u64)
        };
        let mut more = false;
        for (own, socket) in bound.iter_mut() {
            more |= read(*own, socket, false)?;
        }
        if let Some(membership) = membership {
            more |= read(bound[0].0, &mut membership.socket, true)?;
        }

        while let Some((to, reply)) = gate.guard.take_reply() {
            // The guard repeats a challenge that was lost.
            send_by_any(bound, to, &reply).ok();
        }
        Ok(more)
    }

    /// The datagram that carries `plain`. It is valid only for `to`, and only once.
    pub fn seal<'a>(&'a mut self, to: SocketAddr, plain: &'a [u8]) -> &'a [u8] {
        self.gate.seal(to, plain, plain.len()).0
    }

    /// Seals and sends a datagram at once, without waiting for room.
    pub fn send(&mut self, to: SocketAddr, plain: &[u8]) -> io::Result<()> {
        let (sealed, _) = self.gate.seal(to, plain, plain.len());
        send_by_any(&self.bound, to, sealed)
    }

    /// Seals a datagram and adds it to a batch, which leaves with the next `flush` at the latest.
    pub fn enqueue(&mut self, to: SocketAddr, plain: &[u8]) {
        let (sealed, _) = self.gate.seal(to, plain, plain.len());
        self.outbox.add(&self.bound[0].1, to, sealed);
    }

    /// Sends the batches. Returns the number of datagrams that were sent in all batches so far.
    pub fn flush(&mut self) -> u64 {
        self.outbox.flush(&self.bound[0].1);
        self.outbox.sent
    }

    /// Calls `send` with the first socket if that is writable. If it is not, or `send` fails with
    /// `WouldBlock`, the member gets a turn when it is.
    pub fn while_writable(&mut self, send: impl FnOnce(&socket2::Socket) -> io::Result<()>) {
        let socket = &self.bound[0].1.socket;
        let sent = socket.try_io(Interest::WRITABLE, || send(&SockRef::from(socket)));
        self.awaits_room = sent.is_err();
    }
}

/// Sends through the first socket that takes the datagram. The system refuses another address
/// family, loopback towards another host, and a lost address.
fn send_by_any(bound: &[(SocketAddr, Socket)], to: SocketAddr, datagram: &[u8]) -> io::Result<()> {
    let mut refusal = io::ErrorKind::AddrNotAvailable.into();
    for (_, socket) in bound {
        match socket.send_one(to, datagram) {
            Ok(()) => return Ok(()),
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}
