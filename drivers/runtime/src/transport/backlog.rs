//! The bulk messages that wait for one peer, in a queue for each group.
//!
//! The groups take turns of about one slice. A longer message is sent in [`pieces`].

use std::collections::VecDeque;

use synod_codec::frame;
use synod_engine::{GroupId, SmallMap};

use super::lane::FrameLane;
use super::{SLICE_BYTES, pieces};

/// The queues of all groups. The outbox bounds their total size.
#[derive(Default)]
pub(super) struct Backlog {
    /// Only queues that hold a message.
    queues: SmallMap<GroupId, Queue>,
    /// The keys of `queues`, in the order of their next turns.
    turns: VecDeque<GroupId>,
    bytes: usize,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<Box<[u8]>>,
    /// Bytes of the first message that have left as pieces.
    sent_bytes: usize,
}

/// The bytes that a message counts for in the outbox.
pub(super) fn cost_bytes(message: &[u8]) -> usize {
    message.len() + frame::OVERHEAD_BYTES
}

impl Queue {
    fn bytes(&self) -> usize {
        self.messages.iter().map(|message| cost_bytes(message)).sum()
    }
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn contains(&self, group: GroupId) -> bool {
        self.queues.contains_key(&group)
    }

    /// The group that has queued the most bytes.
    pub(super) fn largest(&self) -> Option<GroupId> {
        self.queues.iter().max_by_key(|(_, queue)| queue.bytes()).map(|(group, _)| *group)
    }

    pub(super) fn push(&mut self, group: GroupId, message: &[u8]) {
        let queue = self.queues.entry(group).or_default();
        if queue.messages.is_empty() {
            self.turns.push_back(group);
        }
        queue.messages.push_back(message.into());
        self.bytes += cost_bytes(message);
    }

    pub(super) fn discard(&mut self, group: GroupId) {
        self.bytes -= self.queues.remove(&group).map_or(0, |queue| queue.bytes());
        self.turns.retain(|other| *other != group);
    }

    /// Moves about one slice to the end of `lane`.
    pub(super) fn take_slice(&mut self, max_bytes: usize, lane: &mut FrameLane) {
        // The slice is added to the lane's contents, so small messages cannot starve the backlog.
        let end = lane.bytes() + SLICE_BYTES;
        while lane.bytes() < end
            && let Some(group) = self.turns.pop_front()
        {
            let queue = self.queues.get_mut(&group).expect("a group with a turn has a queue");
            while lane.bytes() < end
                && let Some(message) = queue.messages.front()
            {
                if message.len() > SLICE_BYTES {
                    queue.sent_bytes += pieces::push(lane, group, &message[queue.sent_bytes..]);
                    if queue.sent_bytes < message.len() {
                        continue;
                    }
                } else {
                    lane.push(group, max_bytes, message);
                }
                self.bytes -= cost_bytes(message);
                queue.sent_bytes = 0;
                queue.messages.pop_front();
            }

            if queue.messages.is_empty() {
                self.queues.remove(&group);
            } else {
                self.turns.push_back(group);
            }
        }
    }
}
