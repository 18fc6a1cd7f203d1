//! A node's view of all nodes, including itself, and the sending of jobs to them.
//!
//! A peer counts as up while the link to it is open, because a coordinator needs direct
//! reachability.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use synod_engine::{Context, Engine, Instant, NodeId, Random, SmallMap, Token};

use super::bundles::{Bundles, Kind};
use super::lag::{Horizon, Lag, tolerated};
use super::queue::Queue;
use crate::gaps::Gap;
use crate::layout::Nodes;
use crate::{
    Address, Backlog, Config, Error, Event, Hello, Holdings, Job, Layout, Message, NodeView,
    Outcome, Refusal, Row, Rules, TimedAnswer, View,
};

#[derive(Clone, Debug)]
pub(super) struct Cluster {
    pub(super) config: Config,
    /// The time of this step.
    pub(super) now: Instant,
    pub(super) layout: Arc<Layout>,
    /// The nodes of the ring that can serve reads, and those that can accept writes.
    pub(super) up: Nodes,
    pub(super) writable: Nodes,
    /// The peers with an open link.
    peers: SmallMap<NodeId, Peer>,
    /// Kept while a link is closed.
    lags: SmallMap<NodeId, Lag>,
    pub(super) queue: Queue,
    pub(super) bundles: Bundles,
    pub(super) holdings: Option<Holdings>,
    pub(super) is_disk_low: bool,
    pub(super) backlog: Backlog,
    pub(super) is_repaired: bool,
    /// The gaps that a salvage has left in this node's rows.
    pub(super) gaps: Vec<Gap>,
    /// Whether pulls from all nodes may have left a quorum write missing in `gaps`.
    pub(super) has_unfilled_gaps: bool,
    /// Whether the rows on this node's disk belong to another store than its log.
    pub(super) is_astray: bool,
    /// The last wall-clock reading in microseconds, and the instant at which it was taken.
    wall: Option<(u64, Instant)>,
    last_id: u64,
    /// The outgoing messages and answers of this step.
    messages: Vec<(NodeId, Message)>,
    answers: Vec<Event>,
}

#[derive(Clone, Debug, Default)]
struct Peer {
    hello: Option<Hello>,
    /// The time at which `hello` arrived.
    greeted_at: Instant,
    /// A lower bound on how far the peer's clock is ahead.
    lead_us: u64,
}

impl Peer {
    /// Compares the clock of the last hello with this node's, which shows `wall_us` at `now`.
    fn measure_lead(&mut self, wall_us: Option<u64>, now: Instant) {
        let age_us = now.since(self.greeted_at).as_micros() as u64;
        let clocks = self.hello.as_ref().and_then(|hello| hello.wall_us).zip(wall_us);
        self.lead_us =
            clocks.map_or(0, |(theirs, ours)| theirs.saturating_add(age_us).saturating_sub(ours));
    }

    fn skew_ms(&self) -> Option<u64> {
        self.hello.as_ref().map(|hello| self.lead_us.max(hello.your_lead_us) / 1_000)
    }
}

impl Cluster {
    pub(super) fn new(config: Config) -> Self {
        Self {
            config,
            now: Instant::START,
            layout: Arc::default(),
            up: Nodes::default(),
            writable: Nodes::default(),
            peers: SmallMap::new(),
            lags: SmallMap::new(),
            queue: Queue::default(),
            bundles: Bundles::default(),
            holdings: None,
            is_disk_low: false,
            backlog: Backlog::Clear,
            is_repaired: false,
            gaps: Vec::new(),
            has_unfilled_gaps: false,
            is_astray: false,
            wall: None,
            last_id: 0,
            messages: Vec::new(),
            answers: Vec::new(),
        }
    }

    /// Starts ids at a random value, because replies from before a restart may still arrive.
    pub(super) fn start(&mut self, random: &mut Random) {
        self.last_id = random.bits() >> 1;
        self.queue.wake();
    }

    pub(super) fn me(&self) -> Nodes {
        self.layout.one(self.config.node)
    }

    pub(super) fn deadline(&self) -> Instant {
        self.now + Duration::from_millis(self.config.timeout_ms)
    }

    pub(super) fn id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn ask(&mut self, node: NodeId, id: u64, job: Job) {
        let epoch = self.layout.ring.epoch;
        if node == self.config.node {
            return self.asked(node, id, epoch, job);
        }
        if self.peers.contains_key(&node) {
            self.lags.entry(node).or_default().asked(id, self.now);
        }
        self.messages.push((node, Message::Ask { id, epoch, job }));
    }

    /// Sends the row of the write `id` to an owner, in a bundle if this step has one for that peer.
    pub(super) fn spread(&mut self, owner: NodeId, id: u64, row: (Address, Row)) {
        let kind = Kind { owner, epoch: self.layout.ring.epoch, has_values: row.1.has_values() };
        let position = match owner == self.config.node {
            true => None,
            false => self.bundles.place(kind, id, &row, self.messages.len(), self.deadline()),
        };
        match position.map(|position| &mut self.messages[position]) {
            None => self.ask(owner, id, Job::Merge([row].into())),
            Some((_, Message::Ask { job: Job::Merge(rows), .. })) => rows.push(row),
            Some((_, message)) => unreachable!("{message} is no bundle"),
        }
    }

    pub(super) fn time_reply(&mut self, from: NodeId, id: u64) {
        self.lags.entry(from).or_default().replied(id, self.now);
    }

    /// Removes the lagging nodes from `nodes`. The fastest one always remains.
    pub(super) fn without_lagging(&self, nodes: Nodes) -> Nodes {
        if !self.config.rules.lagging_owners_are_avoided() {
            return nodes;
        }
        Horizon::ALL.into_iter().fold(nodes, |nodes, horizon| {
            let lag = |node| {
                self.lags.get(&node).map_or(Duration::ZERO, |lag| lag.estimate(horizon, self.now))
            };
            let limit = tolerated(self.layout.each(nodes).map(lag).min().unwrap_or_default());
            let lagging = self.layout.each(nodes).filter(|node| lag(*node) > limit);
            lagging.fold(nodes, |rest, node| rest - self.layout.one(node))
        })
    }

    /// Sends a job and ignores its outcome.
    pub(super) fn notify(&mut self, node: NodeId, job: Job) {
        let id = self.id();
        self.ask(node, id, job);
    }

    pub(super) fn asked(&mut self, from: NodeId, id: u64, epoch: u64, job: Job) {
        if !self.queue.push((from, id), epoch, job) {
            self.reply(from, id, Outcome::Refused(Refusal::Busy));
        }
    }

    pub(super) fn reply(&mut self, to: NodeId, id: u64, outcome: Outcome) {
        self.messages.push((to, Message::Reply(id, outcome)));
    }

    pub(super) fn answer(&mut self, token: Token, answer: Result<TimedAnswer, Error>) {
        self.answers.push(Event::Answered(token, answer));
    }

    pub(super) fn flush_outputs<E>(&mut self, step: &mut Context<'_, E>)
    where
        E: Engine<Message = Message, Event = Event>,
    {
        self.bundles.close();
        self.messages.drain(..).for_each(|(to, message)| step.send(to, message));
        self.answers.drain(..).for_each(|answer| step.emit(answer));
    }

    pub(super) fn adopt(&mut self, layout: Arc<Layout>) {
        (self.layout, self.is_repaired) = (layout, false);
        self.queue.wake();
        self.greet_all();
    }

    pub(super) fn hold(&mut self, holdings: Option<Holdings>) {
        if core::mem::replace(&mut self.holdings, holdings).is_some() != holdings.is_some() {
            self.update_all_health();
        }
    }

    /// Returns whether the clock has jumped, by a tenth of the allowed skew or more.
    pub(super) fn set_surroundings(&mut self, wall_us: u64, is_disk_low: bool) -> bool {
        let jump_ms = self.wall_us().map_or(0, |expected_us| expected_us.abs_diff(wall_us) / 1_000);
        (self.wall, self.is_disk_low) = (Some((wall_us, self.now)), is_disk_low);
        self.update_all_health();

        // A node must not wait for the hellos of resting peers to learn that it is behind.
        let has_jumped = jump_ms > self.config.max_skew_ms / 10;
        if has_jumped {
            self.peers.values_mut().for_each(|peer| peer.measure_lead(Some(wall_us), self.now));
        }
        has_jumped
    }

    /// Whether the disk has no work, this node has done its part of the round, and all nodes are
    /// healthy.
    pub(super) fn is_idle(&self) -> bool {
        let is_in_time = |peer: &Peer| peer.skew_ms() <= Some(self.config.max_skew_ms);
        self.queue.is_idle()
            && self.is_repaired
            && self.backlog == Backlog::Clear
            && self.holdings.is_some_and(|holdings| holdings.hints == 0)
            && self.trouble(self.config.node).is_none()
            && self.writable == self.layout.everybody.all()
            && self.peers.values().all(is_in_time)
    }

    pub(super) fn wall_us(&self) -> Option<u64> {
        self.wall.map(|(wall_us, at)| wall_us + self.now.since(at).as_micros() as u64)
    }

    /// The latest time that the clocks of a majority of the ring are known to have reached. An
    /// expiry on disk cannot be undone and spreads, so one wrong clock must not cause it.
    pub(super) fn agreed_ms(&self) -> Option<u64> {
        let nodes = self.layout.everybody.all();
        let clock_us = |node| match node == self.config.node {
            true => self.wall_us(),
            false => self.hello(node)?.wall_us,
        };
        let mut clocks_us: Vec<u64> = self.layout.each(nodes).filter_map(clock_us).collect();
        clocks_us.sort_unstable();
        clocks_us.iter().rev().nth(nodes.len() / 2).map(|clock_us| clock_us / 1_000)
    }

    /// The time by which a read hides values. The clocks of peers are known only as of their last
    /// hellos, so this node prefers its own unless that is known to be wrong.
    pub(super) fn read_time_ms(&self) -> Option<u64> {
        let own_ms = self.wall_us().map(|wall_us| wall_us / 1_000);
        match own_ms.is_some() && self.skew(self.config.node).is_none() {
            true => own_ms,
            false => self.agreed_ms().or(own_ms),
        }
    }

    pub(super) fn link(&mut self, peer: NodeId, greets: bool) {
        self.peers.insert(peer, Peer::default());
        if greets {
            self.greet(peer);
        }
    }

    pub(super) fn unlink(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
        self.lags.entry(peer).or_default().interrupt(self.now);
        self.update_all_health();
    }

    pub(super) fn greet_all(&mut self) {
        self.update_all_health();
        Vec::from_iter(self.peers.keys().copied()).into_iter().for_each(|peer| self.greet(peer));
    }

    fn greet(&mut self, peer: NodeId) {
        let hello = Hello {
            ring: self.layout.ring.clone(),
            holdings: self.holdings.filter(|_| !self.is_astray),
            is_disk_low: self.is_disk_low,
            is_astray: self.is_astray,
            is_repaired: self.is_repaired,
            wall_us: self.wall_us(),
            your_lead_us: self.peers[&peer].lead_us,
        };
        self.messages.push((peer, Message::Hello(Box::new(hello))));
    }

    pub(super) fn greeted(&mut self, from: NodeId, hello: Hello) {
        let wall_us = self.wall_us();
        if let Some(peer) = self.peers.get_mut(&from) {
            (peer.hello, peer.greeted_at) = (Some(hello), self.now);
            peer.measure_lead(wall_us, self.now);
            self.update_health(from);
        }
    }

    fn hello(&self, peer: NodeId) -> Option<&Hello> {
        self.peers.get(&peer)?.hello.as_ref()
    }

    /// The reason why a node cannot accept writes, if any.
    pub(super) fn trouble(&self, node: NodeId) -> Option<Refusal> {
        let ring = &self.layout.ring;
        let (is_foreign, holdings, is_disk_low) = match self.hello(node) {
            Some(hello) => {
                (hello.is_astray || hello.ring.contradicts(ring), hello.holdings, hello.is_disk_low)
            }
            None if node == self.config.node => (self.is_astray, self.holdings, self.is_disk_low),
            None => return Some(Refusal::Down),
        };
        match holdings {
            _ if is_foreign => Some(Refusal::OtherRing),
            None => Some(Refusal::DiskFailed),
            Some(it)
                if ring.incarnation(node).is_some_and(|incarnation| incarnation != it.life) =>
            {
                Some(Refusal::OtherLife)
            }
            Some(_) => is_disk_low.then_some(Refusal::DiskLow),
        }
    }

    fn update_health(&mut self, node: NodeId) {
        // A node whose data is lost may still run and send hellos.
        let one = self.layout.one(node) & self.layout.everybody.all();
        let trouble = self.trouble(node);
        let with = |nodes: Nodes, is_in| if is_in { nodes | one } else { nodes - one };
        self.up = with(self.up, matches!(trouble, None | Some(Refusal::DiskLow)));
        self.writable = with(self.writable, trouble.is_none());
    }

    fn update_all_health(&mut self) {
        (self.up, self.writable) = Default::default();
        let layout = self.layout.clone();
        layout.each(layout.everybody.all()).for_each(|node| self.update_health(node));
    }

    /// A node's holdings and whether it has finished the round, if it reported them under the
    /// current ring.
    pub(super) fn report(&self, node: NodeId) -> Option<(Holdings, bool)> {
        match self.hello(node) {
            Some(hello) if hello.ring == self.layout.ring => {
                Some((hello.holdings?, hello.is_repaired))
            }
            None if node == self.config.node && !self.is_astray => {
                Some((self.holdings?, self.is_repaired))
            }
            Some(_) | None => None,
        }
    }

    /// Describes a node's excessive clock skew, if any. A peer is compared with this node, and this
    /// node with most of its peers.
    pub(super) fn skew(&self, node: NodeId) -> Option<String> {
        let (skew_ms, whose) = if node == self.config.node {
            let nodes = self.layout.each(self.layout.everybody.all());
            let mut skews: Vec<_> =
                nodes.filter_map(|peer| self.peers.get(&peer)?.skew_ms()).collect();
            skews.sort_unstable();
            (skews[skews.len().checked_sub(1)? / 2], "most others")
        } else {
            (self.peers.get(&node)?.skew_ms()?, "that of the reporting node")
        };
        let bound = self.config.max_skew_ms;
        (skew_ms > bound).then(|| {
            let seconds = skew_ms.div_ceil(1_000);
            format!("has a clock that is about {seconds} s off {whose} ({bound} ms are allowed)")
        })
    }

    pub(super) fn view(&self) -> View {
        let (node, ring) = (self.config.node, self.layout.ring.clone());
        let all = BTreeSet::from_iter(ring.nodes.keys().chain(ring.next.keys()).chain([&node]));
        let nodes = all.into_iter().map(|&node| {
            let (holdings, is_repaired) = self.report(node).unzip();
            let is_stalled = node == self.config.node && self.backlog == Backlog::Stalled;
            let trouble = match self.trouble(node) {
                Some(refusal) => Some(refusal.to_string()),
                None if is_stalled => Some("has a stalled flush, and refuses writes".into()),
                None => self.skew(node),
            };
            NodeView { node, trouble, holdings, is_repaired: is_repaired == Some(true) }
        });
        View { node, nodes: nodes.collect(), ring }
    }
}
