//! The node and its dispatch table.
//!
//! `probe` finds failures, `belief` applies updates, `dissemination` passes them on, and `sync`
//! repairs missed ones.

mod belief;
mod dissemination;
mod narrate;
mod probe;
mod sync;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use core::convert::Infallible;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, Narrative, NoRecord, NodeId, Scene, Sound,
};

use crate::members::Members;
use crate::suspicion::Suspicion;
use crate::{Config, Event, Health, Kind, Member, Message, Request, Rules, Timer, View};
use probe::{Probe, Relay};

/// A member of a group, which watches the others.
#[derive(Clone)]
pub struct Swim<R = Sound> {
    pub(crate) config: Arc<Config<R>>,
    own: Member,
    members: Members,
    seeds: BTreeSet<NodeId>,
    suspicions: BTreeMap<NodeId, Suspicion>,
    /// Members with a pending update, and the number of times it was sent.
    news: BTreeMap<NodeId, u32>,
    /// This period's probe, until it is answered.
    probe: Option<Probe>,
    /// Probes made for other members, at most one for each.
    relays: BTreeMap<NodeId, Relay>,
    /// Lifeguard's local health multiplier, plus one.
    slowdown: u32,
    periods_since_sync: u32,
    /// Whether [`Timer::Gossip`] is set.
    is_gossiping: bool,
}

impl<R: Rules> Engine for Swim<R> {
    type Config = Config<R>;
    type Message = Message;
    type Record = NoRecord;
    type Timer = Timer;
    type Request = Request;
    type Event = Event;
    type Task = Infallible;
    type Output = ();
    type Rules = R;
    type View = View;

    fn new(config: Config<R>) -> Self {
        let (node, address) = (config.node, config.address.clone());
        Self {
            config: Arc::new(config),
            own: Member { node, incarnation: 0, health: Health::Alive, address },
            members: Members::default(),
            seeds: BTreeSet::new(),
            suspicions: BTreeMap::new(),
            news: BTreeMap::new(),
            probe: None,
            relays: BTreeMap::new(),
            slowdown: 1,
            periods_since_sync: 0,
            is_gossiping: false,
        }
    }

    fn replay(&mut self, record: NoRecord) -> Result<(), Corrupt> {
        match record {}
    }

    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Start => self.start(context),
            Input::Message { from, message } => self.receive(context, from, message),
            Input::Timer(Timer::Period) => {
                self.end_probe(context);
                self.begin_probe(context);
                self.sync(context);
            }
            Input::Timer(Timer::Timeout) => self.ask_relays(context),
            Input::Timer(Timer::Relay(prober)) => self.relay_timed_out(context, prober),
            Input::Timer(Timer::Gossip) => {
                self.age_suspicions(context);
                self.gossip(context);
            }
            Input::Request { request: Request::Meet(node), .. } => self.meet(context, node),
            Input::Request { request: Request::Leave, .. } => self.leave(context),
            Input::TaskDone { .. }
            | Input::Cancel(_)
            | Input::Link { .. }
            | Input::Applied(_)
            | Input::Flush => {}
        }
        self.schedule_gossip(context);
    }

    fn fingerprint<H: Hasher>(&self, _now: Instant, hasher: &mut H) {
        (&self.own, &self.members, &self.seeds, &self.suspicions, &self.news).hash(hasher);
        (&self.probe, &self.relays, self.slowdown, self.periods_since_sync, self.is_gossiping)
            .hash(hasher);
    }

    fn view(&self) -> View {
        let suspect = self.suspicions.len();
        let alive = self.members.live().len() - suspect;
        View { incarnation: self.own.incarnation, slowdown: self.slowdown, alive, suspect }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        if let Some(action) = narrate::describe(scene) {
            narrative.action(scene.node, action);
        }
    }
}

impl<R: Rules> Swim<R> {
    /// The state of `node`. `None` if it was not seen alive since this node started, or was
    /// forgotten.
    pub fn health(&self, node: NodeId) -> Option<Health> {
        self.member(node).map(|member| member.health)
    }

    /// The record of `node`, which may be this node.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        if node == self.own.node { Some(&self.own) } else { self.members.get(node) }
    }

    /// This node, then all others that it remembers.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        [&self.own].into_iter().chain(self.members.starting_at(NodeId(0)))
    }

    fn start(&mut self, context: &mut Context<'_, Self>) {
        // Nodes that start together should not probe together.
        let first =
            context.random().duration(Duration::ZERO, Duration::from_millis(self.config.period_ms));
        context.set_timer(Timer::Period, first);
        for seed in &Arc::clone(&self.config).seeds {
            self.meet(context, *seed);
        }
    }

    fn receive(&mut self, context: &mut Context<'_, Self>, from: NodeId, message: Message) {
        // Updates come first, so that the answer already carries a refutation.
        for update in message.updates {
            self.learn(context, update);
        }
        match message.kind {
            Kind::Ping(probe) => self.send(context, from, Kind::Ack(probe)),
            Kind::Ack(probe) => self.acked(context, probe),
            Kind::PingRequest { probe, target } => self.relay(context, from, probe, target),
            Kind::Nack(probe) => self.nacked(probe),
            Kind::Gossip => {}
            Kind::Sync { first, checksums } => self.answer_sync(context, from, first, &checksums),
            Kind::SyncReply { members, next } => self.synced(context, from, members, next),
        }
    }

    fn leave(&mut self, context: &mut Context<'_, Self>) {
        self.own.health = Health::Left;
        self.probe = None;
        context.cancel_timer(Timer::Period);
        self.spread(self.own.node);
    }
}
