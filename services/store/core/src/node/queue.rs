//! The queue of jobs for this node's disk. Jobs that arrive during one batch form the next (group
//! commit).

use alloc::vec::Vec;
use core::mem::take;

use synod_engine::{NodeId, TaskId};

use crate::Job;

/// Queue size beyond which jobs are refused.
const MAX_WAITING_BYTES: usize = 48 << 20;

/// The requesting node and its request id.
type Requester = (NodeId, u64);

#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    jobs: Vec<(u64, Job)>,
    requesters: Vec<Requester>,
    size_bytes: usize,
    /// Whether a batch must start, even an empty one.
    is_due: bool,
    in_flight: Option<Vec<Requester>>,
    batches: u64,
    /// Duration of the running batch, in ticks.
    ticks: u64,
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
        !self.is_due && self.in_flight.is_none()
    }

    /// Counts a tick. Returns the duration of the running batch, in ticks.
    pub(super) fn tick(&mut self) -> u64 {
        self.ticks = if self.in_flight.is_some() { self.ticks + 1 } else { 0 };
        self.ticks
    }

    /// The next batch, if it is time for one.
    pub(super) fn begin(&mut self) -> Option<(TaskId, Vec<(u64, Job)>)> {
        assert_eq!(self.jobs.len(), self.requesters.len(), "each job has a requester");
        (self.in_flight.is_none() && take(&mut self.is_due)).then(|| {
            self.in_flight = Some(take(&mut self.requesters));
            (self.size_bytes, self.ticks) = (0, 0);
            self.batches += 1;
            (TaskId(self.batches), take(&mut self.jobs))
        })
    }

    /// Ends the running batch. Returns the requester of each job.
    pub(super) fn finish(&mut self, has_chores: bool) -> Vec<Requester> {
        self.is_due |= has_chores;
        self.in_flight.take().expect("only a batch that began is done")
    }
}
