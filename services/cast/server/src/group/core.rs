//! A member's thread: a [`Member`] that checks the senders of datagrams, and takes no input while
//! its user is behind.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_engine::{Input, Instant, NodeId, Random, SmallMap, Token};
use synod_key::Mismatch;
use synod_multicast::{Event, Message, Multicast, Request};
use synod_runtime::Clock;
use synod_runtime::host::{Host, Outlets};
use synod_runtime::udp::{self, Content, Member, Sockets, Source};
use tokio::sync::mpsc::Receiver;
use tokio::time::sleep_until;

use super::Counts;
use super::config::{Config, Error};
use super::datagram::{FRAMING, From, Notice};
use super::events::EventSender;
use super::faults::FaultInjector;
use super::peers::{Origin, Peers};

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
    pub(crate) missed: SmallMap<NodeId, u64>,
    pub(crate) mismatch: Option<Mismatch>,
}

pub(crate) struct Core {
    pub(crate) host: Host<Multicast>,
    pub(crate) out: Out,
    pub(crate) published: Arc<Mutex<Published>>,
    /// The time of the next check of the sockets.
    pub(crate) check_at: Instant,
}

/// The outlets for the engine's effects: the socket and the event queue.
pub(crate) struct Out {
    me: From,
    sockets: Sockets,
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

impl Member for Core {
    type Datagram = Option<(From, Content<Message, Notice>)>;
    type Request = (Token, Request);

    fn sockets(&mut self) -> &mut Sockets {
        &mut self.out.sockets
    }

    fn takes_datagrams(&self) -> bool {
        self.out.pending_events.is_empty()
    }

    fn takes_requests(&self) -> bool {
        self.host.engine().has_room() && self.out.pending_events.is_empty()
    }

    fn woken(&self) -> impl Future<Output = ()> + Send + use<> {
        let is_user_behind = !self.out.pending_events.is_empty();
        let room = self.out.event_sender.room();
        async move { if is_user_behind { room.await } else { std::future::pending().await } }
    }

    fn receive(&mut self, now: Instant, source: Source, datagram: Self::Datagram) {
        match datagram {
            // Another group may have the same name and multicast address, and only other hosts.
            Some((from, _))
                if source.is_multicast && self.out.peers.is_foreign(from, source.address) =>
            {
                self.out.refuse(source.address);
            }
            Some((from, content)) => {
                if let Some((from, message)) = self.out.classify(now, from, source.address, content)
                {
                    self.host.step(now, Input::Message { from, message });
                }
            }
            None => self.out.counts.refused += 1,
        }
    }

    fn request(&mut self, now: Instant, (token, request): Self::Request) {
        self.host.step(now, Input::Request { token, request });
    }

    fn end_turn(&mut self, now: Instant) -> ControlFlow<(), Option<Instant>> {
        self.out.now = now;
        let silence = heartbeats(self.out.silence.max(self.out.peers.longest_silence(now)));
        self.host.act(now, |engine, _| engine.tolerate_silence(silence));
        // Timers fire after receiving, so that after a pause of this process its peers do not
        // seem silent.
        self.host.fire(now, &mut self.out);
        self.host.flush(now, &mut self.out);
        self.out.send_due(now);
        if now >= self.check_at || self.out.end.is_some() {
            self.check_at = now + DROP_COUNT_INTERVAL;
            self.out.counts.overrun = self.out.sockets.check();
        }

        // The user reads the figures when it gets an event, so they are published first.
        self.publish();
        self.out.event_sender.push(&mut self.out.pending_events);
        if self.out.end.is_some() {
            return ControlFlow::Break(());
        }
        let deadlines =
            [self.host.deadline(), self.out.injector.deadline(), self.out.peers.deadline()];
        ControlFlow::Continue(deadlines.into_iter().flatten().chain([self.check_at]).min())
    }
}

impl Core {
    /// Runs until the member has left or its `Group` is dropped.
    pub(crate) async fn run(mut self, mut requests: Receiver<(Token, Request)>) {
        let clock = Clock::start();
        let decode = |bytes: &[u8]| FRAMING.read(bytes);
        self.host.step(clock.now(), Input::Start);
        if let Err(error) = udp::run(&mut self, clock, &mut requests, decode).await {
            self.out.end = Some(Err(error.into()));
            // The requests of the interrupted turn still have effects.
            let _ = self.end_turn(clock.now());
        }
        if self.out.end.is_some() {
            self.finish(clock, requests).await;
        }
    }

    fn publish(&self) {
        let engine = self.host.engine();
        let mut published = synod_io::sync::lock(&self.published);
        published.counts = Counts { messages: engine.counts(), ..self.out.counts };
        published.counts.refused += self.out.sockets.refused;
        published.mismatch = self.out.sockets.guard().mismatch();
        if published.missed != *engine.missed() {
            published.missed.clone_from(engine.missed());
        }
    }

    /// Hands over the last events, and sends the delayed datagrams unless the `Group` is dropped
    /// first.
    async fn finish(mut self, clock: Clock, mut requests: Receiver<(Token, Request)>) {
        let mut rest: VecDeque<_> =
            std::mem::take(&mut self.out.pending_events).into_iter().map(Ok).collect();
        rest.extend(self.out.end.take().and_then(Result::err).map(Err));
        self.out.event_sender.push_last(rest);
        let out = &mut self.out;
        let drain = async {
            while let Some(next) = out.injector.deadline() {
                sleep_until(clock.at(next)).await;
                out.send_due(next);
            }
        };
        let gone = async { while requests.recv().await.is_some() {} };
        tokio::select! {
            () = drain => {}
            () = gone => {}
        }
    }
}

impl Out {
    pub(crate) fn new(
        me: From,
        sockets: Sockets,
        config: &Config,
        others: impl IntoIterator<Item = (NodeId, Option<SocketAddr>)>,
        event_sender: EventSender,
    ) -> Self {
        Self {
            me,
            sockets,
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
        content: Content<Message, Notice>,
    ) -> Option<(NodeId, Message)> {
        if let Content::Notice(Notice::Taken { incarnation, by }) = content {
            // Only a member of this group can decide that this process is a duplicate.
            let is_from_member = from.group == self.me.group && self.peers.is_at(from, source);
            if incarnation == self.me.incarnation && is_from_member {
                let member = self.me.member as usize;
                self.end.get_or_insert(Err(Error::Taken { member, address: by }));
            }
            return None;
        }
        match (self.peers.classify(now, from, source), content) {
            (Origin::Peer(node), Content::Message(message)) => {
                self.counts.received += 1;
                self.warn_of_faults(now, node);
                return Some((node, message));
            }
            (Origin::Peer(node), Content::Notice(Notice::Lossy { silence_ms })) => {
                self.counts.received += 1;
                self.peers.set_silence(node, Duration::from_millis(silence_ms.into()));
            }
            (Origin::Peer(node), Content::Notice(Notice::Reached)) => {
                self.peers.reached(now, node);
            }
            (Origin::Peer(node), Content::Notice(_)) => {
                if let Some(to) = self.peers.address(node) {
                    self.sockets.enqueue(to, &FRAMING.notice(&self.me, &Notice::Reached));
                }
            }
            (Origin::Taken(notice), _) => {
                self.sockets.enqueue(source, &FRAMING.notice(&self.me, &notice));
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
            self.sockets.enqueue(to, &FRAMING.notice(&self.me, &Notice::Lossy { silence_ms }));
        }
    }

    /// Sends a message to all addresses in `destinations`.
    fn send_all(&mut self, message: &Message) {
        if !FRAMING.write(&self.me, message, &mut self.bytes) {
            return tracing::error!(
                "a message is too long for a datagram, which is a bug: {message}"
            );
        }
        for &to in &self.destinations {
            if self.injector.is_fault_free() {
                self.sockets.enqueue(to, &self.bytes);
            } else {
                self.injector.take(self.now, to, &self.bytes);
            }
        }
    }

    /// Sends this turn's datagrams, the delayed ones that are due, and a multicast probe if due.
    fn send_due(&mut self, now: Instant) {
        while let Some((to, datagram)) = self.injector.due(now) {
            self.sockets.enqueue(to, &datagram);
        }
        self.counts.lost = self.injector.lost;
        if let Some(group) = self.peers.probes(now) {
            self.sockets.enqueue(group, &FRAMING.notice(&self.me, &Notice::Probe));
        }
        self.counts.sent = self.sockets.flush();
    }
}

impl Outlets<Multicast> for Out {
    fn send(&mut self, to: NodeId, message: Message) {
        self.destinations.clear();
        self.destinations.extend(self.peers.address(to));
        self.send_all(&message);
    }

    fn send_others(&mut self, _: &[NodeId], message: Message) {
        self.peers.destinations(self.now, &self.others, &mut self.destinations);
        self.send_all(&message);
    }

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
