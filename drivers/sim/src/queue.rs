//! The queue of scheduled events, ordered by virtual time.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use crate::restart::Wipe;
use crate::slow_links::LinkDirection;

/// A scheduled event. Kept small so that heap operations are cheap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Due {
    /// A message in flight arrives.
    Deliver(u32),
    /// A node has timers or waiting inputs to process.
    Wake(u32),
    /// This sync of a node's disk ends.
    Synced {
        node: u32,
        sync: u32,
    },
    /// A deferred action, by its number in the slab.
    Later(u32),
    /// A node starts or comes back.
    Start(u32),
    /// One end of a link sees that its session is over.
    Closed {
        link: u32,
        end: u8,
    },
    /// A link tries to begin a session.
    Reconnect(u32),
    /// A partition ends.
    Heal(u32),
    /// The partition turns into a star, with the isolated node as its hub.
    Turn {
        partition: u32,
        hub: u32,
    },
    /// A partition that follows the leaders takes its next shape.
    Follow(u32),
    /// A slow link has sent a packet.
    PacketSent {
        node: u32,
        direction: LinkDirection,
    },
    /// A link that was slow at random returns to full speed.
    RestoreLink,
    /// A node loses all its data.
    Wipe(u32, Wipe),
    FaultKind(FaultKind),
    /// A client wakes.
    Client(u32),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FaultKind {
    Crash,
    Pause,
    Partition,
    Clog,
    Swizzle,
    Stall,
    Full,
    Step,
    SlowLink,
}

/// A heap ordered by time, then by insertion order.
#[derive(Default)]
pub(crate) struct Queue {
    heap: BinaryHeap<Entry>,
    entered: u64,
}

#[derive(Clone, Copy)]
struct Entry {
    key: u128,
    due: Due,
}

impl Queue {
    #[inline]
    pub(crate) fn push(&mut self, at: u64, due: Due) {
        self.entered += 1;
        self.heap.push(Entry { key: u128::from(at) << 64 | u128::from(self.entered), due });
    }

    #[inline]
    pub(crate) fn pop(&mut self) -> Option<(u64, Due)> {
        self.heap.pop().map(|entry| ((entry.key >> 64) as u64, entry.due))
    }

    /// The time, the number and the event of each entry, in no particular order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u64, Due)> {
        self.heap.iter().map(|entry| ((entry.key >> 64) as u64, entry.key as u64, entry.due))
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<Due> {
        if self.heap.peek().is_some_and(|first| first.key as u64 == number) {
            return self.heap.pop().map(|first| first.due);
        }
        let (.., due) = self.iter().find(|(_, other, _)| *other == number)?;
        self.heap.retain(|entry| entry.key as u64 != number);
        Some(due)
    }

    pub(crate) fn retain(&mut self, mut keeps: impl FnMut(Due) -> bool) {
        self.heap.retain(|entry| keeps(entry.due));
    }

    #[inline]
    pub(crate) fn next_at(&self) -> Option<u64> {
        self.heap.peek().map(|entry| (entry.key >> 64) as u64)
    }
}

impl Ord for Entry {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        other.key.cmp(&self.key)
    }
}

impl PartialOrd for Entry {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl Eq for Entry {}
