//! A test engine whose actions are controlled by requests.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use synod_engine::{
    Class, Context, Corrupt, Engine, Input, Instant, NoRecord, NodeId, Record, Sound, Unchecked,
};
use synod_explore::{Ask, Budget, Network, Scope};

/// Stores numbers, and exposes the last one when its timer fires. The timer is set at start.
#[derive(Clone, Debug)]
pub(crate) struct Puppet {
    /// Whether the fingerprint covers the whole state.
    is_notified: bool,
    last: u64,
    pub(crate) shown: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Order {
    Take(u64),
    /// Set the timer.
    Wind,
    Unwind,
    /// Persist a record, then send this message to all peers.
    Send(Word),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Word {
    Hello,
    /// The receiver sends this message back.
    Ball,
}

#[derive(Clone, Hash, Debug)]
pub(crate) struct Note;

impl Record for Note {}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a note")
    }
}

impl fmt::Display for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hello => "hello",
            Self::Ball => "a ball",
        })
    }
}

impl synod_engine::Message for Word {
    fn class(&self) -> Class {
        match self {
            Self::Hello => Class::Ordered { lane: 0 },
            Self::Ball => Class::Ordered { lane: 1 },
        }
    }
}

impl Engine for Puppet {
    type Config = bool;
    type Message = Word;
    type Record = Note;
    type Timer = ();
    type Request = Order;
    type Event = NoRecord;
    type Task = ();
    type Output = ();
    type Rules = Sound;
    type View = u64;

    fn new(is_notified: bool) -> Self {
        Self { is_notified, last: 0, shown: None }
    }

    fn replay(&mut self, _: Note) -> Result<(), Corrupt> {
        Ok(())
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        let second = Duration::from_secs(1);
        match input {
            Input::Start | Input::Request { request: Order::Wind, .. } => {
                context.set_timer((), second);
            }
            Input::Request { request: Order::Take(number), .. } => self.last = number,
            Input::Request { request: Order::Unwind, .. } => context.cancel_timer(()),
            Input::Request { request: Order::Send(word), .. } => {
                context.persist(Note);
                context.send_others(word);
            }
            Input::Message { from, message: Word::Ball } => context.send(from, Word::Ball),
            Input::Timer(()) => self.shown = Some(self.last),
            _ => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, _: Instant, hasher: &mut H) {
        (self.shown, self.is_notified.then_some(self.last)).hash(hasher);
    }

    fn view(&self) -> u64 {
        self.last
    }
}

/// A scope of `nodes` puppets. The first one receives `orders`, in any order.
pub(crate) fn puppets(nodes: u64, orders: &[Order]) -> Scope<Puppet, Unchecked> {
    let ask = |order: &Order| Ask {
        request: *order,
        words: format!("{order:?}").to_lowercase(),
        node: Some(NodeId(1)),
        is_for: |_: &Puppet| true,
    };
    Scope {
        nodes: (1..=nodes).map(|id| (NodeId(id), true)).collect(),
        invariants: Unchecked,
        asks: orders.iter().map(ask).collect(),
        network: Network::Links,
        budget: Budget::NONE,
        is_settled: false,
        is_timed: false,
        applied: |_| None,
        goal: None,
    }
}
