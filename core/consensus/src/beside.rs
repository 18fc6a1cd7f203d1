//! Combines a log and a second engine into one, for drivers that run one engine per node, such as
//! the simulator.
//!
//! User requests and events belong to the log. The second engine receives a fixed list of requests
//! at each start, and is checked through its state. Like gossip, it has no records and no tasks,
//! because a checkpoint of the log would drop its records.
//!
//! On a real node, each of the two is a separate group.

use alloc::vec::Vec;
use core::convert::Infallible;
use core::fmt;
use core::hash::Hasher;

use synod_engine::{
    Blob, Class, Context, Corrupt, Effect, Engine, Input, Instant, Invariants, Message, NoRecord,
    NodeId, Sometimes, Stepped, To, Token, Violation, When,
};

use crate::{Event, Index, LogRecord, Output, ReplicatedLog, Request, Status, Task};

/// An engine that can run beside a log.
pub trait Companion: Engine<Record = NoRecord, Task = Infallible> {}

impl<E: Engine<Record = NoRecord, Task = Infallible>> Companion for E {}

/// A log and a second engine, run as one engine.
#[derive(Clone)]
pub struct Beside<L, E: Engine> {
    pub log: L,
    pub other: E,
    asks: Vec<E::Request>,
}

/// The configuration of both engines. `L` and `E` are their configuration types, and `R` is the
/// second engine's request type.
#[derive(Clone, Debug)]
pub struct BesideConfig<L, E, R> {
    pub log: L,
    pub other: E,
    /// The requests that the other engine receives at each start.
    pub asks: Vec<R>,
}

/// A message or timer, tagged with the engine that it belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Of<L, E> {
    Log(L),
    Other(E),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Views<L, E>(L, E);

impl<L: ReplicatedLog, E: Companion> Beside<L, E> {
    fn step_log(&mut self, context: &mut Context<'_, Self>, input: Input<L>) {
        let mut effects = Vec::new();
        self.log.step(&mut Context::new(context.now(), context.random(), &mut effects), input);
        for effect in effects {
            match effect {
                Effect::Persist(record) => context.persist(record),
                Effect::Send { to, message, when } => send(context, to, Of::Log(message), when),
                Effect::SetTimer { timer, after } => context.set_timer(Of::Log(timer), after),
                Effect::CancelTimer(timer) => context.cancel_timer(Of::Log(timer)),
                Effect::StartTask { id, task, .. } => context.start_task(id, task),
                Effect::AbortTask(id) => context.abort_task(id),
                Effect::Emit { event, when: When::Now } => context.emit_now(event),
                Effect::Emit { event, when: When::Held } => context.emit(event),
            }
        }
    }

    fn step_other(&mut self, context: &mut Context<'_, Self>, input: Input<E>) {
        let mut effects = Vec::new();
        self.other.step(&mut Context::new(context.now(), context.random(), &mut effects), input);
        for effect in effects {
            match effect {
                Effect::Persist(record) => match record {},
                Effect::Send { to, message, when } => send(context, to, Of::Other(message), when),
                Effect::SetTimer { timer, after } => context.set_timer(Of::Other(timer), after),
                Effect::CancelTimer(timer) => context.cancel_timer(Of::Other(timer)),
                Effect::StartTask { task, .. } => match task {},
                Effect::AbortTask(_) | Effect::Emit { .. } => {}
            }
        }
    }
}

/// Forwards a send. A message to all other members is always held.
fn send<E: Engine>(context: &mut Context<'_, E>, to: To, message: E::Message, when: When) {
    match (to, when) {
        (To::Others, _) => context.send_others(message),
        (To::Node(node), When::Now) => context.send_now(node, message),
        (To::Node(node), When::Held) => context.send(node, message),
    }
}

impl<L: ReplicatedLog, E: Companion> Engine for Beside<L, E> {
    type Config = BesideConfig<L::Config, E::Config, E::Request>;
    type Message = Of<L::Message, E::Message>;
    type Record = L::Record;
    type Timer = Of<L::Timer, E::Timer>;
    type Request = Request;
    type Event = Event;
    type Task = Task;
    type Output = Output;
    type Rules = L::Rules;
    type View = Views<L::View, E::View>;

    fn new(config: Self::Config) -> Self {
        let BesideConfig { log, other, asks } = config;
        Self { log: L::new(log), other: E::new(other), asks }
    }

    fn replay(&mut self, record: L::Record) -> Result<(), Corrupt> {
        self.log.replay(record)
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Start => {
                self.step_log(context, Input::Start);
                self.step_other(context, Input::Start);

                // These tokens cannot be confused with the log's, because the events of the other
                // engine are dropped.
                for (token, request) in (1..).map(Token).zip(self.asks.clone()) {
                    self.step_other(context, Input::Request { token, request });
                }
            }
            Input::Message { from, message: Of::Log(message) } => {
                self.step_log(context, Input::Message { from, message });
            }
            Input::Message { from, message: Of::Other(message) } => {
                self.step_other(context, Input::Message { from, message });
            }
            Input::Timer(Of::Log(timer)) => self.step_log(context, Input::Timer(timer)),
            Input::Timer(Of::Other(timer)) => self.step_other(context, Input::Timer(timer)),
            Input::Request { token, request } => {
                self.step_log(context, Input::Request { token, request });
            }
            Input::Cancel(token) => self.step_log(context, Input::Cancel(token)),
            Input::Link { peer, state } => {
                self.step_log(context, Input::Link { peer, state });
                self.step_other(context, Input::Link { peer, state });
            }
            Input::TaskDone { id, output } => {
                self.step_log(context, Input::TaskDone { id, output });
            }
            Input::Applied(index) => self.step_log(context, Input::Applied(index)),
            Input::Flush => {
                self.step_log(context, Input::Flush);
                self.step_other(context, Input::Flush);
            }
        }
    }

    fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        self.log.fingerprint(now, hasher);
        self.other.fingerprint(now, hasher);
    }

    fn view(&self) -> Self::View {
        Views(self.log.view(), self.other.view())
    }
}

impl<L: ReplicatedLog, E: Companion> ReplicatedLog for Beside<L, E>
where
    L::Record: LogRecord,
{
    fn status(&self) -> Status {
        self.log.status()
    }

    fn recall(&mut self, committed: Index) {
        self.log.recall(committed);
    }

    fn founds_nothing(&mut self) {
        self.log.founds_nothing();
    }

    fn lease(&self) -> Option<Instant> {
        self.log.lease()
    }
}

impl<L: Message, E: Message> Message for Of<L, E> {
    fn class(&self) -> Class {
        match self {
            Self::Log(message) => message.class(),
            Self::Other(message) => message.class(),
        }
    }

    fn attachment(&self) -> Option<Blob> {
        match self {
            Self::Log(message) => message.attachment(),
            Self::Other(message) => message.attachment(),
        }
    }

    fn counts(&self) -> bool {
        match self {
            Self::Log(message) => message.counts(),
            Self::Other(message) => message.counts(),
        }
    }

    fn fills_disk(&self) -> bool {
        match self {
            Self::Log(message) => message.fills_disk(),
            Self::Other(message) => message.fills_disk(),
        }
    }

    fn is_deferrable(&self) -> bool {
        match self {
            Self::Log(message) => message.is_deferrable(),
            Self::Other(message) => message.is_deferrable(),
        }
    }
}

impl<L: fmt::Display, E: fmt::Display> fmt::Display for Of<L, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(inner) => inner.fmt(f),
            Self::Other(inner) => inner.fmt(f),
        }
    }
}

impl<L: fmt::Display, E: fmt::Display> fmt::Display for Views<L, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; beside it {}", self.0, self.1)
    }
}

/// Applies a log's invariant checker `I` to a log that runs beside another engine.
#[derive(Clone, Debug, Default)]
pub struct OfLog<I>(pub I);

/// Unwraps an effect of the log. Returns `None` for an effect of the other engine.
fn of_log<L: ReplicatedLog, E: Companion>(effect: &Effect<Beside<L, E>>) -> Option<Effect<L>> {
    Some(match effect.clone() {
        Effect::Persist(record) => Effect::Persist(record),
        Effect::Send { to, message: Of::Log(message), when } => Effect::Send { to, message, when },
        Effect::SetTimer { timer: Of::Log(timer), after } => Effect::SetTimer { timer, after },
        Effect::CancelTimer(Of::Log(timer)) => Effect::CancelTimer(timer),
        Effect::StartTask { id, task, when } => Effect::StartTask { id, task, when },
        Effect::AbortTask(id) => Effect::AbortTask(id),
        Effect::Emit { event, when } => Effect::Emit { event, when },
        Effect::Send { message: Of::Other(_), .. }
        | Effect::SetTimer { timer: Of::Other(_), .. }
        | Effect::CancelTimer(Of::Other(_)) => return None,
    })
}

impl<L: ReplicatedLog, E: Companion, I: Invariants<L>> Invariants<Beside<L, E>> for OfLog<I> {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Beside<L, E>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        let Stepped { node, now, effects, after } = *step;
        let effects: Vec<_> = effects.iter().filter_map(of_log).collect();
        self.0.stepped(&Stepped { node, now, effects: &effects, after: &after.log }, sometimes)
    }

    fn performed(&mut self, node: NodeId, effect: &Effect<Beside<L, E>>) -> Result<(), Violation> {
        of_log(effect).map_or(Ok(()), |effect| self.0.performed(node, &effect))
    }

    fn recovered(&mut self, node: NodeId, engine: &Beside<L, E>) -> Result<(), Violation> {
        self.0.recovered(node, &engine.log)
    }

    fn wiped(&mut self, node: NodeId) {
        self.0.wiped(node);
    }

    fn checkpoint<'a>(
        &mut self,
        nodes: &mut dyn Iterator<Item = (NodeId, &'a Beside<L, E>)>,
    ) -> Result<(), Violation>
    where
        Beside<L, E>: 'a,
    {
        self.0.checkpoint(&mut nodes.map(|(node, engine)| (node, &engine.log)))
    }
}
