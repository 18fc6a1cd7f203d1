//! The per-connection queue of requests with unpredictable cost: reads, whose answers may be large,
//! and transactions on ranges.
//!
//! Short reads are submitted together. When the outbox is full, reads return unanswered and the
//! window shrinks until they fit. A client that requests much and reads slowly therefore uses
//! bounded memory and does not block the apply thread.

use std::collections::VecDeque;

use synod_kv_core::message::{Query, Revision};

use crate::mvcc::{Task, read_bytes};
use crate::watched::Question;

/// Maximum weight in flight. A short read weighs 1.
const WINDOW: u32 = 8_192;
/// The weight of a read of many keys.
const LONG_READ: u32 = WINDOW / 128;

#[derive(Debug)]
pub(crate) struct Asked {
    pub(crate) id: u64,
    pub(crate) ask: Ask,
}

#[derive(Debug)]
pub(crate) enum Ask {
    /// A read at revision `at_least` or later. Served from this node's applied state if `is_local`.
    Read { query: Question, at_least: Revision, is_local: bool },
    /// A request that takes several steps, or a thread of its own.
    Task(Box<Task>),
}

#[derive(Debug)]
pub(crate) struct Queue {
    waiting: VecDeque<Asked>,
    bytes: usize,
    window: u32,
}

impl Default for Queue {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), bytes: 0, window: WINDOW }
    }
}

impl Asked {
    /// The request's share of the window.
    pub(crate) fn weight(&self) -> u32 {
        match &self.ask {
            Ask::Read { query: Question::Plain(Query::Get { .. }), .. } => 1,
            Ask::Read { .. } => LONG_READ,
            Ask::Task(task) if task.is_cheap() => LONG_READ,
            Ask::Task(_) => WINDOW,
        }
    }

    fn size_bytes(&self) -> usize {
        match &self.ask {
            Ask::Read { query: Question::Plain(query), .. } => query.longest_key_bytes(),
            Ask::Read { query: Question::Mvcc(read), .. } => read_bytes(read),
            Ask::Read { query: Question::Timers(_), .. } => 0,
            Ask::Task(task) => task.size_bytes(),
        }
    }
}

impl Queue {
    pub(crate) fn push(&mut self, asked: Asked) {
        self.bytes += asked.size_bytes();
        self.waiting.push_back(asked);
    }

    /// Bytes of keys and commands that wait.
    pub(crate) fn size_bytes(&self) -> usize {
        self.bytes
    }

    /// Pops the next request if it fits into the window beside the weight `active_weight`. A single
    /// request always fits.
    pub(crate) fn next(&mut self, active_weight: u32) -> Option<Asked> {
        let fits =
            |asked: &mut Asked| active_weight == 0 || active_weight + asked.weight() <= self.window;
        let asked = self.waiting.pop_front_if(fits)?;
        self.bytes -= asked.size_bytes();
        Some(asked)
    }

    /// Adjusts the window after the outbox was drained, and requeues the `postponed` requests.
    pub(crate) fn drained(&mut self, postponed: Vec<Asked>) {
        self.window = match postponed.is_empty() {
            true => (self.window * 2).min(WINDOW),
            false => (self.window / 2).max(1),
        };
        for asked in postponed.into_iter().rev() {
            self.bytes += asked.size_bytes();
            self.waiting.push_front(asked);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use synod_kv_core::mvcc::Read;

    use super::*;

    fn read(id: u64, query: Query) -> Asked {
        Asked { id, ask: Ask::Read { query: Question::Plain(query), at_least: 0, is_local: false } }
    }

    fn get(id: u64) -> Asked {
        read(id, Query::Get { key: Bytes::from_static(b"k") })
    }

    /// Pops all requests that can start before any is answered.
    fn go(queue: &mut Queue) -> Vec<Asked> {
        let mut active_weight = 0;
        let next = || {
            let asked = queue.next(active_weight)?;
            active_weight += asked.weight();
            Some(asked)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn short_reads_go_at_once_long_ones_in_small_groups_and_expensive_tasks_alone() {
        let mut queue = Queue::default();
        (0..1_000).for_each(|id| queue.push(get(id)));
        assert_eq!(go(&mut queue).len(), 1_000);
        let range = |id| read(id, Query::Range { start: Bytes::new(), end: None, limit: 9 });
        (0..1_000).for_each(|id| queue.push(range(id)));
        assert_eq!(go(&mut queue).len(), 128);
        let mut queue = Queue::default();
        let scan = || Box::new(Task::Scan { read: Read::Leases.into(), at_least: 0 });
        (0..3).for_each(|id| queue.push(Asked { id, ask: Ask::Task(scan()) }));
        queue.push(get(3));
        assert_eq!(go(&mut queue).len(), 1);
        assert!(queue.next(1).is_none());
    }

    #[test]
    fn postponed_reads_go_first_and_shrink_the_window() {
        let mut queue = Queue::default();
        (0..8_000).for_each(|id| queue.push(get(id)));
        let (mut answered, mut asked) = (Vec::new(), 0);
        while answered.len() < 8_000 {
            // There is room for two answers at a time.
            let mut gone = go(&mut queue);
            asked += gone.len();
            let postponed = gone.split_off(gone.len().min(2));
            answered.extend(gone.iter().map(|asked| asked.id));
            queue.drained(postponed);
        }
        assert!(answered.is_sorted());
        assert!(asked < 40_000, "{asked} questions for 8,000 answers");
        assert_eq!((queue.size_bytes(), queue.waiting.len()), (0, 0));
    }
}
