//! The gossip election engine and its input handlers.

use alloc::sync::Arc;
use core::convert::Infallible;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_consensus::Epoch;
use synod_engine::{Context, Corrupt, Engine, Input, Instant, Narrative, NodeId, Scene, Sound};

use super::{Claim, Config, Direction, Message, Rules, View};
use crate::past::Past;
use crate::{Begun, Elects, Event, Leadership, Request};

/// A node that gossips the highest id.
#[derive(Clone)]
pub struct Maximum<R = Sound> {
    config: Arc<Config<R>>,
    past: Past,
    /// This node's heartbeat counter.
    beat: u64,
    /// The highest known claim. This node's own, if it knows no higher node.
    best: Claim,
    /// The expiry time of `best`, if it is another node's claim.
    until: Instant,
    leadership: Option<Leadership>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    Round,
    /// No higher claim arrived within the settle time, or the best claim has expired.
    Patience,
}

impl<R: Rules> Engine for Maximum<R> {
    type Config = Config<R>;
    type Message = Message;
    type Record = Begun;
    type Timer = Timer;
    type Request = Request;
    type Event = Event;
    type Task = Infallible;
    type Output = Infallible;
    type Rules = R;
    type View = View;

    fn new(config: Config<R>) -> Self {
        Self {
            best: Claim { node: config.node, beat: 0, epoch: None },
            config: Arc::new(config),
            past: Past::default(),
            beat: 0,
            until: Instant::START,
            leadership: None,
        }
    }

    fn replay(&mut self, Begun(leadership): Begun) -> Result<(), Corrupt> {
        self.past.observe(leadership.epoch);
        Ok(())
    }

    /// The dispatch table.
    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Start => {
                let first = context.random().duration(Duration::ZERO, self.config.round());
                context.set_timer(Timer::Round, first);
                context.set_timer(Timer::Patience, self.config.settle());
            }
            Input::Request { request: Request::Elect, .. } => self.forget(context),
            Input::Message { from, message } => self.receive(context, from, message),
            Input::Timer(Timer::Round) => self.call(context),
            Input::Timer(Timer::Patience) if self.best.node == self.config.node => {
                self.lead(context);
            }
            Input::Timer(Timer::Patience) => {
                if self.config.rules.silent_are_forgotten() {
                    self.forget(context);
                }
            }
            Input::TaskDone { output, .. } => match output {},
            Input::Link { .. } | Input::Cancel(_) | Input::Applied(_) | Input::Flush => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, now: Instant, hasher: &mut H) {
        (self.past, self.beat, self.best, self.until.since(now), self.leadership).hash(hasher);
    }

    fn view(&self) -> View {
        View { best: self.best, reign: self.leadership }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        if let Some(action) = super::narrate::describe(scene) {
            narrative.action(scene.node, action);
        }
    }
}

impl<R: Rules> Elects for Maximum<R> {
    fn leadership(&self) -> Option<Leadership> {
        self.leadership
    }
}

impl<R: Rules> Maximum<R> {
    /// Runs a gossip round with one random peer.
    fn call(&mut self, context: &mut Context<'_, Self>) {
        let Config { node, candidates, direction, .. } = &*self.config;
        self.beat += 1;
        if self.best.node == *node {
            self.best.beat = self.beat;
        }
        context.set_timer(Timer::Round, self.config.round());
        if candidates.len() > 1 {
            let draw = context.random().below(candidates.len() as u64 - 1);
            if let Some(other) = candidates.others(*node).nth(draw as usize) {
                let claim =
                    (*direction != Direction::Pull).then(|| self.current_claim(context.now()));
                let asks = *direction != Direction::Push;
                context.send(other, Message { known: self.past.known(), claim, asks });
            }
        }
    }

    /// The highest claim, and its age.
    fn current_claim(&self, now: Instant) -> (Claim, Duration) {
        let is_own = self.best.node == self.config.node;
        let left = if is_own { self.config.silence() } else { self.until.since(now) };
        (self.best, self.config.silence().saturating_sub(left))
    }

    fn receive(&mut self, context: &mut Context<'_, Self>, from: NodeId, message: Message) {
        self.past.observe(message.known);
        if let Some((claim, age)) = message.claim {
            let counts = self.config.rules.claims_age();
            self.compare(context, claim, if counts { age } else { Duration::ZERO });
        }
        if message.asks {
            let claim = Some(self.current_claim(context.now()));
            context.send(from, Message { known: self.past.known(), claim, asks: false });
        }
        let leads = self.best.node == self.config.node && self.leadership.is_some();
        if leads && self.best.epoch < Some(self.past.known()) {
            // Another node has led in a later epoch, so its followers would ignore this node's
            // epoch.
            self.lead(context);
        }
    }

    /// Adopts a received claim if it supersedes the best one and has not expired.
    fn compare(&mut self, context: &mut Context<'_, Self>, claim: Claim, age: Duration) {
        let Config { node, rules, .. } = &*self.config;
        let left = self.config.silence().saturating_sub(age);
        let is_news = if rules.higher_id_wins() {
            claim.beats(&self.best)
        } else {
            claim.node != self.best.node || claim.beat > self.best.beat
        };
        if claim.node == *node || left.is_zero() || !is_news {
            return;
        }
        (self.best, self.until) = (claim, context.now() + left);
        context.set_timer(Timer::Patience, left);
        let counts =
            |epoch: &Epoch| *epoch >= self.past.known() || !rules.late_announcement_loses();
        if let Some(epoch) = claim.epoch.filter(counts) {
            self.set_leadership(context, Some(Leadership { epoch, leader: claim.node }));
        } else if self.leadership.is_some_and(|leadership| leadership.leader == claim.node) {
            self.set_leadership(context, None);
        }
        // Otherwise a higher node will lead soon. Until then, the current leader stays.
    }

    /// Sets or clears the leader, and reports a change.
    fn set_leadership(&mut self, context: &mut Context<'_, Self>, leadership: Option<Leadership>) {
        if self.leadership == leadership {
            return;
        }
        self.leadership = leadership;
        match leadership {
            Some(leadership) => {
                self.past.begin(context, leadership, self.config.rules.epoch_is_durable());
            }
            None => context.emit(Event::Leaderless),
        }
    }

    /// Drops the best claim, which leaves this node as the highest that it knows.
    fn forget(&mut self, context: &mut Context<'_, Self>) {
        self.best = Claim { node: self.config.node, beat: self.beat, epoch: None };
        context.set_timer(Timer::Patience, self.config.settle());
        self.set_leadership(context, None);
    }

    /// Becomes the leader in a new epoch.
    fn lead(&mut self, context: &mut Context<'_, Self>) {
        let Config { node, candidates, rules, .. } = &*self.config;
        let known = self.past.known();
        let epoch =
            if rules.own_epochs() { candidates.epoch_after(known, *node) } else { known.next() };
        self.beat += 1;
        self.best = Claim { node: *node, beat: self.beat, epoch: Some(epoch) };
        context.cancel_timer(Timer::Patience);
        self.set_leadership(context, Some(Leadership { epoch, leader: *node }));
    }
}
