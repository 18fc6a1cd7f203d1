//! Commit indexes, saved periodically beside the log. A restarted node can then restore its state
//! without a leader.
//!
//! ```text
//!   committed    one frame of kind 1: the incarnation of the directory, and of each group its name, the index up to which everything is
//!                committed, and the position of the last record that was persisted when that was known;
//!                then one frame of kind 2, which earlier releases ignore: the horizon of the log
//! ```
//!
//! The file is only a hint: it is up to [`WRITE_EVERY`] old and is not synced. A mark is valid only
//! if the log still reaches its position, so that the node replays every record it had then. A
//! missing or damaged file is ignored.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use synod_codec::{decode, encode, frame};
use synod_consensus::Index;
use synod_engine::{GroupId, Incarnation, SmallMap};
use synod_io::file::write_atomically;
use synod_wal::horizon::{Horizon, HorizonWatch};
use tracing::debug;

/// Minimum interval between writes of changed marks.
const WRITE_EVERY: Duration = Duration::from_secs(1);

/// The kinds of the frames.
const MARKS: u8 = 1;
const HORIZON: u8 = 2;
/// Longest file: a million groups.
const MAX_BYTES: usize = 32 << 20;

/// The commit progress of one group. The core updates it and another thread saves it.
#[derive(Debug, Default)]
pub(crate) struct CommitMark {
    committed: AtomicU64,
    position: AtomicU64,
}

impl CommitMark {
    /// Creates a mark with these values, for a group that is not running.
    pub(crate) fn new(committed: Index, position: u64) -> Self {
        Self { committed: committed.0.into(), position: position.into() }
    }

    /// Records that `committed` was the commit index when the log was at `position`.
    pub(crate) fn set(&self, committed: Index, position: u64) {
        // This order ensures that a reader sees a position no older than the index.
        self.position.store(position, Ordering::Relaxed);
        self.committed.store(committed.0, Ordering::Release);
    }

    fn get(&self) -> (u64, u64) {
        let committed = self.committed.load(Ordering::Acquire);
        (committed, self.position.load(Ordering::Relaxed))
    }
}

/// The marks of all groups, and the file.
#[derive(Debug)]
pub(crate) struct CommitMarks {
    file: PathBuf,
    incarnation: Incarnation,
    groups: Vec<(GroupId, Arc<CommitMark>)>,
    horizon: HorizonWatch,
    /// The time of the last call of `write`.
    checked_at: Instant,
    /// The content of the last write.
    written: Vec<u8>,
}

impl CommitMarks {
    pub(crate) fn new(
        dir: &Path,
        incarnation: Incarnation,
        groups: Vec<(GroupId, Arc<CommitMark>)>,
        horizon: HorizonWatch,
    ) -> Self {
        Self {
            file: file(dir),
            incarnation,
            groups,
            horizon,
            checked_at: Instant::now(),
            written: Vec::new(),
        }
    }

    /// Writes the marks if they changed and the interval has passed.
    pub(crate) fn write_if_due(&mut self) {
        if self.checked_at.elapsed() >= WRITE_EVERY {
            self.write();
        }
    }

    /// Writes the marks if they changed.
    pub(crate) fn write(&mut self) {
        let marks = self.groups.iter().map(|(group, mark)| (group.0, mark.get()));
        let marks: Vec<_> = marks.filter(|(_, (committed, _))| *committed > 0).collect();
        let mut bytes = Vec::new();
        frame::write(MARKS, 0, &mut bytes, |out| encode(&(self.incarnation, &marks), out));
        let Horizon { log, batch } = self.horizon.get();
        frame::write(HORIZON, 0, &mut bytes, |out| encode(&(log, batch), out));

        if !marks.is_empty() && bytes != self.written {
            // Not synced, because the log's own syncs would wait.
            if let Err(error) = write_atomically(&self.file, &bytes) {
                debug!("{} could not be written: {error}", self.file.display());
            }
            self.written = bytes;
        }
        self.checked_at = Instant::now();
    }
}

/// Reads the index and position of each group saved by the previous run. Empty if the file is
/// unreadable or from another incarnation.
pub(crate) fn read(dir: &Path, incarnation: Incarnation) -> SmallMap<GroupId, (Index, u64)> {
    let Ok(bytes) = fs::read(file(dir)) else { return SmallMap::new() };
    let marks = match frame::read(&mut BytesMut::from(&bytes[..]), MAX_BYTES) {
        Ok(Some(frame)) if frame.kind == MARKS => {
            decode::<(Incarnation, Vec<_>)>(&frame.payload).ok()
        }
        Ok(_) | Err(_) => None,
    };

    // After a repair the log starts anew, and the old positions refer to other records.
    let marks = marks.filter(|(written_by, _)| *written_by == incarnation);
    let mark = |(group, (committed, position))| (GroupId(group), (Index(committed), position));
    marks.into_iter().flat_map(|(_, marks)| marks).map(mark).collect()
}

/// Reads how far the previous run had synced its log. Proves nothing if the file is unreadable.
pub(crate) fn horizon(dir: &Path) -> Horizon {
    let mut bytes = BytesMut::from(&fs::read(file(dir)).unwrap_or_default()[..]);
    let mut frames = std::iter::from_fn(|| frame::read(&mut bytes, MAX_BYTES).ok()?);
    let saved = frames.find(|frame| frame.kind == HORIZON);
    let saved = saved.and_then(|frame| decode::<(u64, u64)>(&frame.payload).ok());
    saved.map(|(log, batch)| Horizon { log, batch }).unwrap_or_default()
}

pub(crate) fn file(dir: &Path) -> PathBuf {
    dir.join("committed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_round_trip_and_damaged_ones_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let marks: Vec<(_, Arc<CommitMark>)> =
            (1..=3).map(|group| (GroupId(group), Arc::default())).collect();
        marks[0].1.set(Index(7), 9);
        marks[2].1.set(Index(1 << 40), 1 << 41);
        let mut file =
            CommitMarks::new(dir.path(), Incarnation(5), marks.clone(), HorizonWatch::default());
        let read = |incarnation| read(dir.path(), Incarnation(incarnation));
        assert!(read(5).is_empty());
        file.write_if_due();
        assert!(read(5).is_empty(), "it is too early");
        file.write();
        let written = [(GroupId(1), (Index(7), 9)), (GroupId(3), (Index(1 << 40), 1 << 41))].into();
        assert_eq!((read(5), read(6)), (written, SmallMap::new()));
        let path = dir.path().join("committed");
        let whole = fs::read(&path).unwrap();
        for damaged in [&whole[..20], &[], b"anything else, and more of it"] {
            fs::write(&path, damaged).unwrap();
            assert!(read(5).is_empty());
        }
    }
}
