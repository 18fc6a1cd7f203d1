//! The engine: dispatches every input, and handles ring changes.
//!
//! The engine runs three activities: client `calls`, the `handoff` of hints, and `repair`. Each
//! sends jobs to replicas through `cluster`. On the leader of the log, `succession` chooses the
//! next ring.

mod bundles;
mod calls;
mod cluster;
mod handoff;
mod lag;
mod narrate;
mod poll;
mod queue;
mod read;
mod repair;
mod succession;
mod write;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, LinkState, Narrative, NoRecord, NodeId, Scene, Token,
    Without,
};

use crate::job::Stage;
use crate::{
    Backlog, Batch, Config, Done, Event, Hello, Layout, Members, Message, Outcome, Refusal,
    Request, Ring, View,
};
use calls::Calls;
use cluster::Cluster;
use handoff::Handoff;
use queue::Requester;
use repair::Repair;

const IDLE_TICK_MS: u64 = 1_000;

#[derive(Clone, Debug)]
pub struct Store {
    cluster: Cluster,
    calls: Calls,
    handoff: Handoff,
    repair: Repair,
    /// The time at which the current ring was adopted.
    since: Instant,
    /// Whether the first disk batch has completed. Until then the node sends no hellos.
    is_awake: bool,
    /// Whether the timer is set to [`IDLE_TICK_MS`] in place of the configured tick.
    is_resting: bool,
    /// The time at which the replica wants a batch to expire values.
    next_deadline_ms: Option<u64>,
}

impl Engine for Store {
    type Config = Config;
    type Message = Message;
    type Record = NoRecord;
    type Timer = ();
    type Request = Request;
    type Event = Event;
    type Task = Batch;
    /// `None` if the disk failed.
    type Output = Option<Done>;
    type Rules = Without;
    type View = View;

    fn new(config: Config) -> Self {
        let (calls, handoff, repair, since) = Default::default();
        Self {
            cluster: Cluster::new(config),
            calls,
            handoff,
            repair,
            since,
            is_awake: false,
            is_resting: false,
            next_deadline_ms: None,
        }
    }

    fn replay(&mut self, record: NoRecord) -> Result<(), Corrupt> {
        match record {}
    }

    fn step(&mut self, step: &mut Context<'_, Self>, input: Input<Self>) {
        self.cluster.now = step.now();
        match input {
            Input::Start => self.cluster.start(step.random()),
            Input::Request { token, request } => self.request(step, token, request),
            Input::Message { from, message } => match message {
                Message::Hello(hello) => self.greeted(from, *hello),
                Message::Ask { id, epoch, job } => self.cluster.asked(from, id, epoch, job),
                Message::Reply(id, outcome) => {
                    self.cluster.time_reply(from, id);
                    self.replied(from, id, outcome);
                }
            },
            Input::Link { peer, state: LinkState::Opened } => {
                self.cluster.link(peer, self.is_awake);
            }
            Input::Link { peer, state: LinkState::Closed } => {
                self.cluster.unlink(peer);
                self.calls.advance_all(&mut self.cluster);
            }
            Input::TaskDone {
                output: Some(Done { stage: Stage::Preview { held_bytes }, outcomes, .. }),
                ..
            } => {
                let requesters = self.cluster.queue.preview(held_bytes).to_vec();
                self.deliver(requesters, outcomes);
            }
            Input::TaskDone { output, .. } => self.done(step, output),
            Input::Timer(()) => self.tick(step),
            Input::Flush => self.flush(step),
            // A cancelled call soon ends by its timeout.
            Input::Cancel(_) | Input::Applied(_) => {}
        }
        if self.is_resting && !self.is_idle() {
            self.set_tick(step);
        }
        self.cluster.flush_outputs(step);
    }

    fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        // The state is too large for the explorer, so every instant counts as a distinct state.
        (now, alloc::format!("{self:?}")).hash(hasher);
    }

    fn view(&self) -> View {
        self.cluster.view()
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        narrate::narrate(scene, narrative);
    }
}

impl Store {
    fn request(&mut self, step: &mut Context<'_, Self>, token: Token, request: Request) {
        match request {
            Request::Call(call) => self.calls.begin(&mut self.cluster, token, call, step.random()),
            Request::Calls(calls) => {
                for (offset, call) in (0..).zip(calls) {
                    let token = Token(token.0 + offset);
                    self.calls.begin(&mut self.cluster, token, call, step.random());
                }
            }
            Request::Status => step.emit(Event::Status(token, self.view())),
            Request::Ring(ring) => self.trust(&ring),
            Request::Lead(members) => self.propose_ring(step, &members),
            Request::Surroundings { wall_us, is_disk_low } => {
                let has_jumped = self.cluster.set_surroundings(wall_us, is_disk_low);
                // Only the peers can see that this clock is ahead, and they may be resting.
                if has_jumped && self.is_awake {
                    self.cluster.greet_all();
                }
            }
        }
    }

    /// Proposes the next ring for `members`, if one is due.
    fn propose_ring(&self, step: &mut Context<'_, Self>, members: &Members) {
        let age = step.now().since(self.since);
        if let Some(ring) = succession::next(&self.cluster, members, age) {
            step.emit(Event::Propose(ring));
        }
    }

    /// Adopts a ring from the log or the disk. If these two contradict each other, the disk came
    /// from another store.
    fn trust(&mut self, ring: &Ring) {
        self.cluster.is_astray |= ring.contradicts(&self.cluster.layout.ring);
        self.adopt(ring);
    }

    /// Switches to a newer ring, and restarts handoff, repair and quorum counting.
    fn adopt(&mut self, ring: &Ring) {
        let own = &self.cluster.layout.ring;
        if ring.epoch > own.epoch && !ring.contradicts(own) {
            self.since = self.cluster.now;
            (self.handoff, self.repair) = Default::default();
            let old = self.cluster.layout.clone();
            self.cluster.adopt(Arc::new(Layout::of(ring.clone())));
            self.calls.recount(&mut self.cluster, &old.ring);
        }
    }

    fn greeted(&mut self, from: NodeId, hello: Hello) {
        // A node without a ring cannot recognize a ring of another store.
        if self.cluster.layout.ring.epoch > 0 {
            self.adopt(&hello.ring);
        }
        self.cluster.greeted(from, hello);
    }

    fn replied(&mut self, from: NodeId, id: u64, outcome: Outcome) {
        if self.handoff.awaits(id) {
            self.handoff.replied(&mut self.cluster, from, outcome);
        } else if self.repair.awaits(id) {
            self.repair.replied(&mut self.cluster, outcome);
        } else {
            self.call_replied(from, id, outcome);
        }
    }

    /// Passes an outcome to its call, or to all the writes of its bundle.
    fn call_replied(&mut self, from: NodeId, id: u64, outcome: Outcome) {
        let followers = self.cluster.bundles.take_followers(from, id);
        if followers.is_empty() {
            return self.calls.replied(&mut self.cluster, from, id, outcome);
        }

        // This is the only refusal that may be due to a single row, whose partition is stale.
        let must_split = matches!(outcome, Outcome::Refused(Refusal::NotReady));
        if must_split {
            self.cluster.bundles.suspend(from);
        }
        for id in [id].into_iter().chain(followers) {
            match must_split {
                true => self.calls.spread_again(&mut self.cluster, from, id),
                false => self.calls.replied(&mut self.cluster, from, id, outcome.clone()),
            }
        }
    }

    fn done(&mut self, step: &mut Context<'_, Self>, done: Option<Done>) {
        let requesters =
            self.cluster.queue.finish(done.as_ref().is_some_and(|done| done.has_chores));
        self.cluster.hold(done.as_ref().map(|done| done.holdings));
        self.cluster.backlog = done.as_ref().map_or(Backlog::Clear, |done| done.backlog);
        if let Some(done) = &done {
            self.next_deadline_ms = done.next_deadline_ms;
            self.cluster.gaps.clone_from(&done.gaps);
            self.trust(&done.layout.ring);
        }
        let failures =
            || alloc::vec![Some(Outcome::Refused(Refusal::DiskFailed)); requesters.len()];
        let outcomes = done.map_or_else(failures, |done| done.outcomes);
        self.deliver(requesters, outcomes);
        if !core::mem::replace(&mut self.is_awake, true) {
            self.tick(step);
        }
    }

    fn deliver(&mut self, requesters: Vec<Requester>, outcomes: Vec<Option<Outcome>>) {
        assert_eq!(outcomes.len(), requesters.len(), "a batch has one outcome per job");
        for ((requester, id), outcome) in requesters.into_iter().zip(outcomes) {
            let Some(outcome) = outcome else { continue };
            match requester == self.cluster.config.node {
                true => self.replied(requester, id, outcome),
                false => self.cluster.reply(requester, id, outcome),
            }
        }
    }

    fn tick(&mut self, step: &mut Context<'_, Self>) {
        self.calls.expire(&mut self.cluster);
        self.cluster.bundles.tick(self.cluster.now);
        let Config { tick_ms, timeout_ms, .. } = self.cluster.config;
        if self.cluster.queue.tick() * tick_ms > timeout_ms {
            // Until the disk answers, calls go to the other owners.
            self.cluster.hold(None);
        }
        if self.cluster.holdings.is_none() || self.cluster.backlog != Backlog::Clear {
            // Only a batch shows whether the disk has recovered.
            self.cluster.queue.wake();
        } else if self.cluster.layout.ring.epoch > 0 {
            self.handoff.tick(&mut self.cluster);
            self.repair.tick(&mut self.cluster);
        }
        if self.next_deadline_ms.is_some_and(|due_ms| Some(due_ms) <= self.cluster.agreed_ms()) {
            self.cluster.queue.wake();
        }
        let is_unfilled = self.repair.leaves_gaps(&self.cluster);
        if core::mem::replace(&mut self.cluster.has_unfilled_gaps, is_unfilled) || is_unfilled {
            // Batches report this to the driver, and show when an operator has accepted the loss.
            self.cluster.queue.wake();
        }
        self.cluster.is_repaired = self.handoff.is_done()
            && !is_unfilled
            && self.repair.is_done(&self.cluster)
            && self.cluster.backlog != Backlog::Stalled;
        self.cluster.greet_all();
        self.set_tick(step);
    }

    /// Sets the timer. On an idle node, waking for ticks and hellos is most of the store's cost.
    fn set_tick(&mut self, step: &mut Context<'_, Self>) {
        let tick_ms = self.cluster.config.tick_ms;
        self.is_resting = tick_ms < IDLE_TICK_MS && self.is_idle();
        let after_ms = if self.is_resting { IDLE_TICK_MS } else { tick_ms };
        step.set_timer((), Duration::from_millis(after_ms));
    }

    /// Whether nothing can time out or expire soon, and the peers need no news from this node.
    fn is_idle(&self) -> bool {
        let next_tick_ms = self.cluster.wall_us().map(|wall_us| wall_us / 1_000 + IDLE_TICK_MS);
        self.calls.is_empty()
            && !self.repair.is_pulling()
            && self.next_deadline_ms.is_none_or(|due_ms| next_tick_ms.is_some_and(|ms| ms < due_ms))
            && self.cluster.is_idle()
    }

    fn flush(&mut self, step: &mut Context<'_, Self>) {
        if let Some((id, jobs)) = self.cluster.queue.begin() {
            let layout = self.cluster.layout.clone();
            let Cluster { is_disk_low, has_unfilled_gaps, .. } = self.cluster;
            let agreed_ms = self.next_deadline_ms.and_then(|_| self.cluster.agreed_ms());
            step.start_task(id, Batch { layout, is_disk_low, agreed_ms, jobs, has_unfilled_gaps });
        }
    }
}
