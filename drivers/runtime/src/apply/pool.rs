//! The apply pool: a few threads that share the state machines of all groups.
//!
//! Each group has a lane, an ordered queue of work. A thread takes a ready group, does a bounded
//! amount of its work, and puts the group at the end of the ready queue. At most one thread works
//! for a group. With `apply_threads` threads, one fewer groups can be stuck in a slow state machine
//! before others wait. The core applies small amounts of work itself if the state machine marks it
//! as brief, because waking a thread takes longer.
//!
//! Next: [`crate::apply::work`], the lane of one group, and [`crate::apply::replica`], its state machine.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use synod_io::sync::{lock, wait};

use crate::api::groups::GroupSlot;
use crate::core::inbox::{Backlog, Inbox, Stop};
use crate::resources::queue_budget::QueueBudget;

/// Maximum number of entries and reads of one group before another group runs.
pub(crate) const PIECE: usize = 4096;

/// Maximum number of brief entries and reads that the core applies itself for an idle group.
pub(crate) const BRIEF: usize = 32;

/// A group's work queue and its state machine, with the type erased.
pub(crate) trait ApplyLane: Send + Sync {
    /// Takes a batch of the queued work, or all of it. Returns the number of entries and reads.
    fn take(&self, all: bool) -> usize;
    /// Runs the taken work in order and replies. After a failure, the remaining work was not done.
    fn serve(&self) -> Result<(), Stop>;
    fn has_more(&self) -> bool;
    /// Discards the taken work and replies to its callers.
    fn drop_in_hand(&self);
    /// Discards the queued work and replies to its callers.
    fn drop_waiting(&self);
    /// Waits until all writes have ended, so that the directory can be unlocked.
    fn finish(&self);
}

/// The queue of ready groups, and all lanes.
pub(crate) struct Pool {
    row: Mutex<Schedule>,
    changed: Condvar,
    lanes: Vec<Arc<dyn ApplyLane>>,
    /// Number of pending entries and reads per group.
    unapplied: Vec<AtomicUsize>,
    budget: QueueBudget,
    inbox: Arc<Inbox>,
}

struct Schedule {
    lanes: Vec<State>,
    /// Groups that have work and no thread.
    ready: VecDeque<GroupSlot>,
    closed: bool,
    lost: bool,
}

/// The state of a lane. An idle lane has no queued work.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Idle,
    Ready,
    /// A thread is running the lane.
    Served,
}

impl Pool {
    /// Creates a pool for `lanes`, in group order. The pool is full at `max_unapplied` entries and
    /// reads.
    pub(crate) fn new(
        lanes: Vec<Arc<dyn ApplyLane>>,
        max_unapplied: usize,
        inbox: Arc<Inbox>,
    ) -> Self {
        let groups = lanes.len();
        let states = vec![State::Idle; groups];
        let row = Schedule { lanes: states, ready: VecDeque::new(), closed: false, lost: false };
        Self {
            row: Mutex::new(row),
            changed: Condvar::new(),
            lanes,
            unapplied: (0..groups).map(|_| AtomicUsize::new(0)).collect(),
            budget: QueueBudget::new(max_unapplied, groups),
            inbox,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Schedule> {
        lock(&self.row)
    }

    /// Number of pending entries and reads of all groups.
    pub(crate) fn unapplied(&self) -> usize {
        self.budget.used()
    }

    /// Whether a group may be given more.
    pub(crate) fn has_room(&self, slot: GroupSlot) -> bool {
        self.budget.has_room(self.unapplied[slot.0].load(Ordering::Relaxed), 1)
    }

    /// Runs an idle group's work on this thread if `take` accepts it, which is cheaper than waking
    /// another thread. Returns whether the work ran.
    pub(crate) fn serve_at_once(&self, slot: GroupSlot, take: impl FnOnce() -> bool) -> bool {
        let mut row = self.lock();

        // Only an idle lane qualifies. Otherwise this work would overtake earlier work.
        let is_taken = row.lanes[slot.0] == State::Idle && !row.closed && take();
        if is_taken {
            row.lanes[slot.0] = State::Served;
            drop(row);

            // This work was never queued, so none of it counts as pending.
            self.serve(slot, 0);
        }
        is_taken
    }

    /// Lets `fill` add work for several groups under one lock.
    pub(crate) fn append(&self, fill: impl FnOnce(&mut Filling<'_>)) {
        let mut filling = Filling { pool: self, row: self.lock() };
        fill(&mut filling);

        // The core wakes only one thread. That thread wakes the next if more groups are ready.
        let wake = !filling.row.ready.is_empty();
        drop(filling);
        if wake {
            self.changed.notify_one();
        }
    }

    /// Closes the pool. The callers of discarded work get an outcome too.
    pub(crate) fn close(&self, backlog: Backlog) {
        let lost = backlog == Backlog::Discard;
        let mut row = self.lock();
        row.closed = true;
        row.lost |= lost;
        if lost {
            row.ready.clear();
        }
        drop(row);
        self.changed.notify_all();

        // Replies run the callers' code, so they are sent without the pool's lock.
        if lost {
            self.lanes.iter().for_each(|lane| lane.drop_waiting());
        }
    }

    pub(crate) fn run(&self) {
        while let Some(slot) = self.next() {
            // Work is split into pieces only to be fair to other groups.
            let is_only_group = self.lanes.len() == 1;
            let counted = self.lanes[slot.0].take(is_only_group);
            if !self.serve(slot, counted) {
                return;
            }
        }
    }

    /// Runs the lane's taken work, of which `counted` items count as pending. Returns false and
    /// stops the node if the lane fails.
    fn serve(&self, slot: GroupSlot, counted: usize) -> bool {
        let lane = &self.lanes[slot.0];
        let served = lane.serve();
        self.unapplied[slot.0].fetch_sub(counted, Ordering::Relaxed);
        self.budget.give_back(counted);

        let Err(stop) = served else {
            // The lock is taken before the lane is checked. Work that the core added between the
            // check and the release would otherwise stay in an idle lane.
            let mut row = self.lock();
            row.release(slot, lane.has_more());
            return true;
        };

        // The state may be half updated. The lane is never released, so nothing reads it again.
        self.inbox.stop(stop);
        lane.drop_in_hand();
        self.close(Backlog::Discard);
        false
    }

    /// Waits for a ready group and assigns it to the calling thread. `None` when the pool is closed
    /// and empty.
    fn next(&self) -> Option<GroupSlot> {
        let mut row = self.lock();
        loop {
            if let Some(slot) = row.ready.pop_front() {
                assert!(row.lanes[slot.0] == State::Ready, "one thread at a time serves a group");
                row.lanes[slot.0] = State::Served;
                let others_wait = !row.ready.is_empty();
                drop(row);
                if others_wait {
                    self.changed.notify_one();
                }
                return Some(slot);
            }

            // This check comes second, so that a graceful stop finishes the queued work.
            if row.closed {
                return None;
            }
            row = wait(&self.changed, row);
        }
    }

    /// Waits until the writes of all groups have ended. Call it after all threads have exited.
    pub(crate) fn finish(&self) {
        self.lanes.iter().for_each(|lane| lane.finish());
    }
}

impl Schedule {
    /// Releases a group, and queues it again if it has more work.
    fn release(&mut self, slot: GroupSlot, has_more: bool) {
        self.lanes[slot.0] = State::Idle;
        if has_more && !self.lost {
            self.lanes[slot.0] = State::Ready;
            self.ready.push_back(slot);
        }
    }
}

/// Adds work to lanes while holding the pool's lock.
pub(crate) struct Filling<'a> {
    pool: &'a Pool,
    row: MutexGuard<'a, Schedule>,
}

impl Filling<'_> {
    /// Calls `append` to add `size` entries and reads to the lane at `slot`. Returns false if the
    /// pool discards all work.
    pub(crate) fn add(&mut self, slot: GroupSlot, size: usize, append: impl FnOnce()) -> bool {
        if self.row.lost {
            return false;
        }

        // Committed entries cannot be refused, so the budget may be exceeded here. New requests are
        // then refused instead.
        self.pool.unapplied[slot.0].fetch_add(size, Ordering::Relaxed);
        self.pool.budget.take(size);
        append();

        // A ready lane is queued already. A served lane is queued again by its thread.
        if self.row.lanes[slot.0] == State::Idle {
            self.row.release(slot, true);
        }
        true
    }
}
