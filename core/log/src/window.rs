//! Unacknowledged messages from a leader to one follower. Their number and size are bounded,
//! because they occupy the link's queues.

use alloc::collections::VecDeque;

use synod_consensus::Index;

/// The data that a slow link is expected to carry between two heartbeats.
const BYTES_PER_HEARTBEAT: usize = 64 << 10;
/// Heartbeats in which such a link delivers at least one message of the default size.
const MAX_TRANSIT_HEARTBEATS: usize = 20;

/// The in-flight messages with entries, ordered by their last entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Window {
    in_flight: VecDeque<(Index, usize)>,
    size_bytes: usize,
}

impl Window {
    /// Whether one more message may be sent within these bounds.
    pub fn has_room(&self, max_messages: usize, max_bytes: usize) -> bool {
        self.in_flight.len() < max_messages && self.size_bytes < max_bytes
    }

    /// The heartbeats for which a leader waits longer for an answer, because the messages in flight and
    /// `further_bytes` may be crossing a slow link. Sending them again would only lengthen its queue.
    #[doc(hidden)]
    pub fn transit_heartbeats(&self, further_bytes: usize) -> u32 {
        ((self.size_bytes + further_bytes) / BYTES_PER_HEARTBEAT).min(MAX_TRANSIT_HEARTBEATS) as u32
    }

    /// Records a sent message with entries up to `last`.
    pub fn sent(&mut self, last: Index, size_bytes: usize) {
        self.in_flight.push_back((last, size_bytes));
        self.size_bytes += size_bytes;
    }

    /// Records that everything up to `index` is acknowledged.
    pub fn acknowledged(&mut self, index: Index) {
        while let Some((_, size_bytes)) = self.in_flight.pop_front_if(|(last, _)| *last <= index) {
            self.size_bytes -= size_bytes;
        }
    }

    pub fn clear(&mut self) {
        self.in_flight.clear();
        self.size_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_bounded_in_messages_and_bytes() {
        let mut window = Window::default();
        window.sent(Index(3), 60);
        window.sent(Index(4), 60);
        assert!(!window.has_room(2, 1000) && !window.has_room(10, 120) && window.has_room(3, 121));
        window.acknowledged(Index(2));
        assert!(!window.has_room(2, 1000));
        window.acknowledged(Index(3));
        assert!(window.has_room(2, 61) && !window.has_room(1, 1000));
        window.clear();
        assert!(window.has_room(1, 1));
    }
}
