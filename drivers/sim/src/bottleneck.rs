//! The queues of a slow link in one direction, and the order in which they are served.
//!
//! The link sends one packet at a time. Its flows take turns, as TCP connections roughly do: one
//! flow for each session, and one for all datagrams.

use std::collections::VecDeque;

use crate::links::Route;
use crate::slow_links::LinkLimits;

/// Maximum payload of one packet. Longer messages take several turns.
const PACKET_BYTES: usize = 1_460;
/// The IP and transport headers of each packet.
const HEADER_BYTES: usize = 40;

/// The messages that share a queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FlowId {
    Datagrams,
    Session { from: u32, to: u32, session: u32 },
}

impl FlowId {
    pub(crate) fn of(from: u32, to: u32, route: Route) -> Self {
        match route {
            Route::Datagram => Self::Datagrams,
            Route::Ordered { session, .. } => Self::Session { from, to, session },
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Dropped {
    TooLarge,
    QueueFull,
    SendBufferFull,
}

#[derive(Debug)]
struct Flow {
    id: FlowId,
    /// The number of each waiting flight, and its bytes that are not sent yet.
    waiting: VecDeque<(u32, usize)>,
    /// The sum of the bytes in `waiting`.
    queued_bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Bottleneck {
    /// `None` at full speed. Waiting messages then still leave in order.
    pub(crate) limits: Option<LinkLimits>,
    /// The bytes of all messages that reached the link while it was slow, dropped or not.
    pub(crate) offered_bytes: u64,
    /// The flows with waiting messages. The first one is sending a packet.
    flows: VecDeque<Flow>,
}

impl Bottleneck {
    pub(crate) fn is_busy(&self) -> bool {
        !self.flows.is_empty()
    }

    /// Queues the flight with this number.
    pub(crate) fn offer(&mut self, id: FlowId, flight: u32, bytes: usize) -> Result<(), Dropped> {
        let position = self.flows.iter().position(|flow| flow.id == id);
        let wire_bytes = bytes + HEADER_BYTES * bytes.div_ceil(PACKET_BYTES).max(1);

        if let Some(limits) = self.limits {
            self.offered_bytes += wire_bytes as u64;
            // An empty queue takes any message, or a large one could never be sent.
            let exceeds = |limit: usize| {
                position.is_some_and(|at| self.flows[at].queued_bytes + wire_bytes > limit)
            };
            match id {
                FlowId::Datagrams if bytes > limits.max_datagram_bytes => {
                    return Err(Dropped::TooLarge);
                }
                FlowId::Datagrams if exceeds(limits.queue_bytes) => return Err(Dropped::QueueFull),
                FlowId::Session { .. } if exceeds(limits.send_buffer_bytes) => {
                    return Err(Dropped::SendBufferFull);
                }
                FlowId::Datagrams | FlowId::Session { .. } => {}
            }
        }

        let position = position.unwrap_or_else(|| {
            self.flows.push_back(Flow { id, waiting: VecDeque::new(), queued_bytes: 0 });
            self.flows.len() - 1
        });
        let flow = &mut self.flows[position];
        flow.waiting.push_back((flight, wire_bytes));
        flow.queued_bytes += wire_bytes;
        Ok(())
    }

    /// The flow that sends the next packet, and the nanoseconds that the packet takes.
    pub(crate) fn next_packet(&self) -> Option<(FlowId, u64)> {
        let flow = self.flows.front()?;
        let bytes = flow.waiting[0].1.min(PACKET_BYTES + HEADER_BYTES) as u64;
        let nanos = self.limits.map_or(0, |limits| bytes * 1_000_000_000 / limits.bytes_per_second);
        Some((flow.id, nanos))
    }

    /// Ends the current packet and the turn of its flow. Returns the flight that is now complete.
    pub(crate) fn finish_packet(&mut self) -> Option<u32> {
        let mut flow = self.flows.pop_front().expect("a packet was being sent");
        let (flight, unsent_bytes) = flow.waiting.pop_front().expect("a listed flow has a message");
        let sent_bytes = unsent_bytes.min(PACKET_BYTES + HEADER_BYTES);
        let is_complete = sent_bytes == unsent_bytes;

        flow.queued_bytes -= sent_bytes;
        if !is_complete {
            flow.waiting.push_front((flight, unsent_bytes - sent_bytes));
        }
        if !flow.waiting.is_empty() {
            self.flows.push_back(flow);
        }
        is_complete.then_some(flight)
    }
}
