//! A worker: one attempt at a time.

use synod_engine::{Context, Input, TaskId};

use crate::{Config, Doing, Event, Message, Node, Order, Request, Timer};

/// A worker's state. It is not durable.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Worker {
    /// The incarnation, chosen at random at the start.
    incarnation: u64,
    pub(crate) doing: Doing,
    /// Number of tasks started, which is also the id of the current one.
    started: u64,
    has_left: bool,
}

impl Worker {
    pub(crate) fn new() -> Self {
        Self { incarnation: 0, doing: Doing::Free, started: 0, has_left: false }
    }

    pub(crate) fn step(
        &mut self,
        config: &Config,
        context: &mut Context<'_, Node>,
        input: Input<Node>,
    ) {
        match input {
            Input::Start => {
                self.incarnation = context.random().bits();
                self.report(config, context);
            }
            Input::Timer(Timer::Beat) => self.report(config, context),
            Input::Message { from, message: Message::Order(incarnation, order) }
                if from == config.coordinator && incarnation == self.incarnation =>
            {
                self.on_order(config, context, order);
            }
            Input::TaskDone { id: TaskId(id), output } => {
                if let Doing::Running(attempt, _) = self.doing
                    && id == self.started
                {
                    self.doing = match output {
                        Ok(output) => Doing::Done(attempt, output),
                        Err(failure) => Doing::Failed(attempt, failure),
                    };
                    self.report(config, context);
                }
            }
            Input::Request { request: Request::Progress(millionths), .. } => {
                if let Doing::Running(_, done) = &mut self.doing {
                    *done = millionths.min(1_000_000);
                }
            }
            Input::Link { .. }
            | Input::Message { .. }
            | Input::Request { .. }
            | Input::Timer(_)
            | Input::Cancel(_)
            | Input::Applied(_)
            | Input::Flush => {}
        }
    }

    /// Sends the worker's state, and schedules the next report.
    fn report(&self, config: &Config, context: &mut Context<'_, Node>) {
        if !self.has_left {
            context.send(config.coordinator, Message::Report(self.incarnation, self.doing.clone()));
            context.set_timer(Timer::Beat, config.heartbeat());
        }
    }

    fn on_order(&mut self, config: &Config, context: &mut Context<'_, Node>, order: Order) {
        match order {
            Order::Run(work) => {
                // Ignore a duplicate order: the worker is then running the attempt or has finished
                // it.
                if self.doing == Doing::Free && !self.has_left {
                    self.started += 1;
                    self.doing = Doing::Running(work.attempt, 0);
                    context.start_task(TaskId(self.started), work);
                }
            }
            Order::Drop(unwanted) => {
                if self.doing.attempt() == Some(unwanted) {
                    self.become_idle(context);
                    self.report(config, context);
                }
            }
            Order::Leave => {
                self.become_idle(context);
                if !self.has_left {
                    self.has_left = true;
                    context.cancel_timer(Timer::Beat);
                    context.emit(Event::Left);
                }
            }
        }
    }

    fn become_idle(&mut self, context: &mut Context<'_, Node>) {
        if matches!(self.doing, Doing::Running(..)) {
            context.abort_task(TaskId(self.started));
        }
        self.doing = Doing::Free;
    }
}
