//! Dissemination: each node piggybacks an update on its messages a logarithmic number of times.

use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Context, NodeId};

use crate::members::sample;
use crate::message::size_bytes;
use crate::{Event, Health, Kind, Message, Rules, Swim, Timer, Update};

impl<R: Rules> Swim<R> {
    /// Queues the record of `node` for dissemination.
    pub(super) fn spread(&mut self, node: NodeId) {
        self.news.insert(node, 0);
    }

    pub(super) fn schedule_gossip(&mut self, context: &mut Context<'_, Self>) {
        let is_idle = self.news.is_empty() && self.suspicions.is_empty();
        if !is_idle && !self.is_gossiping {
            self.is_gossiping = true;
            context.set_timer(Timer::Gossip, Duration::from_millis(self.config.gossip_ms));
        }
    }

    pub(super) fn gossip(&mut self, context: &mut Context<'_, Self>) {
        self.is_gossiping = false;
        if self.members.live().is_empty() {
            while let Some(&node) = self.news.keys().next() {
                self.retire(context, node);
            }
        }
        for peer in sample(self.members.live(), self.config.fanout, context.random()) {
            if !self.news.is_empty() {
                self.send(context, peer, Kind::Gossip);
            }
        }
    }

    /// Builds a message without pending updates. It introduces its sender, and lets the receiver
    /// refute at once (Lifeguard's buddy system).
    pub(super) fn message(&self, to: NodeId, kind: Kind) -> Message {
        let updates =
            [self.own.node, to].into_iter().filter_map(|node| self.update(node)).collect();
        Message { kind, updates }
    }

    /// The free bytes in a message, minus one in case a list's length prefix grows.
    pub(super) fn room_bytes(&self, message: &Message) -> usize {
        self.config.max_packet_bytes.saturating_sub(size_bytes(message) + 1)
    }

    /// Sends a message with as many pending updates as fit, the least sent first.
    pub(super) fn send(&mut self, context: &mut Context<'_, Self>, to: NodeId, kind: Kind) {
        let mut message = self.message(to, kind);
        let mut room_bytes = self.room_bytes(&message);
        let limit = self.config.retransmits * ((self.members.live().len() + 1).ilog2() + 1);
        let mut queue: Vec<_> = self.news.iter().map(|(node, sent)| (*sent, *node)).collect();
        queue.sort_by_key(|(sent, _)| *sent);
        for (sent, node) in queue {
            if node != to && node != self.own.node {
                let update = self.update(node).expect("an update refers to a known member");
                let size_bytes = size_bytes(&update);
                if size_bytes > room_bytes && self.config.rules.packets_are_bounded() {
                    break;
                }
                room_bytes = room_bytes.saturating_sub(size_bytes);
                message.updates.push(update);
            }
            if sent + 1 < limit {
                self.news.insert(node, sent + 1);
            } else {
                self.retire(context, node);
            }
        }
        context.send_now(to, message);
    }

    fn retire(&mut self, context: &mut Context<'_, Self>, node: NodeId) {
        self.news.remove(&node);
        if node == self.own.node && self.own.health == Health::Left {
            context.emit_now(Event::Left);
        }
    }

    fn update(&self, node: NodeId) -> Option<Update> {
        let accusers = self.suspicions.get(&node).map(|suspicion| suspicion.accusers.clone());
        Some(Update { member: self.member(node)?.clone(), accusers: accusers.unwrap_or_default() })
    }
}
