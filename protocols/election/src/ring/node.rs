//! The ring engine and its input handlers.

use alloc::sync::Arc;
use core::convert::Infallible;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_consensus::Epoch;
use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, LinkState, Narrative, NodeId, Scene, Sound,
};

use super::lap::Lap;
use super::passing::Passing;
use super::{Config, Message, Role, Rules, Token, View};
use crate::past::Past;
use crate::{Begun, Elects, Event, Leadership, Request};

/// A node in a ring.
#[derive(Clone)]
pub struct Ring<R = Sound> {
    config: Arc<Config<R>>,
    past: Past,
    role: Role,
    lap: Lap,
    passing: Passing,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// The current role's timeout. For a leader, the next heartbeat is due.
    Patience,
    /// The successor has not acknowledged a token in time.
    Taking,
}

impl<R: Rules> Engine for Ring<R> {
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
            config: Arc::new(config),
            past: Past::default(),
            role: Role::Waiting,
            lap: Lap::default(),
            passing: Passing::default(),
        }
    }

    fn replay(&mut self, Begun(leadership): Begun) -> Result<(), Corrupt> {
        self.past.observe(leadership.epoch);
        Ok(())
    }

    /// The dispatch table.
    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Start => context.set_timer(Timer::Patience, self.config.silence()),
            Input::Request { request: Request::Elect, .. } => self.begin_round(context),
            Input::Message { from, message } => {
                self.passing.record_contact(from);
                self.receive(context, from, message);
            }
            Input::Timer(Timer::Patience) => self.timed_out(context),
            Input::Timer(Timer::Taking) => {
                let left = self.passing.offer_again(&self.config, context);
                self.token_returned(context, &left);
            }
            Input::Link { peer, state: LinkState::Closed } => {
                let left = self.passing.skip(&self.config, context, peer);
                self.token_returned(context, &left);
            }
            Input::Link { peer, state: LinkState::Opened } => self.passing.record_contact(peer),
            Input::TaskDone { output, .. } => match output {},
            Input::Cancel(_) | Input::Applied(_) | Input::Flush => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, _now: Instant, hasher: &mut H) {
        (self.past, self.role, &self.lap, &self.passing).hash(hasher);
    }

    fn view(&self) -> View {
        View {
            role: self.role,
            round: self.lap.round,
            best: self.lap.best(),
            successor: self.passing.successor(&self.config),
        }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        if let Some(action) = super::narrate::describe(scene) {
            narrative.action(scene.node, action);
        }
    }
}

impl<R: Rules> Elects for Ring<R> {
    fn leadership(&self) -> Option<Leadership> {
        match self.role {
            Role::Waiting | Role::Electing => None,
            Role::Following(leadership) | Role::Leading(leadership) => Some(leadership),
        }
    }
}

impl<R: Rules> Ring<R> {
    /// The highest known round or epoch. Lower ones are outdated.
    fn present(&self) -> Epoch {
        self.past.known().max(self.lap.round)
    }

    fn receive(&mut self, context: &mut Context<'_, Self>, from: NodeId, message: Message) {
        match message {
            Message::Pass(token) => {
                context.send(from, Message::Taken(token));
                match token {
                    Token::Candidate { round, node } => self.evaluate(context, round, node),
                    // The announcement has travelled the whole ring.
                    Token::Leader(leadership) if leadership.leader == self.config.node => {}
                    // A repeated announcement does not show that the leader is still alive.
                    Token::Leader(leadership) if self.leadership() == Some(leadership) => {}
                    Token::Leader(leadership) => {
                        if self.follow(context, leadership) {
                            self.pass(context, token);
                        }
                    }
                }
            }
            Message::Taken(token) => self.passing.taken(context, token),
            Message::Heartbeat { epoch } => {
                self.follow(context, Leadership { epoch, leader: from });
            }
        }
    }

    /// Handles a candidate's token. Tokens of past rounds are ignored.
    fn evaluate(&mut self, context: &mut Context<'_, Self>, round: Epoch, candidate: NodeId) {
        if round <= self.past.known() || round < self.lap.round {
            return;
        }
        if candidate == self.config.node {
            if round == self.lap.round {
                self.win(context);
            }
            return;
        }
        if round > self.lap.round {
            self.lap = Lap::new(round);
            self.take_part(context);
        }
        // The candidate is alive, and must not be skipped when its token returns.
        self.passing.record_contact(candidate);
        let verdict = self.lap.evaluate(&self.config, candidate);
        // Send this node's token first: with LeLann, a node must have seen all other tokens when
        // its own returns.
        if verdict.begins {
            self.pass(context, Token::Candidate { round, node: self.config.node });
        }
        if verdict.passes {
            self.pass(context, Token::Candidate { round, node: candidate });
        }
    }

    fn timed_out(&mut self, context: &mut Context<'_, Self>) {
        match self.role {
            Role::Electing if !self.config.rules.lost_token_is_replaced() => {}
            Role::Waiting | Role::Electing | Role::Following(_) => self.begin_round(context),
            Role::Leading(Leadership { epoch, .. }) => {
                for other in self.config.candidates.others(self.config.node) {
                    context.send(other, Message::Heartbeat { epoch });
                }
                context.set_timer(Timer::Patience, self.config.heartbeat());
            }
        }
    }

    /// Begins the next round. All nodes that lose the same leader pick the same number.
    fn begin_round(&mut self, context: &mut Context<'_, Self>) {
        let (round, node) = (self.present().next(), self.config.node);
        self.lap = Lap::new(round);
        self.lap.begin(node);
        self.take_part(context);
        self.pass(context, Token::Candidate { round, node });
    }

    fn take_part(&mut self, context: &mut Context<'_, Self>) {
        if self.leadership().is_some() {
            context.emit(Event::Leaderless);
        }
        self.turn(context, Role::Electing, self.config.round());
    }

    /// Passes a token on, or handles it locally if there is no successor.
    fn pass(&mut self, context: &mut Context<'_, Self>, token: Token) {
        if !self.passing.pass(&self.config, context, token) {
            self.token_returned(context, &[token]);
        }
    }

    /// Handles tokens that have no successor left. The node's own token counts as returned.
    fn token_returned(&mut self, context: &mut Context<'_, Self>, tokens: &[Token]) {
        let own = Token::Candidate { round: self.lap.round, node: self.config.node };
        if self.role == Role::Electing && tokens.contains(&own) {
            self.win(context);
        }
    }

    /// Handles the return of this node's token: the node leads if it saw no higher candidate.
    fn win(&mut self, context: &mut Context<'_, Self>) {
        let Config { node, candidates, rules, .. } = &*self.config;
        let is_highest = self.lap.best() == Some(*node) || !rules.highest_wins();
        if self.role != Role::Electing || !is_highest {
            return;
        }
        let known = self.present();
        let epoch =
            if rules.own_epochs() { candidates.epoch_after(known, *node) } else { known.next() };
        let leadership = Leadership { epoch, leader: *node };
        self.past.begin(context, leadership, rules.epoch_is_durable());
        self.turn(context, Role::Leading(leadership), self.config.heartbeat());
        self.pass(context, Token::Leader(leadership));
    }

    /// Follows a leader. Returns false, and does nothing, if its epoch is outdated.
    fn follow(&mut self, context: &mut Context<'_, Self>, leadership: Leadership) -> bool {
        if leadership.epoch < self.present() && self.config.rules.late_announcement_loses() {
            return false;
        }
        if self.leadership() != Some(leadership) {
            self.past.begin(context, leadership, self.config.rules.epoch_is_durable());
        }
        self.turn(context, Role::Following(leadership), self.config.silence());
        true
    }

    fn turn(&mut self, context: &mut Context<'_, Self>, role: Role, timeout: Duration) {
        self.role = role;
        context.set_timer(Timer::Patience, timeout);
    }
}
