//! Slow links: a low rate, a short queue and a limit on the size of datagrams.
//!
//! Each node has one link to the network, with a [`Bottleneck`] in each direction. After its usual
//! delay, a message passes the sender's bottleneck and then the receiver's. Calls of clients and
//! their answers pass neither.

use serde::Serialize;
use synod_engine::{Engine, Invariants, NodeId};

use crate::app::App;
use crate::bottleneck::{Bottleneck, Dropped, FlowId};
use crate::driver::Driver;
use crate::faults::{Mix, Recurring, Span};
use crate::queue::{Due, FaultKind};
use crate::sim::Sim;
use crate::workload::Workload;

/// The limits of a slow link, in one direction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LinkLimits {
    /// The rate, with 40 bytes of headers for each packet. Must be above 0.
    pub bytes_per_second: u64,
    /// Maximum size of the datagrams that wait for the link. Further ones are dropped.
    pub queue_bytes: usize,
    /// Maximum size of an encoded datagram. A larger one is dropped.
    pub max_datagram_bytes: usize,
    /// Maximum size of the ordered messages that wait in one session. A further one ends the
    /// session.
    pub send_buffer_bytes: usize,
}

impl LinkLimits {
    /// A link of this rate, with a queue of 64 KiB, no limit on the size of datagrams, and the
    /// 64 MiB that a real node buffers for a peer.
    pub const fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second,
            queue_bytes: 64 << 10,
            max_datagram_bytes: usize::MAX,
            send_buffer_bytes: 64 << 20,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkDirection {
    Outbound,
    Inbound,
}

impl LinkDirection {
    pub const BOTH: [Self; 2] = [Self::Outbound, Self::Inbound];
}

/// The size of a message on the wire, for [`Sim::with_message_sizes`].
pub fn encoded_bytes<M: Serialize>(message: &M) -> usize {
    synod_codec::to_vec(message).len()
}

/// The bottlenecks of all nodes. Empty in a run without message sizes.
#[derive(Debug, Default)]
pub(crate) struct SlowLinks {
    bottlenecks: Vec<[Bottleneck; 2]>,
    /// The node that is slow because of [`Mix::CONGESTED`], and the time at which that ends.
    victim: Option<(u32, u64)>,
}

impl SlowLinks {
    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        !self.bottlenecks.is_empty()
    }

    fn at(&mut self, node: u32, direction: LinkDirection) -> &mut Bottleneck {
        &mut self.bottlenecks[node as usize][direction as usize]
    }

    pub(crate) fn restore_all(&mut self) {
        self.bottlenecks.iter_mut().flatten().for_each(|bottleneck| bottleneck.limits = None);
        self.victim = None;
    }
}

impl<E, A, I, W> Sim<E, A, I, W>
where
    E: Engine,
    A: App<E>,
    I: Invariants<E>,
    W: Workload<E, A>,
{
    /// Enables slow links, which need the size of each message: usually [`encoded_bytes`]. Under
    /// [`Mix::CONGESTED`], random links are then slow. Under other mixes, the run stays the same
    /// until [`limit_link`](Self::limit_link) is called.
    pub fn with_message_sizes(mut self, size_bytes: fn(&E::Message) -> usize) -> Self {
        self.typed.size_bytes = Some(size_bytes);
        self.driver().enable_slow_links();
        self
    }

    /// Limits one direction of the link of `node`, until [`heal`](Self::heal).
    ///
    /// # Panics
    /// Without [message sizes](Self::with_message_sizes), under manual control, or if the rate is 0.
    pub fn limit_link(&mut self, node: NodeId, direction: LinkDirection, limits: LinkLimits) {
        if let Some(node) = self.world.index(node) {
            self.driver().limit_link(node, direction, limits);
        }
    }

    /// The bytes that were sent into this direction of the link of `node` while it was limited,
    /// with headers and dropped messages.
    pub fn offered_bytes(&self, node: NodeId, direction: LinkDirection) -> u64 {
        let all = &self.world.slow_links.bottlenecks;
        let link = self.world.index(node).and_then(|node| all.get(node as usize));
        link.map_or(0, |link| link[direction as usize].offered_bytes)
    }
}

impl Driver<'_> {
    fn enable_slow_links(&mut self) {
        let count = self.nodes.len();
        self.world.slow_links.bottlenecks.resize_with(count, Default::default);

        // A field of `Mix` would break programs that define mixes, so the name selects this fault.
        if self.world.plan.mix.name == Mix::CONGESTED.name {
            const GAP: Span = Span::millis(300, 5_000);
            const LENGTH: Span = Span::millis(200, 10_000);
            let gap = self.world.rng.setup.duration(GAP.low, GAP.high);
            self.world.faults.slow_link = Some(Recurring { gap, length: LENGTH });
            self.schedule_fault(FaultKind::SlowLink);
        }
    }

    fn limit_link(&mut self, node: u32, direction: LinkDirection, limits: LinkLimits) {
        assert!(self.world.slow_links.is_enabled(), "slow links need `with_message_sizes`");
        assert!(self.world.manual.is_none(), "links have no rate under manual control");
        assert!(limits.bytes_per_second > 0, "a link without a rate is a partition");

        self.world.slow_links.at(node, direction).limits = Some(limits);
        self.world.sometimes.reached("slow link");
        self.world.event(node, limits.bytes_per_second);

        let (now, id) = (self.world.now, Some(self.world.ids[node as usize]));
        self.world.trace.log(now, id, format_args!("slow link, {direction:?}: {limits:?}"));
        let verb = match direction {
            LinkDirection::Outbound => "send",
            LinkDirection::Inbound => "receive",
        };
        let rate = limits.bytes_per_second;
        self.world.trace.narrate(now, id, format_args!("could {verb} only {rate} bytes a second"));
    }

    /// Gives `node` a slow link with random limits for `length` nanoseconds, unless one is slow.
    pub(crate) fn limit_by_chance(&mut self, node: u32, length: u64) {
        if self.world.slow_links.victim.is_some() {
            return;
        }
        let until = self.world.now + length;
        self.world.slow_links.victim = Some((node, until));
        self.world.queue.push(until, Due::RestoreLink);

        // Zero draws give the mildest limits, so that shrinking removes them. The smallest limits
        // suit the little traffic of a simulated run.
        let rng = &mut self.world.rng.network;
        let mut limits = LinkLimits::new(128_000 >> rng.below(9));
        limits.queue_bytes = 64_000 >> rng.below(8);
        limits.send_buffer_bytes = 256_000 >> rng.below(9);
        if rng.chance(300_000) {
            limits.max_datagram_bytes = 1_200 >> rng.below(6);
        }
        let directions = [0..2, 0..1, 1..2][rng.below(3) as usize].clone();
        for direction in &LinkDirection::BOTH[directions] {
            self.limit_link(node, *direction, limits);
        }
    }

    /// Ends the slow link of [`limit_by_chance`](Self::limit_by_chance), unless it was healed.
    pub(crate) fn restore_link(&mut self) {
        let (now, links) = (self.world.now, &mut self.world.slow_links);
        let Some((node, _)) = links.victim.take_if(|(_, until)| *until == now) else { return };
        for direction in LinkDirection::BOTH {
            links.at(node, direction).limits = None;
        }
        let id = Some(self.world.ids[node as usize]);
        self.world.trace.log(now, id, format_args!("link at full speed"));
        self.world.trace.narrate(now, id, format_args!("had a fast link again"));
    }

    /// Passes the flight with this number to its sender's or its receiver's bottleneck.
    pub(crate) fn enter_bottleneck(&mut self, number: u32, direction: LinkDirection) {
        let (_, flight) = self.world.flights.get(number);
        let (from, to, route) = (flight.from, flight.to, flight.route);
        let node = match direction {
            LinkDirection::Outbound => from,
            LinkDirection::Inbound => to,
        };
        let bottleneck = self.world.slow_links.at(node, direction);
        let was_busy = bottleneck.is_busy();
        // A restored link that is still busy takes the message, which must not overtake others.
        if bottleneck.limits.is_none() && !was_busy {
            return self.leave_bottleneck(number, direction);
        }

        let blob_bytes = flight.attachment.as_ref().map_or(0, |blob| blob.0.size_bytes as usize);
        let bytes = self.subject.message_bytes(flight.message.slot) + blob_bytes;
        match bottleneck.offer(FlowId::of(from, to, route), number, bytes) {
            Ok(()) if was_busy => self.world.sometimes.reached("message waited for a slow link"),
            Ok(()) => self.begin_packet(node, direction),
            Err(reason) => self.drop_flight(number, reason),
        }
    }

    fn leave_bottleneck(&mut self, number: u32, direction: LinkDirection) {
        match direction {
            LinkDirection::Outbound => self.enter_bottleneck(number, LinkDirection::Inbound),
            LinkDirection::Inbound => self.deliver(number),
        }
    }

    fn begin_packet(&mut self, node: u32, direction: LinkDirection) {
        let Some((flow, nanos)) = self.world.slow_links.at(node, direction).next_packet() else {
            return;
        };
        // The rest of a closed session is never sent, so it takes no time. `deliver` discards it.
        let nanos = if self.is_open(flow) { nanos } else { 0 };
        self.world.queue.push(self.world.now + nanos, Due::PacketSent { node, direction });
    }

    pub(crate) fn packet_sent(&mut self, node: u32, direction: LinkDirection) {
        let complete = self.world.slow_links.at(node, direction).finish_packet();
        self.begin_packet(node, direction);
        if let Some(number) = complete {
            self.leave_bottleneck(number, direction);
        }
    }

    /// Whether the receiver still accepts the messages of this flow.
    fn is_open(&self, flow: FlowId) -> bool {
        match flow {
            FlowId::Datagrams => true,
            FlowId::Session { from, to, session } => {
                self.world.links.session(to, from) == Some(session)
            }
        }
    }

    fn drop_flight(&mut self, number: u32, reason: Dropped) {
        let (id, flight) = self.world.flights.take(number);
        let (from, to, message) = (flight.from, flight.to, flight.message.slot);
        let point = match reason {
            Dropped::TooLarge => "datagram too large for a link",
            Dropped::QueueFull => "datagram dropped by a full queue",
            Dropped::SendBufferFull => "send buffer full",
        };
        self.world.sometimes.reached(point);

        let sender = self.world.ids[from as usize];
        let receiver = self.world.ids[to as usize];
        let text = self.subject.message_text(message);
        let what = format_args!("lost on its way to {receiver} ({point}): {text}");
        self.world.trace.log(self.world.now, Some(sender), what);
        self.discard_lost(id, sender, receiver, message);

        // A message of an earlier session must not end the current one.
        if self.is_open(FlowId::of(from, to, flight.route)) {
            self.end_at_receiver(from, to, flight.route);
        }
    }
}
