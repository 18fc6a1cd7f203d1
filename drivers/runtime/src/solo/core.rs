//! The core of a solo node: a [`Member`] with a disk, which checks the identity of its peers. It is
//! one task on its own thread and never blocks.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_engine::{
    Class, Engine, GroupId, Incarnation, Input, Instant, Message as _, NodeId, Position, SmallMap,
    SmallSet,
};
use synod_io::sync::lock;
use tokio::sync::mpsc::Receiver;
use tracing::{debug, warn};

use crate::Identity;
use crate::api::bounds::HostedEngine;
use crate::clock::Clock;
use crate::core::inbox::Stop;
use crate::host::{Host, Outlets};
use crate::solo::datagram::Envelope;
use crate::solo::mail::{Asked, Mail, Waiting};
use crate::solo::{Counts, Limits, Sight, User};
use crate::storage::known_peers::{KnownPeers, PeerMatch};
use crate::storage::sync::{Journal, Refused};
use crate::transport::handshake::EXCLUDED;
use crate::udp::{self, Content, Framing, Member, Sockets, Source};

/// Timeout of a graceful stop for syncing the disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Minimum interval at which a peer is sent the shared number. It is repeated, since it may be lost.
const SHARE_EVERY: Duration = Duration::from_secs(1);

/// Maximum messages of a new peer that wait until it is recorded. Further ones are dropped.
const MAX_MEETING_MESSAGES: usize = 64;

/// The task that steps the engine and dispatches its effects.
pub(crate) struct Core<E: HostedEngine, U> {
    pub(crate) host: Host<E>,
    pub(crate) out: Out<E, U>,
    pub(crate) known_peers: Arc<KnownPeers>,
    /// Peers whose incarnation is being written to disk, with the messages that wait for that.
    pub(crate) meeting: SmallMap<NodeId, (Incarnation, Vec<E::Message>)>,
    /// Peers whose incarnation mismatch was already logged.
    pub(crate) strange: SmallSet<NodeId>,
    pub(crate) limits: Limits,
    /// During a graceful stop: the position that must become durable, and the deadline for that.
    pub(crate) stopping: Option<(Position, Instant)>,
    /// The counts at the end of the last turn.
    pub(crate) published: Arc<Mutex<Counts>>,
    /// Input taken from `mail` and not yet handled.
    pub(crate) waiting: Waiting<E>,
}

pub(crate) struct Out<E: HostedEngine, U> {
    pub(crate) me: Identity,
    pub(crate) user: U,
    pub(crate) journal: Journal,
    pub(crate) sockets: Sockets,
    /// The number that is shared with peers.
    pub(crate) maximum: Option<Arc<AtomicU64>>,
    pub(crate) peers: SmallMap<NodeId, Peer>,
    pub(crate) framing: Framing,
    pub(crate) counts: Counts,
    pub(crate) bytes: Vec<u8>,
    pub(crate) mail: Arc<Mail<E>>,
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

impl<E: HostedEngine, U: User<E>> Member for Core<E, U> {
    type Datagram = Option<(Envelope, Content<E::Message, u64>)>;
    type Request = Asked<E>;

    fn sockets(&mut self) -> &mut Sockets {
        &mut self.out.sockets
    }

    fn takes_datagrams(&self) -> bool {
        !self.is_flooded() && self.stopping.is_none()
    }

    fn takes_requests(&self) -> bool {
        self.takes_datagrams()
    }

    fn woken(&self) -> impl Future<Output = ()> + Send + use<E, U> {
        let mail = self.out.mail.clone();
        async move { mail.wake.notified().await }
    }

    fn begin_turn(&mut self, now: Instant) {
        self.out.mail.take(&mut self.waiting);
        for (node, addresses) in std::mem::take(&mut self.waiting.resolved) {
            match self.out.peers.get_mut(&node) {
                Some(peer) => peer.resolved(addresses),
                None if node == self.out.me.node => self.out.sockets.follow(&addresses),
                None => {}
            }
        }

        self.host.durable(now, self.waiting.durable, &mut self.out);
        if self.stopping.is_some() {
            return;
        }
        self.host.fire(now, &mut self.out);
        for from in std::mem::take(&mut self.waiting.met) {
            let (_, messages) = self.meeting.remove(&from).expect("a peer is recorded once");
            if let Some(peer) = self.out.peers.get_mut(&from) {
                peer.met = self.known_peers.first(from);
            }
            for message in messages {
                self.deliver(now, from, message);
            }
        }

        // Datagrams are dropped while the disk stays behind. Reading a plain socket never fails.
        if self.is_flooded() {
            self.out.sockets.receive(|_, _| self.out.counts.dropped += 1).ok();
        }
    }

    fn receive(&mut self, now: Instant, source: Source, datagram: Self::Datagram) {
        if self.is_flooded() {
            self.out.counts.dropped += 1;
            return;
        }
        let me = &self.out.me;
        let Some((Envelope { cluster, from, incarnation, to, met }, content)) = datagram else {
            self.out.counts.garbage += 1;
            return;
        };
        let is_for_me = cluster == me.cluster && to == me.node;
        let (Some(peer), true) = (self.out.peers.get_mut(&from), is_for_me) else {
            self.out.counts.garbage += 1;
            return;
        };

        // The sender knew this node by another incarnation.
        if met.is_some_and(|met| met != me.incarnation) {
            if self.out.user.stops_when_refused() {
                let why = format!("refused by node {}: {EXCLUDED}", from.0);
                return self.out.mail.stop(Stop::Damaged(why));
            }
            return self.ignore(from, EXCLUDED);
        }
        if peer.met.is_some_and(|met| met != incarnation) {
            let why = "its directory was emptied or replaced, so its messages are ignored";
            return self.ignore(from, why);
        }

        match content {
            Content::Notice(theirs) => {
                if let Some(maximum) = &self.out.maximum {
                    maximum.fetch_max(theirs, Ordering::Relaxed);
                }
            }
            Content::Message(message) => {
                peer.seen(source.address);
                if peer.met.is_some() {
                    return self.deliver(now, from, message);
                }
                // The engine may never send this peer a message for the number to go with.
                self.out.share_maximum(from);
                self.meet(from, incarnation, message);
            }
        }
    }

    fn request(&mut self, now: Instant, asked: Asked<E>) {
        self.host.step(now, asked.into_input());
    }

    fn end_turn(&mut self, now: Instant) -> ControlFlow<(), Option<Instant>> {
        self.host.flush(now, &mut self.out);
        self.out.journal.hand_over();
        *lock(&self.published) = self.out.counts;
        if self.stopping.is_none() {
            self.out.user.settled(now, &self.host);
        }

        match self.waiting.stop {
            None => ControlFlow::Continue(self.host.deadline()),
            // Only disk progress is handled from now on, until the held messages are sent.
            Some(Stop::Gracefully) => {
                let (target, deadline) =
                    *self.stopping.get_or_insert((self.host.persisted(), now + STOP_TIMEOUT));
                if self.waiting.durable >= target || now >= deadline {
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(Some(deadline))
            }
            Some(Stop::Abruptly | Stop::Damaged(_) | Stop::Fatal(_)) => ControlFlow::Break(()),
        }
    }
}

impl<E: HostedEngine, U: User<E>> Core<E, U> {
    /// Runs until the node stops, and returns the reason.
    pub(crate) async fn run(mut self, mut requests: Receiver<Asked<E>>) -> Stop {
        let clock = Clock::start();
        let framing = self.out.framing;
        let decode = |bytes: &[u8]| framing.read(bytes);
        self.host.step(clock.now(), Input::Start);
        match udp::run(&mut self, clock, &mut requests, decode).await {
            Ok(()) => self.waiting.stop.unwrap_or(Stop::Abruptly),
            Err(error) => Stop::Fatal(format!("the socket is gone: {error}")),
        }
    }

    /// Whether more waits for the disk than may.
    fn is_flooded(&self) -> bool {
        self.out.journal.undurable_bytes() > self.limits.max_undurable_bytes
            || self.host.held() > self.limits.max_held
    }

    /// Counts a datagram whose incarnations do not match, and logs the first one of each peer.
    fn ignore(&mut self, from: NodeId, why: &str) {
        self.out.counts.strange += 1;
        if self.strange.insert(from) {
            warn!(%from, "{why}");
        }
    }

    fn deliver(&mut self, now: Instant, from: NodeId, message: E::Message) {
        self.out.counts.received += 1;
        self.out.user.saw(Sight::Heard { from, message: &message });
        self.host.step(now, Input::Message { from, message });
    }

    /// Records a new peer on another thread, then delivers its messages in order. A ring's election
    /// picks another winner if it loses one.
    fn meet(&mut self, from: NodeId, incarnation: Incarnation, message: E::Message) {
        if let Some((recorded, messages)) = self.meeting.get_mut(&from) {
            if *recorded != incarnation || messages.len() >= MAX_MEETING_MESSAGES {
                self.out.counts.dropped += 1;
                return;
            }
            return messages.push(message);
        }
        self.meeting.insert(from, (incarnation, vec![message]));

        let known_peers = self.known_peers.clone();
        let mail = self.out.mail.clone();
        synod_io::task::spawn_blocking(move || match known_peers.meet(from, incarnation) {
            Ok(PeerMatch::Known) => mail.put(|waiting| waiting.met.push(from)),
            Ok(PeerMatch::Replaced { .. }) => {}
            Err(error) => {
                let why = format!("{from} could not be recorded: {error}");
                mail.stop(Stop::Fatal(why));
            }
        });
    }
}

impl<E: HostedEngine, U> Out<E, U> {
    /// Sends the shared number to a peer, unless it is 0 or was sent recently.
    fn share_maximum(&mut self, to: NodeId) {
        let maximum = self.maximum.as_ref().map_or(0, |maximum| maximum.load(Ordering::Relaxed));
        if maximum == 0 {
            return;
        }
        let Some(peer) = self.peers.get_mut(&to) else { return };

        // A peer that was not met yet may have been down when the number was last sent.
        let is_recent = peer.shared_at.is_some_and(|at| at.elapsed() < SHARE_EVERY);
        if is_recent && peer.met.is_some() {
            return;
        }
        let Identity { cluster, node, incarnation, .. } = self.me;
        let envelope = Envelope { cluster, from: node, incarnation, to, met: peer.met };
        if peer.send(&mut self.sockets, &self.framing.notice(&envelope, &maximum)) {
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
        let Identity { cluster, node, incarnation, .. } = self.me;
        let envelope = Envelope { cluster, from: node, incarnation, to, met: peer.met };
        if !self.framing.write(&envelope, &message, &mut self.bytes) {
            warn!(%to, "a message is longer than {} bytes and cannot be sent", self.framing.max_bytes);
            return;
        }
        // Delivery is not guaranteed anyway.
        if peer.send(&mut self.sockets, &self.bytes) {
            self.user.saw(Sight::Said { to, message: &message });
        }
    }

    fn emit(&mut self, event: <E as Engine>::Event) {
        self.user.told(event);
    }

    fn to_self(&mut self, message: &E::Message) {
        self.user.saw(Sight::Heard { from: self.me.node, message });
    }
}
