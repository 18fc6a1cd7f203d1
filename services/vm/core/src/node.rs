//! The engine: the dispatch table, and the one place where a role changes.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use core::hash::{Hash, Hasher};
use core::mem;

use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, Narrative, NoRecord, NodeId, Scene, Sound, TaskId,
};

use crate::role::{Backup, Ledger, Next, Primary, Relay};
use crate::{Config, Done, Event, Message, Notice, Request, Rules, Standing, Status, Task};

/// A node of a virtual machine: its relay, or one of its replicas.
#[derive(Clone, Debug)]
pub struct Vm<R = Sound> {
    core: Core<R>,
    role: Role,
}

/// The state that all roles share.
#[derive(Clone, Debug)]
pub(crate) struct Core<R> {
    pub(crate) id: NodeId,
    pub(crate) config: Config,
    pub(crate) rules: R,
    tasks: u64,
}

#[derive(Clone, Debug)]
enum Role {
    Relay(Relay),
    Spare,
    /// The guest is starting, to follow this primary or to be the first primary.
    Booting(Option<NodeId>),
    Backup(Box<Backup>),
    Primary(Box<Primary>),
    Halted,
}

pub(crate) type Cx<'a, R> = Context<'a, Vm<R>>;

/// The node that is the relay.
pub(crate) const RELAY: NodeId = NodeId(0);

impl<R: Rules> Core<R> {
    pub(crate) fn start(&mut self, cx: &mut Cx<'_, R>, task: Task) {
        self.tasks += 1;
        cx.start_task(TaskId(self.tasks), task);
    }
}

pub(crate) fn notify<R: Rules>(cx: &mut Cx<'_, R>, notice: Notice) {
    cx.send(RELAY, Message::Notice(notice));
}

impl Vm {
    /// The node that is the relay; all others are replicas.
    pub const RELAY: NodeId = RELAY;
}

impl<R: Rules> Vm<R> {
    /// At the relay: the known replicas, each with its last status.
    pub fn replicas(&self) -> impl Iterator<Item = (NodeId, Status)> {
        let relay = if let Role::Relay(relay) = &self.role { Some(relay) } else { None };
        relay.into_iter().flat_map(Relay::replicas)
    }

    fn dispatch(&mut self, cx: &mut Cx<'_, R>, input: Input<Self>) -> Next {
        let core = &mut self.core;
        match (&mut self.role, input) {
            (Role::Relay(relay), input) => relay.step(core, cx, input),
            (Role::Halted, _) => {}
            (_, Input::Request { request: Request::Halt(why), .. }) => return Next::Halt(why),
            (Role::Primary(primary), input) => return primary.step(core, cx, input),
            (Role::Backup(backup), input) => return backup.step(core, cx, input),
            (Role::Spare, Input::Message { message: Message::Appoint, .. }) => {
                return Next::Boot(None);
            }
            (Role::Spare, Input::Message { message: Message::Follow(primary), .. }) => {
                return Next::Boot(Some(primary));
            }
            (Role::Booting(_), Input::TaskDone { output: Done::Booted(position), .. }) => {
                return Next::Run(Ledger::at(position));
            }
            (Role::Spare | Role::Booting(_), _) => {}
        }
        Next::Stay
    }

    fn change(&mut self, cx: &mut Cx<'_, R>, next: Next) {
        self.role = match (mem::replace(&mut self.role, Role::Halted), next) {
            (_, Next::Halt(why)) => halt(cx, why),
            (Role::Spare, Next::Boot(primary)) => {
                self.core.start(cx, Task::Boot(primary));
                Role::Booting(primary)
            }
            (Role::Booting(None), Next::Run(ledger)) => {
                Role::Primary(Box::new(Primary::new(cx, ledger, 0, self.core.config.replicated)))
            }
            (Role::Booting(Some(primary)), Next::Run(ledger)) => {
                Role::Backup(Box::new(Backup::new(cx, ledger, primary)))
            }
            (Role::Backup(backup), Next::GoLive(epoch)) => {
                notify(cx, Notice::Live);
                Role::Primary(Box::new(Primary::new(cx, backup.ledger, epoch, false)))
            }
            (role, next) => unreachable!("{role:?} cannot {next:?}"),
        };
    }

    /// The parts of the status whose changes are sent to the relay at once.
    fn urgent_status(&self) -> impl PartialEq + use<R> {
        let Status { standing, has_ended, is_claiming, .. } = self.view();
        let follower =
            if let Standing::Primary { follower, .. } = standing { follower } else { None };
        (mem::discriminant(&standing), follower, has_ended, is_claiming)
    }
}

fn halt<R: Rules>(cx: &mut Cx<'_, R>, why: String) -> Role {
    notify(cx, Notice::Halts(why.clone()));
    cx.cancel_timer(());
    cx.emit(Event::Halted(why));
    Role::Halted
}

impl<R: Rules> Engine for Vm<R> {
    type Config = (NodeId, Config, R);
    type Message = Message;
    type Record = NoRecord;
    type Timer = ();
    type Request = Request;
    type Event = Event;
    type Task = Task;
    type Output = Done;
    type Rules = R;
    type View = Status;

    fn new(config: Self::Config) -> Self {
        let (id, config, rules) = config;
        let role = if id == RELAY { Role::Relay(Relay::default()) } else { Role::Spare };
        Self { core: Core { id, config, rules, tasks: 0 }, role }
    }

    fn replay(&mut self, record: NoRecord) -> Result<(), Corrupt> {
        match record {}
    }

    fn step(&mut self, cx: &mut Cx<'_, R>, input: Input<Self>) {
        let is_tick = matches!(input, Input::Start | Input::Timer(()));
        if is_tick {
            cx.set_timer((), self.core.config.tick());
        }
        let before = self.urgent_status();
        match self.dispatch(cx, input) {
            Next::Stay => {}
            next => self.change(cx, next),
        }
        if self.core.id != RELAY && (is_tick || self.urgent_status() != before) {
            cx.send(RELAY, Message::Status(self.view()));
        }
    }

    fn fingerprint<H: Hasher>(&self, _: Instant, hasher: &mut H) {
        format!("{:?}", self.role).hash(hasher);
    }

    fn view(&self) -> Status {
        let standing = match &self.role {
            Role::Primary(primary) => return primary.status(),
            Role::Backup(backup) => return backup.status(),
            Role::Relay(_) => Standing::Relay,
            Role::Spare => Standing::Spare,
            Role::Booting(_) => Standing::Joining,
            Role::Halted => Standing::Halted,
        };
        Status { standing, ..Status::default() }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        crate::narrate::narrate(scene, narrative);
    }
}
