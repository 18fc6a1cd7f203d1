//! A turn: a node processes one input and everything that follows from it locally.

use std::collections::VecDeque;
use std::sync::Arc;

use synod_engine::{
    Context, Effect, Input, LinkState, NodeId, Position, Random, Sometimes, Stepped, To, Violation,
    When,
};

use crate::scope::{Explored, Folds, Network, Scope};
use crate::state::{Flight, State};
use crate::timers::TimerList;

/// A state transition in progress.
pub(crate) struct Turn<'a, E: Explored, I> {
    pub(crate) scope: &'a Scope<E, I>,
    pub(crate) state: State<E, I>,
    inbox: VecDeque<Input<E>>,
    effects: Vec<Effect<E>>,
    /// Whether a node is starting, so that its links are not open yet.
    is_isolated: bool,
    random: Random,
    pub(crate) reached: Sometimes,
    /// A line-by-line description of the turn, if requested.
    pub(crate) lines: Option<Vec<String>>,
    /// Whether firing a timer advances the clock.
    pub(crate) is_timed: bool,
}

type Sound = Result<(), Violation>;

const OPENED: LinkState = LinkState::Opened;

impl<'a, E: Explored, I: Folds<E>> Turn<'a, E, I> {
    /// Begins a turn. Its random draws depend only on `seed`.
    pub(crate) fn new(scope: &'a Scope<E, I>, state: State<E, I>, seed: u64) -> Self {
        Self {
            scope,
            state,
            inbox: VecDeque::new(),
            effects: Vec::new(),
            is_isolated: false,
            random: Random::new(seed),
            is_timed: scope.is_timed,
            reached: Sometimes::default(),
            lines: None,
        }
    }

    /// All nodes start, and then all links open.
    pub(crate) fn found(&mut self) -> Sound {
        let all = 0..self.state.nodes.len();
        all.clone().try_for_each(|at| self.wake(at))?;
        all.clone().try_for_each(|at| all.clone().try_for_each(|peer| self.link(at, peer, OPENED)))
    }

    /// A node that is down starts from what is durable, and its links open.
    pub(crate) fn start(&mut self, at: usize) -> Sound {
        self.wake(at)?;
        self.links_of(at, OPENED)
    }

    fn wake(&mut self, at: usize) -> Sound {
        let may_crash = self.state.left.crashes > 0;
        let id = self.state.nodes[at].id;
        let node = Arc::make_mut(&mut self.state.nodes[at].node);
        let engine = if may_crash { node.survivor.clone() } else { node.survivor.take() };
        let engine = Arc::unwrap_or_clone(engine.expect("a crashed node can restart"));
        let engine = node.engine.insert(engine);
        Arc::make_mut(&mut self.state.invariants).recovered(id, engine)?;
        self.is_isolated = true;
        self.take(at, Input::Start)?;
        self.is_isolated = false;
        Ok(())
    }

    /// Notifies both ends of all links of a node.
    fn links_of(&mut self, slot: usize, state: LinkState) -> Sound {
        (0..self.state.nodes.len()).try_for_each(|at| match at == slot {
            true => (0..self.state.nodes.len()).try_for_each(|peer| self.link(slot, peer, state)),
            false => self.link(at, slot, state),
        })
    }

    /// Notifies a node of a link's state, if the node is up and the network has links.
    fn link(&mut self, at: usize, peer: usize, state: LinkState) -> Sound {
        let is_up = |at: usize| self.state.nodes[at].node.engine.is_some();
        let is_meant = at != peer && is_up(at) && (state == LinkState::Closed || is_up(peer));
        if self.scope.network == Network::Datagrams || !is_meant {
            return Ok(());
        }
        let peer = self.state.nodes[peer].id;
        if state == LinkState::Closed {
            let is_for_it =
                |held: &Effect<E>| matches!(held, Effect::Send { to, .. } if *to == To::Node(peer));
            self.state.node(at).held.cancel(is_for_it);
        }
        self.take(at, Input::Link { peer, state })
    }

    /// Crashes a node, which loses its unsynced records.
    pub(crate) fn crash(&mut self, at: usize) -> Sound {
        let node = self.state.node(at);
        (node.engine, node.unsynced, node.held) = (None, None, Default::default());
        node.timers = TimerList::new();
        if self.scope.network != Network::Datagrams {
            let end = at as u8;
            self.state.flights.retain(|flight| flight.link.0 != end && flight.link.1 != end);
        }
        if self.state.left.crashes == 0 {
            for other in 0..self.state.nodes.len() {
                let node = self.state.node(other);
                if node.engine.is_some() {
                    node.survivor = None;
                }
            }
        }
        self.links_of(at, LinkState::Closed)
    }

    /// Steps a node with `input` and flushes. Repeats while its own effects produce more inputs.
    pub(crate) fn take(&mut self, at: usize, input: Input<E>) -> Sound {
        self.inbox.push_back(input);
        loop {
            while let Some(input) = self.inbox.pop_front() {
                self.step(at, input)?;
            }
            self.step(at, Input::Flush)?;
            self.release(at, Position(0))?;
            if self.inbox.is_empty() {
                return Ok(());
            }
        }
    }

    /// Completes the sync of a stalled disk.
    pub(crate) fn sync(&mut self, at: usize) -> Sound {
        let unsynced = self.state.node(at).unsynced.take().unwrap_or_default();
        unsynced.into_iter().try_for_each(|record| self.durable(at, record))?;
        self.release(at, Position(u64::MAX))?;
        if self.inbox.is_empty() {
            return Ok(());
        }
        let next = self.inbox.pop_front().expect("it is not empty");
        self.take(at, next)
    }

    /// Checks the invariants that span all nodes.
    pub(crate) fn checkpoint(&mut self) -> Sound {
        let State { nodes, invariants, .. } = &mut self.state;
        let mut up = nodes.iter().filter_map(|slot| Some((slot.id, slot.node.engine.as_ref()?)));
        Arc::make_mut(invariants).checkpoint(&mut up)
    }

    fn step(&mut self, at: usize, input: Input<E>) -> Sound {
        let now = self.state.now;
        let id = self.state.nodes[at].id;
        let node = Arc::make_mut(&mut self.state.nodes[at].node);
        let engine = node.engine.as_mut().expect("only a running node takes input");
        engine.step(&mut Context::new(now, &mut self.random, &mut self.effects), input);
        let stepped = Stepped { node: id, now, effects: &self.effects, after: &*engine };
        Arc::make_mut(&mut self.state.invariants).stepped(&stepped, &mut self.reached)?;
        let mut effects = std::mem::take(&mut self.effects);
        let done = effects.drain(..).try_for_each(|effect| self.take_up(at, effect));
        self.effects = effects;
        done
    }

    fn take_up(&mut self, at: usize, effect: Effect<E>) -> Sound {
        let (id, now) = (self.state.nodes[at].id, self.state.now);
        let node = Arc::make_mut(&mut self.state.nodes[at].node);
        match effect {
            Effect::Persist(record) => {
                if let Some(lines) = &mut self.lines {
                    lines.push(format!("{id} writes {record}"));
                }
                match &mut node.unsynced {
                    Some(unsynced) => unsynced.push(record),
                    None => return self.durable(at, record),
                }
            }
            Effect::SetTimer { timer, after } => {
                node.timers.set(timer, now + after);
            }
            Effect::CancelTimer(timer) => {
                node.timers.cancel(&timer);
            }
            Effect::AbortTask(task) => {
                node.held
                    .cancel(|held| matches!(held, Effect::StartTask { id, .. } if *id == task));
            }
            Effect::Send { to, when: When::Now, .. } if to != To::Node(id) => {
                return self.perform(at, effect);
            }
            // Hold one copy per link, so that closing a link drops only its copy.
            Effect::Send { to: To::Others, message, when } if node.unsynced.is_some() => {
                let others = self.scope.nodes.iter().filter(|(peer, _)| *peer != id);
                return others.into_iter().try_for_each(|(peer, _)| {
                    let (to, message) = (To::Node(*peer), message.clone());
                    self.take_up(at, Effect::Send { to, message, when })
                });
            }
            Effect::Emit { when: When::Now, .. } | Effect::StartTask { when: When::Now, .. } => {
                return self.perform(at, effect);
            }
            Effect::Send { .. } | Effect::Emit { .. } | Effect::StartTask { .. } => {
                let written = node.unsynced.as_ref().map_or(0, Vec::len);
                node.held.hold(Position(written as u64), effect);
            }
        }
        Ok(())
    }

    fn durable(&mut self, at: usize, record: E::Record) -> Sound {
        let id = self.state.nodes[at].id;
        if let Some(survivor) = &mut self.state.node(at).survivor {
            Arc::make_mut(survivor).replay(record.clone()).map_err(|corrupt| Violation {
                invariant: "What was written can be read again",
                detail: format!("{id} cannot start: {corrupt}"),
            })?;
        }
        Arc::make_mut(&mut self.state.invariants).performed(id, &Effect::Persist(record))
    }

    fn release(&mut self, at: usize, durable: Position) -> Sound {
        while let Some(effect) = self.state.node(at).held.release(durable) {
            self.perform(at, effect)?;
        }
        Ok(())
    }

    fn perform(&mut self, at: usize, effect: Effect<E>) -> Sound {
        let id = self.state.nodes[at].id;
        match effect {
            Effect::Send { to: To::Others, message, when } => {
                let message = Arc::new(message);
                let peers = (0..self.state.nodes.len()).filter(|peer| *peer != at);
                return peers.into_iter().try_for_each(|peer| {
                    let to = To::Node(self.state.nodes[peer].id);
                    let send = Effect::Send { to, message: (*message).clone(), when };
                    Arc::make_mut(&mut self.state.invariants).performed(id, &send)?;
                    self.send(at, peer, Arc::clone(&message));
                    Ok(())
                });
            }
            ref effect => Arc::make_mut(&mut self.state.invariants).performed(id, effect)?,
        }
        match effect {
            Effect::Send { to: To::Node(to), message, .. } if to == id => {
                self.inbox.push_back(Input::Message { from: id, message });
            }
            Effect::Send { to: To::Node(to), message, .. } => {
                // Messages to non-members are dropped.
                if let Some(peer) = self.position(to) {
                    self.send(at, peer, Arc::new(message));
                }
            }
            Effect::Emit { event, .. } => {
                if let Some(lines) = &mut self.lines {
                    lines.push(format!("{id} {event}"));
                }
                self.inbox.extend((self.scope.applied)(&event).map(Input::Applied));
            }
            // Tasks never finish, since they may take arbitrarily long.
            Effect::StartTask { .. } => {}
            Effect::Send { to: To::Others, .. }
            | Effect::Persist(_)
            | Effect::SetTimer { .. }
            | Effect::CancelTimer(_)
            | Effect::AbortTask(_) => unreachable!("the driver handles this effect immediately"),
        }
        Ok(())
    }

    fn send(&mut self, from: usize, to: usize, message: Arc<E::Message>) {
        let is_lost = self.scope.network != Network::Datagrams
            && (self.is_isolated || self.state.nodes[to].node.engine.is_none());
        if let Some(lines) = &mut self.lines {
            let (from, to) = (self.state.nodes[from].id, self.state.nodes[to].id);
            let lost = if is_lost { " (lost)" } else { "" };
            lines.push(format!("{from} -> {to} {message}{lost}"));
        }
        if !is_lost {
            let link = (from as u8, to as u8);
            self.state.flights.push(Flight::new(link, self.scope.network, message));
        }
    }

    fn position(&self, id: NodeId) -> Option<usize> {
        self.state.nodes.iter().position(|slot| slot.id == id)
    }
}
