//! The simulated sender: the production state machines, with a model of their I/O loops.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Context, Input, NodeId, Violation};

use super::host::{Findings, Host, Packet, Timer};
use super::scenario::{BLOCK_BYTES, HEADER_BYTES, SENDER_BITS_PER_SECOND, Scenario, TIMEOUT};
use crate::files::message::{self, Datagram, FromSender};
use crate::files::pacer::Pacer;
use crate::files::parity::Piece;
use crate::files::recipient::End;
use crate::files::schedule::{GROUP_STRIPES, Schedule, Step};
use crate::files::send_loop::{LATE_OFFER_INTERVAL, OFFER_INTERVAL};
use crate::files::sender::Sender;
use crate::files::writer::Writer;

/// The resolution of the sender's timer.
const TICK: Duration = Duration::from_micros(250);

/// The delay before a one-way transfer. The hosts start at different times, and a receiver that
/// misses the beginning of the only round cannot ask for it.
const ONE_WAY_DELAY: Duration = Duration::from_millis(100);

/// Maximum number of pieces per step. The sender's own link carries five in a tick.
const MAX_BATCH: usize = 8;

#[derive(Clone)]
pub(super) struct Sending {
    scenario: Rc<Scenario>,
    transfer: u64,
    sender: Sender,
    schedule: Option<Schedule>,
    writer: Writer,
    /// The rate limit, or else the rate of the sender's link.
    pacer: Pacer,
    offer_at: Duration,
    pub(super) has_ended: bool,
}

fn address(node: NodeId) -> SocketAddr {
    ([10, 0, 0, 1], node.0 as u16).into()
}

fn node(address: SocketAddr) -> NodeId {
    NodeId(address.port().into())
}

impl Sending {
    pub(super) fn new(scenario: Rc<Scenario>) -> Self {
        let Scenario { offer, layout, rate_limit, one_way, rules, .. } = *scenario;
        let writer = Writer::new(0, layout, BLOCK_BYTES);
        let rate = rate_limit.unwrap_or(SENDER_BITS_PER_SECOND);
        let pacer = Pacer::new(rate, writer.datagram_bytes(), HEADER_BYTES);
        let mut sender = Sender::new(layout, TIMEOUT, false);
        sender.rules = rules;
        sender.block_time = rate_limit.map_or(Duration::ZERO, |_| pacer.block_time());
        Self {
            scenario,
            transfer: 0,
            sender,
            schedule: one_way.map(|one_way| Schedule::new(offer, layout, one_way)),
            writer,
            pacer,
            offer_at: Duration::ZERO,
            has_ended: false,
        }
    }

    /// Number of blocks and parity blocks sent.
    pub(super) fn pieces(&self) -> u64 {
        self.writer.stamp()
    }

    pub(super) fn step(
        &mut self,
        context: &mut Context<'_, Host>,
        now: Duration,
        input: Input<Host>,
        findings: &mut Findings,
    ) {
        match input {
            _ if self.has_ended => return,
            Input::Start => {
                self.transfer = context.random().bits();
                self.writer = Writer::new(self.transfer, self.scenario.layout, BLOCK_BYTES);
                self.writer.rules = self.scenario.rules;
                if self.schedule.is_some() {
                    self.writer.max_encoded = GROUP_STRIPES + 1;
                }
                context.emit_now(format!("sends {:?}", self.scenario));
            }
            Input::Message { from, message } => {
                if let Some(Datagram::FromReceiver { transfer, receiver, counts, content, .. }) =
                    message::read(&message.0)
                    && transfer == self.transfer
                {
                    self.sender.on_message(now, address(from), receiver, counts, content);
                }
            }
            Input::Timer(_) => {}
            _ => return,
        }

        let rest = match self.schedule {
            Some(_) => self.send_one_way(context, now),
            None => self.send_with_replies(context, now, findings),
        };
        if self.has_ended {
            context.emit_now(format!("ended after {} blocks", self.pieces()));
        } else {
            let paced = self.pacer.wait(now).unwrap_or(Duration::MAX);
            context.set_timer(Timer::Send, rest.min(paced).max(TICK));
        }
    }

    /// Sends what is due, and returns the time until the next call.
    fn send_one_way(&mut self, context: &mut Context<'_, Host>, now: Duration) -> Duration {
        if now < ONE_WAY_DELAY {
            return ONE_WAY_DELAY - now;
        }
        while let most @ 1.. = self.pacer.allowed(now).min(MAX_BATCH) {
            match self.schedule.as_mut().and_then(|schedule| schedule.take(most)) {
                Some(Step::Control(content)) => {
                    let datagram = message::from_sender(self.transfer, self.pieces(), &content);
                    self.pacer.sent_blocks(now, datagram.len());
                    context.send_others_now(Packet(datagram.into()));
                }
                Some(Step::Pieces(pieces)) => self.send_pieces(context, now, &pieces),
                None => {
                    self.has_ended = true;
                    break;
                }
            }
        }
        Duration::MAX
    }

    /// Sends what is due, and returns the time until the next call.
    fn send_with_replies(
        &mut self,
        context: &mut Context<'_, Host>,
        now: Duration,
        findings: &mut Findings,
    ) -> Duration {
        let has_begun = self.sender.receivers.len() >= self.scenario.links.len();
        if now >= self.offer_at {
            self.offer_at = now + if has_begun { LATE_OFFER_INTERVAL } else { OFFER_INTERVAL };
            let offer = FromSender::Offer(self.scenario.offer);
            let datagram = message::from_sender(self.transfer, self.pieces(), &offer);
            self.pacer.sent_control(now, datagram.len());
            context.send_others_now(Packet(datagram.into()));
        }
        if !has_begun {
            return OFFER_INTERVAL;
        }

        for (to, content) in self.sender.due_messages(now) {
            let datagram = message::from_sender(self.transfer, self.pieces(), &content);
            self.pacer.sent_control(now, datagram.len());
            let to = to.map(|id| node(self.sender.receivers[&id].address));
            match to {
                Some(to) => context.send_now(to, Packet(datagram.into())),
                None => self.send_to_all(context, &datagram),
            }
        }
        for to in self.sender.due_probes(now) {
            let probe = message::probe(self.transfer, BLOCK_BYTES.into());
            context.send_now(node(to), Packet(probe.into()));
        }
        let pieces = self.sender.take(now, self.pacer.allowed(now).min(MAX_BATCH));
        self.send_pieces(context, now, &pieces);

        self.has_ended = self.sender.is_done();
        self.observe(findings);
        if pieces.is_empty() { self.sender.rest() } else { Duration::ZERO }
    }

    fn send_pieces(
        &mut self,
        context: &mut Context<'_, Host>,
        now: Duration,
        mut pieces: &[Piece],
    ) {
        let each = self.writer.datagram_bytes();
        while !pieces.is_empty() {
            let batch = self.writer.batch(&mut &*self.scenario, &mut pieces);
            let batch = batch.expect("the blocks are in memory").to_vec();
            self.pacer.sent_blocks(now, batch.len());
            batch.chunks(each).for_each(|datagram| self.send_to_all(context, datagram));
        }
    }

    /// Sends a datagram to the group, and a copy to each receiver that the group seems not to reach.
    fn send_to_all(&self, context: &mut Context<'_, Host>, datagram: &[u8]) {
        let packet = Packet(datagram.into());
        let mut uses_group = self.schedule.is_some();
        for receiver in self.sender.receivers.values().filter(|receiver| receiver.gets_blocks()) {
            if receiver.gets_multicast() {
                uses_group = true;
            } else {
                context.send_now(node(receiver.address), packet.clone());
            }
        }
        if uses_group {
            context.send_others_now(packet);
        }
    }

    fn observe(&self, findings: &mut Findings) {
        let mut receivers = self.sender.receivers.values();
        if receivers.any(|receiver| matches!(receiver.end, Some((_, End::Deaf)))) {
            findings.points.insert("deaf receiver given up");
        }
        if self.scenario.rate_limit.is_some() {
            findings.points.insert("rate limited");
        }

        let most = self.scenario.max_pieces();
        if self.scenario.is_steady && self.pieces() > most {
            let detail = format!("more than {most} blocks were sent for {:?}", self.scenario);
            findings.violation = Some(Violation { invariant: "bounded overhead", detail });
        }
    }
}
