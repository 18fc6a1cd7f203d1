//! The engine: a coordinator or a worker, by its configuration.

use alloc::sync::Arc;
use core::fmt;
use core::hash::{Hash, Hasher};

use synod_engine::{Context, Corrupt, Engine, Input, Instant, Narrative, NodeId, Scene, Without};

use crate::coordinator::Coordinator;
use crate::worker::Worker;
use crate::{Config, End, Fact, Failure, Holder, Message, Output, Tasks, View, Work};

/// A coordinator or worker of a job.
#[derive(Clone, Debug)]
pub struct Node {
    config: Arc<Config>,
    role: Role,
}

#[derive(Clone, Debug)]
enum Role {
    Coordinator(alloc::boxed::Box<Coordinator>),
    Worker(Worker),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// A worker reports.
    Beat,
    /// The coordinator checks for silent workers and slow tasks.
    Look,
}

/// A request from the local user. Requests get no reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// To the coordinator: end the job.
    Cancel,
    /// To the coordinator: this worker has exited, which its host knows before the timeout. A
    /// failure means that its task killed it.
    Gone(NodeId, Option<Failure>),
    /// To a worker: the progress of its task, in millionths.
    Progress(u32),
}

/// An event for the local user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// From the coordinator: the job is over. Repeated after each later restart.
    Ended(End),
    /// From a worker: it is no longer needed.
    Left,
}

impl Engine for Node {
    type Config = Config;
    type Message = Message;
    type Record = Fact;
    type Timer = Timer;
    type Request = Request;
    type Event = Event;
    type Task = Work;
    type Output = Result<Output, Failure>;
    type Rules = Without;
    type View = View;

    fn new(config: Config) -> Self {
        let config = Arc::new(config);
        let role = if config.node == config.coordinator {
            Role::Coordinator(alloc::boxed::Box::new(Coordinator::new(config.clone())))
        } else {
            Role::Worker(Worker::new())
        };
        Self { config, role }
    }

    fn replay(&mut self, fact: Fact) -> Result<(), Corrupt> {
        match &mut self.role {
            Role::Coordinator(coordinator) => coordinator.scheduler.tasks.apply(fact),
            Role::Worker(_) => Err(Corrupt("a worker has no records".into())),
        }
    }

    /// The dispatch table.
    fn step(&mut self, context: &mut Context<'_, Self>, input: Input<Self>) {
        let coordinator = match &mut self.role {
            Role::Coordinator(coordinator) => coordinator,
            Role::Worker(worker) => return worker.step(&self.config, context, input),
        };
        match input {
            Input::Start => coordinator.start(context),
            Input::Message { from: node, message: Message::Report(incarnation, doing) } => {
                coordinator.on_report(context, Holder { node, life: incarnation }, doing);
            }
            Input::Timer(Timer::Look) => coordinator.check_workers(context),
            Input::Request { request: Request::Cancel, .. } => {
                coordinator.cancel(context);
            }
            Input::Request { request: Request::Gone(node, failure), .. } => {
                coordinator.on_exit(context, node, failure);
            }
            Input::Message { message: Message::Order(..), .. }
            | Input::Request { request: Request::Progress(_), .. }
            | Input::Timer(Timer::Beat)
            | Input::Link { .. }
            | Input::Cancel(_)
            | Input::TaskDone { .. }
            | Input::Applied(_)
            | Input::Flush => {}
        }
    }

    fn fingerprint<H: Hasher>(&self, _: Instant, hasher: &mut H) {
        match &self.role {
            Role::Coordinator(coordinator) => {
                let scheduler = &coordinator.scheduler;
                (&scheduler.tasks, scheduler.running(), &coordinator.members).hash(hasher);
            }
            Role::Worker(worker) => worker.hash(hasher),
        }
    }

    fn view(&self) -> View {
        match &self.role {
            Role::Coordinator(coordinator) => View::of(coordinator),
            Role::Worker(worker) => View::Worker(worker.doing.clone()),
        }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        crate::narrate::narrate(scene, narrative);
    }
}

impl Node {
    /// The job's durable state. `None` on a worker.
    pub fn tasks(&self) -> Option<&Tasks> {
        match &self.role {
            Role::Coordinator(coordinator) => Some(&coordinator.scheduler.tasks),
            Role::Worker(_) => None,
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ended(end) => write!(f, "the job is over: {end}"),
            Self::Left => f.write_str("left"),
        }
    }
}
