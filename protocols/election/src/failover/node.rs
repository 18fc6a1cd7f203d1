//! The failover engine: input dispatch and role changes.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::convert::Infallible;
use core::hash::{Hash, Hasher};

use synod_consensus::Epoch;
use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, Narrative, NodeId, Scene, SmallMap, Sound,
};

use super::data::Data;
use super::operator::Mandate;
use super::peers::Peers;
use super::{Cause, Config, Event, Memory, Message, Request, Role, Rules, Timer, View, ballot};
use crate::{Elects, Leadership};

/// A node of a shard.
#[derive(Clone)]
pub struct Failover<R = Sound> {
    pub(super) config: Arc<Config<R>>,
    /// The index of this node's shard.
    pub(super) shard: usize,
    pub(super) memory: Memory,
    /// The highest epoch that this node has seen.
    pub(super) known: Epoch,
    pub(super) role: Role,
    pub(super) peers: Peers,
    pub(super) data: Data,
    pub(super) mandate: Option<Mandate>,
    /// By shard index, the replica that this node recently voted for.
    pub(super) truces: SmallMap<usize, NodeId>,
}

impl<R: Rules> Engine for Failover<R> {
    type Config = Config<R>;
    type Message = Message;
    type Record = Memory;
    type Timer = Timer;
    type Request = Request;
    type Event = Event;
    type Task = Infallible;
    type Output = Infallible;
    type Rules = R;
    type View = View;

    fn new(config: Config<R>) -> Self {
        let memory = Memory::first(&config);
        Self {
            shard: config.shard_of(config.node).expect("the configuration is valid"),
            known: memory.known(),
            memory,
            role: Role::Following,
            peers: Peers::default(),
            data: Data::default(),
            mandate: None,
            truces: SmallMap::new(),
            config: Arc::new(config),
        }
    }

    fn replay(&mut self, memory: Memory) -> Result<(), Corrupt> {
        let (are, were) = (self.memory.leaderships.len(), memory.leaderships.len());
        if are != were {
            return Err(Corrupt(format!(
                "the record has {were} shards, but the configuration has {are}"
            )));
        }
        self.known = memory.known();
        self.memory = memory;
        Ok(())
    }

    /// The dispatch table.
    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Start => self.start(context),
            Input::Message { from, message } => self.receive(context, from, message),
            Input::Timer(timer) => self.expire(context, timer),
            Input::Request { request, .. } => self.ask(context, request),
            Input::TaskDone { output, .. } => match output {},
            Input::Link { .. } | Input::Cancel(_) | Input::Applied(_) | Input::Flush => return,
        }
        self.review(context);
    }

    fn fingerprint<H: Hasher>(&self, _now: Instant, hasher: &mut H) {
        (&self.memory, self.known, &self.role, &self.peers).hash(hasher);
        (self.data, self.mandate, &self.truces).hash(hasher);
    }

    fn view(&self) -> View {
        View { role: self.role.clone(), reign: self.latest(), progress: self.data.progress }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        if let Some(action) = super::narrate::describe(scene) {
            narrative.action(scene.node, action);
        }
    }
}

impl<R: Rules> Elects for Failover<R> {
    /// The leadership of this node's shard.
    fn leadership(&self) -> Option<Leadership> {
        matches!(self.role, Role::Leading | Role::Following).then(|| self.latest())
    }
}

impl<R: Rules> Failover<R> {
    /// The current or last known leader of each shard, in configuration order.
    pub fn leaderships(&self) -> &[Leadership] {
        &self.memory.leaderships
    }

    /// The epoch of this node's last vote, if it has voted.
    pub fn last_vote(&self) -> Option<Epoch> {
        Some(self.memory.voted).filter(|epoch| *epoch > Epoch(0))
    }

    /// The other primaries that this node suspects (`PFAIL`).
    pub fn suspected(&self) -> Vec<NodeId> {
        self.other_primaries().filter(|primary| self.misses(*primary)).collect()
    }

    /// The other primaries that this node knows a majority to suspect (`FAIL`).
    pub fn failed(&self) -> Vec<NodeId> {
        self.other_primaries().filter(|primary| self.has_failed(*primary)).collect()
    }

    fn other_primaries(&self) -> impl Iterator<Item = NodeId> {
        let leaders = self.memory.leaderships.iter().map(|leadership| leadership.leader);
        leaders.filter(|leader| *leader != self.config.node)
    }

    /// The current or last leader of this node's shard.
    pub(super) fn latest(&self) -> Leadership {
        self.memory.leaderships[self.shard]
    }

    fn start(&mut self, context: &mut Context<'_, Self>) {
        let Config { node, candidates, .. } = &*self.config;
        let timeout = self.config.timeout();
        candidates
            .others(*node)
            .for_each(|other| context.set_timer(Timer::Silence(other), timeout));
        if self.latest().leader != *node {
            context.emit(Event::Led(self.latest()));
        } else if self.memory.stopped.is_some() {
            self.orphan(context);
        } else {
            self.role = Role::Returning { hears_majority: false };
        }
        self.beat(context);
    }

    fn receive(&mut self, context: &mut Context<'_, Self>, from: NodeId, message: Message) {
        if self.config.shard_of(from).is_none() {
            return;
        }
        match message {
            Message::Heartbeat { known, leadership, progress, misses } => {
                self.known = self.known.max(known);
                self.peers.record_heartbeat(from, progress, misses);
                context.set_timer(Timer::Silence(from), self.config.timeout());
                self.compare(context, from, leadership);
            }
            Message::Update(leadership) => self.learn(context, leadership),
            Message::AuthRequest { epoch, leadership, cause } => {
                self.compare(context, from, leadership);
                self.vote(context, from, epoch, leadership, cause);
            }
            Message::AuthAck { epoch } => self.count(context, from, epoch),
            Message::HandOver => self.hand_over(context, from),
            Message::Stopped { epoch, progress } => {
                self.inherit(Leadership { epoch, leader: from }, progress);
            }
        }
    }

    fn expire(&mut self, context: &mut Context<'_, Self>, timer: Timer) {
        match timer {
            Timer::Heartbeat => self.beat(context),
            Timer::Silence(node) => self.peers.silent(node),
            Timer::Return => {
                self.role = Role::Leading;
                context.emit(Event::Led(self.latest()));
            }
            Timer::Stand => self.take_turn(context),
            Timer::Age => self.data.is_fresh = false,
            Timer::Mandate => self.mandate = None,
            Timer::Truce(shard) => {
                self.truces.remove(&shard);
            }
        }
    }

    /// Updates the node's role after an input.
    fn review(&mut self, context: &mut Context<'_, Self>) {
        match self.role {
            Role::Leading if !self.reaches_majority() => {
                context.emit(Event::Leaderless);
                self.role = Role::Returning { hears_majority: false };
            }
            Role::Returning { hears_majority: before } => {
                let hears_majority = self.reaches_majority();
                self.role = Role::Returning { hears_majority };
                match (before, hears_majority) {
                    // Wait long enough to learn of a successor: peers answer an outdated heartbeat
                    // with an update.
                    (false, true) => {
                        self.beat(context);
                        context.set_timer(Timer::Return, 2 * self.config.heartbeat());
                    }
                    (true, false) => context.cancel_timer(Timer::Return),
                    (true, true) | (false, false) => {}
                }
            }
            Role::Leading | Role::Stopping { .. } => {}
            Role::Following | Role::Orphaned { .. } | Role::Standing { .. } => {
                self.review_primary(context);
            }
        }
    }

    /// Checks whether this replica should replace its primary.
    fn review_primary(&mut self, context: &mut Context<'_, Self>) {
        let is_led = self.role == Role::Following;
        match self.cause() {
            None if is_led => {}
            None => {
                context.cancel_timer(Timer::Stand);
                self.role = Role::Following;
                context.emit(Event::Led(self.latest()));
            }
            Some(cause) => {
                if is_led {
                    context.emit(Event::Leaderless);
                    self.orphan(context);
                }
                if cause != Cause::Failed && matches!(self.role, Role::Orphaned { .. }) {
                    self.stand(context, cause);
                }
            }
        }
    }

    /// Sends heartbeats, and repeats a pending handover request.
    pub(super) fn beat(&mut self, context: &mut Context<'_, Self>) {
        let Config { node, candidates, shards, .. } = &*self.config;
        let leaders = self.memory.leaderships.iter().map(|leadership| leadership.leader);
        let is_primary = self.memory.is_primary(*node);
        let misses: Vec<_> = leaders.filter(|peer| is_primary && self.misses(*peer)).collect();
        // Replicas of different shards do not exchange heartbeats.
        let fellows = &shards[self.shard].nodes;
        let cares =
            |peer: &NodeId| is_primary || fellows.contains(peer) || self.memory.is_primary(*peer);
        for other in candidates.others(*node).filter(cares) {
            let heartbeat = Message::Heartbeat {
                known: self.known,
                leadership: self.latest(),
                progress: self.data.progress,
                misses: misses.clone(),
            };
            context.send(other, heartbeat);
        }
        if self.mandate == Some(Mandate::TakeOver) {
            context.send(self.latest().leader, Message::HandOver);
        }
        context.set_timer(Timer::Heartbeat, self.config.heartbeat());
    }

    /// Handles a peer's view of its shard's leader, and corrects the peer if that view is outdated.
    fn compare(&mut self, context: &mut Context<'_, Self>, from: NodeId, leadership: Leadership) {
        let Some(shard) = self.config.shard_of(leadership.leader) else { return };
        let latest = self.memory.leaderships[shard];
        if leadership.epoch < latest.epoch {
            context.send(from, Message::Update(latest));
        }
        self.learn(context, leadership);
    }

    /// Records a newer leader of a shard. Changes this node's role if the shard is its own.
    pub(super) fn learn(&mut self, context: &mut Context<'_, Self>, leadership: Leadership) {
        let Config { node, rules, .. } = &*self.config;
        let Some(shard) = self.config.shard_of(leadership.leader) else { return };
        let latest = &mut self.memory.leaderships[shard];
        let is_past = leadership.epoch <= latest.epoch && rules.late_announcement_loses();
        if leadership == *latest || is_past {
            return;
        }
        *latest = leadership;
        self.known = self.known.max(leadership.epoch);
        let is_own = shard == self.shard;
        if is_own {
            self.memory.stopped = None;
        }
        if rules.reign_is_durable() {
            context.persist(self.memory.clone());
        }
        if is_own {
            let leads = leadership.leader == *node;
            self.role = if leads { Role::Leading } else { Role::Following };
            self.mandate = None;
            for timer in [Timer::Return, Timer::Stand, Timer::Mandate] {
                context.cancel_timer(timer);
            }
            context.emit(Event::Led(leadership));
        }
    }

    /// Whether this node suspects a primary (`PFAIL`). It reports itself if it neither leads nor is
    /// about to.
    fn misses(&self, primary: NodeId) -> bool {
        if primary != self.config.node {
            return self.peers.misses(primary);
        }
        match self.role {
            Role::Leading | Role::Stopping { .. } => false,
            Role::Returning { hears_majority } => !hears_majority,
            Role::Following | Role::Orphaned { .. } | Role::Standing { .. } => true,
        }
    }

    /// Whether a majority of the voters suspects a primary (`FAIL`).
    pub(super) fn has_failed(&self, primary: NodeId) -> bool {
        let Config { node, rules, .. } = &*self.config;
        let suspects = |voter| {
            if voter == *node {
                self.misses(primary)
            } else {
                self.peers.reports_missing(voter, primary)
            }
        };
        ballot::has_failed(&self.memory.voters(&self.config), *node, suspects, *rules)
    }

    fn reaches_majority(&self) -> bool {
        let voters = self.memory.voters(&self.config);
        voters.is_quorum(|voter| voter == self.config.node || self.peers.is_alive(voter))
    }
}
