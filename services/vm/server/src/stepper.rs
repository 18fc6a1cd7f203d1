//! Steps an engine by the real clock. It has one timer and no records, so there is little else to a driver.

use std::pin::Pin;
use std::time::Duration;

use synod_engine::{
    Context, Effect, Engine, Input, Instant, NodeId, Random, Sound, TaskId, To, Token,
};
use synod_vm::{Config, Done, Event, Message, Request, Task, Vm};
use tokio::time::{Sleep, sleep};

/// An effect that the process must carry out.
pub(crate) enum Chore {
    Send(NodeId, Message),
    Start(Task),
    Event(Event),
}

pub(crate) struct Stepper {
    pub(crate) vm: Vm,
    random: Random,
    began: tokio::time::Instant,
    /// The engine's timer. Call [`tick`](Self::tick) when it elapses.
    pub(crate) timer: Pin<Box<Sleep>>,
    effects: Vec<Effect<Vm>>,
}

impl Stepper {
    pub(crate) fn new(id: NodeId, config: Config) -> Self {
        let mut stepper = Self {
            vm: Vm::new((id, config, Sound)),
            random: Random::new(id.0),
            began: tokio::time::Instant::now(),
            timer: Box::pin(sleep(Duration::ZERO)),
            effects: Vec::new(),
        };
        stepper.step(Input::Start);
        stepper
    }

    pub(crate) fn step(&mut self, input: Input<Vm>) {
        let now = Instant::START + self.began.elapsed();
        self.vm.step(&mut Context::new(now, &mut self.random, &mut self.effects), input);
    }

    pub(crate) fn tick(&mut self) {
        self.step(Input::Timer(()));
    }

    pub(crate) fn request(&mut self, request: Request) {
        self.step(Input::Request { token: Token(0), request });
    }

    /// Reports a finished task. The engine identifies tasks by their output, not by id.
    pub(crate) fn done(&mut self, output: Done) {
        self.step(Input::TaskDone { id: TaskId(0), output });
    }

    /// Ends a batch of inputs, and returns its effects.
    pub(crate) fn flush(&mut self) -> Vec<Chore> {
        self.step(Input::Flush);
        let chores = self.effects.drain(..).filter_map(|effect| match effect {
            Effect::Send { to: To::Node(to), message, .. } => Some(Chore::Send(to, message)),
            Effect::StartTask { task, .. } => Some(Chore::Start(task)),
            Effect::Emit { event, .. } => Some(Chore::Event(event)),
            Effect::SetTimer { after, .. } => {
                self.timer.as_mut().reset(tokio::time::Instant::now() + after);
                None
            }
            Effect::CancelTimer(()) => None,
            Effect::Persist(record) => match record {},
            Effect::Send { to: To::Others, .. } | Effect::AbortTask(_) => {
                unreachable!("it has no use for them")
            }
        });
        chores.collect()
    }
}
