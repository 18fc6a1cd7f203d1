//! The core of a solo node. In each turn it takes the pending input, steps the engine, and
//! dispatches its effects. It is one task on its own thread and never blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::{
    Class, ClusterId, Engine, GroupId, Incarnation, Input, Instant, Message as _, NodeId, Position,
    TaskId,
};
use tokio::net::UdpSocket;
use tokio::time::{sleep_until, timeout};
use tracing::{debug, warn};

use crate::core::Clock;
use crate::host::{Host, Outlets};
use crate::hosted::HostedEngine;
use crate::inbox::Stop;
use crate::known_peers::{KnownPeers, PeerMatch};
use crate::solo::counts::Counters;
use crate::solo::datagram::{self, Envelope};
use crate::solo::mail::{Mail, Waiting};
use crate::solo::{Limits, Sight, User};
use crate::sync::{Journal, Refused};

/// Timeout of a graceful stop for syncing the disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Sleep time when no timer is set.
const IDLE: Duration = Duration::from_secs(3600);

/// The task that steps the engine and dispatches its effects.
pub(crate) struct Core<E: HostedEngine, U> {
    pub(crate) host: Host<E>,
    pub(crate) out: Out<E, U>,
    pub(crate) known_peers: Arc<KnownPeers>,
    /// Peers whose incarnation is being written to disk.
    pub(crate) meeting: BTreeSet<NodeId>,
    /// Peers whose incarnation mismatch was already logged.
    pub(crate) strange: BTreeSet<NodeId>,
    pub(crate) mail: Arc<Mail<E>>,
    pub(crate) limits: Limits,
    pub(crate) clock: Clock,
    /// Input taken from `mail` and not yet handled.
    pub(crate) waiting: Waiting<E>,
    /// Room for the longest datagram, and one byte to find longer ones by.
    pub(crate) buffer: Vec<u8>,
}

/// The destination of the engine's effects.
pub(crate) struct Out<E: HostedEngine, U> {
    pub(crate) me: Me,
    pub(crate) user: U,
    pub(crate) journal: Journal,
    pub(crate) socket: UdpSocket,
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
    pub(crate) address: SocketAddr,
    /// The peer's recorded incarnation, if any.
    pub(crate) met: Option<Incarnation>,
}

/// The verdict on a received datagram.
enum Datagram<M> {
    Heard(NodeId, M),
    /// The first message from a peer.
    New(NodeId, Incarnation, M),
    Garbage,
    /// The sender's or receiver's incarnation does not match. Holds the text to log.
    Strange(NodeId, &'static str),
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
                readable = self.out.socket.readable(), if !self.is_flooded() => {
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
        let now = self.clock.now();
        self.host.durable(now, self.waiting.durable, &mut self.out);
        self.host.fire(now, &mut self.out);
        for (from, message) in std::mem::take(&mut self.waiting.met) {
            self.meeting.remove(&from);
            self.out.met(from, self.known_peers.first(from));
            self.receive(now, from, message);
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
        for _ in 0..self.limits.max_inputs_per_turn {
            let Ok((length, source)) = self.out.socket.try_recv_from(&mut self.buffer) else {
                // No datagram is ready, or the system reports an unreachable peer.
                return false;
            };
            if self.is_flooded() {
                self.out.counters.dropped.add();
                continue;
            }
            match self.classify(&self.buffer[..length]) {
                Datagram::Heard(from, message) => {
                    self.out.seen(from, source);
                    self.receive(now, from, message);
                }
                Datagram::New(from, incarnation, message) => {
                    self.out.seen(from, source);
                    self.meet(from, incarnation, message);
                }
                Datagram::Garbage => self.out.counters.garbage.add(),
                Datagram::Strange(from, why) => {
                    self.out.counters.strange.add();
                    if self.strange.insert(from) {
                        warn!(%from, "{why}");
                    }
                }
            }
        }
        true
    }

    fn classify(&self, bytes: &[u8]) -> Datagram<E::Message> {
        if bytes.len() > self.limits.max_datagram_bytes {
            return Datagram::Garbage;
        }
        let Some((envelope, message)) = datagram::read::<E::Message>(bytes) else {
            return Datagram::Garbage;
        };
        let Envelope { cluster, from, incarnation, to, met } = envelope;
        let me = &self.out.me;
        let Some(peer) = self.out.peers.get(&from) else { return Datagram::Garbage };
        if cluster != me.cluster || to != me.node {
            return Datagram::Garbage;
        }
        if met.is_some_and(|met| met != me.incarnation) {
            let why = "it has met this node with another directory, and does not count this one";
            return Datagram::Strange(from, why);
        }
        match peer.met {
            None => Datagram::New(from, incarnation, message),
            Some(met) if met == incarnation => Datagram::Heard(from, message),
            Some(_) => Datagram::Strange(
                from,
                "its directory was emptied or replaced, so its messages are ignored",
            ),
        }
    }

    fn receive(&mut self, now: Instant, from: NodeId, message: E::Message) {
        self.out.counters.received.add();
        self.out.user.saw(Sight::Heard { from, message: &message });
        self.host.step(now, Input::Message { from, message });
    }

    /// Records a new peer on another thread, then delivers its message. Its further messages are
    /// dropped meanwhile.
    fn meet(&mut self, from: NodeId, incarnation: Incarnation, message: E::Message) {
        if !self.meeting.insert(from) {
            return self.out.counters.dropped.add();
        }
        let known_peers = self.known_peers.clone();
        let mail = self.mail.clone();
        synod_io::task::spawn_blocking(move || match known_peers.meet(from, incarnation) {
            Ok(PeerMatch::Known) => mail.put(|waiting| waiting.met.push((from, message))),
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

    /// Adopts a peer's source address if none was known. A known address is kept, since it may be
    /// the only working route.
    fn seen(&mut self, peer: NodeId, at: SocketAddr) {
        if let Some(peer) = self.peers.get_mut(&peer).filter(|peer| peer.address.port() == 0) {
            peer.address = at;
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
        match self.socket.try_send_to(&self.bytes, peer.address) {
            Ok(_) => {
                self.counters.sent.add();
                self.user.saw(Sight::Said { to, message: &message });
            }
            Err(_) => self.counters.unsent.add(),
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
