//! An engine with its held effects and timers. Uses no thread, socket, file or async runtime.
//!
//! A driver steps the host through a batch of inputs, ends the batch with [`Host::flush`], and
//! reports disk progress with [`Host::durable`]. Effects go to [`Outlets`].
//!
//! In a real node, `core.rs` drives the hosts. Next: the engine, such as `node.rs` in
//! `protocols/raft`, and then `core/effects.rs`, which implements [`Outlets`].

mod cadence;
pub(crate) mod step_log;
pub(crate) mod timers;

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;

use synod_engine::{
    Class, Context, Effect, Engine, GroupId, HeldQueue, Input, Instant, LinkState, Message as _,
    NodeId, Position, Random, TaskId, To, When,
};
use synod_io::panic::tolerate;

use crate::host::cadence::Cadence;
use crate::host::timers::Timers;

/// Performs an engine's effects. Calls come in the order in which the effects must happen.
pub trait Outlets<E: Engine> {
    /// Append a record to the log. `position` counts the records of this run.
    fn persist(&mut self, _position: Position, record: E::Record) {
        unreachable!("the outlets of an engine with records store them, but not {record:?}");
    }
    /// Send to a peer, never to oneself.
    fn send(&mut self, to: NodeId, message: E::Message);
    /// Send to all `others`. An implementation that can broadcast may override this to avoid
    /// copies.
    fn send_others(&mut self, others: &[NodeId], message: E::Message) {
        others.iter().for_each(|other| self.send(*other, message.clone()));
    }
    /// Start a task.
    fn start(&mut self, id: TaskId, task: E::Task) {
        unreachable!("the outlets of an engine with tasks start them, but not {id}: {task:?}");
    }
    /// Abort a task, if it was started and still runs.
    fn abort(&mut self, _: TaskId) {}
    fn emit(&mut self, event: E::Event);
    /// Observe a message that the engine is about to receive from itself. No action is required.
    fn to_self(&mut self, message: &E::Message) {
        let _ = message;
    }
}

/// An engine with its held effects and timers.
pub struct Host<E: Engine> {
    node: NodeId,
    /// The group's id for log output, if the node has several groups.
    group: Option<GroupId>,
    /// Whether the steps stay out of the log output.
    has_secrets: bool,
    others: Vec<NodeId>,
    engine: E,
    random: Random,
    effects: Vec<Effect<E>>,
    held: HeldQueue<Held<E>>,
    persisted: Position,
    durable: Position,
    timers: Timers<E::Timer>,
    /// Aligns periodic timers with those of other groups, if that is wanted.
    cadence: Option<Cadence<E::Timer>>,
    to_self: VecDeque<E::Message>,
    /// Whether a panic of the engine stops only the engine.
    contains_panics: bool,
    /// A stopped engine gets no input, as if its process had crashed.
    is_stopped: bool,
}

/// An effect that may have to wait for the disk.
enum Held<E: Engine> {
    Send(NodeId, E::Message),
    Start(TaskId, E::Task),
    Emit(E::Event),
}

impl<E: Engine> Host<E> {
    /// Hosts `engine`, which has replayed its records, on `node`; the group has these `others`.
    pub fn new(node: NodeId, others: Vec<NodeId>, engine: E, random: Random) -> Self {
        Self {
            node,
            group: None,
            has_secrets: false,
            others,
            engine,
            random,
            effects: Vec::new(),
            held: HeldQueue::default(),
            persisted: Position::default(),
            durable: Position::default(),
            timers: Timers::default(),
            cadence: None,
            to_self: VecDeque::new(),
            contains_panics: false,
            is_stopped: false,
        }
    }

    /// Includes `group` in the log output of each step, for nodes with several groups.
    pub(crate) fn one_of_many(self, group: GroupId) -> Self {
        Self { group: Some(group), ..self }
    }

    pub(crate) fn with_secrets(self, has_secrets: bool) -> Self {
        Self { has_secrets, ..self }
    }

    /// Postpones periodic timers a little, until they fire together with those of other hosts.
    pub(crate) fn with_cadence(self) -> Self {
        Self { cadence: Some(Cadence::new()), ..self }
    }

    /// Makes a panic in a step [stop](Self::stop) the engine.
    pub(crate) fn contain_panics(&mut self) {
        self.contains_panics = true;
    }

    /// Drops all further inputs. The effects of earlier steps are still performed.
    pub(crate) fn stop(&mut self) {
        self.is_stopped = true;
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    pub fn engine(&self) -> &E {
        &self.engine
    }

    pub fn others(&self) -> &[NodeId] {
        &self.others
    }

    /// Replaces the other members, and returns the new ones.
    pub fn regroup(&mut self, others: Vec<NodeId>) -> Vec<NodeId> {
        let before = std::mem::replace(&mut self.others, others);
        let is_new = |node: &NodeId| !before.contains(node);
        self.others.iter().copied().filter(is_new).collect()
    }

    /// The number of records persisted in this run.
    pub fn persisted(&self) -> Position {
        self.persisted
    }

    /// The deadline of the next timer.
    pub fn deadline(&self) -> Option<Instant> {
        self.timers.next()
    }

    pub fn due(&self, timer: E::Timer) -> Option<Instant> {
        self.timers.deadline(timer)
    }

    /// The number of effects that wait for the disk.
    pub fn held(&self) -> usize {
        self.held.len()
    }

    /// The tasks that wait for the disk.
    pub(crate) fn held_tasks(&self) -> impl Iterator<Item = &E::Task> {
        self.held.iter().filter_map(|held| match held {
            Held::Start(_, task) => Some(task),
            Held::Send(..) | Held::Emit(_) => None,
        })
    }

    /// Takes one input; of a link's session that begins or ends, by [`link`](Self::link). Its effects are performed by the
    /// [`flush`](Self::flush) that ends the batch.
    pub fn step(&mut self, now: Instant, input: Input<E>) {
        if self.is_stopped {
            return;
        }
        if !self.has_secrets {
            step_log::log_input(self.group, &input);
        }
        let gathered = self.effects.len();
        let mut context = Context::new(now, &mut self.random, &mut self.effects);
        if !self.contains_panics {
            self.engine.step(&mut context, input);
        } else if tolerate(AssertUnwindSafe(|| self.engine.step(&mut context, input))).is_err() {
            // Half a step may have sent a promise without the record that keeps it.
            self.effects.truncate(gathered);
            self.stop();
        }
        if !self.has_secrets {
            step_log::log_effects(self.group, &self.effects[gathered..]);
        }
    }

    /// Runs `act` on the engine outside any input. As with [`step`](Self::step), the next flush
    /// performs the effects.
    pub fn act(&mut self, now: Instant, act: impl FnOnce(&mut E, &mut Context<'_, E>)) {
        let mut context = Context::new(now, &mut self.random, &mut self.effects);
        act(&mut self.engine, &mut context);
    }

    /// Reports that a link's session began or ended. Held ordered messages for the peer are dropped
    /// in both cases, since they belong to an earlier session or to none.
    pub fn link(
        &mut self,
        now: Instant,
        peer: NodeId,
        state: LinkState,
        outlets: &mut impl Outlets<E>,
    ) {
        // Earlier steps of this batch may have produced messages for the old session. They must
        // reach the held queue first, or they would escape the cancellation.
        self.perform(now, outlets);
        self.held.cancel(|held| match held {
            Held::Send(to, message) => {
                *to == peer && matches!(message.class(), Class::Ordered { .. })
            }
            Held::Start(..) | Held::Emit(_) => false,
        });
        self.step(now, Input::Link { peer, state });
    }

    /// Fires the timers that are due; returns how many.
    pub fn fire(&mut self, now: Instant, outlets: &mut impl Outlets<E>) -> usize {
        let mut fired = 0;
        while let Some(timer) = self.timers.take_due(now) {
            self.step(now, Input::Timer(timer));

            // The step may have reset or cancelled another timer that is due.
            self.perform(now, outlets);
            fired += 1;

            if let (Some(cadence), Some(deadline)) =
                (&mut self.cadence, self.timers.deadline(timer))
            {
                self.timers.set(timer, cadence.adjust(timer, now, deadline));
            }
        }
        fired
    }

    /// Releases the effects that waited for records up to `durable`. Does not end the batch.
    pub fn durable(&mut self, now: Instant, durable: Position, outlets: &mut impl Outlets<E>) {
        if durable > self.durable {
            self.durable = durable;
            step_log::durable(self.group, durable);
        }
        self.release(now, outlets);
    }

    /// Ends a batch: the engine sends what it gathered, and all effects are performed.
    pub fn flush(&mut self, now: Instant, outlets: &mut impl Outlets<E>) {
        self.step(now, Input::Flush);
        self.perform(now, outlets);
        self.release(now, outlets);
    }

    /// Performs held effects that are ready. Messages from the engine to itself may cause more.
    fn release(&mut self, now: Instant, outlets: &mut impl Outlets<E>) {
        loop {
            while let Some(held) = self.held.release(self.durable) {
                match held {
                    // The engine receives its own vote or acknowledgement only here, so it counts
                    // itself in a quorum only once its record is durable.
                    Held::Send(to, message) if to == self.node => self.to_self.push_back(message),
                    Held::Send(to, message) => outlets.send(to, message),
                    Held::Start(id, task) => outlets.start(id, task),
                    Held::Emit(event) => outlets.emit(event),
                }
            }
            if self.to_self.is_empty() {
                return;
            }

            // These messages form a batch of their own, whose effects may be ready at once.
            while let Some(message) = self.to_self.pop_front() {
                outlets.to_self(&message);
                self.step(now, Input::Message { from: self.node, message });
            }
            self.step(now, Input::Flush);
            self.perform(now, outlets);
        }
    }

    /// Dispatches the gathered effects.
    fn perform(&mut self, now: Instant, outlets: &mut impl Outlets<E>) {
        // The order matters: a held effect waits for exactly the records that precede it.
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Persist(record) => {
                    self.persisted = self.persisted.next();
                    outlets.persist(self.persisted, record);
                }
                Effect::Send { to: To::Node(to), message, when } => {
                    self.send(to, message, when, outlets);
                }
                Effect::Send { to: To::Others, message, when: When::Now } => {
                    outlets.send_others(&self.others, message);
                }
                Effect::Send { to: To::Others, message, when: When::Held } => {
                    // Each peer gets its own copy, which `link` can cancel separately.
                    for other in 0..self.others.len() {
                        self.send(self.others[other], message.clone(), When::Held, outlets);
                    }
                }
                Effect::SetTimer { timer, after } => self.timers.set(timer, now + after),
                Effect::CancelTimer(timer) => self.timers.cancel(timer),
                Effect::StartTask { id, task, when: When::Now } => outlets.start(id, task),
                Effect::StartTask { id, task, when: When::Held } => {
                    self.held.hold(self.persisted, Held::Start(id, task));
                }
                Effect::AbortTask(id) => {
                    // The task may still wait for the disk, or may have started.
                    self.held.cancel(|held| matches!(held, Held::Start(start, _) if *start == id));
                    outlets.abort(id);
                }
                Effect::Emit { event, when: When::Now } => outlets.emit(event),
                Effect::Emit { event, when: When::Held } => {
                    self.held.hold(self.persisted, Held::Emit(event));
                }
            }
        }

        // The empty buffer is put back to reuse its allocation.
        self.effects = effects;
    }

    /// Sends or holds a message. A message to this node is always held.
    fn send(&mut self, to: NodeId, message: E::Message, when: When, outlets: &mut impl Outlets<E>) {
        if when == When::Held || to == self.node {
            self.held.hold(self.persisted, Held::Send(to, message));
        } else {
            outlets.send(to, message);
        }
    }
}
