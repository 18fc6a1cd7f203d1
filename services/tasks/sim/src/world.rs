//! The state around the engines, and the dispatch of each node's events by the node's role.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::{NodeId, SmallMap, TaskId, Token, Violation};
use synod_sim::{App, AppContext, Caller};
use synod_tasks_core::master::Output;
use synod_tasks_core::{Link, Nodes};

use crate::checker::Checker;
use crate::clock::WallClock;
use crate::master::{Log, MasterNode};
use crate::node::{Event, Node, Packet, Request};
use crate::{Framework, Machine, Scheduler};

/// The node of the first master. Machine 0 is node 1, machine 1 is node 2, and so on.
pub(crate) const FIRST_MASTER: u64 = 101;
/// The node that runs all schedulers.
pub(crate) const SCHEDULERS: NodeId = NodeId(201);
/// Interval at which each node's models act.
const TICK: Duration = Duration::from_millis(250);

/// Timer tags.
const TICK_ALARM: u64 = 0;
pub(crate) const EXECUTOR_ALARM: u64 = 1;
pub(crate) const DUTIES_ALARM: u64 = 2;
/// The first of the tags that identify requests to the log.
pub(crate) const FIRST_REQUEST_ALARM: u64 = 3;

/// All state outside the engines. A node resets its volatile part when it starts.
pub struct World {
    pub machines: Vec<Machine>,
    /// The frameworks, in order of creation.
    pub frameworks: Vec<Framework>,
    /// The schedulers of all frameworks, in order of creation.
    pub schedulers: Vec<Scheduler>,
    pub(crate) masters: Vec<MasterNode>,
    pub(crate) clocks: SmallMap<NodeId, WallClock>,
    pub(crate) log: Log,
    pub(crate) nodes: Arc<Nodes>,
    pub(crate) checker: Checker,
    /// Whether the models act and fail at random. If not, they act only when a script calls them.
    pub(crate) is_random: bool,
    /// The master's replies and views, by request.
    pub(crate) replies: BTreeMap<Link, Output>,
    pub(crate) last_id: u64,
}

impl World {
    /// Returns a number that no link, task or update has used yet.
    pub(crate) fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Role {
    Machine(usize),
    Master,
    Schedulers,
}

pub(crate) fn role(node: NodeId) -> Role {
    match node {
        SCHEDULERS => Role::Schedulers,
        NodeId(FIRST_MASTER..) => Role::Master,
        NodeId(id) => Role::Machine(id as usize - 1),
    }
}

/// The process above a node's engine.
pub(crate) struct Process(Rc<RefCell<World>>);

/// A step of a script, to be run on one node.
pub(crate) type Action = Box<dyn FnOnce(&mut Host<'_, '_>)>;

/// Access to one node and to the world, for the duration of one callback.
pub(crate) struct Host<'a, 'b> {
    pub(crate) context: &'a mut AppContext<'b, Node, Process>,
    pub(crate) world: &'a mut World,
}

impl Host<'_, '_> {
    pub(crate) fn now_ms(&self) -> u64 {
        self.context.now().as_millis() as u64
    }

    /// Returns true with this probability in a random run, and never in a scripted one.
    pub(crate) fn chance(&mut self, percent: u32) -> bool {
        self.world.is_random && self.context.rng().chance(10_000 * percent)
    }

    pub(crate) fn request(&mut self, request: Request) {
        self.context.request(Token(0), request);
    }

    pub(crate) fn send(&mut self, to: NodeId, packet: Packet) {
        self.request(Request::Send(to, packet));
    }

    /// Ends the run if `result` is a violation.
    pub(crate) fn check(&mut self, result: Result<(), Violation>) {
        if let Err(Violation { invariant, detail }) = result {
            self.context.violated(invariant, detail);
        }
    }
}

impl App<Node> for Process {
    type Config = Rc<RefCell<World>>;
    type Call = Action;
    type Answer = ();

    fn start(world: &Self::Config, context: &mut AppContext<'_, Node, Self>) -> Self {
        let mut host = Host { context, world: &mut world.borrow_mut() };
        match role(host.context.node()) {
            Role::Machine(machine) => host.start_machine(machine),
            Role::Master => host.start_master(),
            Role::Schedulers => host.world.schedulers.iter_mut().for_each(Scheduler::disconnect),
        }
        host.context.alarm(TICK, TICK_ALARM);
        Self(world.clone())
    }

    fn event(&mut self, context: &mut AppContext<'_, Node, Self>, event: Event) {
        let mut host = Host { context, world: &mut self.0.borrow_mut() };
        match (role(host.context.node()), event) {
            (Role::Machine(machine), Event::Agent(agent, effect)) => {
                host.perform(machine, &agent, effect);
            }
            (Role::Machine(machine), Event::Confirmed(claims, asked_ms)) => {
                host.note_confirmed(machine, claims, asked_ms);
            }
            (Role::Master, Event::Received(from, Packet::ToMaster(_, input))) => {
                host.master_receives(from, input);
            }
            (Role::Master, Event::Disconnected(peer)) => host.master_loses(peer),
            (Role::Schedulers, Event::Received(_, Packet::FromMaster(link, output))) => {
                host.scheduler_receives(link, output);
            }
            (Role::Schedulers, Event::Disconnected(peer)) => host.schedulers_lose(peer),
            (Role::Machine(_), Event::Disconnected(_)) => {}
            (_, event) => unreachable!("node {} cannot receive {event}", host.context.node()),
        }
    }

    fn task(&mut self, _: &mut AppContext<'_, Node, Self>, _: TaskId, (): ()) {}

    fn call(&mut self, context: &mut AppContext<'_, Node, Self>, _: Caller, action: Action) {
        action(&mut Host { context, world: &mut self.0.borrow_mut() });
    }

    fn alarm(&mut self, context: &mut AppContext<'_, Node, Self>, tag: u64) {
        let mut host = Host { context, world: &mut self.0.borrow_mut() };
        match (role(host.context.node()), tag) {
            (Role::Machine(machine), TICK_ALARM) => host.tick_machine(machine),
            (Role::Machine(machine), _) => host.deliver_to_agent(machine),
            (Role::Master, TICK_ALARM) => host.tick_master(),
            (Role::Master, DUTIES_ALARM) => host.duties_are_due(),
            (Role::Master, request) => host.log_answers(request),
            (Role::Schedulers, _) => host.tick_schedulers(),
        }
        if tag == TICK_ALARM {
            host.context.alarm(TICK, TICK_ALARM);
        }
    }
}
