//! The queue of the local user's messages that are not sent yet.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_engine::Token;

use crate::packet::{LENGTH_BYTES, join};
use crate::{Event, Framing, Order};

/// Unsent messages, in request order.
#[derive(Clone, Default, Hash)]
pub(crate) struct Backlog {
    waiting: VecDeque<Waiting>,
    size_bytes: usize,
    /// Bytes of the first message that are already sent as fragments.
    sent_bytes: usize,
    /// Number of messages sent in this incarnation.
    sent: u64,
    /// Catch-up messages, which are sent before all others.
    past: VecDeque<Bytes>,
}

#[derive(Clone, Hash)]
pub(crate) struct Waiting {
    pub(crate) token: Token,
    pub(crate) order: Order,
    pub(crate) uniform: bool,
    pub(crate) payload: Bytes,
}

/// The message number that marks a catch-up message. User messages are numbered from 1.
pub(crate) const PAST: u64 = 0;

/// The content of one packet.
pub(crate) struct Content {
    pub(crate) first: u64,
    pub(crate) part: Framing,
    pub(crate) bytes: Bytes,
}

impl Backlog {
    /// Total size of the queued payloads.
    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn push(&mut self, waiting: Waiting) {
        self.size_bytes += waiting.payload.len();
        self.waiting.push_back(waiting);
    }

    /// Begins the next view and queues its catch-up messages, `past`. A partly sent message
    /// restarts from its first byte.
    pub(crate) fn begin_again(&mut self, past: Vec<Bytes>) {
        (self.sent_bytes, self.past) = (0, past.into());
    }

    /// The kind of the next packet: its order, and whether it is uniform.
    pub(crate) fn kind(&self) -> Option<(Order, bool)> {
        if !self.past.is_empty() {
            return Some((Order::Fifo, false));
        }
        self.waiting.front().map(|first| (first.order, first.uniform))
    }

    /// Takes as many messages of one kind as fit into `room_bytes`. Adds a `Sent` event to `out`
    /// for each completed one.
    pub(crate) fn take(&mut self, room_bytes: usize, out: &mut Vec<Event>) -> Option<Content> {
        if let Some(past) = self.past.front().cloned() {
            let (part, bytes) = self.cut(&past, room_bytes);
            if matches!(part, Framing::One | Framing::Last) {
                self.past.pop_front();
            }
            return Some(Content { first: PAST, part, bytes });
        }
        let next = self.waiting.front()?;
        let (kind, first) = ((next.order, next.uniform), self.sent + 1);
        let payload = next.payload.clone();
        if payload.len() - self.sent_bytes > room_bytes || self.sent_bytes > 0 {
            let (part, bytes) = self.cut(&payload, room_bytes);
            if part == Framing::Last {
                self.send(1, out);
            }
            return Some(Content { first, part, bytes });
        }
        let mut size_bytes = 0;
        let fitting = self.waiting.iter().take_while(|next| {
            size_bytes += next.payload.len() + LENGTH_BYTES;
            (next.order, next.uniform) == kind && size_bytes <= room_bytes
        });
        let count = fitting.count().max(1);
        let (part, bytes) = match count {
            1 => (Framing::One, payload),
            _ => {
                let payloads = self.waiting.iter().take(count).map(|next| &next.payload);
                (Framing::Several, join(payloads, room_bytes))
            }
        };
        self.send(count, out);
        Some(Content { first, part, bytes })
    }

    /// Drops all queued messages and returns their tokens.
    pub(crate) fn give_up(&mut self) -> impl Iterator<Item = Token> {
        (self.size_bytes, self.sent_bytes) = (0, 0);
        self.waiting.drain(..).map(|waiting| waiting.token)
    }

    /// Returns the next fragment of a message, or the whole message if it fits.
    fn cut(&mut self, payload: &Bytes, room_bytes: usize) -> (Framing, Bytes) {
        let begin = self.sent_bytes;
        if payload.len() - begin > room_bytes {
            self.sent_bytes += room_bytes;
            return (Framing::Piece, payload.slice(begin..begin + room_bytes));
        }
        self.sent_bytes = 0;
        (if begin == 0 { Framing::One } else { Framing::Last }, payload.slice(begin..))
    }

    fn send(&mut self, count: usize, out: &mut Vec<Event>) {
        for waiting in self.waiting.drain(..count) {
            self.sent += 1;
            self.size_bytes -= waiting.payload.len();
            out.push(Event::Sent { token: waiting.token, number: self.sent });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backlog(sizes: &[usize]) -> Backlog {
        let mut backlog = Backlog::default();
        for (token, size) in (1..).map(Token).zip(sizes) {
            let payload = alloc::vec![b'x'; *size].into();
            backlog.push(Waiting { token, order: Order::Fifo, uniform: false, payload });
        }
        backlog
    }

    fn taken(backlog: &mut Backlog, room_bytes: usize) -> Vec<(u64, Framing, usize)> {
        let mut out = Vec::new();
        let contents = core::iter::from_fn(|| backlog.take(room_bytes, &mut out));
        contents.map(|content| (content.first, content.part, content.bytes.len())).collect()
    }

    #[test]
    fn small_messages_share_a_packet_and_large_ones_are_cut() {
        let mut some = backlog(&[10, 20, 0, 70, 100, 101, 5]);
        let first = (1, Framing::Several, 10 + 20 + 3 * LENGTH_BYTES);
        let rest = [
            (4, Framing::One, 70),
            (5, Framing::One, 100),
            (6, Framing::Piece, 100),
            (6, Framing::Last, 1),
            (7, Framing::One, 5),
        ];
        assert_eq!(taken(&mut some, 100), [&[first][..], &rest].concat());
        assert_eq!(some.size_bytes(), 0);
    }

    #[test]
    fn a_message_that_a_view_cut_off_begins_again() {
        let mut some = backlog(&[150]);
        assert_eq!(
            some.take(100, &mut Vec::new()).map(|content| content.part),
            Some(Framing::Piece)
        );
        some.begin_again(Vec::new());
        assert_eq!(taken(&mut some, 100), [(1, Framing::Piece, 100), (1, Framing::Last, 50)]);
    }
}
