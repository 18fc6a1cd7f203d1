//! The thread that reads old log records for lagging followers, separate from the core and the sync
//! thread.
//!
//! The engines bound the queue: each has one read in flight per follower. The result goes to the
//! core and is dropped once it is sent.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use synod_consensus::Output;
use synod_engine::{GroupId, TaskId};
use synod_wal::Reader;
use tracing::warn;

use crate::groups::Place;
use crate::inbox::{Control, Inbox, Stop};
use crate::log::Decoder;

/// The reads that wait.
#[derive(Default)]
pub(crate) struct OldLog {
    row: Mutex<Row>,
    changed: Condvar,
}

#[derive(Default)]
struct Row {
    waiting: VecDeque<Wanted>,
    closed: bool,
}

/// Records that a group wants, as its engine counts them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Wanted {
    pub(crate) place: Place,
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
    /// Queues a read.
    pub(crate) fn ask(&self, wanted: Wanted) {
        self.row().waiting.push_back(wanted);
        self.changed.notify_one();
    }

    /// Cancels a queued read.
    pub(crate) fn abort(&self, place: Place, id: TaskId) {
        self.row().waiting.retain(|wanted| (wanted.place, wanted.id) != (place, id));
    }

    /// Stops the thread. Queued reads are dropped.
    pub(crate) fn close(&self) {
        self.row().closed = true;
        self.changed.notify_one();
    }

    fn row(&self) -> MutexGuard<'_, Row> {
        self.row.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next(&self) -> Option<Wanted> {
        let mut row = self.row();
        loop {
            if row.closed {
                return None;
            }
            if let Some(wanted) = row.waiting.pop_front() {
                return Some(wanted);
            }
            row = self.changed.wait(row).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// The thread's main loop. `groups` is in index order. A panic stops the node.
pub(crate) fn run(wishes: &OldLog, reader: &mut Reader, groups: &[Counted], inbox: &Inbox) {
    let serve = AssertUnwindSafe(|| {
        while let Some(wanted) = wishes.next() {
            let counted = &groups[wanted.place.0];
            let Counted { group, before, .. } = *counted;
            let (first, last) = (before + wanted.first, before + wanted.last);
            let output = read(reader, counted, first, last).unwrap_or_else(|why| {
                warn!(%group, first, last, "old log could not be read: {why}");
                Output::LogFailed
            });
            let Wanted { place, id, .. } = wanted;
            let done = Control::TaskDone { place, id, output, claim: None };
            inbox.put(|arrivals| arrivals.control.push_back(done));
        }
    });
    if catch_unwind(serve).is_err() {
        inbox.stop(Stop::Fatal("the thread that reads old log panicked: a bug".into()));
    }
}

fn read(reader: &mut Reader, counted: &Counted, first: u64, last: u64) -> Result<Output, String> {
    let payloads = reader.read(counted.group, first, last).map_err(|error| error.to_string())?;
    let Some(payloads) = payloads else { return Ok(Output::LogFailed) };
    let entries = payloads.into_iter().map(|record| counted.decoder.entries(&record));
    let batches: Result<Vec<_>, _> = entries.filter_map(Result::transpose).collect();
    batches.map(Output::Log).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wish_that_was_given_up_is_not_read_and_nothing_is_once_it_is_closed() {
        let wishes = OldLog::default();
        let wanted = |place, id| Wanted { place: Place(place), id: TaskId(id), first: 1, last: 2 };
        for (place, id) in [(0, 1), (0, 2), (1, 1), (1, 2)] {
            wishes.ask(wanted(place, id));
        }
        wishes.abort(Place(0), TaskId(1));
        wishes.abort(Place(1), TaskId(7));
        assert_eq!(wishes.next(), Some(wanted(0, 2)));
        assert_eq!(wishes.next(), Some(wanted(1, 1)));
        wishes.close();
        assert_eq!(wishes.next(), None);
    }
}
