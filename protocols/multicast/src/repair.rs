//! Repair of lost packets: retransmission requests and their replies.
//!
//! A missing packet is normally requested at once. In a large group on IP multicast, members first
//! wait a random time, because the reply to one request reaches them all.

use alloc::sync::Arc;
use core::time::Duration;

use synod_engine::{Context, Instant, NodeId, Random};

use crate::group::Group;
use crate::stream::{Again, Bounds, Stream, Taken};
use crate::{Message, Multicast, Packet, Rules, Runs, Timer};

/// Maximum group size at which members request repairs without a random delay.
const FEW: usize = 8;

/// The assumed round-trip time before the first measurement.
const FIRST_GUESS: Duration = Duration::from_millis(5);

/// Upper bound of round-trip samples and of the retry backoff.
const LONGEST: Duration = Duration::from_secs(2);

/// The way a packet arrived.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    /// The first transmission by its sender.
    Original,
    /// A retransmission for the member at index `asker`, with the timestamp of its request.
    Answer { asker: u8, stamp_us: u32 },
    /// Rebuilt locally from a parity packet.
    Parity,
}

/// The header of a received NACK. Members are named by their index in the view.
#[derive(Clone, Copy)]
pub(crate) struct RepairRequest {
    /// The member that lacks packets.
    pub(crate) asker: u8,
    /// The asker's timestamp, which the answer echoes.
    pub(crate) stamp_us: u32,
    /// The asker's estimate of the round-trip time.
    pub(crate) round_trip_us: u32,
    /// The member whose packets are missing.
    pub(crate) of: usize,
    /// The member that is asked to retransmit them.
    pub(crate) asks: usize,
}

/// The smoothed round-trip time.
#[derive(Clone, Copy, Default, Hash, Debug)]
pub(crate) struct RoundTrip(Option<Duration>);

impl RoundTrip {
    fn get(self) -> Duration {
        self.0.unwrap_or(FIRST_GUESS)
    }

    pub(crate) fn record_sample(&mut self, sample: Duration) {
        let sample = sample.min(LONGEST);
        self.0 = Some(self.0.map_or(sample, |usual| (usual * 7 + sample) / 8));
    }

    /// The timeout after `asked` requests. It doubles in case the round-trip estimate is too low,
    /// but not beyond [`LONGEST`]: by then the reply is lost, and all later packets wait for it.
    pub(crate) fn timeout(self, asked: u32) -> Duration {
        let first = self.get() * 2 + Duration::from_micros(200);
        let doubled = first * (1 << asked.saturating_sub(1).min(5));
        doubled.min(LONGEST).max(first)
    }

    /// A random delay before a request in a large group. Most members wait long and a few ask
    /// early, which suppresses the others' requests. Follows NORM (RFC 5401), in integer
    /// arithmetic.
    fn back_off(self, members: usize, random: &mut Random) -> Duration {
        let longest = self.get() * 4;
        let draws = (0..members.ilog2()).map(|_| random.duration(Duration::ZERO, longest));
        draws.max().unwrap_or(Duration::ZERO)
    }
}

/// The number of each sender's missing packets that a member may have requested at one time.
///
/// A holder sends all requested packets at once, and a slow link drops those that exceed its queue.
/// The window grows by one for each repair and shrinks by one for each request that timed out. It
/// therefore stays open under random loss, and closes only if most requests fail.
#[derive(Clone, Copy, Hash, Debug)]
pub(crate) struct RepairWindow(u64);

impl RepairWindow {
    pub(crate) const INITIAL: Self = Self(32);
    const UNLIMITED: Self = Self(u64::MAX);
    /// With two, one packet that is lost again does not stop all repairs.
    const MIN_PACKETS: u64 = 2;

    pub(crate) fn packets(self) -> u64 {
        self.0
    }

    fn grow(&mut self, max_packets: u64) {
        self.0 = (self.0 + 1).min(max_packets);
    }

    pub(crate) fn shrink(&mut self) {
        self.0 = (self.0 - 1).max(Self::MIN_PACKETS);
    }
}

/// A wrapping timestamp in microseconds, for measuring one round trip.
fn micros(now: Instant) -> u32 {
    (now.as_nanos() / 1000) as u32
}

impl<R: Rules> Multicast<R> {
    /// Whether members delay their repair requests and send them to all.
    fn takes_turns(&self) -> bool {
        self.config.is_shared && self.group.members.len() > FEW && self.change.is_none()
    }

    /// Handles a packet of the member at index `of`.
    pub(crate) fn take(
        &mut self,
        context: &mut Context<'_, Self>,
        of: usize,
        packet: Arc<Packet>,
        source: Source,
    ) {
        let (now, takes_turns, count) =
            (context.now(), self.takes_turns(), self.group.members.len());
        if of >= count || of == self.group.own {
            return;
        }
        if let Source::Answer { asker, stamp_us } = source
            && usize::from(asker) == self.group.own
        {
            let took = micros(now).wrapping_sub(stamp_us);
            self.round_trip.record_sample(Duration::from_micros(took.into()));
        }
        // All gaps must fit in one flush when the view ends.
        let gaps: usize = self.group.streams.iter().map(Stream::gaps).sum();
        let gaps = self.config.max_gaps(count).saturating_sub(gaps);
        let bounds = Bounds { window: self.config.window_packets, gaps };
        let stream = &mut self.group.streams[of];
        stream.stable = stream.stable.max(packet.stable);
        let mut packet = packet;
        if let Some(change) = &self.change {
            let is_wanted = change.is_closed && stream.misses(packet.number);
            if !is_wanted && self.config.rules.told_is_final() {
                return;
            }
            if !self.config.rules.last_ranges_count() {
                Arc::make_mut(&mut packet).ranges.clear();
            }
        }
        let mut ask_at = now;
        if takes_turns && packet.number > stream.end() + 1 {
            ask_at = now + self.round_trip.back_off(count, context.random());
        }
        let taken = stream.take(packet, bounds, ask_at);
        self.loss.count(source, taken == Taken::New);
        if taken == Taken::New && matches!(source, Source::Answer { .. }) {
            self.repair_window.grow(self.config.window_packets);
        }
        match taken {
            Taken::New => self.counts.repaired += u64::from(source != Source::Original),
            Taken::Known => self.counts.duplicates += 1,
            Taken::Refused => self.counts.refused += 1,
        }
        self.advance_change(context);
    }

    /// Requests the missing packets that are due.
    pub(crate) fn ask(&mut self, context: &mut Context<'_, Self>) {
        if self.change.as_ref().is_some_and(|change| !change.is_closed) {
            return;
        }
        let (now, round_trip) = (context.now(), self.round_trip);
        let most = self.config.max_runs();
        let mut next: Option<Instant> = None;
        let mut unlimited = RepairWindow::UNLIMITED;
        for of in 0..self.group.members.len() {
            let stream = &mut self.group.streams[of];
            if stream.end() == stream.have() {
                continue;
            }
            let is_paced = self.config.rules.repairs_are_paced();
            let window = if is_paced { &mut self.repair_window } else { &mut unlimited };
            let (missing, again) = stream.ask(now, |asked| round_trip.timeout(asked), most, window);
            next = next.into_iter().chain(again).min();
            let Some(first) = missing.iter().next() else { continue };
            let turn = self.group.turn(of);
            let holder = match &self.change {
                Some(change) => change.holder(self.group.id, of, first, turn),
                None => repair_source(&self.group, of, turn, context.random()),
            };
            if let Some(holder) = holder {
                self.send_nack(context, of, holder, missing);
            }
        }
        if let Some(next) = next {
            // Use a minimum delay: gaps that did not fit in this request are due immediately.
            context.set_timer(Timer::Repair, next.since(now).max(Duration::from_micros(100)));
        }
    }

    fn send_nack(
        &mut self,
        context: &mut Context<'_, Self>,
        of: usize,
        holder: NodeId,
        missing: Runs,
    ) {
        let Some(asks) = self.group.index(holder) else { return };
        let nack = Message::Nack {
            view: self.group.id,
            of: of as u8,
            asks: asks as u8,
            missing,
            stamp_us: micros(context.now()),
            round_trip_us: self.round_trip.get().as_micros() as u32,
        };
        self.counts.nacks += 1;
        if self.takes_turns() {
            context.send_others_now(nack);
        } else {
            context.send_now(holder, nack);
        }
    }

    /// Handles a repair request, addressed to this node or to another member.
    pub(crate) fn asked(
        &mut self,
        context: &mut Context<'_, Self>,
        request: RepairRequest,
        missing: &Runs,
    ) {
        let RepairRequest { asker, stamp_us, round_trip_us, of, asks } = request;
        let (now, own, view) = (context.now(), self.group.own, self.group.id);
        let takes_turns = self.takes_turns();
        let Some(stream) = self.group.streams.get_mut(of) else { return };
        if asks != own {
            return stream.others_asked(missing, now);
        }
        let to = if takes_turns { Again::ToAll } else { Again::To(asker) };
        let only_once = !self.config.rules.asked_again_answered_again();
        let round_trip = Duration::from_micros(round_trip_us.into()).min(LONGEST);
        for number in missing.iter().take(self.config.window_packets as usize) {
            let Some(packet) = stream.again(number, to, now, round_trip, only_once) else {
                continue;
            };
            self.counts.repairs += 1;
            let answers = Some((asker, stamp_us));
            let data = Message::Data { view, of: of as u8, packet, answers };
            match to {
                Again::To(_) => context.send_now(self.group.members[usize::from(asker)].node, data),
                Again::ToAll => context.send_others_now(data),
            }
        }
    }
}

/// Picks the member to ask for a repair. Retries alternate between the original sender and a random
/// other member, whose link may be better.
fn repair_source(group: &Group, of: usize, turn: u32, random: &mut Random) -> Option<NodeId> {
    let others = (0..group.members.len()).filter(|index| *index != of && *index != group.own);
    let count = others.clone().count() as u64;
    let other = if turn % 2 == 1 && count > 0 {
        others.clone().nth(random.below(count) as usize)
    } else {
        None
    };
    Some(group.members[other.unwrap_or(of)].node)
}
