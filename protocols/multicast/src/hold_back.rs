//! A read-only view of the hold-back queue and of the gaps, for narration and the lab.

use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::Serialize;
use synod_engine::NodeId;

use crate::backlog::PAST;
use crate::packet::split;
use crate::stream::Stream;
use crate::{Framing, Multicast, Order, Packet, Rules};

/// A message that has arrived and is not delivered yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct HeldBack {
    pub sender: NodeId,
    /// The message's number among those of its sender, from 1.
    pub number: u64,
    /// The message, or its last fragment.
    pub payload: Bytes,
    /// The first condition that the message does not meet.
    pub waits_for: Wait,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Wait {
    /// An earlier packet of the same sender is missing.
    EarlierPacket,
    /// A message that the sender had delivered is not delivered here.
    Cause,
    /// The sequencer has not ordered the message, or has put an undelivered one first.
    TotalOrder,
    /// The message, or one before it, is uniform and not known to be at all members.
    AllMembers,
}

impl<R: Rules> Multicast<R> {
    /// The users' messages in the hold-back queue, by sender and then in the order of sending.
    pub fn held_back(&self) -> Vec<HeldBack> {
        let mut queue = Vec::new();
        for (stream, member) in self.group.streams.iter().zip(&*self.group.members) {
            for packet in stream.undelivered().filter(|packet| packet.first != PAST) {
                let waits_for = wait(stream, packet);
                let messages = (packet.first..).zip(payloads(packet));
                queue.extend(messages.map(|(number, payload)| HeldBack {
                    sender: member.node,
                    number,
                    payload,
                    waits_for,
                }));
            }
        }
        queue
    }

    /// The packets that are known to exist and have not arrived, as sender and packet number.
    pub fn missing(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.group.streams.iter().zip(&*self.group.members).flat_map(|(stream, member)| {
            let numbers =
                (stream.have() + 1..=stream.end()).filter(|number| stream.misses(*number));
            numbers.map(|number| (member.node, number))
        })
    }
}

fn wait(stream: &Stream, packet: &Packet) -> Wait {
    match packet.order {
        _ if packet.number > stream.have() => Wait::EarlierPacket,
        _ if packet.uniform && packet.number > stream.stable => Wait::AllMembers,
        Order::Causal => Wait::Cause,
        Order::Total => Wait::TotalOrder,
        Order::Unordered | Order::Fifo => Wait::AllMembers,
    }
}

fn payloads(packet: &Packet) -> Vec<Bytes> {
    match packet.part {
        Framing::Several => split(packet.content.clone()).collect(),
        Framing::One | Framing::Last => vec![packet.content.clone()],
        Framing::Piece => Vec::new(),
    }
}
