//! A member's thread: receives datagrams and requests, steps the engine, and carries out its
//! effects.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::slice::Chunks;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_engine::{Engine, Input, Instant, NodeId, Position, Random, TaskId, Token};
use synod_key::Mismatch;
use synod_multicast::{Event, Message, Multicast, Request};
use synod_runtime::Clock;
use synod_runtime::host::{Host, Outlets};
use tokio::sync::mpsc::{self, error::TryRecvError};
use tokio::time::sleep_until;

use super::Counts;
use super::config::{Config, Error};
use super::datagram::{self, Datagram, From, Notice};
use super::events::EventSender;
use super::faults::FaultInjector;
use super::outbox::Outbox;
use super::peers::{Origin, Peers};
use crate::gate::Gate;
use crate::membership::Membership;
use crate::socket::Socket;

/// Maximum number of requests per turn, so that other work is not delayed.
const MAX_REQUESTS: usize = 256;

/// Maximum number of unknown senders that are logged.
const MAX_LOGGED_SENDERS: usize = 16;

/// Interval between reads of the kernel's drop counters.
const DROP_COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The heartbeat of the engine.
pub(crate) const HEARTBEAT_MS: u64 = 40;
const HEARTBEAT: Duration = Duration::from_millis(HEARTBEAT_MS);

/// A duration in heartbeats, rounded up.
pub(crate) fn heartbeats(duration: Duration) -> u32 {
    duration.div_duration_f64(HEARTBEAT).ceil() as u32
}

/// The figures that the thread publishes to the member's user.
#[derive(Default)]
pub(crate) struct Published {
    pub(crate) counts: Counts,
    pub(crate) missed: BTreeMap<NodeId, u64>,
    pub(crate) mismatch: Option<Mismatch>,
}

/// The state of a member's thread.
pub(crate) struct Core {
    pub(crate) host: Host<Multicast>,
    pub(crate) out: Out,
    /// The membership of the multicast group, if configured.
    pub(crate) membership: Option<Membership>,
    pub(crate) incoming: mpsc::Receiver<(Token, Request)>,
    pub(crate) clock: Clock,
    pub(crate) published: Arc<Mutex<Published>>,
}

/// The outlets for the engine's effects: the socket and the event queue.
pub(crate) struct Out {
    me: From,
    socket: Socket,
    gate: Gate,
    outbox: Outbox,
    peers: Peers,
    injector: FaultInjector,
    /// The timeout that the injected faults of this member need.
    silence: Duration,
    /// The other members of the current view.
    others: Vec<NodeId>,
    event_sender: EventSender,
    /// Events that did not fit in the user's queue yet.
    pending_events: VecDeque<Event>,
    /// The result with which this member stops, once known.
    end: Option<Result<(), Error>>,
    now: Instant,
    counts: Counts,
    /// Unknown senders that were already logged.
    logged_senders: BTreeSet<SocketAddr>,
    /// Reused buffers for an outgoing datagram and its destinations.
    bytes: Vec<u8>,
    destinations: Vec<SocketAddr>,
}

impl Core {
    /// Runs until the member has left or its `Group` is dropped.
    pub(crate) async fn run(mut self) {
        self.host.step(self.clock.now(), Input::Start);
        let mut count_drops_at = Instant::START;
        loop {
            let now = self.clock.now();
            self.out.now = now;
            let more = match self.receive(now) {
                Ok(more) => more,
                Err(error) => {
                    self.out.end = Some(Err(error.into()));
                    false
                }
            };
            let silence = heartbeats(self.out.silence.max(self.out.peers.longest_silence(now)));
            self.host.act(now, |engine, _| engine.tolerate_silence(silence));
            // Timers fire after receiving, so that after a pause of this process its peers do not
            // seem silent.
            self.host.fire(now, &mut self.out);
            let has_user = self.take_requests(now);
            self.host.flush(now, &mut self.out);
            self.out.send_due(now);
            if now >= count_drops_at || self.out.end.is_some() {
                count_drops_at = now + DROP_COUNT_INTERVAL;
                self.check_sockets();
            }
            // The user reads the figures when it gets an event, so they are published first.
            self.publish();
            self.out.event_sender.push(&mut self.out.pending_events);
            if !has_user {
                return;
            }
            if self.out.end.is_some() {
                return self.finish().await;
            }
            if more {
                tokio::task::yield_now().await;
            } else {
                self.wait(count_drops_at).await;
            }
        }
    }

    /// Reads the kernel's drop counters, and follows an interface that was created again.
    fn check_sockets(&mut self) {
        self.out.counts.overrun = self.out.socket.dropped();
        if let Some(membership) = &mut self.membership {
            self.out.counts.overrun += membership.socket.dropped();
            if membership.renew() {
                // If this fails, the probes go unanswered and the members get unicast copies.
                self.out.socket.cast_via(membership.via).ok();
            }
        }
    }

    fn publish(&self) {
        let engine = self.host.engine();
        let mut published = synod_io::sync::lock(&self.published);
        published.counts = Counts { messages: engine.counts(), ..self.out.counts };
        published.mismatch = self.out.gate.guard.mismatch();
        if published.missed != *engine.missed() {
            published.missed.clone_from(engine.missed());
        }
    }

    /// Hands over the last events, and sends the delayed datagrams unless the `Group` is dropped
    /// first.
    async fn finish(mut self) {
        let mut rest: VecDeque<_> =
            std::mem::take(&mut self.out.pending_events).into_iter().map(Ok).collect();
        rest.extend(self.out.end.take().and_then(Result::err).map(Err));
        self.out.event_sender.push_last(rest);
        let out = &mut self.out;
        let drain = async {
            while let Some(next) = out.injector.deadline() {
                sleep_until(self.clock.at(next)).await;
                out.send_due(next);
            }
        };
        let gone = async { while self.incoming.recv().await.is_some() {} };
        tokio::select! {
            () = drain => {}
            () = gone => {}
        }
    }

    /// Waits for a datagram, a request, room for events, or the next deadline.
    async fn wait(&mut self, count_drops_at: Instant) {
        let deadlines =
            [self.host.deadline(), self.out.injector.deadline(), self.out.peers.deadline()];
        let next = deadlines
            .into_iter()
            .flatten()
            .min()
            .map_or(count_drops_at, |next| next.min(count_drops_at));
        let (has_room, can_receive) =
            (self.host.engine().has_room(), self.out.pending_events.is_empty());
        let multicast_socket = async {
            match &self.membership {
                Some(membership) => membership.socket.readable().await,
                None => std::future::pending().await,
            }
        };
        let taken = tokio::select! {
            biased;
            // Socket errors are reported by the next read.
            _ = self.out.socket.readable(), if can_receive => None,
            _ = multicast_socket, if can_receive => None,
            incoming = self.incoming.recv(), if has_room && can_receive => Some(incoming),
            () = self.out.event_sender.room(), if !can_receive => None,
            () = sleep_until(self.clock.at(next)) => None,
        };
        // The next turn detects a closed request queue.
        if let Some(Some((token, request))) = taken {
            self.host.step(self.clock.now(), Input::Request { token, request });
        }
    }

    /// Takes requests while there is room for them. Returns whether the request queue is still
    /// open.
    fn take_requests(&mut self, now: Instant) -> bool {
        for _ in 0..MAX_REQUESTS {
            if !self.host.engine().has_room() || !self.out.pending_events.is_empty() {
                return !self.incoming.is_closed();
            }
            match self.incoming.try_recv() {
                Ok((token, request)) => self.host.step(now, Input::Request { token, request }),
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Disconnected) => return false,
            }
        }
        true
    }

    /// Receives datagrams, unless the event queue is full. Returns whether more may be waiting.
    fn receive(&mut self, now: Instant) -> std::io::Result<bool> {
        if !self.out.pending_events.is_empty() {
            return Ok(false);
        }
        let mut received = Vec::new();
        let mut take = |from: SocketAddr, all: Chunks<'_, u8>, by_group: bool| {
            let decoded = all.map(datagram::read::<Message>);
            received.extend(decoded.map(|datagram| (from, by_group, datagram)));
        };
        let Out { socket, gate, counts, .. } = &mut self.out;
        let mut open = |from: SocketAddr, all: Chunks<'_, u8>, by_group: bool| {
            counts.refused += gate.open(from, all, by_group, &mut take) as u64;
        };
        let mut more = socket.receive(|from, all| open(from, all, false))?;
        if let Some(membership) = &mut self.membership {
            more |= membership.socket.receive(|from, all| open(from, all, true))?;
        }
        gate.reply(socket);

        for (source, by_group, datagram) in received {
            match datagram {
                // Another group may have the same name and multicast address, and only other hosts.
                Some((from, _)) if by_group && self.out.peers.is_foreign(from, source) => {
                    self.out.refuse(source);
                }
                Some((from, content)) => {
                    if let Some((from, message)) = self.out.classify(now, from, source, content) {
                        self.host.step(now, Input::Message { from, message });
                    }
                }
                None => self.out.counts.refused += 1,
            }
        }
        Ok(more)
    }
}

impl Out {
    pub(crate) fn new(
        me: From,
        socket: Socket,
        gate: Gate,
        config: &Config,
        others: impl IntoIterator<Item = (NodeId, Option<SocketAddr>)>,
        event_sender: EventSender,
    ) -> Self {
        Self {
            me,
            socket,
            gate,
            outbox: Outbox::default(),
            peers: Peers::new(me, config.multicast, others),
            injector: FaultInjector::new(config.faults, Random::new(synod_io::random::u64())),
            silence: config.faults.silence(HEARTBEAT),
            others: Vec::new(),
            event_sender,
            pending_events: VecDeque::new(),
            end: None,
            now: Instant::START,
            counts: Counts::default(),
            logged_senders: BTreeSet::new(),
            bytes: Vec::new(),
            destinations: Vec::new(),
        }
    }

    /// Checks a datagram's sender and handles notices. Returns the message for the engine, if any.
    fn classify(
        &mut self,
        now: Instant,
        from: From,
        source: SocketAddr,
        content: Datagram<Message>,
    ) -> Option<(NodeId, Message)> {
        if let Datagram::Notice(Notice::Taken { incarnation, by }) = content {
            // Only a member of this group can decide that this process is a duplicate.
            let is_from_member = from.group == self.me.group && self.peers.is_at(from, source);
            if incarnation == self.me.incarnation && is_from_member {
                let member = self.me.member as usize;
                self.end.get_or_insert(Err(Error::Taken { member, address: by }));
            }
            return None;
        }
        match (self.peers.classify(now, from, source), content) {
            (Origin::Peer(node), Datagram::Message(message)) => {
                self.counts.received += 1;
                self.warn_of_faults(now, node);
                return Some((node, message));
            }
            (Origin::Peer(node), Datagram::Notice(Notice::Lossy { silence_ms })) => {
                self.counts.received += 1;
                self.peers.set_silence(node, Duration::from_millis(silence_ms.into()));
            }
            (Origin::Peer(node), Datagram::Notice(Notice::Reached)) => {
                self.peers.reached(now, node);
            }
            (Origin::Peer(node), Datagram::Notice(_)) => {
                if let Some(to) = self.peers.address(node) {
                    self.enqueue(to, &datagram::notice(&self.me, &Notice::Reached));
                }
            }
            (Origin::Taken(notice), _) => {
                self.enqueue(source, &datagram::notice(&self.me, &notice));
            }
            // This member's own datagram, looped back by multicast.
            (Origin::Old, _) if from.member == self.me.member => {}
            (Origin::Old, _) => self.counts.refused += 1,
            (Origin::Unknown, _) => self.refuse(source),
        }
        None
    }

    /// Counts a datagram from a process that is not a member, and logs the first one.
    fn refuse(&mut self, source: SocketAddr) {
        self.counts.refused += 1;
        if self.logged_senders.len() < MAX_LOGGED_SENDERS && self.logged_senders.insert(source) {
            tracing::warn!(
                "ignoring {source}, which is not a member of this group: is its configuration the same?"
            );
        }
    }

    /// Notifies a member of the timeout that this member's injected faults need. The notice itself
    /// is exempt from them.
    fn warn_of_faults(&mut self, now: Instant, node: NodeId) {
        if !self.injector.is_fault_free()
            && let Some(to) = self.peers.warns(now, node)
        {
            let silence_ms = self.silence.as_millis().try_into().unwrap_or(u32::MAX);
            self.enqueue(to, &datagram::notice(&self.me, &Notice::Lossy { silence_ms }));
        }
    }

    /// Queues a datagram for the end of this turn, bypassing injected faults.
    fn enqueue(&mut self, to: SocketAddr, datagram: &[u8]) {
        let (sealed, _) = self.gate.seal(to, datagram, datagram.len());
        self.outbox.add(&self.socket, to, sealed);
    }

    /// Sends a message to all addresses in `destinations`.
    fn send_all(&mut self, message: &Message) {
        let (mut bytes, destinations) =
            (std::mem::take(&mut self.bytes), std::mem::take(&mut self.destinations));
        if datagram::message(&self.me, message, &mut bytes) {
            for to in &destinations {
                if self.injector.is_fault_free() {
                    self.enqueue(*to, &bytes);
                } else {
                    self.injector.take(self.now, *to, &bytes);
                }
            }
        } else {
            tracing::error!("a message is too long for a datagram, which is a bug: {message}");
        }
        (self.bytes, self.destinations) = (bytes, destinations);
    }

    /// Sends this turn's datagrams, the delayed ones that are due, and a multicast probe if due.
    fn send_due(&mut self, now: Instant) {
        while let Some((to, datagram)) = self.injector.due(now) {
            self.enqueue(to, &datagram);
        }
        self.counts.lost = self.injector.lost;
        if let Some(group) = self.peers.probes(now) {
            self.enqueue(group, &datagram::notice(&self.me, &Notice::Probe));
        }
        self.outbox.flush(&self.socket);
        self.counts.sent = self.outbox.sent;
    }
}

impl Outlets<Multicast> for Out {
    fn persist(&mut self, _: Position, record: <Multicast as Engine>::Record) {
        match record {}
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.destinations.clear();
        self.destinations.extend(self.peers.address(to));
        self.send_all(&message);
    }

    fn send_others(&mut self, _: &[NodeId], message: Message) {
        self.peers.destinations(self.now, &self.others, &mut self.destinations);
        self.send_all(&message);
    }

    fn start(&mut self, _: TaskId, task: Infallible) {
        match task {}
    }

    fn abort(&mut self, _: TaskId) {}

    fn emit(&mut self, event: Event) {
        match &event {
            Event::View { members, .. } => {
                let others = members.iter().map(|member| member.node);
                self.others = others.filter(|node| node.0 != u64::from(self.me.member)).collect();
            }
            Event::Left => self.end = Some(Ok(())),
            _ => {}
        }
        self.pending_events.push_back(event);
    }
}
