//! The thread that reads old log records for lagging followers, separate from the core and the sync
//! thread.
//!
//! The engines bound the queue: each has one read in flight per follower. The result goes to the
//! core and is dropped once it is sent.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Condvar, Mutex, MutexGuard};

use synod_consensus::Output;
use synod_engine::{GroupId, TaskId};
use synod_io::sync::{lock, wait};
use synod_wal::Reader;
use tracing::warn;

use crate::api::groups::GroupSlot;
use crate::core::inbox::{Control, Inbox, Stop};
use crate::core::log::Decoder;
use crate::storage::scrub::Scrub;

/// The reads that wait.
#[derive(Default)]
pub(crate) struct OldLog {
    queue: Mutex<ReadQueue>,
    changed: Condvar,
}

#[derive(Default)]
struct ReadQueue {
    waiting: VecDeque<ReadRequest>,
    /// The group whose read runs.
    running: Option<GroupSlot>,
    closed: bool,
}

/// Records that a group wants, as its engine counts them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReadRequest {
    pub(crate) slot: GroupSlot,
    pub(crate) id: TaskId,
    pub(crate) first: u64,
    pub(crate) last: u64,
}

/// The information needed to read one group's records.
pub(crate) struct Counted {
    pub(crate) group: GroupId,
    /// The position in the log of the record before the first that its engine counts.
    pub(crate) before: u64,
    pub(crate) decoder: Decoder,
}

impl OldLog {
    pub(crate) fn ask(&self, request: ReadRequest) {
        self.queue().waiting.push_back(request);
        self.changed.notify_one();
    }

    /// Cancels a queued read.
    pub(crate) fn abort(&self, slot: GroupSlot, id: TaskId) {
        self.queue().waiting.retain(|request| (request.slot, request.id) != (slot, id));
    }

    /// Whether a read of this group is queued or runs.
    pub(crate) fn has(&self, slot: GroupSlot) -> bool {
        let queue = self.queue();
        queue.running == Some(slot) || queue.waiting.iter().any(|request| request.slot == slot)
    }

    /// Stops the thread. Queued reads are dropped.
    pub(crate) fn close(&self) {
        self.queue().closed = true;
        self.changed.notify_one();
    }

    fn queue(&self) -> MutexGuard<'_, ReadQueue> {
        lock(&self.queue)
    }

    fn next(&self) -> Option<ReadRequest> {
        let mut queue = self.queue();
        queue.running = None;
        loop {
            if queue.closed {
                return None;
            }
            if let Some(request) = queue.waiting.pop_front() {
                queue.running = Some(request.slot);
                return Some(request);
            }
            queue = wait(&self.changed, queue);
        }
    }
}

/// The thread's main loop. `groups` is in index order. A panic stops the node.
pub(crate) fn run(
    reads: &OldLog,
    reader: &mut Reader,
    groups: &[Counted],
    inbox: &Inbox,
    scrub: &Scrub,
) {
    let serve = AssertUnwindSafe(|| {
        while let Some(request) = reads.next() {
            let counted = &groups[request.slot.0];
            let Counted { group, before, .. } = *counted;
            let first = before + request.first;
            let last = before + request.last;

            // The node keeps running: this read serves only a lagging follower.
            let output = read(reader, counted, first, last).unwrap_or_else(|why| {
                warn!(%group, first, last, "old log could not be read: {why}");
                Output::LogFailed
            });

            scrub.state().is_suspicious |= output == Output::LogFailed;

            let ReadRequest { slot, id, .. } = request;
            let done = Control::TaskDone { slot, id, output, claim: None };
            inbox.control(done);
        }
    });
    if catch_unwind(serve).is_err() {
        inbox.stop(Stop::Fatal("the thread that reads old log panicked: a bug".into()));
    }
}

fn read(reader: &mut Reader, counted: &Counted, first: u64, last: u64) -> io::Result<Output> {
    let payloads = reader.read(counted.group, first, last)?;

    // A checkpoint may have replaced the records since the engine asked for them.
    let Some(payloads) = payloads else { return Ok(Output::LogFailed) };

    // Records without entries, such as votes, are skipped.
    let entries = payloads.into_iter().map(|record| counted.decoder.entries(&record));
    let batches: Result<Vec<_>, _> = entries.filter_map(Result::transpose).collect();
    batches.map(Output::Log).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aborted_reads_and_reads_after_closing_are_skipped() {
        let reads = OldLog::default();
        let request =
            |slot, id| ReadRequest { slot: GroupSlot(slot), id: TaskId(id), first: 1, last: 2 };
        for (slot, id) in [(0, 1), (0, 2), (1, 1), (1, 2)] {
            reads.ask(request(slot, id));
        }
        reads.abort(GroupSlot(0), TaskId(1));
        reads.abort(GroupSlot(1), TaskId(7));
        assert_eq!(reads.next(), Some(request(0, 2)));
        assert_eq!(reads.next(), Some(request(1, 1)));
        reads.close();
        assert_eq!(reads.next(), None);
    }
}
