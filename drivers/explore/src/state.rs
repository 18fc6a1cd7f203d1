//! The state of a cluster, reduced to the data that determines its future.

use std::fmt::{self, Write as _};
use std::hash::{BuildHasher as _, Hash, Hasher};
use std::sync::Arc;

use synod_engine::{Class, Effect, Engine, HeldQueue, Instant, Message as _, NodeId, Violation};

use crate::scope::{Budget, Explored, Network, Scope};
use crate::timers::{TimerList, in_firing_order};

/// A state of the cluster. Equal ones have the same future, and equal [prints](Self::print).
#[derive(Clone)]
pub(crate) struct State<E: Engine, I> {
    pub(crate) now: Instant,
    pub(crate) nodes: Vec<Slot<E>>,
    /// Messages in flight, in send order.
    pub(crate) flights: Vec<Flight<E>>,
    /// A bit for each request that was already made.
    pub(crate) asked: u64,
    pub(crate) left: Budget,
    pub(crate) invariants: Arc<I>,
    /// The hash of the invariant checker's state.
    pub(crate) memory: u64,
    /// The violation, if any. A state with a violation has no successors.
    pub(crate) broken: Option<Arc<Violation>>,
    pub(crate) print: u64,
}

/// A node, shared by all states in which it is the same.
#[derive(Clone)]
pub(crate) struct Slot<E: Engine> {
    pub(crate) id: NodeId,
    pub(crate) node: Arc<Node<E>>,
    pub(crate) print: u64,
}

#[derive(Clone)]
pub(crate) struct Node<E: Engine> {
    /// The running engine; `None` while the node is down.
    pub(crate) engine: Option<E>,
    /// The engine as rebuilt from its durable records after a crash. `None` if no crash is left in
    /// the budget.
    pub(crate) survivor: Option<Arc<E>>,
    pub(crate) timers: TimerList<E::Timer>,
    /// The unsynced records of a stalled disk; `None` for a disk that syncs immediately.
    pub(crate) unsynced: Option<Vec<E::Record>>,
    pub(crate) held: HeldQueue<Effect<E>>,
}

pub(crate) struct Flight<E: Engine> {
    /// The node indices of the sender and the receiver.
    pub(crate) link: (u8, u8),
    /// The lane within which messages keep their order.
    pub(crate) lane: u8,
    pub(crate) message: Arc<E::Message>,
    pub(crate) print: u64,
}

impl<E: Engine> Clone for Flight<E> {
    fn clone(&self) -> Self {
        Self {
            link: self.link,
            lane: self.lane,
            message: Arc::clone(&self.message),
            print: self.print,
        }
    }
}

impl<E: Explored> Flight<E> {
    pub(crate) fn new(link: (u8, u8), network: Network, message: Arc<E::Message>) -> Self {
        let print = print(|hasher| (link, &message).hash(hasher));
        let lane = match (network, message.class()) {
            (Network::Lanes, Class::Ordered { lane }) => lane,
            _ => 0,
        };
        Self { link, lane, message, print }
    }

    /// Whether this message must arrive before `later`, which was sent after it.
    pub(crate) fn is_ahead_of(&self, later: &Self) -> bool {
        (self.link, self.lane) == (later.link, later.lane)
    }
}

/// The level of detail at which pending timers enter a state's hash.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Timers {
    /// No timer will fire any more.
    Idle,
    /// Any pending timer may fire.
    Set,
    /// Timers fire in deadline order.
    Timed,
}

impl<E: Explored> Node<E> {
    /// Hashes the node's state, with times relative to `now`.
    fn print(&self, now: Instant, timers: Timers) -> u64 {
        print(|hasher| {
            for engine in [self.engine.as_ref(), self.survivor.as_deref()] {
                engine.is_some().hash(hasher);
                if let Some(engine) = engine {
                    engine.fingerprint(now, hasher);
                }
            }
            match timers {
                Timers::Idle => {}
                Timers::Set => self.timers.names().iter().for_each(|timer| timer.hash(hasher)),
                Timers::Timed => {
                    // For overdue timers, only the order matters.
                    let mut before = None;
                    for (due, position) in in_firing_order(self.timers.deadlines()) {
                        let timer = self.timers.names()[position];
                        (timer, due.since(now), before.replace(due) == Some(due)).hash(hasher);
                    }
                }
            }
            self.unsynced.hash(hasher);
            for effect in self.held.iter() {
                match effect {
                    Effect::Send { to, message, .. } => (to, message).hash(hasher),
                    // Hash the text: these effects are rare, and not all implement `Hash`.
                    other => {
                        write!(Written(hasher), "{other}")
                            .expect("writing to a hasher cannot fail");
                    }
                }
            }
        })
    }
}

/// Adapts a hasher to `fmt::Write`.
struct Written<'a, H>(&'a mut H);

impl<H: Hasher> fmt::Write for Written<'_, H> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write(text.as_bytes());
        Ok(())
    }
}

impl<E: Explored, I: Hash> State<E, I> {
    pub(crate) fn node(&mut self, at: usize) -> &mut Node<E> {
        Arc::make_mut(&mut self.nodes[at].node)
    }

    /// Whether delivering a datagram to this node had no effect except removing it from the
    /// network.
    pub(crate) fn has_ignored(&self, before: &Self, at: usize) -> bool {
        let (slot, was) = (&self.nodes[at], &before.nodes[at]);
        self.flights.len() < before.flights.len()
            && slot.print == was.print
            && slot.node.timers == was.node.timers
            && self.memory == before.memory
            && self.broken.is_none()
    }

    /// Recomputes the state's hash after a change to one node, or to all if `changed` is `None`.
    pub(crate) fn reprint(&mut self, scope: &Scope<E, I>, changed: Option<usize>) {
        let timers = match (self.left.timeouts, scope.is_timed) {
            (0, _) if scope.goal.is_none() => Timers::Idle,
            // With no timeouts left, timers still fire in the fault-free run towards the goal.
            (0, _) | (_, false) => Timers::Set,
            (_, true) => Timers::Timed,
        };
        for (at, slot) in self.nodes.iter_mut().enumerate() {
            if changed.is_none_or(|changed| changed == at) {
                slot.print = slot.node.print(self.now, timers);
            }
        }
        let flights = self.flights.iter().enumerate().map(|(at, flight)| match scope.network {
            Network::Datagrams => flight.print,
            Network::Links | Network::Lanes => {
                let before =
                    self.flights[..at].iter().filter(|earlier| earlier.is_ahead_of(flight));
                print(|hasher| (before.count(), flight.print).hash(hasher))
            }
        });
        // A sum makes the hash independent of the send order.
        let flights = flights.fold(0, u64::wrapping_add);
        self.memory = print(|hasher| self.invariants.hash(hasher));
        self.print = print(|hasher| {
            self.nodes.iter().for_each(|slot| slot.print.hash(hasher));
            (flights, self.asked, self.left, self.memory).hash(hasher);
            self.broken.is_some().hash(hasher);
        });
    }
}

/// A 64-bit hash with fixed seeds, so that it is the same in every run.
fn print(feed: impl FnOnce(&mut ahash::AHasher)) -> u64 {
    let mut hasher = ahash::RandomState::with_seeds(1, 2, 3, 4).build_hasher();
    feed(&mut hasher);
    hasher.finish()
}
