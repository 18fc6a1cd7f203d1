//! The engine: the dispatch table, and the one place where a role changes.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use core::hash::{Hash, Hasher};
use core::mem;

use synod_engine::{
    Context, Corrupt, Engine, Input, Instant, LinkState, Narrative, NoRecord, NodeId, Scene,
    TaskId, Without,
};

use crate::members::Members;
use crate::role::{Backup, Ledger, Next, Primary, Relay};
use crate::{
    Config, Done, Event, Health, LogStop, Message, Notice, Request, Standing, Status, Task,
};

/// A node of a virtual machine: a relay, or one of its replicas.
#[derive(Clone, Debug)]
pub struct Vm {
    core: Core,
    role: Role,
}

/// The state that all roles share.
#[derive(Clone, Debug)]
pub(crate) struct Core {
    pub(crate) id: NodeId,
    pub(crate) config: Config,
    pub(crate) rules: Without,
    pub(crate) members: Members,
    pub(crate) log_stop: Option<LogStop>,
    pub(crate) health: Health,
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

pub(crate) type Cx<'a> = Context<'a, Vm>;

impl Core {
    pub(crate) fn start(&mut self, cx: &mut Cx<'_>, task: Task) {
        self.tasks += 1;
        cx.start_task(TaskId(self.tasks), task);
    }
}

pub(crate) fn notify(cx: &mut Cx<'_>, notice: Notice) {
    cx.send_others(Message::Notice(notice));
}

impl Vm {
    /// The first relay, which appoints the first primary. All other nodes begin as spares.
    pub const RELAY: NodeId = NodeId(0);

    /// The other nodes that sent a message within the failure timeout, each with its last
    /// status.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, Status)> {
        self.core.members.responsive()
    }

    /// Like [`members`](Self::members), but without relays.
    pub fn replicas(&self) -> impl Iterator<Item = (NodeId, Status)> {
        self.members().filter(|(_, status)| status.standing != Standing::Relay)
    }

    /// Updates the state that all roles share, and sends this node's status to a peer that needs it.
    fn observe(&mut self, cx: &mut Cx<'_>, input: &Input<Self>) {
        match *input {
            Input::Timer(()) => self.core.members.tick(),
            Input::Message { from, message: Message::Status(status) } => {
                self.core.members.update(from, status);
                if matches!(self.role, Role::Spare)
                    && matches!(status.standing, Standing::Primary { .. } | Standing::Relay)
                {
                    cx.send(from, Message::Status(self.view()));
                }
            }
            Input::Message { from, message: Message::Inputs { .. } | Message::Outputs { .. } } => {
                self.core.members.refresh(from);
            }
            Input::Link { peer, state: LinkState::Opened } => {
                cx.send(peer, Message::Status(self.view()));
            }
            Input::Link { peer, state: LinkState::Closed } => self.core.members.disconnect(peer),
            Input::Request { request: Request::LogStop(log_stop), .. } => {
                self.core.log_stop = log_stop;
            }
            Input::Request { request: Request::Health(health), .. } => self.core.health = health,
            _ => {}
        }
    }

    fn dispatch(&mut self, cx: &mut Cx<'_>, input: Input<Self>) -> Next {
        let core = &mut self.core;
        match (&mut self.role, input) {
            (Role::Halted, _) => {}
            (_, Input::Request { request: Request::Halt(why), .. }) => return Next::Halt(why),
            (Role::Relay(relay), input) => return relay.step(core, cx, input),
            (Role::Primary(primary), input) => return primary.step(core, cx, input),
            (Role::Backup(backup), input) => return backup.step(core, cx, input),
            (Role::Spare, Input::Message { message: Message::Appoint, .. }) => {
                return Next::Boot(None);
            }
            (Role::Spare, Input::Message { message: Message::Follow(primary), .. }) => {
                return Next::Boot(Some(primary));
            }
            (Role::Spare, Input::Request { request: Request::Relay, .. }) => return Next::Relay,
            (Role::Booting(Some(primary)), Input::Timer(()))
                if !core.members.contains(*primary) =>
            {
                return Next::Halt("it lost the primary before it had started".into());
            }
            (Role::Booting(_), Input::TaskDone { output: Done::Booted(position), .. }) => {
                return Next::Run(Ledger::at(position));
            }
            (Role::Spare | Role::Booting(_), _) => {}
        }
        Next::Stay
    }

    fn change(&mut self, cx: &mut Cx<'_>, next: Next) {
        self.role = match (mem::replace(&mut self.role, Role::Halted), next) {
            (_, Next::Halt(why)) => halt(cx, why),
            (Role::Spare, Next::Relay) => Role::Relay(Relay::default()),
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

    /// The parts of the status whose changes are sent at once.
    fn urgent_status(&self) -> impl PartialEq + use<> {
        let Status { standing, has_ended, is_claiming, log_stop, health, .. } = self.view();
        let follower =
            if let Standing::Primary { follower, .. } = standing { follower } else { None };
        (mem::discriminant(&standing), follower, has_ended, is_claiming, log_stop, health)
    }
}

fn halt(cx: &mut Cx<'_>, why: String) -> Role {
    notify(cx, Notice::Halts(why.clone()));
    cx.cancel_timer(());
    cx.emit(Event::Halted(why));
    Role::Halted
}

impl Engine for Vm {
    type Config = (NodeId, Config, Without);
    type Message = Message;
    type Record = NoRecord;
    type Timer = ();
    type Request = Request;
    type Event = Event;
    type Task = Task;
    type Output = Done;
    type Rules = Without;
    type View = Status;

    fn new(config: Self::Config) -> Self {
        let (id, config, rules) = config;
        let role = if id == Vm::RELAY { Role::Relay(Relay::default()) } else { Role::Spare };
        let members = Members::default();
        let health = Health::default();
        Self { core: Core { id, config, rules, members, log_stop: None, health, tasks: 0 }, role }
    }

    fn replay(&mut self, record: NoRecord) -> Result<(), Corrupt> {
        match record {}
    }

    fn step(&mut self, cx: &mut Cx<'_>, input: Input<Self>) {
        let is_tick = matches!(input, Input::Start | Input::Timer(()));
        if is_tick {
            cx.set_timer((), self.core.config.tick());
        }
        let before = self.urgent_status();
        self.observe(cx, &input);
        match self.dispatch(cx, input) {
            Next::Stay => {}
            next => self.change(cx, next),
        }
        if is_tick && !matches!(self.role, Role::Spare) || self.urgent_status() != before {
            cx.send_others(Message::Status(self.view()));
        }
    }

    fn fingerprint<H: Hasher>(&self, _: Instant, hasher: &mut H) {
        format!("{:?}", (&self.role, &self.core.members)).hash(hasher);
    }

    fn view(&self) -> Status {
        let idle = |standing| Status { standing, ..Status::default() };
        let status = match &self.role {
            Role::Primary(primary) => primary.status(),
            Role::Backup(backup) => backup.status(),
            Role::Relay(_) => idle(Standing::Relay),
            Role::Spare => idle(Standing::Spare),
            Role::Booting(_) => idle(Standing::Joining),
            Role::Halted => idle(Standing::Halted),
        };
        Status { log_stop: self.core.log_stop, health: self.core.health, ..status }
    }

    fn narrate_step(scene: &Scene<'_, Self>, narrative: &mut Narrative) {
        crate::narrate::narrate(scene, narrative);
    }
}
