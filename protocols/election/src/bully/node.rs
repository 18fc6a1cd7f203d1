//! The bully engine and its input handlers.

use alloc::sync::Arc;
use core::convert::Infallible;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_consensus::Epoch;
use synod_engine::{Context, Corrupt, Engine, Input, Instant, Narrative, NodeId, Scene, Sound};

use super::{Config, Message, Role, Rules, View};
use crate::past::Past;
use crate::{Begun, Elects, Event, Leadership, Request};

/// A node that runs the bully algorithm.
#[derive(Clone)]
pub struct Bully<R = Sound> {
    config: Arc<Config<R>>,
    past: Past,
    role: Role,
}

/// The one timer of a node: each role waits for one thing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// The current role's timeout. For a leader, the next heartbeat is due.
    Patience,
}

impl<R: Rules> Engine for Bully<R> {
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
        Self { config: Arc::new(config), past: Past::default(), role: Role::Asking }
    }

    fn replay(&mut self, Begun(leadership): Begun) -> Result<(), Corrupt> {
        self.past.observe(leadership.epoch);
        Ok(())
    }

    /// The dispatch table.
    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Start | Input::Request { request: Request::Elect, .. } => self.ask(context),
            Input::Message { from, message } => self.receive(context, from, message),
            Input::Timer(Timer::Patience) => self.timed_out(context),
            Input::TaskDone { output, .. } => match output {},
            Input::Link { .. } | Input::Cancel(_) | Input::Applied(_) | Input::Flush => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, _now: Instant, hasher: &mut H) {
        (self.past, self.role).hash(hasher);
    }

    fn view(&self) -> View {
        View { role: self.role, known: self.past.known() }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        if let Some(action) = super::narrate::describe(scene) {
            narrative.action(scene.node, action);
        }
    }
}

impl<R: Rules> Elects for Bully<R> {
    fn leadership(&self) -> Option<Leadership> {
        match self.role {
            Role::Asking | Role::Yielding => None,
            Role::Following(leadership) | Role::Leading(leadership) => Some(leadership),
        }
    }
}

impl<R: Rules> Bully<R> {
    fn receive(&mut self, context: &mut Context<'_, Self>, from: NodeId, message: Message) {
        let before = self.past.known();
        self.past.observe(message.epoch());
        match message {
            Message::Election { known } => self.asked(context, from, known),
            Message::Ok { .. } => {
                if self.role == Role::Asking {
                    self.turn(context, Role::Yielding, self.config.announcement());
                }
            }
            Message::Coordinator { epoch } | Message::Heartbeat { epoch } => {
                let leadership = Leadership { epoch, leader: from };
                if from < self.config.node && self.config.rules.higher_id_takes_over() {
                    self.challenge(context, leadership);
                } else if epoch < before && self.config.rules.late_announcement_loses() {
                    context.send(from, Message::Election { known: before });
                } else {
                    self.follow(context, leadership);
                }
            }
        }
    }

    /// Handles `Election` from a lower node, which has no leader or knows a later epoch than this
    /// node's.
    fn asked(&mut self, context: &mut Context<'_, Self>, from: NodeId, known: Epoch) {
        context.send(from, Message::Ok { known: self.past.known() });
        match self.role {
            Role::Leading(Leadership { epoch, .. }) if known <= epoch => {
                context.send(from, Message::Coordinator { epoch });
            }
            Role::Following(_) | Role::Leading(_) => self.ask(context),
            Role::Asking | Role::Yielding => {}
        }
    }

    /// Handles an announcement from a lower node. The later epoch wins, so this node either repeats
    /// its own announcement or starts an election for a new epoch.
    fn challenge(&mut self, context: &mut Context<'_, Self>, lower: Leadership) {
        match self.role {
            Role::Leading(Leadership { epoch, .. }) if lower.epoch < epoch => {
                context.send(lower.leader, Message::Coordinator { epoch });
            }
            Role::Following(_) | Role::Leading(_) => self.ask(context),
            Role::Asking | Role::Yielding => {}
        }
    }

    fn timed_out(&mut self, context: &mut Context<'_, Self>) {
        match self.role {
            Role::Asking => self.lead(context),
            Role::Yielding if !self.config.rules.vain_ok_restarts() => {}
            Role::Yielding | Role::Following(_) => self.ask(context),
            Role::Leading(Leadership { epoch, .. }) => {
                for other in self.config.candidates.others(self.config.node) {
                    context.send(other, Message::Heartbeat { epoch });
                }
                context.set_timer(Timer::Patience, self.config.heartbeat());
            }
        }
    }

    /// Holds an election. The highest node sends no message.
    fn ask(&mut self, context: &mut Context<'_, Self>) {
        if self.leadership().is_some() {
            context.emit(Event::Leaderless);
        }
        let known = self.past.known();
        let higher = self.config.candidates.above(self.config.node);
        if higher.is_empty() {
            return self.lead(context);
        }
        higher.iter().for_each(|node| context.send(*node, Message::Election { known }));
        self.turn(context, Role::Asking, self.config.answer());
    }

    /// Becomes the leader, because no higher node is alive.
    fn lead(&mut self, context: &mut Context<'_, Self>) {
        let Config { node, candidates, rules, .. } = &*self.config;
        let known = self.past.known();
        let epoch =
            if rules.own_epochs() { candidates.epoch_after(known, *node) } else { known.next() };
        let leadership = Leadership { epoch, leader: *node };
        self.past.begin(context, leadership, rules.epoch_is_durable());
        for lower in candidates.below(*node) {
            context.send(*lower, Message::Coordinator { epoch });
        }
        self.turn(context, Role::Leading(leadership), self.config.heartbeat());
    }

    /// Follows a leader and restarts the heartbeat timeout.
    fn follow(&mut self, context: &mut Context<'_, Self>, leadership: Leadership) {
        if self.leadership() != Some(leadership) {
            self.past.begin(context, leadership, self.config.rules.epoch_is_durable());
        }
        self.turn(context, Role::Following(leadership), self.config.silence());
    }

    fn turn(&mut self, context: &mut Context<'_, Self>, role: Role, timeout: Duration) {
        self.role = role;
        context.set_timer(Timer::Patience, timeout);
    }
}
