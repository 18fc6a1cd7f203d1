//! The moves that are possible in a state, and their results.

use std::sync::Arc;

use synod_engine::{Engine, Input, Token, Violation};

use crate::scope::{Explored, Folds, Network, Scope};
use crate::state::{Node, State};
use crate::turn::Turn;

/// A possible transition between two states.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Move {
    pub(crate) what: What,
    /// Whether the disk of the affected node stalls from this move on.
    pub(crate) stalls: bool,
}

/// The kind of a move. Nodes, messages and requests are identified by index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum What {
    Deliver(usize),
    /// Delivers the message and keeps a copy in flight.
    Repeat(usize),
    Lose(usize),
    /// Fires a timer, given by node index and timer index.
    Fire(usize, usize),
    Ask(usize, usize),
    Crash(usize),
    Restart(usize),
    Sync(usize),
}

impl<E: Explored, I: Folds<E>> Scope<E, I> {
    /// Appends all moves that are possible in `state`.
    pub(crate) fn moves(&self, state: &State<E, I>, moves: &mut Vec<Move>) {
        if state.broken.is_some() {
            return;
        }
        let left = state.left;
        let mut may = |what, stalls: Option<&Node<E>>| {
            moves.push(Move { what, stalls: false });
            if left.stalls > 0 && stalls.is_some_and(|node| node.unsynced.is_none()) {
                moves.push(Move { what, stalls: true });
            }
        };
        for (position, flight) in state.flights.iter().enumerate() {
            let before = &state.flights[..position];
            let waits = match self.network {
                Network::Links | Network::Lanes => {
                    before.iter().any(|earlier| earlier.is_ahead_of(flight))
                }
                // Of two identical datagrams, only the first needs exploring.
                Network::Datagrams => before.iter().any(|earlier| earlier.print == flight.print),
            };
            if waits {
                continue;
            }
            let receiver = &*state.nodes[usize::from(flight.link.1)].node;
            if receiver.engine.is_some() {
                may(What::Deliver(position), Some(receiver));
            }
            if self.network == Network::Datagrams {
                if left.duplicates > 0 && receiver.engine.is_some() {
                    may(What::Repeat(position), Some(receiver));
                }
                if left.losses > 0 {
                    may(What::Lose(position), None);
                }
            }
        }
        for (at, slot) in state.nodes.iter().enumerate() {
            let node = &*slot.node;
            let Some(engine) = &node.engine else {
                may(What::Restart(at), None);
                continue;
            };
            if left.timeouts > 0 {
                let first = node.timers.deadlines().iter().min();
                for (position, due) in node.timers.deadlines().iter().enumerate() {
                    if !self.is_timed || Some(due) == first {
                        may(What::Fire(at, position), Some(node));
                    }
                }
            }
            for (number, ask) in self.asks.iter().enumerate() {
                let is_meant = ask.node.is_none_or(|node| node == slot.id) && (ask.is_for)(engine);
                if state.asked >> number & 1 == 0 && is_meant {
                    may(What::Ask(at, number), Some(node));
                }
            }
            if left.crashes > 0 {
                may(What::Crash(at), None);
            }
            if node.unsynced.is_some() {
                may(What::Sync(at), None);
            }
        }
    }

    /// The state after a move. Returns `None` for a redundant move: a disk stalled with nothing
    /// written, or a datagram was ignored, which is equivalent to it being late.
    pub(crate) fn after(&self, state: &State<E, I>, step: Move) -> Option<Turn<'_, E, I>> {
        let mut turn = Turn::new(self, state.clone(), 0);
        let at = turn.make(step);
        let node = &*turn.state.nodes[at].node;
        let wrote_nothing = node.unsynced.as_ref().is_some_and(Vec::is_empty);
        if step.stalls && wrote_nothing {
            return None;
        }
        let all_changed = turn.state.now != state.now
            || turn.state.left.timeouts != state.left.timeouts && turn.state.left.timeouts == 0
            || matches!(step.what, What::Crash(_) | What::Restart(_));
        turn.state.reprint(self, (!all_changed).then_some(at));
        if turn.state.memory == state.memory {
            // The checker's state is unchanged, so both states share one copy.
            turn.state.invariants = Arc::clone(&state.invariants);
        }
        let is_datagram =
            self.network == Network::Datagrams && matches!(step.what, What::Deliver(_));
        let is_vain = is_datagram && turn.state.has_ignored(state, at);
        (!is_vain).then_some(turn)
    }
}

impl<E: Explored, I: Folds<E>> Turn<'_, E, I> {
    /// Performs a move. Returns the index of the affected node.
    pub(crate) fn make(&mut self, Move { what, stalls }: Move) -> usize {
        let state = &mut self.state;
        let at = match what {
            What::Deliver(position) | What::Repeat(position) | What::Lose(position) => {
                usize::from(state.flights[position].link.1)
            }
            What::Fire(at, _) | What::Ask(at, _) => at,
            What::Crash(at) | What::Restart(at) | What::Sync(at) => at,
        };
        if stalls {
            state.left.stalls -= 1;
            state.node(at).unsynced = Some(Vec::new());
        }
        let done = match what {
            What::Deliver(position) => {
                let flight = state.flights.remove(position);
                self.deliver(at, flight.link.0, Arc::unwrap_or_clone(flight.message))
            }
            What::Repeat(position) => {
                state.left.duplicates -= 1;
                let flight = state.flights[position].clone();
                self.deliver(at, flight.link.0, (*flight.message).clone())
            }
            What::Lose(position) => {
                state.left.losses -= 1;
                state.flights.remove(position);
                Ok(())
            }
            What::Fire(_, position) => {
                state.left.timeouts = state.left.timeouts.saturating_sub(1);
                self.fire(at, position)
            }
            What::Ask(_, number) => {
                state.asked |= 1 << number;
                let request = self.scope.asks[number].request.clone();
                let token = Token(number as u64 + 1);
                self.take(at, Input::Request { token, request })
            }
            What::Crash(_) => {
                state.left.crashes -= 1;
                self.crash(at)
            }
            What::Restart(_) => self.start(at),
            What::Sync(_) => self.sync(at),
        };
        self.state.broken = done.and_then(|()| self.checkpoint()).err().map(Arc::new);
        at
    }

    fn deliver(
        &mut self,
        at: usize,
        from: u8,
        message: <E as Engine>::Message,
    ) -> Result<(), Violation> {
        let from = self.state.nodes[usize::from(from)].id;
        self.take(at, Input::Message { from, message })
    }

    /// Fires a timer. In timed mode, advances the clock to its deadline unless that has passed.
    fn fire(&mut self, at: usize, position: usize) -> Result<(), Violation> {
        let (timer, due) = self.state.node(at).timers.take(position);
        if self.is_timed {
            self.state.now = self.state.now.max(due);
        }
        self.take(at, Input::Timer(timer))
    }
}
