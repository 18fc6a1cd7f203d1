//! The nodes of the lab. The master, each chunk server and the client run their tasks on a node of
//! their own, and their requests travel as messages that the user can see and drop.

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use synod_engine::{Class, Message, NodeId, TaskId, Token};
use synod_sim::{App, AppContext, Caller};

use super::{CLIENT, MASTER, Stage};
use crate::network::Label;
use crate::server::ChunkServer;
use crate::world::World;

type Handler = Box<dyn FnOnce()>;

/// A request or a reply.
#[derive(Clone)]
pub(crate) struct Packet {
    pub(super) label: Label,
    /// Runs on the receiver when the packet arrives.
    handler: Rc<Cell<Option<Handler>>>,
}

impl Message for Packet {
    fn class(&self) -> Class {
        Class::Ordered { lane: 0 }
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.label.kind, self.label.detail)
    }
}

impl fmt::Debug for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl World {
    pub(crate) fn stage(&self) -> &Stage {
        self.stage.as_ref().expect("the world is in the lab")
    }

    fn post(&self, to: NodeId, label: Label, handler: Handler) {
        let packet = Packet { label, handler: Rc::new(Cell::new(Some(handler))) };
        self.stage().outbox.borrow_mut().push((to, packet));
    }

    /// Sends a request from the running task's node. On its arrival, the node `to` runs `serve` and
    /// sends the reply. Returns `None` after the timeout.
    pub(crate) async fn exchange<T: 'static>(
        self: &Rc<Self>,
        (to, request): (NodeId, Label),
        timeout: Duration,
        serve: impl Future<Output = (Label, T)> + 'static,
    ) -> Option<T> {
        let from = self.tasks.owner().expect("in the lab, each task runs on a node");
        let slot = self.tasks.slot();
        let (world, receiver, result) = (self.clone(), self.clone(), slot.clone());
        let answer = async move {
            let (label, reply) = serve.await;
            world.post(from, label, Box::new(move || result.fill(reply)));
        };
        self.post(to, request, Box::new(move || drop(receiver.tasks.spawn(Some(to), answer))));
        self.tasks.wait(&slot, timeout).await
    }
}

pub(super) type Endpoint = synod_sim::Endpoint<Packet>;

/// The process on a node. A crash drops it, which ends the node's tasks.
pub(super) struct Host {
    world: Rc<World>,
    node: NodeId,
    has_booted: bool,
    /// The time of the earliest alarm that is set.
    alarm_at: Option<Duration>,
}

type HostContext<'a> = AppContext<'a, Endpoint, Host>;

impl Host {
    /// Runs the node's tasks until all of them wait, and sends their packets.
    pub(super) fn run(&mut self, context: &mut HostContext<'_>) {
        let (world, now) = (&self.world, context.now());
        if !std::mem::replace(&mut self.has_booted, true) {
            match self.node {
                MASTER => drop(world.tasks.spawn(Some(MASTER), world.clone().lead())),
                CLIENT => {}
                server => ChunkServer::start(world, server),
            }
        }
        let next = world.tasks.run(now, Some(self.node));
        self.alarm_at.take_if(|at| *at <= now);
        if let Some(next) = next.filter(|next| self.alarm_at.is_none_or(|at| *next < at)) {
            self.alarm_at = Some(next);
            context.alarm(next - now, 0);
        }
        for request in world.stage().outbox.take() {
            context.request(Token(0), request);
        }
        if let Some(violation) = world.checker.borrow_mut().violation.take() {
            context.violated(violation.invariant, violation.detail);
        }
    }
}

impl App<Endpoint> for Host {
    type Config = Rc<World>;
    type Call = ();
    type Answer = ();

    /// The tasks begin with an alarm, since the node's links are not open yet.
    fn start(world: &Rc<World>, context: &mut HostContext<'_>) -> Self {
        context.alarm(Duration::ZERO, 0);
        Self { world: world.clone(), node: context.node(), has_booted: false, alarm_at: None }
    }

    fn event(&mut self, context: &mut HostContext<'_>, packet: Packet) {
        if !self.has_booted {
            self.run(context);
        }
        packet.handler.take().into_iter().for_each(|handler| handler());
        self.run(context);
    }

    fn task(&mut self, _: &mut HostContext<'_>, _: TaskId, (): ()) {}
    fn call(&mut self, _: &mut HostContext<'_>, _: Caller, (): ()) {}

    fn alarm(&mut self, context: &mut HostContext<'_>, _: u64) {
        self.run(context);
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        match self.node {
            MASTER => self.world.tasks.kill(MASTER),
            CLIENT => self.world.stop_client(),
            server => self.world.stop_server(server),
        }
    }
}
