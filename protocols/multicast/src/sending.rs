//! Sending of packets, status messages and acknowledgements.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use synod_engine::{Context, NodeId};

use crate::backlog::Content;
use crate::config::{ENTRY_BYTES, HEADER_BYTES};
use crate::{Event, Framing, Message, Multicast, Order, Packet, Rules, Slow, Timer};

/// Number of acknowledgements sent per window of received packets.
const ACKS_PER_WINDOW: u64 = 4;

impl<R: Rules> Multicast<R> {
    /// Sends queued messages and the sequencer's new ranges, as far as the window allows.
    pub(crate) fn send(&mut self, context: &mut Context<'_, Self>, out: &mut Vec<Event>) {
        let is_alone = self.group.members.len() == 1;
        let before = self.group.sent();
        let (block_packets, mut covered) = (self.block_packets(), before);
        while self.has_window() {
            let Some(packet) = self.pack(out) else { break };
            self.group.append(packet.clone());
            self.counts.packets += 1;
            if is_alone {
                self.group.settle();
            } else {
                let (view, of) = (self.group.id, self.group.own as u8);
                context.send_others_now(Message::Data { view, of, packet, answers: None });
            }
            if block_packets == Some(self.group.sent() - covered) {
                self.send_parity(context, covered + 1);
                covered = self.group.sent();
            }
        }
        // The last block does not wait to be filled: a loss at the end takes longest to notice.
        if block_packets.is_some() && covered < self.group.sent() {
            self.send_parity(context, covered + 1);
        }
        if self.group.sent() > before && !is_alone {
            if self.config.acks_at_once && self.group.timed.is_none() {
                self.group.timed = Some((self.group.sent(), context.now()));
            }
            context.set_timer(Timer::Quiet, self.quiet());
        }
    }

    /// Whether the window allows another packet. Own packets not yet delivered locally count too,
    /// because other members may have to store them as long.
    fn has_window(&mut self) -> bool {
        let (window, sent) = (self.config.window_packets, self.group.sent());
        let mine = self.group.mine();
        sent < mine.stable + window && (mine.len() as u64) < 2 * window
    }

    /// Builds the next packet, if there is anything to send.
    fn pack(&mut self, out: &mut Vec<Event>) -> Option<Arc<Packet>> {
        let (ranges, is_urgent) = self.group.put_in_order();
        // A range that orders a uniform message is sent as uniform. Non-uniform messages stay out
        // of that packet, so that it does not delay them.
        let kind = self.backlog.kind().filter(|(order, uniform)| match uniform {
            true => *order != Order::Causal || self.group.is_past_stable(),
            false => !is_urgent,
        });
        if kind.is_none() && ranges.is_empty() {
            return None;
        }
        let (order, uniform) = kind.unwrap_or((Order::Unordered, is_urgent));
        let causes = self.group.take_causes(order);
        let taken = HEADER_BYTES + ENTRY_BYTES * (causes.len() + ranges.len());
        let room_bytes = self.config.max_message_bytes - taken;
        let content = kind.and_then(|_| self.backlog.take(room_bytes, out));
        let nothing = Content { first: 0, part: Framing::Several, bytes: Bytes::new() };
        let Content { first, part, bytes: content } = content.unwrap_or(nothing);
        let (number, stable) = (self.group.sent() + 1, self.group.mine().stable);
        let packet =
            Packet { number, stable, first, order, uniform, part, causes, ranges, content };
        Some(Arc::new(packet))
    }

    /// The idle time after which this node checks that its last packets arrived.
    fn quiet(&self) -> Duration {
        let heartbeat = self.config.heartbeat(self.group.members.len());
        self.round_trip.timeout(1).min(heartbeat)
    }

    /// Handles the idle timer while packets are unacknowledged. Sends a status, which reveals the
    /// loss, or with `acks_at_once` retransmits until they are acknowledged.
    pub(crate) fn insist(&mut self, context: &mut Context<'_, Self>) {
        let sent = self.group.sent();
        if self.change.is_some() || self.group.mine().stable >= sent {
            return;
        }
        if !self.config.acks_at_once {
            return self.send_status(context, None, false);
        }
        // A retransmitted packet gives no valid round-trip sample.
        self.group.timed = None;
        let (view, of) = (self.group.id, self.group.own);
        for index in self.group.others() {
            if let Some(packet) = self.group.streams[of].get(self.group.acked[index] + 1) {
                let data =
                    Message::Data { view, of: of as u8, packet: packet.clone(), answers: None };
                context.send_now(self.group.members[index].node, data);
            }
        }
        context.set_timer(Timer::Quiet, self.quiet());
    }

    /// Sends this node's status to one member, or to all if `to` is `None`.
    pub(crate) fn send_status(
        &mut self,
        context: &mut Context<'_, Self>,
        to: Option<NodeId>,
        leaves: bool,
    ) {
        if self.group.members.len() == 1 {
            return;
        }
        let (view, sent) = (self.group.id, self.group.sent());
        let (stable, have) = (self.group.mine().stable, self.group.have());
        match to {
            Some(node) => {
                let index = self.group.index(node);
                index.into_iter().for_each(|index| self.group.acknowledged[index] = have[index]);
            }
            None => {
                self.group.acknowledged.clone_from(&have);
                self.group.acknowledged[self.group.own] = stable;
            }
        }
        let loss_percent = self.loss.percent();
        let status = Message::Status { view, sent, stable, have, loss_percent, leaves };
        match to {
            Some(node) => context.send_now(node, status),
            None => context.send_others_now(status),
        }
    }

    pub(crate) fn status_received(
        &mut self,
        context: &Context<'_, Self>,
        from: usize,
        sent: u64,
        stable: u64,
        have: &[u64],
    ) {
        let count = self.group.members.len();
        if have.len() != count {
            return;
        }
        let own = self.group.own;
        self.group.acked[from] = have[own].min(self.group.sent()).max(self.group.acked[from]);
        self.group.settle();
        if let Some((number, sent_at)) = self.group.timed
            && self.group.mine().stable >= number
        {
            self.round_trip.record_sample(context.now().since(sent_at));
            self.group.timed = None;
        }
        let stream = &mut self.group.streams[from];
        stream.stable = stream.stable.max(stable);
        if self.change.is_some() {
            return;
        }
        let (window, now) = (self.config.window_packets, context.now());
        stream.reveal(sent, window, now);
        // Packets that others have are probably in flight to this node, so wait a heartbeat before
        // requesting them.
        let later = now + self.config.heartbeat(count);
        for index in self.group.others().filter(|index| *index != from) {
            self.group.streams[index].reveal(have[index], window, later);
        }
    }

    /// Sends the acknowledgements that are due. Announces the stable packet number if that lets
    /// others deliver a uniform message.
    pub(crate) fn acknowledge(&mut self, context: &mut Context<'_, Self>) {
        let part = (self.config.window_packets / ACKS_PER_WINDOW).max(1);
        for index in self.group.others() {
            let stream = &mut self.group.streams[index];
            let news = stream.have() - self.group.acknowledged[index];
            let is_urgent = core::mem::take(&mut stream.is_urgent) || self.config.acks_at_once;
            if news >= part || news > 0 && is_urgent {
                let node = self.group.members[index].node;
                self.send_status(context, Some(node), false);
            }
        }
        let own = self.group.own;
        let (acknowledged, stable) = (self.group.acknowledged[own], self.group.streams[own].stable);
        if acknowledged < self.group.uniform.min(stable) {
            self.send_status(context, None, false);
        }
    }

    /// Reports a member that holds up the others, and removes it under `Slow::Leave`.
    pub(crate) fn handle_slow_member(&mut self, context: &mut Context<'_, Self>) {
        let beats = self.config.slow_ms / self.config.heartbeat_ms;
        let Some((index, behind_packets)) = self.group.hold_up(self.config.window_packets, beats)
        else {
            return;
        };
        let member = self.group.members[index];
        context.emit_now(Event::Slow { member: member.node, behind_packets });
        if self.config.slow == Slow::Leave {
            let others = self.group.members.iter().filter(|other| **other != member);
            let others = others.copied().collect();
            self.propose(context, others);
        }
    }
}
