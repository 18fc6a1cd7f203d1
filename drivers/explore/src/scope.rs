//! The scope of a search: a few nodes, their users' requests, and a fault budget.

use std::fmt;
use std::hash::Hash;
use std::str::FromStr;
use std::sync::Arc;

use synod_engine::{Engine, HeldQueue, Instant, Invariants, NodeId};

use crate::state::{Node, Slot, State};
use crate::timers::TimerList;
use crate::turn::Turn;

/// An engine whose states can be hashed and shared between threads.
pub trait Explored:
    Engine<
        Config: Send + Sync,
        Message: Hash + Send + Sync,
        Record: Hash + Send + Sync,
        Timer: Hash + Send + Sync,
        Request: Send + Sync,
        Event: Send + Sync,
        Task: Send + Sync,
        Output: Send + Sync,
    > + Send
    + Sync
    + 'static
{
}

impl<E> Explored for E where
    E: Engine<
            Config: Send + Sync,
            Message: Hash + Send + Sync,
            Record: Hash + Send + Sync,
            Timer: Hash + Send + Sync,
            Request: Send + Sync,
            Event: Send + Sync,
            Task: Send + Sync,
            Output: Send + Sync,
        > + Send
        + Sync
        + 'static
{
}

/// An invariant checker that can be hashed. Its history is part of the state, because past actions
/// determine which later ones are allowed.
pub trait Folds<E: Engine>: Invariants<E> + Clone + Hash + Send + Sync + 'static {}

impl<E: Engine, I: Invariants<E> + Clone + Hash + Send + Sync + 'static> Folds<E> for I {}

/// A small cluster, and everything that may happen to it.
#[derive(Clone, Debug)]
pub struct Scope<E: Engine, I> {
    pub nodes: Vec<(NodeId, E::Config)>,
    /// The invariant checker in its initial state.
    pub invariants: I,
    /// The local users' requests. Each is made at most once, at any time.
    pub asks: Vec<Ask<E>>,
    pub network: Network,
    /// The maximum number of faults in one history.
    pub budget: Budget,
    /// Whether histories begin after a fault-free run to the goal, instead of right after all nodes
    /// start.
    pub is_settled: bool,
    /// Whether the engine compares instants. If false, time stands still and any pending timer may
    /// fire. If true, each timer that fires advances the clock, and a node's timers fire in
    /// deadline order.
    pub is_timed: bool,
    /// Returns the applied position that a local user reports after this event, if any.
    pub applied: fn(&E::Event) -> Option<u64>,
    /// The liveness goal, which must be reached once faults stop.
    pub goal: Option<Goal<E>>,
}

/// A request that a local user may make.
#[derive(Clone, Debug)]
pub struct Ask<E: Engine> {
    pub request: E::Request,
    /// The request as a [scenario](crate::Trail) command, with `*` for the node.
    pub words: String,
    /// The node that receives the request; `None` for any.
    pub node: Option<NodeId>,
    /// Whether a node in this state may receive the request.
    pub is_for: fn(&E) -> bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Goal<E> {
    /// Whether the goal is reached. Called only when all nodes are up.
    pub is_reached: fn(&[(NodeId, &E)]) -> bool,
    /// Sampling rate: one in this many finished histories is continued to check the goal.
    pub of: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Network {
    /// Each link preserves order. A crash closes the node's links: their messages are lost, and the
    /// other ends are notified.
    Links,
    /// Like `Links`, but order is preserved only within each lane, so heartbeats can overtake
    /// entries.
    Lanes,
    /// Messages arrive in any order and with any delay. There are no link events.
    Datagrams,
}

impl Network {
    const ALL: [(Self, &str); 3] =
        [(Self::Links, "links"), (Self::Lanes, "lanes"), (Self::Datagrams, "datagrams")];
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = Self::ALL.iter().find(|(network, _)| network == self);
        f.write_str(named.expect("all have names").1)
    }
}

impl FromStr for Network {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let named = Self::ALL.into_iter().find(|(_, known)| *known == name);
        named.map(|(network, _)| network).ok_or("the network must be links, lanes or datagrams")
    }
}

/// The maximum number of timeouts and faults of each kind in one history.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Budget {
    /// Timers that fire.
    pub timeouts: u8,
    /// Nodes that crash; they may start again at any time.
    pub crashes: u8,
    /// Datagrams that are lost. A datagram that merely stays in flight uses no budget.
    pub losses: u8,
    /// Datagrams that arrive twice.
    pub duplicates: u8,
    /// Disk stalls. Each lasts from a write until the disk syncs or its node crashes.
    pub stalls: u8,
}

impl Budget {
    /// No faults, and no timer fires.
    pub const NONE: Self = Self { timeouts: 0, crashes: 0, losses: 0, duplicates: 0, stalls: 0 };
}

impl<E: Explored, I: Folds<E>> Scope<E, I> {
    /// The state after all nodes have started.
    ///
    /// # Panics
    /// If an invariant is already violated in that state.
    pub(crate) fn first(&self) -> State<E, I> {
        self.started(None).0
    }

    /// Like `first`, but also appends the nodes' start actions to `lines`, if given.
    pub(crate) fn started(&self, lines: Option<Vec<String>>) -> (State<E, I>, Option<Vec<String>>) {
        let slot = |(id, config): &(NodeId, E::Config)| {
            let survivor = Some(Arc::new(E::new(config.clone())));
            let node = Node {
                engine: None,
                survivor,
                timers: TimerList::new(),
                unsynced: None,
                held: HeldQueue::default(),
            };
            Slot { id: *id, node: Arc::new(node), print: 0 }
        };
        let state = State {
            now: Instant::START,
            nodes: self.nodes.iter().map(slot).collect(),
            flights: Vec::new(),
            asked: 0,
            left: self.budget,
            invariants: Arc::new(self.invariants.clone()),
            memory: 0,
            broken: None,
            print: 0,
        };
        let mut turn = Turn::new(self, state, 0);
        turn.lines = lines;
        turn.found().expect("the initial state violates no invariant");
        turn.state.reprint(self, None);
        (turn.state, turn.lines)
    }
}
