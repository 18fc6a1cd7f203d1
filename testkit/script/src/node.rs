//! A node of a script: its engine, its disk, its timers, and its local [`User`].

use std::collections::{BTreeMap, VecDeque};

use synod_consensus::{Batch, Epoch, LogRecord, Output, Payload, Scripted, Status};
use synod_engine::{
    Effect, Engine, HeldQueue, Input, Instant, NodeId, Position, Random, Record, TaskId,
};

use crate::error::Failure;
use crate::expect::Known;
use crate::user::{Commands, User};

pub(crate) type Config<L> = <L as Engine>::Config;
pub(crate) type Message<L> = <L as Engine>::Message;
pub(crate) type RecordOf<L> = <L as Engine>::Record;
type Timer<L> = <L as Engine>::Timer;

pub(crate) struct Node<L: Scripted> {
    pub(crate) id: NodeId,
    config: Config<L>,
    /// `None` while the node is down.
    pub(crate) engine: Option<L>,
    restarts: u64,
    pub(crate) random: Random,
    pub(crate) timers: BTreeMap<Timer<L>, Instant>,
    /// Whether the node is paused. Inputs then queue up in its inbox.
    pub(crate) is_paused: bool,
    /// Inputs to process before the next flush.
    pub(crate) inbox: VecDeque<Input<L>>,
    pub(crate) disk: Disk<RecordOf<L>>,
    pub(crate) held: HeldQueue<Effect<L>>,
    pub(crate) user: User,
    /// The snapshot that the engine asked for and that is not written yet.
    pub(crate) snapshot: Option<TaskId>,
    /// Durable snapshots, by blob.
    pub(crate) blobs: BTreeMap<u64, Commands>,
}

/// A disk: a list of records, of which a prefix is durable.
pub(crate) struct Disk<R> {
    pub(crate) records: Vec<R>,
    pub(crate) durable: usize,
    /// Index of the first record replayed at the last start. The engine counts from there.
    counted_from: usize,
    /// Whether it syncs only on command.
    pub(crate) is_held: bool,
}

impl<R> Disk<R> {
    fn with(records: Vec<R>) -> Self {
        Self { durable: records.len(), records, counted_from: 0, is_held: false }
    }

    /// The position after the last written record.
    pub(crate) fn written(&self) -> Position {
        Position(self.records.len() as u64)
    }
}

impl<L: Scripted> Node<L> {
    /// Creates a stopped node with these durable records.
    pub(crate) fn new(id: NodeId, config: Config<L>, records: Vec<RecordOf<L>>) -> Self {
        Self {
            id,
            config,
            engine: None,
            restarts: 0,
            random: Random::new(id.0),
            timers: BTreeMap::new(),
            is_paused: false,
            inbox: VecDeque::new(),
            disk: Disk::with(records),
            held: HeldQueue::default(),
            user: User::default(),
            snapshot: None,
            blobs: BTreeMap::new(),
        }
    }

    /// Rebuilds the engine from what is durable, from the oldest record on that the newest checkpoint
    /// keeps.
    pub(crate) fn start(&mut self) -> Result<&L, Failure> {
        self.restarts += 1;
        self.random = Random::new(self.id.0 << 32 | self.restarts);
        let durable = &self.disk.records[..self.disk.durable];
        let position =
            durable.iter().rposition(|record| record.checkpoint().is_some()).unwrap_or(0);
        let keeps = durable.get(position).and_then(Record::checkpoint).unwrap_or(0);
        let first = position.saturating_sub(keeps as usize);
        let mut engine = L::new(self.config.clone());
        self.disk.counted_from = first;
        for record in &durable[first..] {
            let corrupt = |corrupt| Failure::Broken(format!("{} cannot start: {corrupt}", self.id));
            engine.replay(record.clone()).map_err(corrupt)?;
        }
        self.inbox.push_back(Input::Start);
        Ok(self.engine.insert(engine))
    }

    /// Returns the log entries in these records. Scripts never discard old records.
    pub(crate) fn read_log(&self, first: u64, last: u64) -> Output {
        let position = |number: u64| self.disk.counted_from + number as usize;
        let Some(records) =
            self.disk.records[..self.disk.durable].get(position(first) - 1..position(last))
        else {
            return Output::LogFailed;
        };
        Output::Log(records.iter().filter_map(LogRecord::entries).cloned().collect())
    }

    /// Crashes the node. State that is not durable is lost.
    pub(crate) fn crash(&mut self) {
        self.engine = None;
        self.is_paused = false;
        self.timers.clear();
        self.inbox.clear();
        self.held = HeldQueue::default();
        self.disk.records.truncate(self.disk.durable);
        self.user = User::default();
        self.snapshot = None;
    }

    /// The timer of this name, or the only one that is set, and when it is due.
    pub(crate) fn timer(&self, name: Option<&str>) -> Result<(Timer<L>, Instant), Failure> {
        let fits = |timer: &Timer<L>| {
            name.is_none_or(|name| format!("{timer:?}").eq_ignore_ascii_case(name))
        };
        let mut fitting = self.timers.iter().filter(|(timer, _)| fits(timer));
        match (fitting.next(), fitting.next()) {
            (Some((timer, due)), None) => Ok((*timer, *due)),
            _ => {
                let set: Vec<_> = self.timers.keys().collect();
                Err(Failure::Senseless(format!("which timer? {} has set {set:?}", self.id)))
            }
        }
    }

    /// Returns the node's observable state, if it is up.
    pub(crate) fn known(&self) -> Option<Known> {
        let engine = self.engine.as_ref()?;
        let status: Status = engine.status();
        let applies = self.user.commands().spelled();
        Some(Known { status, log: epochs(&engine.entries()), applies })
    }
}

/// The epoch of each entry.
pub(crate) fn epochs(batches: &[Batch]) -> Vec<Epoch> {
    let epochs = batches.iter().flat_map(|batch| std::iter::repeat_n(batch.epoch(), batch.len()));
    epochs.collect()
}

/// A command as text; `None` for an entry that is none.
pub(crate) fn spelled(payload: &Payload) -> Option<String> {
    match payload {
        Payload::Noop | Payload::Members(_) => None,
        Payload::Command(command) => Some(String::from_utf8_lossy(command).into_owned()),
    }
}
