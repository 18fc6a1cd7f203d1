//! The engine: input dispatch, heartbeats and effects.
//!
//! Inputs only update state. [`Input::Flush`] reviews each shard, persists the changes, and then
//! sends the messages and assignments that depend on them.

use alloc::vec::Vec;
use core::convert::Infallible;
use core::hash::{Hash, Hasher};
use core::mem;
use core::time::Duration;

use synod_engine::{Context, Corrupt, Engine, Input, Instant, NodeId, SmallMap, Sound};

use super::shard::{Shard, Shared};
use super::term::ShardMemory;
use super::{Assignments, Config, Layout, Memory, Message, Report, Request, Rules, Status, Term};
use crate::failover::Rules as VoteRules;

/// Maximum number of shards in one heartbeat message, so that it fits in a packet.
const SHARDS_PER_HEARTBEAT: usize = 12;

/// The election of one host, for all shards.
#[derive(Clone)]
pub struct Host<R = Sound> {
    shared: Shared<R>,
    shards: SmallMap<u32, Shard>,
    /// Whether the user has supplied a layout since the start. Until then the host takes no part.
    has_layout: bool,
    published: Assignments,
}

/// The only timer: the next heartbeat is due.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Heartbeat;

impl<R: Rules + VoteRules> Engine for Host<R> {
    type Config = Config<R>;
    type Message = Message;
    type Record = Memory;
    type Timer = Heartbeat;
    type Request = Request;
    type Event = Assignments;
    type Task = Infallible;
    type Output = Infallible;
    type Rules = R;
    type View = Assignments;

    fn new(config: Config<R>) -> Self {
        Self {
            shared: Shared::new(config),
            shards: SmallMap::new(),
            has_layout: false,
            published: Assignments::default(),
        }
    }

    fn replay(&mut self, memory: Memory) -> Result<(), Corrupt> {
        self.shared.layout.version = memory.layout_version;
        let shards = memory.shards.into_iter();
        self.shards =
            shards.map(|shard| (shard.shard, Shard::new(shard, Instant::START))).collect();
        Ok(())
    }

    /// The dispatch table.
    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        self.shared.now = context.now();
        match input {
            Input::Start => {
                self.shards.values_mut().for_each(|shard| shard.restart(&mut self.shared));
                self.tick(context);
            }
            Input::Timer(Heartbeat) => self.tick(context),
            Input::Request { request: Request::Layout(layout), .. } => self.set_layout(layout),
            Input::Request { request: Request::Report(report), .. } => self.report(report),
            Input::Message { from, message } if self.has_layout => self.receive(from, message),
            Input::Flush if self.has_layout => self.flush(context),
            Input::TaskDone { output, .. } => match output {},
            Input::Message { .. }
            | Input::Flush
            | Input::Link { .. }
            | Input::Cancel(_)
            | Input::Applied(_) => {}
        }
    }

    /// Hashes instants as they are, so states that differ only by a shift in time count as distinct.
    fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        let Shared { layout, user_now, heard, outbox, must_persist, must_beat, .. } = &self.shared;
        (now, layout, user_now, heard, outbox, must_persist, must_beat).hash(hasher);
        (&self.shards, self.has_layout).hash(hasher);
    }

    fn view(&self) -> Assignments {
        self.published.clone()
    }
}

impl<R: Rules + VoteRules> Host<R> {
    fn tick(&mut self, context: &mut Context<'_, Self>) {
        self.shared.must_beat = true;
        self.shards.values_mut().for_each(Shard::tick);
        context.set_timer(Heartbeat, Duration::from_millis(self.shared.config.heartbeat_ms));
    }

    fn set_layout(&mut self, layout: Layout) {
        let shared = &mut self.shared;
        // A restarted user may replay old layouts. They must not erase the votes of newer shards.
        if layout.version < shared.layout.version {
            return;
        }
        let mut before = mem::take(&mut self.shards);
        for placement in &layout.shards {
            let mut shard = before.remove(&placement.shard).unwrap_or_else(|| {
                shared.must_persist = true;
                let term = Term::first(placement);
                Shard::new(ShardMemory { shard: placement.shard, term, voted: 0 }, shared.now)
            });
            shard.placed.clone_from(&placement.hosts);
            self.shards.insert(placement.shard, shard);
        }
        shared.must_persist |= !before.is_empty();
        shared.layout = layout;
        self.has_layout = true;
    }

    fn report(&mut self, report: Report) {
        self.shared.user_now = report.now;
        self.shards.values_mut().for_each(|shard| shard.report = None);
        for copy in report.copies {
            if let Some(shard) = self.shards.get_mut(&copy.shard) {
                shard.report = Some(copy);
            }
        }
    }

    fn receive(&mut self, from: NodeId, message: Message) {
        let Self { shared, shards, .. } = self;
        shared.heard.insert(from, shared.now);
        match message {
            Message::Heartbeat(statuses) => {
                let on_status =
                    |status: Status| shards.get_mut(&status.shard)?.on_status(shared, from, status);
                let grants: Vec<_> = statuses.into_iter().filter_map(on_status).collect();
                if !grants.is_empty() {
                    shared.outbox.push((from, Message::Grants(grants)));
                }
            }
            Message::Grants(grants) => {
                for grant in grants {
                    if let Some(shard) = shards.get_mut(&grant.shard) {
                        shard.count_grant(from, grant);
                    }
                }
            }
            Message::AuthRequest { shard, epoch, term } => {
                if let Some(shard) = shards.get_mut(&shard) {
                    shard.answer_candidate(shared, from, epoch, term);
                }
            }
            Message::AuthAck { shard, epoch, stamp } => {
                if let Some(shard) = shards.get_mut(&shard) {
                    shard.count_vote(from, epoch, stamp);
                }
            }
        }
    }

    fn flush(&mut self, context: &mut Context<'_, Self>) {
        let Self { shared, shards, published, .. } = self;
        let (now, timeout) = (shared.now, shared.config.timeout());
        shared.heard.retain(|_, heard_at| now.since(*heard_at) < timeout);
        let mut has_changed = shards.len() != published.0.len();
        for shard in shards.values_mut() {
            has_changed |= shard.review(shared, context.random());
        }
        if mem::take(&mut shared.must_persist) {
            let shards = shards.values().map(|shard| shard.memory.clone()).collect();
            context.persist(Memory { layout_version: shared.layout.version, shards });
        }
        if has_changed {
            published.0 = shards.values().map(|shard| shard.assignment.clone()).collect();
            context.emit(published.clone());
        }
        if mem::take(&mut shared.must_beat) {
            self.beat(context);
        }
        for (to, message) in self.shared.outbox.drain(..) {
            context.send(to, message);
        }
    }

    /// Sends heartbeats, and repeats pending vote requests.
    fn beat(&mut self, context: &mut Context<'_, Self>) {
        let Self { shared, shards, .. } = self;
        let statuses: Vec<_> = shards.values().map(|shard| shard.status(shared)).collect();
        let members = &shared.layout.hosts;
        // A host that has left the layout may still be a primary or a voter.
        let leavers = shared.heard.keys().filter(|host| !members.contains(host));
        for host in members.iter().chain(leavers).filter(|host| **host != shared.config.node) {
            for chunk in statuses.chunks(SHARDS_PER_HEARTBEAT) {
                context.send(*host, Message::Heartbeat(chunk.to_vec()));
            }
        }
        shards.values().for_each(|shard| shard.request_votes(shared));
    }
}
