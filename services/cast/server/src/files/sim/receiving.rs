//! A simulated receiver: the production state machine, with models of its link and its folder.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Context, Input, Violation};

use super::host::{Findings, Host, Packet, SENDER, Timer};
use super::scenario::{BLOCK_BYTES, HEADER_BYTES, Link, Scenario, WIRE_BYTES, time_for};
use crate::files::bits::Bits;
use crate::files::message::{self, Datagram, FromReceiver, FromSender, PROGRESS_BLOCKS};
use crate::files::parity::{OwnedBlock, Piece};
use crate::files::reception::Reception;

/// The capacity of the socket buffer that a receiver reports, in datagrams.
const ROOM: u32 = 3_000;

#[derive(Clone)]
pub(super) struct Receiving {
    scenario: Rc<Scenario>,
    link: Link,
    /// The datagrams in the link's queue, with the times at which they have passed the link.
    queue: VecDeque<(Duration, Packet)>,
    id: u64,
    /// The current transfer. A later one resumes with the blocks of the files in `have`.
    transfer: Option<Transfer>,
    /// The earlier transfers, whose late datagrams are ignored.
    closed: Vec<u64>,
    have: Bits,
}

#[derive(Clone)]
struct Transfer {
    id: u64,
    reception: Reception,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    List,
    Opening,
    Files,
}

impl Receiving {
    pub(super) fn new(number: u64, scenario: Rc<Scenario>) -> Self {
        Self {
            link: scenario.links[number as usize - 1],
            queue: VecDeque::new(),
            id: message::receiver_id(number, 0),
            transfer: None,
            closed: Vec::new(),
            have: Bits::none(scenario.layout.end as usize),
            scenario,
        }
    }

    /// Number of blocks of the files that the receiver has.
    pub(super) fn blocks(&self) -> usize {
        self.have.count()
    }

    fn is_complete(&self) -> bool {
        self.blocks() == self.scenario.offer.blocks as usize
    }

    /// Whether the receiver has all blocks, or its link cannot carry them.
    pub(super) fn is_served(&self) -> bool {
        self.is_complete() || self.link.has_small_mtu
    }

    pub(super) fn step(
        &mut self,
        context: &mut Context<'_, Host>,
        now: Duration,
        input: Input<Host>,
        findings: &mut Findings,
    ) {
        let was_complete = self.is_complete();
        match input {
            Input::Start => self.id = message::receiver_id(self.id >> 32, context.random().bits()),
            Input::Message { message, .. } => self.enqueue(context, now, message, findings),
            Input::Timer(Timer::Link) => {
                let (_, packet) = self.queue.pop_front().expect("the timer is for a datagram");
                if let Some((at, _)) = self.queue.front() {
                    context.set_timer(Timer::Link, at.saturating_sub(now));
                }
                if !context.random().chance(self.link.loss_per_million) {
                    self.on_datagram(context, &packet.0, findings);
                }
            }
            Input::Timer(Timer::Opened) => {
                let transfer = self.transfer.as_mut().expect("the timer is for a transfer");
                transfer.stage = Stage::Files;
                let held = transfer.reception.open();
                self.store_all(&held, "blocks held until the folder was open", findings);
            }
            _ => {}
        }

        if self.is_complete() && !was_complete {
            context.emit_now("has all blocks".into());
            if self.scenario.one_way.is_some() {
                findings.points.insert("one-way transfer received");
            }
            self.reply(context, &self.status());
        }
    }

    fn enqueue(
        &mut self,
        context: &mut Context<'_, Host>,
        now: Duration,
        packet: Packet,
        findings: &mut Findings,
    ) {
        let Link { bits_per_second, queue_datagrams, has_small_mtu, .. } = self.link;
        let bytes = packet.0.len() + HEADER_BYTES;
        let idle_at = self.queue.back().map_or(now, |(at, _)| now.max(*at));
        let passed_at = idle_at + time_for(bytes, bits_per_second);

        if has_small_mtu && bytes == WIRE_BYTES {
            findings.points.insert("datagram too large");
        } else if passed_at > now + time_for(WIRE_BYTES, bits_per_second) * queue_datagrams {
            findings.points.insert("queue overflowed");
        } else {
            if self.queue.is_empty() {
                context.set_timer(Timer::Link, passed_at - now);
            }
            self.queue.push_back((passed_at, packet));
        }
    }

    fn on_datagram(
        &mut self,
        context: &mut Context<'_, Host>,
        datagram: &[u8],
        findings: &mut Findings,
    ) {
        match message::read(datagram).expect("the sender writes valid datagrams") {
            Datagram::Piece { transfer, stamp, piece, bytes } => {
                let Some(known) = self.transfer.as_mut().filter(|known| known.id == transfer)
                else {
                    return;
                };
                known.reception.saw(stamp + 1);
                let restored = known.reception.on_piece(piece, bytes);
                let owes_progress = known.reception.owes_progress(PROGRESS_BLOCKS);
                let is_list = piece == Piece::Block(0) || matches!(restored[..], [(0, _)]);
                if is_list && known.stage == Stage::List {
                    known.stage = Stage::Opening;
                    context.set_timer(Timer::Opened, self.link.opening);
                }

                self.store_all(&restored, "blocks restored from parity", findings);
                if let Piece::Block(block) = piece
                    && block < self.scenario.layout.end
                {
                    self.store(block, bytes, findings);
                }
                if owes_progress {
                    self.reply(context, &FromReceiver::Progress);
                }
            }
            Datagram::FromSender { transfer, stamp, content, .. } => {
                if let Some(reply) = self.on_control(context, transfer, stamp, content) {
                    self.reply(context, &reply);
                }
            }
            Datagram::FromReceiver { .. } => unreachable!("receivers send only to the sender"),
        }
    }

    fn on_control(
        &mut self,
        context: &mut Context<'_, Host>,
        id: u64,
        stamp: u64,
        content: FromSender,
    ) -> Option<FromReceiver> {
        let layout = self.scenario.layout;
        if let FromSender::Offer(_) | FromSender::Announce(_) = content {
            if self.transfer.as_ref().is_none_or(|known| known.id != id)
                && !self.closed.contains(&id)
            {
                let reception = Reception::new(layout, BLOCK_BYTES);
                let earlier = self.transfer.replace(Transfer { id, reception, stage: Stage::List });
                self.closed.extend(earlier.map(|earlier| earlier.id));
                context.cancel_timer(Timer::Opened);
            }
            let join = FromReceiver::Join { name: String::new(), room: ROOM, gets_multicast: true };
            return (!self.closed.contains(&id)).then_some(join);
        }

        let known = self.transfer.as_mut().filter(|known| known.id == id)?;
        known.reception.saw(stamp);
        let FromSender::Query { section, round } = content else { return Some(self.status()) };
        let blocks = layout.blocks_of(section);
        let missing = match (section, known.stage) {
            (0, Stage::List) => Bits::all(1),
            (0, Stage::Opening | Stage::Files) => Bits::none(0),
            (_, Stage::Files) => self.have.lacking(blocks.start as usize..blocks.end as usize),
            (_, Stage::List | Stage::Opening) => return Some(FromReceiver::Progress),
        };
        Some(known.reception.answer(section, round, &missing))
    }

    /// The reply to a keepalive.
    fn status(&self) -> FromReceiver {
        match self.is_complete() {
            true => FromReceiver::Done { whole: 1, failed: 0, why: String::new() },
            false => FromReceiver::Progress,
        }
    }

    fn reply(&mut self, context: &mut Context<'_, Host>, content: &FromReceiver) {
        let Some(known) = self.transfer.as_mut().filter(|_| self.scenario.one_way.is_none()) else {
            return;
        };
        let datagram = message::from_receiver(known.id, self.id, known.reception.report(), content);
        if !context.random().chance(self.link.loss_per_million) {
            context.send_now(SENDER, Packet(datagram.into()));
        }
    }

    fn store_all(&mut self, blocks: &[OwnedBlock], point: &'static str, findings: &mut Findings) {
        for (block, bytes) in blocks {
            findings.points.insert(point);
            self.store(*block, bytes, findings);
        }
    }

    fn store(&mut self, block: u32, bytes: &[u8], findings: &mut Findings) {
        if self.scenario.block(block) != Some(bytes) {
            let detail = format!("block {block} differs from the sender's");
            findings.violation = Some(Violation { invariant: "correct content", detail });
        } else if block > 0
            && self.transfer.as_ref().is_some_and(|known| known.stage == Stage::Files)
        {
            self.have.put(block as usize);
        }
    }
}
