//! The core of a solo node. In each turn it takes the pending input, steps the engine, and
//! dispatches its effects. It is one task on its own thread and never blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_engine::{
    Class, ClusterId, Engine, GroupId, Incarnation, Input, Instant, Message as _, NodeId, Position,
    TaskId,
};
use tokio::time::{sleep_until, timeout};
use tracing::{debug, warn};

use crate::api::bounds::HostedEngine;
use crate::clock::Clock;
use crate::core::inbox::Stop;
use crate::host::{Host, Outlets};
use crate::solo::counts::Counters;
use crate::solo::datagram::{self, Content, Envelope};
use crate::solo::mail::{Mail, Waiting};
use crate::solo::{Limits, Sight, User};
use crate::storage::known_peers::{KnownPeers, PeerMatch};
use crate::storage::sync::{Journal, Refused};
use crate::transport::handshake::EXCLUDED;
use crate::udp::Sockets;

/// Timeout of a graceful stop for syncing the disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Minimum interval at which a peer is sent the shared number. It is repeated, since it may be lost.
const SHARE_EVERY: Duration = Duration::from_secs(1);

/// Maximum messages of a new peer that wait until it is recorded. Further ones are dropped.
const MAX_MEETING_MESSAGES: usize = 64;

/// Sleep time when no timer is set.
const IDLE: Duration = Duration::from_secs(3600);

type Decoded<E> = (Envelope, Content<<E as Engine>::Message>);

/// The task that steps the engine and dispatches its effects.
pub(crate) struct Core<E: HostedEngine, U> {
    pub(crate) host: Host<E>,
    pub(crate) out: Out<E, U>,
    pub(crate) known_peers: Arc<KnownPeers>,
    /// Peers whose incarnation is being written to disk, with the messages that wait for that.
    pub(crate) meeting: BTreeMap<NodeId, (Incarnation, Vec<E::Message>)>,
    /// Peers whose incarnation mismatch was already logged.
    pub(crate) strange: BTreeSet<NodeId>,
    pub(crate) mail: Arc<Mail<E>>,
    pub(crate) limits: Limits,
    pub(crate) clock: Clock,
    /// Input taken from `mail` and not yet handled.
    pub(crate) waiting: Waiting<E>,
    /// The datagrams of this turn with their sources; `None` for garbage.
    pub(crate) received: Vec<(SocketAddr, Option<Decoded<E>>)>,
}

/// The destination of the engine's effects.
pub(crate) struct Out<E: HostedEngine, U> {
    pub(crate) me: Me,
    pub(crate) user: U,
    pub(crate) journal: Journal,
    pub(crate) sockets: Sockets,
    /// The number that is shared with peers.
    pub(crate) maximum: Option<Arc<AtomicU64>>,
    pub(crate) peers: BTreeMap<NodeId, Peer>,
    pub(crate) max_datagram_bytes: usize,
    pub(crate) counters: Arc<Counters>,
    pub(crate) bytes: Vec<u8>,
    pub(crate) mail: Arc<Mail<E>>,
}

/// This node's identity.
#[derive(Clone, Copy)]
pub(crate) struct Me {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
}

/// Another member.
pub(crate) struct Peer {
    /// The addresses of the peer's name. Empty while none is known.
    addresses: Vec<SocketAddr>,
    /// The address that is used alone, because the peer has sent from it.
    confirmed: Option<SocketAddr>,
    /// The peer's recorded incarnation, if any.
    met: Option<Incarnation>,
    /// The time at which the peer was last sent the shared number.
    shared_at: Option<std::time::Instant>,
}

impl Peer {
    /// A peer at `address`, which is unknown if its port is 0.
    pub(crate) fn new(address: SocketAddr, met: Option<Incarnation>) -> Self {
        let addresses = if address.port() == 0 { Vec::new() } else { vec![address] };
        Self { addresses, confirmed: None, met, shared_at: None }
    }

    /// Takes the result of a lookup of the peer's name.
    fn resolved(&mut self, addresses: Vec<SocketAddr>) {
        self.confirmed = self.confirmed.filter(|confirmed| addresses.contains(confirmed));
        self.addresses = addresses;
    }

    /// Notes the source of a datagram. A source that the name does not have is adopted only if no
    /// address is known, since the known one may be the only working route.
    fn seen(&mut self, source: SocketAddr) {
        if self.addresses.is_empty() || self.addresses.contains(&source) {
            self.confirmed = Some(source);
        }
    }

    /// Sends a datagram to the confirmed address, or else to all. Returns whether any was sent.
    fn send(&self, sockets: &mut Sockets, bytes: &[u8]) -> bool {
        let targets = self.confirmed.as_ref().map_or(&*self.addresses, std::slice::from_ref);
        targets.iter().filter(|target| sockets.send(**target, bytes).is_ok()).count() > 0
    }
}

/// The verdict on a received datagram.
enum Datagram<M> {
    Heard(NodeId, M),
    /// The first message from a peer.
    New(NodeId, Incarnation, M),
    /// A peer's shared number.
    Maximum(u64),
    Garbage,
    /// The sender knew this node by another incarnation.
    Refusing(NodeId),
    /// This node knew the sender by another incarnation.
    Replaced(NodeId),
}

impl<E: HostedEngine, U: User<E>> Core<E, U> {
    /// Runs until the node stops, and returns the reason.
    pub(crate) async fn run(mut self) -> Stop {
        self.host.step(self.clock.now(), Input::Start);
        loop {
            let more = self.turn();
            match self.waiting.stop.take() {
                Some(Stop::Gracefully) => return self.finish().await,
                Some(stop) => return stop,
                None => {}
            }
            if more {
                tokio::task::yield_now().await;
                continue;
            }
            let deadline = self.host.deadline().unwrap_or(self.clock.now() + IDLE);
            tokio::select! {
                biased;
                () = self.mail.wake.notified() => {}
                () = sleep_until(self.clock.at(deadline)) => {}
                readable = self.out.sockets.readable(), if !self.is_flooded() => {
                    if let Err(error) = readable {
                        return Stop::Fatal(format!("the socket is gone: {error}"));
                    }
                }
            }
        }
    }

    /// Handles pending input and performs its effects. Returns whether more input may be pending.
    fn turn(&mut self) -> bool {
        self.mail.take(&mut self.waiting);
        for (node, addresses) in std::mem::take(&mut self.waiting.resolved) {
            match self.out.peers.get_mut(&node) {
                Some(peer) => peer.resolved(addresses),
                None if node == self.out.me.node => self.out.sockets.follow(&addresses),
                None => {}
            }
        }

        let now = self.clock.now();
        self.host.durable(now, self.waiting.durable, &mut self.out);
        self.host.fire(now, &mut self.out);
        for from in std::mem::take(&mut self.waiting.met) {
            let (_, messages) = self.meeting.remove(&from).expect("a peer is recorded once");
            self.out.met(from, self.known_peers.first(from));
            for message in messages {
                self.receive(now, from, message);
            }
        }
        let more_requests = self.take_requests(now);
        let more_datagrams = self.take_datagrams(now);
        self.host.flush(now, &mut self.out);
        self.out.journal.hand_over();
        self.out.user.settled(now, &self.host);
        more_requests || more_datagrams
    }

    /// Whether more waits for the disk than may.
    fn is_flooded(&self) -> bool {
        self.out.journal.undurable_bytes() > self.limits.max_undurable_bytes
            || self.host.held() > self.limits.max_held
    }

    fn take_requests(&mut self, now: Instant) -> bool {
        for _ in 0..self.limits.max_inputs_per_turn {
            if self.is_flooded() {
                return false;
            }
            let input = match self.waiting.requests.pop_front() {
                None => return false,
                Some(asked) => asked.into_input(),
            };
            self.host.step(now, input);
        }
        !self.waiting.requests.is_empty()
    }

    fn take_datagrams(&mut self, now: Instant) -> bool {
        let mut received = std::mem::take(&mut self.received);
        let more = self.out.sockets.receive(self.limits.max_inputs_per_turn, |source, bytes| {
            received.push((source, datagram::read(bytes, self.limits.max_datagram_bytes)));
        });
        for (source, decoded) in received.drain(..) {
            if self.is_flooded() {
                self.out.counters.dropped.add();
                continue;
            }
            match self.classify(decoded) {
                Datagram::Heard(from, message) => {
                    self.out.seen(from, source);
                    self.receive(now, from, message);
                }
                Datagram::New(from, incarnation, message) => {
                    self.out.seen(from, source);
                    // The engine may never send this peer a message for the number to go with.
                    self.out.share_maximum(from);
                    self.meet(from, incarnation, message);
                }
                Datagram::Garbage => self.out.counters.garbage.add(),
                Datagram::Maximum(theirs) => {
                    if let Some(maximum) = &self.out.maximum {
                        maximum.fetch_max(theirs, Ordering::Relaxed);
                    }
                }
                Datagram::Refusing(from) if self.out.user.stops_when_refused() => {
                    self.mail
                        .stop(Stop::Damaged(format!("refused by node {}: {EXCLUDED}", from.0)));
                    return false;
                }
                Datagram::Refusing(from) => self.ignore(from, EXCLUDED),
                Datagram::Replaced(from) => {
                    let why = "its directory was emptied or replaced, so its messages are ignored";
                    self.ignore(from, why);
                }
            }
        }
        self.received = received;
        more
    }

    /// Counts a datagram whose incarnations do not match, and logs the first one of each peer.
    fn ignore(&mut self, from: NodeId, why: &str) {
        self.out.counters.strange.add();
        if self.strange.insert(from) {
            warn!(%from, "{why}");
        }
    }

    fn classify(&self, decoded: Option<Decoded<E>>) -> Datagram<E::Message> {
        let Some((envelope, content)) = decoded else { return Datagram::Garbage };
        let Envelope { cluster, from, incarnation, to, met } = envelope;
        let me = &self.out.me;
        let Some(peer) = self.out.peers.get(&from) else { return Datagram::Garbage };
        if cluster != me.cluster || to != me.node {
            return Datagram::Garbage;
        }
        if met.is_some_and(|met| met != me.incarnation) {
            return Datagram::Refusing(from);
        }
        if peer.met.is_some_and(|met| met != incarnation) {
            return Datagram::Replaced(from);
        }
        match content {
            Content::Maximum(maximum) => Datagram::Maximum(maximum),
            Content::Message(message) if peer.met.is_some() => Datagram::Heard(from, message),
            Content::Message(message) => Datagram::New(from, incarnation, message),
        }
    }

    fn receive(&mut self, now: Instant, from: NodeId, message: E::Message) {
        self.out.counters.received.add();
        self.out.user.saw(Sight::Heard { from, message: &message });
        self.host.step(now, Input::Message { from, message });
    }

    /// Records a new peer on another thread, then delivers its messages in order. A ring's election
    /// picks another winner if it loses one.
    fn meet(&mut self, from: NodeId, incarnation: Incarnation, message: E::Message) {
        if let Some((recorded, messages)) = self.meeting.get_mut(&from) {
            if *recorded != incarnation || messages.len() >= MAX_MEETING_MESSAGES {
                return self.out.counters.dropped.add();
            }
            return messages.push(message);
        }
        self.meeting.insert(from, (incarnation, vec![message]));

        let known_peers = self.known_peers.clone();
        let mail = self.mail.clone();
        synod_io::task::spawn_blocking(move || match known_peers.meet(from, incarnation) {
            Ok(PeerMatch::Known) => mail.put(|waiting| waiting.met.push(from)),
            Ok(PeerMatch::Replaced { .. }) => {}
            Err(error) => {
                let why = format!("{from} could not be recorded: {error}");
                mail.stop(Stop::Fatal(why));
            }
        });
    }

    /// Handles only disk progress, until pending records are durable and held messages are sent.
    async fn finish(&mut self) -> Stop {
        let target = self.host.persisted();
        let finish = async {
            loop {
                self.mail.take(&mut self.waiting);
                let now = self.clock.now();
                self.host.durable(now, self.waiting.durable, &mut self.out);
                self.host.flush(now, &mut self.out);
                self.out.journal.hand_over();
                match self.waiting.stop.take() {
                    None | Some(Stop::Gracefully) => {}
                    Some(stop) => return stop,
                }
                if self.waiting.durable >= target {
                    return Stop::Gracefully;
                }
                self.mail.wake.notified().await;
            }
        };
        timeout(STOP_TIMEOUT, finish).await.unwrap_or(Stop::Gracefully)
    }
}

impl<E: HostedEngine, U> Out<E, U> {
    fn met(&mut self, peer: NodeId, incarnation: Option<Incarnation>) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.met = incarnation;
        }
    }

    fn seen(&mut self, peer: NodeId, source: SocketAddr) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.seen(source);
        }
    }

    /// Sends the shared number to a peer, unless it is 0 or was sent recently.
    fn share_maximum(&mut self, to: NodeId) {
        let maximum = self.maximum.as_ref().map_or(0, |maximum| maximum.load(Ordering::Relaxed));
        let Some(peer) = self.peers.get_mut(&to).filter(|_| maximum > 0) else { return };

        // A peer that was not met yet may have been down when the number was last sent.
        let is_recent = peer.shared_at.is_some_and(|at| at.elapsed() < SHARE_EVERY);
        if is_recent && peer.met.is_some() {
            return;
        }
        let Me { cluster, node, incarnation } = self.me;
        let envelope = Envelope { cluster, from: node, incarnation, to, met: peer.met };
        datagram::write_maximum(&envelope, maximum, &mut self.bytes);
        if peer.send(&mut self.sockets, &self.bytes) {
            peer.shared_at = Some(std::time::Instant::now());
        }
    }

    fn fail(&self, why: String) {
        self.mail.stop(Stop::Fatal(why));
    }
}

impl<E: HostedEngine, U: User<E>> Outlets<E> for Out<E, U> {
    fn persist(&mut self, position: Position, record: E::Record) {
        self.user.saw(Sight::Persisted(&record));
        match self.journal.append(GroupId(0), position, &record) {
            Ok(()) | Err(Refused::Before) => {}
            Err(Refused::TooLarge(why)) => {
                self.fail(format!("the log cannot take a record: {why}; the node must stop"));
            }
        }
    }

    fn send(&mut self, to: NodeId, message: E::Message) {
        if message.class() != Class::Datagram || message.attachment().is_some() {
            return self.fail(format!("{message} is no datagram: this engine cannot run here"));
        }
        self.share_maximum(to);
        let Some(peer) = self.peers.get(&to) else {
            return debug!(%to, "the peer has no known address");
        };
        let Me { cluster, node, incarnation } = self.me;
        let envelope = Envelope { cluster, from: node, incarnation, to, met: peer.met };
        let max_bytes = self.max_datagram_bytes;
        if !datagram::write(&envelope, &message, max_bytes, &mut self.bytes) {
            warn!(%to, "a message is longer than {max_bytes} bytes and cannot be sent");
            return self.counters.unsent.add();
        }
        // Delivery is not guaranteed anyway.
        if peer.send(&mut self.sockets, &self.bytes) {
            self.counters.sent.add();
            self.user.saw(Sight::Said { to, message: &message });
        } else {
            self.counters.unsent.add();
        }
    }

    fn start(&mut self, _: TaskId, task: Infallible) {
        match task {}
    }

    fn abort(&mut self, _: TaskId) {}

    fn emit(&mut self, event: <E as Engine>::Event) {
        self.user.told(event);
    }

    fn to_self(&mut self, message: &E::Message) {
        self.user.saw(Sight::Heard { from: self.me.node, message });
    }
}
