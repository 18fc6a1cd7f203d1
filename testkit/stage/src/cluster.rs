//! Several nodes and a network that the test controls. Every step of every node is checked against
//! the invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synod_consensus::{ReplicatedLog, Role};
use synod_engine::{Input, Instant, Invariants, LinkState, NodeId, Sometimes, Stepped, Violation};

use crate::{Happened, Node};

/// A message in flight.
#[derive(Clone, Debug)]
pub struct Envelope<M> {
    pub from: u64,
    pub to: u64,
    pub message: M,
}

/// The timers of a protocol that tests fire manually.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timers<T> {
    /// The timer that starts an election.
    pub election: T,
    /// The timer that makes a leader send heartbeats.
    pub heartbeat: T,
}

/// The nodes 1, 2, … and the network between them.
#[derive(Clone)]
#[allow(missing_debug_implementations, reason = "engines are printed through their views")]
pub struct Cluster<E: ReplicatedLog, I> {
    pub nodes: BTreeMap<u64, Node<E>>,
    /// The messages in flight, oldest first.
    pub network: Vec<Envelope<E::Message>>,
    /// Directed links, as `(from, to)`, that drop messages silently.
    pub cut: BTreeSet<(u64, u64)>,
    /// Every message arrives twice.
    pub doubles: bool,
    /// The first invariant violation found.
    pub violation: Option<Violation>,
    /// The coverage points reached.
    pub sometimes: Sometimes,
    invariants: I,
    manual_timers: Timers<E::Timer>,
}

impl<E, I> Cluster<E, I>
where
    E: ReplicatedLog,
    I: Invariants<E> + Default,
{
    /// Creates a cluster of newly started nodes.
    pub fn of(nodes: impl IntoIterator<Item = Node<E>>, manual_timers: Timers<E::Timer>) -> Self {
        let mut cluster = Self {
            nodes: nodes.into_iter().map(|node| (node.id().0, node)).collect(),
            network: Vec::new(),
            cut: BTreeSet::new(),
            doubles: false,
            violation: None,
            sometimes: Sometimes::default(),
            invariants: I::default(),
            manual_timers,
        };
        let ids: Vec<_> = cluster.nodes.keys().copied().collect();
        ids.iter().for_each(|id| cluster.recovered(*id));
        ids.iter().for_each(|id| cluster.watch(*id));
        cluster
    }

    /// Adds a newly started node.
    pub fn enter(&mut self, mut node: Node<E>) {
        node.now = self.now();
        let id = node.id().0;
        self.nodes.insert(id, node);
        self.recovered(id);
        self.watch(id);
    }

    /// Returns the node with this id.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn node(&mut self, id: u64) -> &mut Node<E> {
        self.nodes.get_mut(&id).expect("the node is in this cluster")
    }

    /// Runs `act` on a node, checks each step, and moves its sent messages to the network. Advances
    /// all clocks to that node's time.
    pub fn at<T>(&mut self, id: u64, act: impl FnOnce(&mut Node<E>) -> T) -> T {
        let result = act(self.node(id));
        let now = self.nodes[&id].now;
        self.nodes.values_mut().for_each(|node| node.now = node.now.max(now));
        self.watch(id);
        result
    }

    /// Feeds an input to a node, then flushes.
    pub fn input(&mut self, id: u64, input: Input<E>) {
        self.at(id, |node| {
            node.input(input);
            node.input(Input::Flush);
        });
    }

    fn watch(&mut self, id: u64) {
        let Self { nodes, invariants, sometimes, violation, .. } = self;
        let node = nodes.get_mut(&id).expect("the node is in this cluster");
        for happened in core::mem::take(&mut node.happened) {
            let result = match happened {
                Happened::Step(effects, after) => {
                    let (node, now) = (NodeId(id), node.now);
                    let step = Stepped { node, now, effects: &effects, after: &*after };
                    invariants.stepped(&step, sometimes)
                }
                Happened::Performed(effect) => invariants.performed(NodeId(id), &effect),
            };
            *violation = violation.take().or(result.err());
        }
        for (NodeId(to), message) in core::mem::take(&mut node.sent) {
            if !self.cut.contains(&(id, to)) {
                let envelope = Envelope { from: id, to, message };
                self.network.extend(self.doubles.then(|| envelope.clone()));
                self.network.push(envelope);
            }
        }
    }

    /// Reports to the invariants that a node recovered from its durable records.
    fn recovered(&mut self, id: u64) {
        let rebuilt = self.nodes[&id].rebuilt();
        let result = self.invariants.recovered(NodeId(id), &rebuilt);
        self.violation = self.violation.take().or(result.err());
    }

    /// Runs the checkpoint invariants and describes the first violation found so far.
    pub fn found(&mut self) -> Option<String> {
        let Self { nodes, invariants, .. } = self;
        let up = nodes.iter().filter(|(_, node)| node.is_up);
        let result = invariants.checkpoint(&mut up.map(|(id, node)| (NodeId(*id), &node.engine)));
        self.violation = self.violation.take().or(result.err());
        self.violation.as_ref().map(ToString::to_string)
    }

    /// Asserts that the invariants have held so far.
    ///
    /// # Panics
    /// If an invariant was violated. The message shows the first violation.
    pub fn assert_sound(&mut self) {
        assert_eq!(self.found(), None);
    }

    /// Crashes a node. Its unsynced records and the messages in flight to it are lost.
    pub fn crash(&mut self, id: u64) {
        self.at(id, Node::crash);
        self.network.retain(|envelope| envelope.to != id);
    }

    /// Restarts a node from its durable records.
    pub fn restart(&mut self, id: u64) {
        self.recovered(id);
        self.at(id, Node::start);
    }

    /// Crashes and restarts a node. Messages in flight to it are kept.
    pub fn reboot(&mut self, id: u64) {
        self.at(id, Node::crash);
        self.restart(id);
    }

    /// Cuts every link of these nodes to others.
    pub fn isolate(&mut self, ids: &[u64]) {
        for a in self.nodes.keys() {
            for b in self.nodes.keys() {
                if ids.contains(a) != ids.contains(b) {
                    self.cut.insert((*a, *b));
                }
            }
        }
        let cut = &self.cut;
        self.network.retain(|envelope| !cut.contains(&(envelope.from, envelope.to)));
    }

    /// All links work again.
    pub fn heal(&mut self) {
        self.cut.clear();
    }

    /// Closes the session between two nodes, dropping its messages in flight, and opens a new one.
    pub fn reconnect(&mut self, a: u64, b: u64) {
        self.network.retain(|envelope| ![(a, b), (b, a)].contains(&(envelope.from, envelope.to)));
        for state in [LinkState::Closed, LinkState::Opened] {
            for (node, peer) in [(a, b), (b, a)] {
                if self.nodes[&node].is_up {
                    self.at(node, |node| node.link(peer, state));
                }
            }
        }
    }

    /// Delivers the message at this index of `network`.
    pub fn deliver(&mut self, position: usize) {
        let Envelope { from, to, message } = self.network.remove(position);
        if self.nodes[&to].is_up {
            self.at(to, |node| node.receive(from, message));
        }
    }

    /// Delivers the oldest message, or drops it if `lost` selects it. Returns whether there was
    /// one.
    fn deliver_next(&mut self, mut lost: impl FnMut(&Envelope<E::Message>) -> bool) -> bool {
        let Some(envelope) = self.network.first() else { return false };
        if lost(envelope) {
            self.network.remove(0);
        } else {
            self.deliver(0);
        }
        true
    }

    /// Delivers messages in order until none is in flight.
    pub fn settle(&mut self) {
        self.settle_but(|_| false);
    }

    /// Like [`settle`](Self::settle), but drops the messages that `lost` selects.
    ///
    /// # Panics
    /// If messages are still in flight after 100,000 deliveries.
    pub fn settle_but(&mut self, mut lost: impl FnMut(&Envelope<E::Message>) -> bool) {
        for _ in 0..100_000 {
            if !self.deliver_next(&mut lost) {
                return;
            }
        }
        let Envelope { from, to, message } = &self.network[0];
        panic!("the network never falls silent: n{from} to n{to} {message}\n{}", self.picture());
    }

    /// Advances the clock by `time`. Timers fire when due, and messages arrive immediately.
    pub fn run(&mut self, time: Duration) {
        self.run_but(time, |_| false);
    }

    /// Like [`run`](Self::run), but drops the messages that `lost` selects.
    pub fn run_but(&mut self, time: Duration, mut lost: impl FnMut(&Envelope<E::Message>) -> bool) {
        let end = self.now() + time;
        self.settle_but(&mut lost);
        while let Some((_, id, timer)) = self.next_timer().filter(|(due, ..)| *due <= end) {
            self.at(id, |node| node.fire(timer));
            self.settle_but(&mut lost);
        }
        self.nodes.values_mut().for_each(|node| node.now = node.now.max(end));
    }

    /// Delivers messages immediately and fires timers when due, until `done` holds. Returns whether
    /// it held within 60 simulated seconds. Drops the messages that `lost` selects.
    pub fn run_until_but(
        &mut self,
        mut lost: impl FnMut(&Envelope<E::Message>) -> bool,
        mut done: impl FnMut(&mut Self) -> bool,
    ) -> bool {
        let end = self.now() + Duration::from_secs(60);
        loop {
            if done(self) {
                return true;
            }
            if self.deliver_next(&mut lost) {
                continue;
            }
            match self.next_timer() {
                Some((due, id, timer)) if due <= end => self.at(id, |node| node.fire(timer)),
                Some(_) | None => return false,
            }
        }
    }

    /// As [`run_until_but`](Self::run_until_but), losing nothing.
    pub fn run_until(&mut self, done: impl FnMut(&mut Self) -> bool) -> bool {
        self.run_until_but(|_| false, done)
    }

    /// Fires the election timer of node `id` and settles, whatever the result.
    pub fn campaign(&mut self, id: u64) {
        self.campaign_but(id, |_| false);
    }

    fn campaign_but(&mut self, id: u64, lost: impl FnMut(&Envelope<E::Message>) -> bool) {
        let (timeout, election) = (Duration::from_secs(1), self.manual_timers.election);
        self.nodes.values_mut().for_each(|node| node.wait(timeout));
        self.at(id, |node| node.fire(election));
        self.settle_but(lost);
    }

    /// Fires the election timer of node `id` and asserts that it wins.
    pub fn elect(&mut self, id: u64) {
        self.elect_but(id, |_| false);
    }

    /// Like [`elect`](Self::elect), but drops the messages that `lost` selects.
    ///
    /// # Panics
    /// If the node does not win.
    pub fn elect_but(&mut self, id: u64, lost: impl FnMut(&Envelope<E::Message>) -> bool) {
        self.campaign_but(id, lost);
        let node = &self.nodes[&id];
        assert_eq!(node.engine.status().role, Role::Leader, "{}", node.view());
    }

    /// Runs two heartbeat rounds, so that the leader notices learners that have caught up.
    pub fn beat(&mut self, leader: u64) {
        let heartbeat = self.manual_timers.heartbeat;
        for _ in 0..2 {
            self.at(leader, |node| node.fire(heartbeat));
            self.settle();
        }
    }

    fn now(&self) -> Instant {
        self.nodes.values().map(|node| node.now).max().unwrap_or(Instant::START)
    }

    fn next_timer(&self) -> Option<(Instant, u64, E::Timer)> {
        let set = self
            .nodes
            .iter()
            .flat_map(|(id, node)| node.timers.iter().map(move |(timer, due)| (*due, *id, *timer)));
        set.min()
    }

    /// The leader of the newest epoch.
    pub fn leader(&self) -> Option<u64> {
        let up = self.nodes.iter().filter(|(_, node)| node.is_up);
        let status = up.map(|(id, node)| (node.engine.status(), *id));
        let leaders = status.filter(|(status, _)| status.role == Role::Leader);
        leaders.max_by_key(|(status, _)| status.epoch).map(|(_, id)| id)
    }

    /// The commit index of every node.
    pub fn commits(&self) -> Vec<u64> {
        self.nodes.values().map(|node| node.engine.status().commit.0).collect()
    }

    /// The last index of every node.
    pub fn lasts(&self) -> Vec<u64> {
        self.nodes.values().map(|node| node.engine.status().last.0).collect()
    }

    /// Formats the view of each node on its own line.
    pub fn picture(&self) -> String {
        let line = |(id, node): (&u64, &Node<E>)| {
            let down = if node.is_up { "" } else { " (down)" };
            format!("n{id}: {}{down}\n", node.view())
        };
        self.nodes.iter().map(line).collect()
    }
}
