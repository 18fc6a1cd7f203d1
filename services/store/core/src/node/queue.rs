//! The queue of jobs for this node's disk. Jobs that arrive during one batch form the next (group
//! commit). After a batch's [preview](crate::Done::take_preview), the next runs during its sync.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem::take;

use synod_engine::{NodeId, TaskId};

use crate::Job;

/// Queue size beyond which jobs are refused.
const MAX_WAITING_BYTES: usize = 48 << 20;

/// No batch begins while so many batches, or so many bytes of jobs and outcomes, wait for a sync.
const MAX_UNSYNCED_BATCHES: usize = 64;
const MAX_UNSYNCED_BYTES: usize = 8 << 20;

/// The requesting node and its request id.
pub(super) type Requester = (NodeId, u64);

#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    jobs: Vec<(u64, Job)>,
    requesters: Vec<Requester>,
    size_bytes: usize,
    /// Whether a batch must start, even an empty one.
    is_due: bool,
    /// The oldest first, which is also the order in which they end.
    in_flight: VecDeque<InFlight>,
    batches: u64,
    /// Ticks for which batches have been in flight, and none has ended.
    ticks: u64,
}

#[derive(Clone, Debug)]
struct InFlight {
    requesters: Vec<Requester>,
    size_bytes: usize,
    /// Whether the batch waits only for a sync.
    has_run: bool,
}

impl Queue {
    /// Queues a job. Returns false if the queue is full.
    pub(super) fn push(&mut self, requester: Requester, epoch: u64, job: Job) -> bool {
        let has_room = self.size_bytes < MAX_WAITING_BYTES;
        if has_room {
            self.size_bytes += job.size_bytes();
            self.jobs.push((epoch, job));
            self.requesters.push(requester);
            self.wake();
        }
        has_room
    }

    pub(super) fn wake(&mut self) {
        self.is_due = true;
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.is_due && self.in_flight.is_empty()
    }

    /// Counts a tick. Returns the number of ticks for which the disk has not answered.
    pub(super) fn tick(&mut self) -> u64 {
        self.ticks = if self.in_flight.is_empty() { 0 } else { self.ticks + 1 };
        self.ticks
    }

    /// The next batch, if it is time for one.
    pub(super) fn begin(&mut self) -> Option<(TaskId, Vec<(u64, Job)>)> {
        assert_eq!(self.jobs.len(), self.requesters.len(), "each job has a requester");
        (self.may_begin() && take(&mut self.is_due)).then(|| {
            self.in_flight.push_back(InFlight {
                requesters: take(&mut self.requesters),
                size_bytes: take(&mut self.size_bytes),
                has_run: false,
            });
            self.batches += 1;
            (TaskId(self.batches), take(&mut self.jobs))
        })
    }

    fn may_begin(&self) -> bool {
        // Background work alone can wait for the sync.
        self.in_flight.back().is_none_or(|last| {
            last.has_run
                && !self.jobs.is_empty()
                && self.in_flight.len() < MAX_UNSYNCED_BATCHES
                && self.in_flight.iter().map(|batch| batch.size_bytes).sum::<usize>()
                    < MAX_UNSYNCED_BYTES
        })
    }

    /// Records that the newest batch has run, and holds outcomes of `held_bytes` until its sync.
    /// Returns the requester of each job.
    pub(super) fn preview(&mut self, held_bytes: usize) -> &[Requester] {
        let batch = self.in_flight.back_mut().expect("only a batch that began has a preview");
        assert!(!batch.has_run, "a batch has one preview");
        batch.has_run = true;
        batch.size_bytes += held_bytes;
        &batch.requesters
    }

    /// Ends the oldest batch. Returns the requester of each job.
    pub(super) fn finish(&mut self, has_chores: bool) -> Vec<Requester> {
        self.is_due |= has_chores;
        self.ticks = 0;
        self.in_flight.pop_front().expect("only a batch that began is done").requesters
    }
}
