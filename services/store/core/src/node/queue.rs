//! Jobs that wait for this node's disk. Those that come while one batch is under way are the next: a group commit.

use alloc::vec::Vec;
use core::mem::take;

use synod_engine::{NodeId, TaskId};

use crate::Job;

/// Beyond it jobs are refused.
const MAX_WAITING_BYTES: usize = 48 << 20;

/// Who asked, and by which id.
type Asker = (NodeId, u64);

#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    jobs: Vec<(u64, Job)>,
    askers: Vec<Asker>,
    size_bytes: usize,
    /// Whether there is to be a batch, if only an empty one.
    is_due: bool,
    under_way: Option<Vec<Asker>>,
    batches: u64,
    /// How many ticks the batch under way has lasted.
    ticks: u64,
}

impl Queue {
    /// Whether there was room.
    pub(super) fn push(&mut self, asker: Asker, epoch: u64, job: Job) -> bool {
        let has_room = self.size_bytes < MAX_WAITING_BYTES;
        if has_room {
            self.size_bytes += job.size_bytes();
            self.jobs.push((epoch, job));
            self.askers.push(asker);
            self.wake();
        }
        has_room
    }

    pub(super) fn wake(&mut self) {
        self.is_due = true;
    }

    /// Counts a tick, and gives how many the disk has been at one batch.
    pub(super) fn tick(&mut self) -> u64 {
        self.ticks = if self.under_way.is_some() { self.ticks + 1 } else { 0 };
        self.ticks
    }

    /// The next batch, if it is time for one.
    pub(super) fn begin(&mut self) -> Option<(TaskId, Vec<(u64, Job)>)> {
        (self.under_way.is_none() && take(&mut self.is_due)).then(|| {
            self.under_way = Some(take(&mut self.askers));
            (self.size_bytes, self.ticks) = (0, 0);
            self.batches += 1;
            (TaskId(self.batches), take(&mut self.jobs))
        })
    }

    /// Who waits for the batch that is done, job by job.
    pub(super) fn finish(&mut self, has_chores: bool) -> Vec<Asker> {
        self.is_due |= has_chores;
        self.under_way.take().expect("only a batch that began is done")
    }
}
