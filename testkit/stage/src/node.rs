//! A single node whose records, messages and events a test can inspect.
//!
//! Held effects wait in a [`HeldQueue`] until [`Node::sync`], as in a real driver. Most tests keep
//! the default [`Disk::Instant`].

use std::collections::BTreeMap;
use std::time::Duration;

use crate::words::snapshot;
use bytes::Bytes;
use synod_consensus::{Change, Event, LogRecord, Output, ReplicatedLog, Request, Snapshot, Task};
use synod_engine::{
    Blob, Context, Effect, HeldQueue, Input, Instant, LinkState, NodeId, Position, Random,
    Record as _, TaskId, To, Token, When,
};

/// Whether records become durable by themselves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Disk {
    /// After every input.
    Instant,
    /// At [`Node::sync`] only.
    Manual,
}

/// The handling of tasks that read old log entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OldLog {
    /// The task completes immediately with the entries in the records.
    AtOnce,
    /// The task fails immediately.
    Unreadable,
    /// The task stays pending until the test completes it. See [`Node::read_log`].
    Waits,
}

/// An observation for the invariants.
#[derive(Clone)]
pub enum Happened<E: ReplicatedLog> {
    /// A step: its effects and the engine's state after it.
    Step(Vec<Effect<E>>, Box<E>),
    /// An effect took place, persisting included.
    Performed(Effect<E>),
}

/// A node and its driver.
#[derive(Clone)]
#[allow(missing_debug_implementations, reason = "an engine is printed through its view")]
pub struct Node<E: ReplicatedLog> {
    pub engine: E,
    /// Whether records become durable by themselves.
    pub disk: Disk,
    /// The handling of tasks that read old log entries.
    pub old_log: OldLog,
    /// Selects routine messages, which [`sent_to`](Self::sent_to) omits.
    pub is_background: fn(&E::Message) -> bool,
    pub is_up: bool,
    /// The node's clock.
    pub now: Instant,
    pub timers: BTreeMap<E::Timer, Instant>,
    /// Sent messages that the test has not taken yet.
    pub sent: Vec<(NodeId, E::Message)>,
    /// Emitted events that the test has not taken yet.
    pub events: Vec<Event>,
    pub tasks: Vec<(TaskId, Task)>,
    /// All records written, durable or not.
    pub records: Vec<E::Record>,
    /// Observations that have not been checked yet, in order.
    pub happened: Vec<Happened<E>>,
    id: NodeId,
    durable: usize,
    /// Index in `records` of the first record replayed at the last start. The engine counts from
    /// there.
    counted_from: usize,
    held: HeldQueue<Effect<E>>,
    config: E::Config,
    random: Random,
}

impl<E: ReplicatedLog> Node<E> {
    /// Creates and starts a node that recovers from `records`.
    pub fn recover(config: E::Config, records: impl IntoIterator<Item = E::Record>) -> Self {
        let engine = E::new(config.clone());
        let id = engine.status().node;
        let mut node = Self {
            engine,
            disk: Disk::Instant,
            old_log: OldLog::AtOnce,
            is_background: |_| false,
            is_up: true,
            now: Instant::START,
            timers: BTreeMap::new(),
            sent: Vec::new(),
            events: Vec::new(),
            tasks: Vec::new(),
            records: records.into_iter().collect(),
            happened: Vec::new(),
            id,
            durable: 0,
            counted_from: 0,
            held: HeldQueue::default(),
            random: Random::new(id.0),
            config,
        };
        node.durable = node.records.len();
        node.start();
        node
    }

    /// Crashes the node. Records that are not durable are lost.
    pub fn crash(&mut self) {
        self.records.truncate(self.durable);
        self.held = HeldQueue::default();
        self.timers.clear();
        self.tasks.clear();
        self.is_up = false;
    }

    /// Starts the node from its durable records.
    pub fn start(&mut self) {
        self.engine = self.rebuilt();
        self.is_up = true;
        self.counted_from = self.durable - self.kept().len();
        self.input(Input::Start);
        self.input(Input::Flush);
    }

    /// Crashes and restarts the node.
    pub fn reboot(&mut self) {
        self.crash();
        self.start();
    }

    /// Builds a new engine from the durable records, as a restart would.
    pub fn rebuilt(&self) -> E {
        let mut engine = E::new(self.config.clone());
        for record in self.kept() {
            engine.replay(record.clone()).expect("a node can replay its own records");
        }
        engine
    }

    /// The records that a driver must retain: those that the newest checkpoint keeps, and all later
    /// ones.
    pub fn kept(&self) -> &[E::Record] {
        let durable = self.durable_records();
        let oldest = |(position, record): (usize, &E::Record)| {
            Some(position - record.checkpoint()? as usize)
        };
        let oldest = durable.iter().enumerate().rev().find_map(oldest);
        &durable[oldest.unwrap_or(0)..]
    }

    pub fn durable_records(&self) -> &[E::Record] {
        &self.records[..self.durable]
    }

    pub fn reseed(&mut self, seed: u64) {
        self.random = Random::new(seed << 8 | self.id().0);
    }

    pub fn id(&self) -> NodeId {
        self.id
    }

    pub fn view(&self) -> E::View {
        self.engine.view()
    }

    /// The effects of each step in `happened`.
    pub fn steps(&self) -> impl Iterator<Item = &[Effect<E>]> {
        self.happened.iter().filter_map(|happened| match happened {
            Happened::Step(effects, _) => Some(effects.as_slice()),
            Happened::Performed(_) => None,
        })
    }

    /// The performed effects in `happened`, including persisted records.
    pub fn performed(&self) -> impl Iterator<Item = &Effect<E>> {
        self.happened.iter().filter_map(|happened| match happened {
            Happened::Step(..) => None,
            Happened::Performed(effect) => Some(effect),
        })
    }

    /// Feeds one input without a flush, and performs the effects that are ready.
    pub fn input(&mut self, input: Input<E>) {
        self.step(input);
        let durable = if self.disk == Disk::Instant { self.records.len() } else { self.durable };
        self.sync_to(durable);
    }

    fn flushed(&mut self, input: Input<E>) {
        self.input(input);
        self.input(Input::Flush);
    }

    fn step(&mut self, input: Input<E>) {
        if let Input::Timer(timer) = &input {
            self.timers.remove(timer);
        }
        let mut effects = Vec::new();
        self.engine.step(&mut Context::new(self.now, &mut self.random, &mut effects), input);
        self.happened.push(Happened::Step(effects.clone(), Box::new(self.engine.clone())));
        for effect in effects {
            self.take_up(effect);
        }
    }

    fn take_up(&mut self, effect: Effect<E>) {
        match effect {
            Effect::Persist(record) => self.records.push(record),
            Effect::SetTimer { timer, after } => {
                self.timers.insert(timer, self.now + after);
            }
            Effect::CancelTimer(timer) => {
                self.timers.remove(&timer);
            }
            Effect::AbortTask(id) => self.tasks.retain(|(task, _)| *task != id),
            Effect::Send { when: When::Now, .. }
            | Effect::Emit { when: When::Now, .. }
            | Effect::StartTask { when: When::Now, .. } => {
                let to_itself = self.perform(effect);
                assert!(to_itself.is_none(), "sends to oneself are held");
            }
            Effect::Send { .. } | Effect::Emit { .. } | Effect::StartTask { .. } => {
                self.held.hold(Position(self.records.len() as u64), effect);
            }
        }
    }

    /// Performs an effect. Returns the message if the node sent it to itself.
    fn perform(&mut self, effect: Effect<E>) -> Option<E::Message> {
        self.happened.push(Happened::Performed(effect.clone()));
        match effect {
            Effect::Send { to: To::Node(to), message, .. } if to == self.id() => {
                return Some(message);
            }
            Effect::Send { to: To::Node(to), message, .. } => self.sent.push((to, message)),
            Effect::Emit { event, .. } => self.events.push(event),
            Effect::StartTask { id, task, .. } => self.tasks.push((id, task)),
            Effect::Send { to: To::Others, .. }
            | Effect::Persist(_)
            | Effect::SetTimer { .. }
            | Effect::CancelTimer(_)
            | Effect::AbortTask(_) => panic!("{effect} is not a held effect of a log"),
        }
        None
    }

    /// Makes everything durable, and performs what was held for it.
    pub fn sync(&mut self) {
        while self.durable < self.records.len() {
            self.sync_to(self.records.len());
        }
    }

    /// Makes the next record durable, if there is one, and performs what was held for it.
    pub fn sync_one(&mut self) {
        self.sync_to(self.records.len().min(self.durable + 1));
    }

    /// Makes the records up to `durable` durable, and performs the effects held for them. An
    /// instant disk also syncs any resulting records.
    fn sync_to(&mut self, durable: usize) {
        let newly = core::mem::replace(&mut self.durable, durable)..durable;
        let newly = self.records[newly].iter().cloned().map(Effect::Persist);
        self.happened.extend(newly.map(Happened::Performed));
        while let Some(effect) = self.held.release(Position(durable as u64)) {
            if let Some(message) = self.perform(effect) {
                let from = self.id();
                self.step(Input::Message { from, message });
                self.step(Input::Flush);
            }
        }
        self.end_reads();
        if self.disk == Disk::Instant && self.durable < self.records.len() {
            self.sync_to(self.records.len());
        }
    }

    /// Completes pending log reads as `old_log` specifies.
    fn end_reads(&mut self) {
        let is_read = |(_, task): &&(TaskId, Task)| matches!(task, Task::ReadLog { .. });
        let Some((id, task)) = self.tasks.iter().find(is_read).copied() else { return };
        let output = match self.old_log {
            OldLog::AtOnce => self.read_log(task),
            OldLog::Unreadable => Output::LogFailed,
            OldLog::Waits => return,
        };
        self.tasks.retain(|(other, _)| *other != id);
        self.step(Input::TaskDone { id, output });
        self.step(Input::Flush);
        self.sync_to(self.durable);
    }

    /// Returns the result of a log-reading task. The read fails if its records are no longer
    /// retained.
    ///
    /// # Panics
    /// If the task is not a log read.
    pub fn read_log(&self, task: Task) -> Output {
        let Task::ReadLog { first, last } = task else { panic!("{task:?} reads nothing") };
        let position = |number: u64| self.counted_from + number as usize;
        let oldest = self.durable - self.kept().len();
        match self.durable_records().get(position(first) - 1..position(last)) {
            Some(records) if position(first) > oldest => {
                Output::Log(records.iter().filter_map(LogRecord::entries).cloned().collect())
            }
            Some(_) | None => Output::LogFailed,
        }
    }

    /// Receives a message from a peer, then flushes.
    pub fn receive(&mut self, from: u64, message: E::Message) {
        self.flushed(Input::Message { from: NodeId(from), message });
    }

    /// Like [`receive`](Self::receive), and returns the replies to the sender.
    pub fn answer(&mut self, from: u64, message: E::Message) -> Vec<E::Message> {
        self.sent.clear();
        self.receive(from, message);
        self.sent_to(from)
    }

    /// Removes and returns the messages sent to `peer`, omitting background messages.
    pub fn sent_to(&mut self, peer: u64) -> Vec<E::Message> {
        let to_peer = |(to, _): &mut (NodeId, E::Message)| *to == NodeId(peer);
        let sent = self.sent.extract_if(.., to_peer).map(|(_, message)| message);
        sent.filter(|message| !(self.is_background)(message)).collect()
    }

    /// Opens or closes the session to a peer, then flushes.
    pub fn link(&mut self, peer: u64, state: LinkState) {
        self.flushed(Input::Link { peer: NodeId(peer), state });
    }

    /// Fires a timer, advancing the clock to its deadline if it is set, then flushes.
    pub fn fire(&mut self, timer: E::Timer) {
        if let Some(due) = self.timers.get(&timer) {
            self.now = self.now.max(*due);
        }
        self.flushed(Input::Timer(timer));
    }

    /// Time passes, and no timer fires.
    pub fn wait(&mut self, duration: Duration) {
        self.now = self.now + duration;
    }

    fn request(&mut self, token: u64, request: Request) {
        self.flushed(Input::Request { token: Token(token), request });
    }

    /// The user proposes a command.
    pub fn propose(&mut self, token: u64, command: impl Into<Bytes>) {
        self.request(token, Request::Propose(command.into()));
    }

    /// The user asks for a read.
    pub fn read(&mut self, token: u64) {
        self.request(token, Request::Read);
    }

    /// Requests a membership change.
    pub fn change(&mut self, token: u64, changes: impl Into<Vec<Change>>) {
        self.request(token, Request::Change(changes.into()));
    }

    /// Requests a leadership transfer to `successor`, or to the best candidate.
    pub fn transfer(&mut self, token: u64, successor: impl Into<Option<u64>>) {
        self.request(token, Request::Transfer(successor.into().map(NodeId)));
    }

    /// Reports that the state machine has applied `index`, then flushes.
    pub fn applied(&mut self, index: u64) {
        self.flushed(Input::Applied(index));
    }

    /// Reports that the state machine has applied `index` and completes the due snapshot. Does not
    /// flush.
    ///
    /// # Panics
    /// If no snapshot is due.
    pub fn compact(&mut self, index: u64) -> Blob {
        self.input(Input::Applied(index));
        let is_snapshot = |(_, task): &(TaskId, Task)| matches!(task, Task::Snapshot);
        let position = self.tasks.iter().position(is_snapshot).expect("a snapshot is due");
        let (id, _) = self.tasks.remove(position);
        let Snapshot { index, blob, .. } = snapshot(index, 0);
        self.input(Input::TaskDone { id, output: Output::Snapshot { index, blob } });
        blob
    }

    /// Drains all events and returns the indices reported as committed.
    pub fn committed(&mut self) -> Vec<u64> {
        let indices = |event: Event| match event {
            Event::Committed { batch, .. } => batch.iter().map(|(index, _)| index.0).collect(),
            Event::Install(_)
            | Event::ReadReady { .. }
            | Event::Refused { .. }
            | Event::Unknown { .. }
            | Event::Transferred { .. }
            | Event::Members(_)
            | Event::Leadership { .. } => Vec::new(),
        };
        self.events.drain(..).flat_map(indices).collect()
    }
}
