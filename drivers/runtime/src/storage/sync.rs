//! The sync thread: while it makes one batch of records durable, the core gathers the next.
//!
//! The core appends records to the [`Journal`], a buffer in memory. Next: [`Log::sync`] in
//! `drivers/wal` writes them. [`SyncReport::Durable`] then returns through `startup/threads.rs` and
//! the inbox to `Core::take_durable`, which releases the effects that waited for the disk.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use serde::Serialize;
use synod_engine::{GroupId, Position, Record};
use synod_io::sync::lock;
use synod_wal::{Batch, Kind, Log, SyncError};
use tracing::warn;

use crate::core::inbox::Backlog;
use crate::resources::pressure::LogSizer;
use crate::resources::space::Need;

/// Pause before a sync is retried on a full disk. Votes wait too.
const FULL_PAUSE: Duration = Duration::from_millis(200);

/// Longest interval between snapshot requests while the log is too large. `MAX_ASKED` limits the groups
/// per request: their snapshots are written in turn, and other groups are the largest next time.
const CROWDED_PAUSE: Duration = Duration::from_millis(250);
const MAX_ASKED: usize = 16;

/// Pause after the last batch until the disk is probed. The probe also marks that batch as synced.
const FIRST_PROBE_PAUSE: Duration = Duration::from_secs(1);
/// Interval between further probes. Without them, an idle node would not notice a hung disk.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// The handover slot for batches between the core and the sync thread.
pub(crate) struct Handover {
    state: Mutex<HandoverState>,
    changed: Condvar,
    undurable_bytes: AtomicUsize,
    /// The start of the sync in progress, and the duration of the one before.
    sync_times: Mutex<(Option<Instant>, Duration)>,
}

struct HandoverState {
    next: Option<Next>,
    spare: Vec<Batch>,
    closed: bool,
}

/// The next job of the sync thread.
struct Next {
    batch: Batch,
    /// The position of the batch's last record.
    position: Position,
    /// Whether the disk is short of room.
    wants_room: bool,
}

/// The core's end: records go in, and leave for the disk when the disk is ready for more.
pub(crate) struct Journal {
    filling: Batch,
    position: Position,
    /// A record was refused: no later one may become durable, or it would seem that this one is.
    refused: bool,
    wants_room: bool,
    wants_sync: bool,
    handover: Arc<Handover>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Refused {
    /// The log cannot take one of this size: the node must stop.
    TooLarge(String),
    /// An earlier one was refused, and the node stops.
    Before,
}

impl Journal {
    /// A journal that fills `filling` first and `spare` then.
    pub(crate) fn new(filling: Batch, spare: Vec<Batch>) -> Self {
        let handover = Handover {
            state: Mutex::new(HandoverState { next: None, spare, closed: false }),
            changed: Condvar::new(),
            undurable_bytes: AtomicUsize::new(0),
            sync_times: Mutex::default(),
        };
        let handover = Arc::new(handover);
        Self {
            filling,
            position: Position::default(),
            refused: false,
            wants_room: false,
            wants_sync: false,
            handover,
        }
    }

    pub(crate) fn handover(&self) -> Arc<Handover> {
        self.handover.clone()
    }

    /// Appends a record. `position` counts the records of this run.
    /// Fails with [`Refused`]; all later records are refused too.
    pub(crate) fn append<T: Record + Serialize>(
        &mut self,
        group: GroupId,
        position: Position,
        record: &T,
    ) -> Result<(), Refused> {
        let write = &mut |out: &mut Vec<u8>| synod_codec::encode(record, out);
        self.append_with(group, position, record.checkpoint(), write)
    }

    /// Like `append`, for the record that `write` encodes. `checkpoint` is the number of earlier
    /// records that a checkpoint keeps.
    /// Fails with [`Refused`]; all later records are refused too.
    pub(crate) fn append_with(
        &mut self,
        group: GroupId,
        position: Position,
        checkpoint: Option<u64>,
        write: &mut dyn FnMut(&mut Vec<u8>),
    ) -> Result<(), Refused> {
        if self.refused {
            return Err(Refused::Before);
        }
        assert!(position > self.position, "records are appended in order");

        let kind = checkpoint.map_or(Kind::Fact, |keeps| Kind::Checkpoint { keeps });
        let before = self.filling.size_bytes();
        if let Err(error) = self.filling.append_with(group, kind, write) {
            self.refused = true;
            return Err(Refused::TooLarge(error.to_string()));
        }

        let bytes = self.filling.size_bytes() - before;
        self.handover.undurable_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.position = position;
        Ok(())
    }

    /// Refuses all further records, because the next one must not become durable or appear so.
    pub(crate) fn refuse(&mut self) {
        self.refused = true;
    }

    pub(crate) fn undurable_bytes(&self) -> usize {
        self.handover.undurable_bytes.load(Ordering::Relaxed)
    }

    /// The time that the sync in progress has taken so far, and the duration of the one before.
    pub(crate) fn sync_times(&self) -> (Duration, Duration) {
        let (began, last) = *lock(&self.handover.sync_times);
        (began.map_or(Duration::ZERO, |began| began.elapsed()), last)
    }

    /// Asks the sync thread to free space, even if there is nothing to write.
    pub(crate) fn wants_room(&mut self) {
        self.wants_room = true;
    }

    /// Asks for a sync even if there is nothing to write. Each sync trims the log by one step.
    pub(crate) fn wants_sync(&mut self) {
        self.wants_sync = true;
    }

    /// Passes the gathered batch to the sync thread. If a batch already waits there, this one goes
    /// in the turn that the next finished sync triggers.
    pub(crate) fn hand_over(&mut self) {
        if self.filling.is_empty() && !self.wants_room && !self.wants_sync {
            return;
        }

        // The core never waits for the disk. While the disk is busy the batch grows, so a slower
        // disk gets more records per sync.
        let mut state = lock(&self.handover.state);
        if state.next.is_some() {
            return;
        }
        let Some(empty) = state.spare.pop() else { return };
        let batch = std::mem::replace(&mut self.filling, empty);
        let wants_room = std::mem::take(&mut self.wants_room);
        self.wants_sync = false;
        state.next = Some(Next { batch, position: self.position, wants_room });
        drop(state);
        self.handover.changed.notify_one();
    }
}

impl Handover {
    /// Ends the sync thread. `backlog` decides whether the waiting batch is still written.
    pub(crate) fn close(&self, backlog: Backlog) {
        let mut state = lock(&self.state);
        state.closed = true;
        if backlog == Backlog::Discard {
            state.next = None;
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Waits for a batch. `None` after `timeout`, or once the slot is closed and empty.
    fn next(&self, timeout: Duration) -> Option<Next> {
        let is_idle = |state: &mut HandoverState| state.next.is_none() && !state.closed;
        let woken = self.changed.wait_timeout_while(lock(&self.state), timeout, is_idle);
        woken.unwrap_or_else(PoisonError::into_inner).0.next.take()
    }

    /// Waits for a batch, and calls `probe` while there is none. `None` once the slot is closed.
    fn next_or_probe(
        &self,
        mut probe: impl FnMut() -> Result<(), SyncError>,
    ) -> Result<Option<Next>, SyncError> {
        let mut pause = FIRST_PROBE_PAUSE;
        loop {
            if let Some(next) = self.next(pause) {
                return Ok(Some(next));
            }
            if self.is_closed() {
                // A last batch may have arrived after the timeout.
                return Ok(self.next(Duration::ZERO));
            }
            self.timed(&mut probe)?;
            pause = PROBE_INTERVAL;
        }
    }

    fn timed<T>(&self, sync: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        lock(&self.sync_times).0 = Some(began);
        let result = sync();
        *lock(&self.sync_times) = (None, began.elapsed());
        result
    }

    fn is_closed(&self) -> bool {
        lock(&self.state).closed
    }

    fn give_back(&self, batch: Batch) {
        lock(&self.state).spare.push(batch);
    }
}

pub(crate) enum SyncReport {
    /// The disk has no space; the batch waits for some.
    Full,
    Durable(Synced),
    /// A sync failed for this reason, and the node must stop.
    Failed(String),
}

/// A batch that is durable.
pub(crate) struct Synced {
    /// The position up to which all records are durable.
    pub(crate) position: Position,
    pub(crate) records: usize,
    pub(crate) bytes: usize,
    pub(crate) took: Duration,
    /// Whether the disk was full meanwhile.
    pub(crate) waited: bool,
    /// Groups whose checkpoints would make the log shorter, which is too long.
    pub(crate) crowding: Vec<GroupId>,
}

/// The sync thread's main loop. Ends when `handover` is closed. A failed sync or a panic stops the
/// node.
pub(crate) fn run(
    log: &mut Log,
    sizer: Option<&LogSizer>,
    handover: &Handover,
    report: impl Fn(SyncReport),
) {
    let synced = catch_unwind(AssertUnwindSafe(|| sync_all(log, sizer, handover, &report)));
    report(SyncReport::Failed(match synced {
        Ok(Ok(())) => return,
        Ok(Err(error)) => format!(
            "the log could not be made durable: {error}; what was not acknowledged may be lost; \
             check the disk, then start the node again"
        ),
        Err(_) => "the sync thread panicked: a bug; nothing more is durable".into(),
    }));
}

fn sync_all(
    log: &mut Log,
    sizer: Option<&LogSizer>,
    handover: &Handover,
    report: &impl Fn(SyncReport),
) -> Result<(), SyncError> {
    let resize = |log: &mut Log, need| sizer.iter().for_each(|sizer| sizer.update(log, need));
    resize(log, Need::Other);
    let mut asked: Option<Instant> = None;
    let mut bytes_since_asked = 0;
    let segment_bytes = sizer.map_or(u64::MAX, |sizer| sizer.limits.log_segment_bytes);

    let has_room = || sizer.is_some_and(|sizer| sizer.budget.pressure().low_node().is_none());
    let probe = |log: &mut Log| if has_room() { log.probe() } else { log.probe_low_disk() };
    let mut tested_at = Instant::now();
    while let Some(Next { mut batch, position, wants_room }) =
        handover.next_or_probe(|| probe(log))?
    {
        // A node without room sends empty batches all the time, and these may not reach the disk.
        let records = batch.records();
        if records > 0 {
            tested_at = Instant::now();
        } else if tested_at.elapsed() >= PROBE_INTERVAL {
            handover.timed(|| probe(log))?;
            tested_at = Instant::now();
        }

        let bytes = batch.size_bytes();
        let begin = Instant::now();
        let mut waited = false;
        loop {
            match handover.timed(|| log.sync(&mut batch)) {
                Ok(()) => break,
                // The unwritten records are still in the batch, and the engines have acted on them.
                // They can be delayed, but not dropped.
                Err(SyncError::Full(error)) if !handover.is_closed() => {
                    warn!("the log waits for space: {error}");
                    report(SyncReport::Full);
                    waited = true;
                    thread::sleep(FULL_PAUSE);
                    resize(log, Need::Compaction);
                }
                // A failed sync is not retried: a second one could succeed without the data.
                Err(error) => return Err(error),
            }
        }
        let took = begin.elapsed();
        resize(log, Need::Other);

        // The batch is returned before the report, so that the core has a spare one when it wakes.
        handover.undurable_bytes.fetch_sub(bytes, Ordering::Relaxed);
        handover.give_back(batch);

        // Snapshots take time. Asking after every sync would only repeat the same requests. A fast
        // disk takes many segments within the pause, so a segment of new records ends it.
        bytes_since_asked += bytes as u64;
        let may_ask = bytes_since_asked >= segment_bytes
            || asked.is_none_or(|asked| asked.elapsed() >= CROWDED_PAUSE);
        let crowding = match wants_room {
            true => log.hoarding_groups(),
            false if may_ask => log.crowding_groups(MAX_ASKED),
            false => Vec::new(),
        };
        if !crowding.is_empty() {
            asked = Some(Instant::now());
            bytes_since_asked = 0;
        }

        report(SyncReport::Durable(Synced { position, records, bytes, took, waited, crowding }));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use synod_wal::Options;

    use super::*;

    #[derive(Clone, Debug, Serialize)]
    struct Text(String);

    impl fmt::Display for Text {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("text")
        }
    }

    impl Record for Text {}

    #[test]
    fn after_a_refused_record_the_journal_takes_no_more() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { max_record_bytes: 1000, ..Options::default() };
        let (log, _) = Log::open(dir.path(), options).unwrap();
        let mut journal = Journal::new(log.batch(), vec![log.batch()]);
        let mut append = |position, length| {
            journal.append(GroupId(0), Position(position), &Text("x".repeat(length)))
        };
        assert_eq!(append(1, 10), Ok(()));
        assert!(matches!(append(2, 2000), Err(Refused::TooLarge(_))));
        // Were it taken, its sync would seem to cover the second as well.
        assert_eq!(append(3, 10), Err(Refused::Before));
        let handover = journal.handover();
        journal.hand_over();
        let Next { batch, position, .. } = handover.next(Duration::ZERO).unwrap();
        assert_eq!((batch.records(), position), (1, Position(1)));
    }
}
