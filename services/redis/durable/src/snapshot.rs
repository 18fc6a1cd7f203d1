//! Snapshots, which are written in steps while commands go on.
//!
//! A snapshot has pieces of the keys, mixed with all effects of that time. It ends with the undo of
//! what is not committed yet. It thus restores the committed state at its *end*, which can be later
//! than the index at which the log asked for it. The state ignores the entries in between.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use synod_redis_keyspace::{Dump, SLOTS};

use crate::coding::{Malformed, Reader};
use crate::crossing::{Crossing, Marks};
use crate::record::{FORMAT, Record};
use crate::state::{DATABASES, State};

/// The size of a chunk, and of one step, for which no command runs.
const CHUNK_BYTES: usize = 64 << 10;
/// The most that the reader takes at a time.
const BLOCK_BYTES: usize = 4 * CHUNK_BYTES;
/// A snapshot whose reader lags by this much is completed in memory, so that it stops growing.
const MAX_LAG_BYTES: usize = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId(pub(crate) u64);

/// A queue of bytes, in blocks. One growing buffer would need three times their size while it moves.
#[derive(Debug, Default)]
struct Backlog {
    blocks: VecDeque<Vec<u8>>,
    bytes: usize,
}

impl Backlog {
    fn extend(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len();
        for piece in bytes.chunks(CHUNK_BYTES) {
            match self.blocks.back_mut().filter(|last| last.len() + piece.len() <= BLOCK_BYTES) {
                Some(last) => {
                    last.reserve_exact(BLOCK_BYTES - last.len());
                    last.extend_from_slice(piece);
                }
                None => self.blocks.push_back(piece.to_vec()),
            }
        }
    }

    fn pop(&mut self) -> Option<Bytes> {
        let block = self.blocks.pop_front()?;
        self.bytes -= block.len();
        Some(block.into())
    }
}

#[derive(Debug)]
struct Writer {
    /// Records that the reader has not taken.
    ready: Backlog,
    /// The copy of each database. `None` after the last record.
    progress: Option<Vec<Dump>>,
}

impl Writer {
    fn begin(&mut self) {
        let mut records = Vec::new();
        Record::Begin(FORMAT).write(&mut records);
        self.ready.extend(&records);
        self.progress = Some((0..DATABASES).map(|_| Dump::new(0..SLOTS as u16)).collect());
    }

    fn step(&mut self, state: &State, max_bytes: usize) {
        let Some(dumps) = &mut self.progress else { return };
        let (mut effects, mut records) = (Vec::new(), Vec::new());
        // A database that does not exist stays incomplete, so its copy begins when it is created. A
        // move can also bring more work to a database that was complete.
        let mut databases = state.databases();
        if let Some((database, keyspace)) =
            databases.find(|(index, _)| !dumps[usize::from(*index)].is_complete())
        {
            dumps[usize::from(database)].step(keyspace, max_bytes, None, &mut effects);
            Record::Effects { database, clock_ms: 0, effects: &effects }.write(&mut records);
        } else {
            write_end(state, &mut records);
            self.progress = None;
        }
        self.ready.extend(&records);
    }
}

/// Lets the dumps follow the values that `records` move to other keys or databases.
fn observe(dumps: &mut [Dump], records: &[u8]) {
    let mut input = Reader(records);
    while let Ok(record) = Record::read(&mut input) {
        match record {
            Record::Effects { database, effects, .. } => {
                dumps[usize::from(database)].observe(effects);
            }
            Record::Crossing(Crossing { databases, key }) => {
                let pair = dumps.get_disjoint_mut(databases.map(usize::from));
                let [source, target] = pair.expect("reading a crossing checks its databases");
                match key {
                    Some(key) => source.observe_move(key, target),
                    None => std::mem::swap(source, target),
                }
            }
            _ => {}
        }
    }
}

fn write_end(state: &State, records: &mut Vec<u8>) {
    state.write_undo(&Marks::default(), records);
    let evaluated = state.scripts.evaluated();
    for (rank, source) in state.scripts.sources().iter().enumerate() {
        Record::Script { source, is_evaluated: rank < evaluated }.write(records);
    }
    state.settings.iter().for_each(|(name, value)| Record::Setting { name, value }.write(records));
    let (partial, received) = (state.partial.0, &state.partial.1);
    Record::End { last: state.last, index: state.index, partial, received }.write(records);
}

#[derive(Debug, Default)]
pub(crate) struct Snapshots(BTreeMap<SnapshotId, Writer>);

impl Snapshots {
    pub(crate) fn begin(&mut self, id: SnapshotId) {
        self.0.entry(id).or_insert(Writer { ready: Backlog::default(), progress: None }).begin();
    }

    pub(crate) fn end(&mut self, id: SnapshotId) {
        self.0.remove(&id);
    }

    /// Whether a snapshot still collects the effects of commands.
    pub(crate) fn is_collecting(&self) -> bool {
        self.0.values().any(|writer| writer.progress.is_some())
    }

    /// Makes the unfinished snapshots start again, because another state was installed.
    pub(crate) fn restart(&mut self) {
        self.0.values_mut().filter(|writer| writer.progress.is_some()).for_each(Writer::begin);
    }

    /// Adds whole records, whose effects the keys have just got.
    #[inline]
    pub(crate) fn add(&mut self, records: &[u8]) {
        for writer in self.0.values_mut() {
            if let Some(dumps) = &mut writer.progress {
                observe(dumps, records);
                writer.ready.extend(records);
            }
        }
    }

    /// Adds the undo of the changes since `marks`. It carries deleted values, so only a snapshot that
    /// needs it pays for it.
    pub(crate) fn add_undo(&mut self, state: &State, marks: &Marks) {
        if self.is_collecting() {
            let mut records = Vec::new();
            state.write_undo(marks, &mut records);
            self.add(&records);
        }
    }

    /// Advances the snapshots whose readers lag. Returns whether another call should follow soon.
    pub(crate) fn hurry(&mut self, state: &State) -> bool {
        let lagging = self
            .0
            .values_mut()
            .filter(|writer| writer.progress.is_some() && writer.ready.bytes > MAX_LAG_BYTES);
        lagging.map(|writer| writer.step(state, CHUNK_BYTES)).count() > 0
    }

    pub(crate) fn next_chunk(
        &mut self,
        id: SnapshotId,
        state: &State,
        step_bytes: usize,
    ) -> Option<Bytes> {
        let writer = self.0.get_mut(&id)?;
        // A step copies at least one value, which may exceed a block. The reader would never catch up
        // if each call took a step.
        if writer.ready.bytes < BLOCK_BYTES {
            writer.step(state, step_bytes.min(CHUNK_BYTES));
        }
        writer.ready.pop()
    }
}

impl State {
    /// Reads a snapshot. `seed` is the secret key of the hash tables.
    pub fn restore(
        seed: [u64; 4],
        mut chunks: impl Iterator<Item = Bytes>,
    ) -> Result<Self, Malformed> {
        let (mut state, mut buffer) = (None, Vec::new());
        while let Some(chunk) = chunks.next() {
            buffer.extend_from_slice(&chunk);
            let mut input = Reader(&buffer);
            // A record that cannot be read is taken for incomplete. A damaged one stays so.
            while let Ok(record) = Record::read(&mut input) {
                match (record, &mut state) {
                    (Record::Begin(FORMAT), _) => state = Some(Self::new(seed)),
                    (Record::End { last, index, partial, received }, Some(state))
                        if input.0.is_empty() =>
                    {
                        (state.last, state.index, state.partial) =
                            (last, index, (partial, received.into()));
                        let state = std::mem::replace(state, Self::new(seed));
                        return chunks.next().map_or(Ok(state), |_| Err(Malformed));
                    }
                    (record, Some(state)) => state.apply(record)?,
                    (_, None) => return Err(Malformed),
                }
            }
            let used = buffer.len() - input.0.len();
            buffer.drain(..used);
        }
        Err(Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lagging_snapshot_takes_little_more_memory_than_its_records() {
        let mut backlog = Backlog::default();
        let records = Vec::from_iter((0..9).map(|byte| vec![byte; 500_000]));
        for record in &records {
            backlog.extend(record);
        }
        assert!(backlog.blocks.iter().map(Vec::capacity).sum::<usize>() < backlog.bytes / 2 * 3);

        assert!(Vec::from_iter(std::iter::from_fn(|| backlog.pop())).concat() == records.concat());
        assert_eq!(backlog.bytes, 0);
    }
}
