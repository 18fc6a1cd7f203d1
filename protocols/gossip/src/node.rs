//! The rumor engine: makes one call per round, and handles calls, answers and feedback.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::convert::Infallible;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use bytes::Bytes;
use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, Narrative, NoRecord, NodeId, Scene, Sound, Token,
};

use crate::rumors::{Reception, Rumors};
use crate::{
    Config, Direction, Event, Judgement, Message, Refusal, Request, Rules, Rumor, RumorFeedback,
    RumorId, Timer, View,
};

/// A node that gossips.
#[derive(Clone)]
pub struct Gossip<R = Sound> {
    config: Arc<Config<R>>,
    pub(crate) rumors: Rumors,
}

impl<R: Rules> Engine for Gossip<R> {
    type Config = Config<R>;
    type Message = Message;
    type Record = NoRecord;
    type Timer = Timer;
    type Request = Request;
    type Event = Event;
    type Task = Infallible;
    type Output = Infallible;
    type Rules = R;
    type View = View;

    fn new(config: Config<R>) -> Self {
        Self { config: Arc::new(config), rumors: Rumors::default() }
    }

    fn replay(&mut self, record: NoRecord) -> Result<(), Corrupt> {
        match record {}
    }

    /// The dispatch table.
    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        match input {
            Input::Start => self.start(context),
            Input::Message { from, message } => match message {
                Message::Call { rumors, pull } => self.called(context, from, rumors, pull),
                Message::Answer { rumors } => self.listen(context, from, rumors),
                Message::Feedback { verdicts } => self.judged(&verdicts),
            },
            Input::Timer(Timer::Round) => self.round(context),
            Input::Request { token, request: Request::Start(content) } => {
                self.start_rumor(context, token, content);
            }
            Input::TaskDone { output, .. } => match output {},
            Input::Cancel(_) | Input::Link { .. } | Input::Applied(_) | Input::Flush => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, _now: Instant, hasher: &mut H) {
        self.rumors.hash(hasher);
    }

    fn view(&self) -> View {
        View { hot: self.rumors.hot(), cold: self.rumors.cold() }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        if let Some(action) = crate::narrate::describe(scene) {
            narrative.action(scene.node, action);
        }
    }
}

impl<R: Rules> Gossip<R> {
    /// Whether this node has received the rumor and still remembers it.
    pub fn knows(&self, id: RumorId) -> bool {
        self.rumors.knows(id)
    }

    /// Whether this node is still spreading the rumor.
    pub fn spreads(&self, id: RumorId) -> bool {
        self.rumors.is_hot(id)
    }

    fn start(&self, context: &mut Context<'_, Self>) {
        let round = self.config.round();
        let first = if self.config.staggered {
            context.random().duration(Duration::ZERO, round)
        } else {
            round
        };
        context.set_timer(Timer::Round, first);
    }

    fn start_rumor(&mut self, context: &mut Context<'_, Self>, token: Token, content: Bytes) {
        let max_bytes = self.config.max_rumor_bytes;
        if content.len() > max_bytes {
            let refusal = Refusal::TooLarge { max_bytes };
            return context.emit(Event::Refused { token, refusal });
        }
        let id = RumorId { origin: self.config.node, number: context.random().bits() };
        let rumor = Rumor { id, content };
        let event = match self.rumors.receive(&self.config, rumor.clone()) {
            Reception::First { forgot } => {
                forgot.into_iter().for_each(|id| context.emit(Event::Forgot(id)));
                Event::Started { token, rumor }
            }
            Reception::NoRoom | Reception::Again | Reception::Known => {
                Event::Refused { token, refusal: Refusal::Busy }
            }
        };
        context.emit(event);
    }

    /// A round ends and the next one begins, with a call.
    fn round(&mut self, context: &mut Context<'_, Self>) {
        self.rumors.end_round(&self.config, context.random());
        context.set_timer(Timer::Round, self.config.round());
        let Some(partner) = self.config.partner(context.random()) else { return };
        let (push, pull) = match self.config.direction {
            Direction::Push => (true, false),
            Direction::Pull => (false, true),
            Direction::PushPull => (true, true),
        };
        let rumors = if push { self.rumors.select(&self.config, &[]) } else { Vec::new() };
        if pull || !rumors.is_empty() {
            context.send(partner, Message::Call { rumors, pull });
        }
    }

    /// Handles a call, and answers a pull. Rumors that the caller sent are left out of the answer
    /// and count as useless sends.
    fn called(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        rumors: Vec<Rumor>,
        pull: bool,
    ) {
        if pull {
            let selected = self.rumors.select(&self.config, &rumors);
            if !selected.is_empty() {
                context.send(from, Message::Answer { rumors: selected });
            }
            rumors.iter().for_each(|rumor| self.rumors.judged(rumor.id, false));
        }
        self.listen(context, from, rumors);
    }

    /// Stores received rumors and, if feedback is enabled, reports which were new.
    fn listen(&mut self, context: &mut Context<'_, Self>, from: NodeId, rumors: Vec<Rumor>) {
        let mut verdicts = Vec::new();
        for rumor in rumors {
            let id = rumor.id;
            match self.rumors.receive(&self.config, rumor.clone()) {
                Reception::First { forgot } => {
                    forgot.into_iter().for_each(|id| context.emit(Event::Forgot(id)));
                    context.emit(Event::Heard(rumor));
                    verdicts.push(RumorFeedback { id, news: true });
                }
                Reception::Again => verdicts.push(RumorFeedback { id, news: true }),
                Reception::Known => verdicts.push(RumorFeedback { id, news: false }),
                Reception::NoRoom => {}
            }
        }
        if self.config.judgement == Judgement::Feedback && !verdicts.is_empty() {
            context.send(from, Message::Feedback { verdicts });
        }
    }

    fn judged(&mut self, verdicts: &[RumorFeedback]) {
        verdicts.iter().for_each(|verdict| self.rumors.judged(verdict.id, verdict.news));
    }
}
