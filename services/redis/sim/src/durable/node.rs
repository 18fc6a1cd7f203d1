//! A simulated node's driver.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_check::Operation;
use synod_consensus::{Event, Index, Outcome, RestoreError, Role, StateMachine, Task};
use synod_engine::{Blob, NodeId, TaskId, Without};
use synod_engines::Wired;
use synod_redis_durable::{
    Config, Down, Fate, LinkId, Output, Request, Server, SnapshotId, State, Ticket, Time, Up,
};
use synod_redis_scripts::{Limits, Scripts};
use synod_replica::{Answer as Logged, Asked};
use synod_sim::replicated::LogHost;
use synod_sim::{App, AppContext, Caller};

use super::history::{Answer, Call};
use super::links::{Links, Packet};
use super::messages::{FIRST_MESSAGE, Messages, Subscriber};
use super::observer::{Observer, Overview};

const TICK: Duration = Duration::from_millis(50);
const CLIENTS: usize = 2;
/// Small, so that commands run while a snapshot is written.
const SNAPSHOT_STEP_BYTES: usize = 40;

pub(super) type Context<'a, L> = AppContext<'a, L, Node>;

/// The settings of a run, and what its clients have seen.
pub(super) struct Shared {
    pub rules: Without,
    pub piece_bytes: usize,
    /// The mean number of ticks between the calls of a node.
    pub pause_ticks: u64,
    /// The time by which the wall clock of a restarted node is ahead.
    pub wall_error_ms: u64,
    pub overview: RefCell<Overview>,
    /// `None` for a call that has certainly not run.
    pub calls: RefCell<Vec<Option<Operation<Call, Answer>>>>,
    pub messages: RefCell<Messages>,
    pub members: Vec<NodeId>,
    /// Whether the faults have ended.
    pub is_calm: Cell<bool>,
}

/// The server, which the replica and the driver both use.
#[derive(Clone)]
struct Machine(Rc<RefCell<Server>>, Rc<Shared>);

impl StateMachine for Machine {
    type Response = ();
    type Query = ();
    type Answer = ();
    type Frozen = ();

    fn apply(&mut self, index: Index, entry: &[u8]) {
        self.1.overview.borrow_mut().applied(entry);
        self.0.borrow_mut().apply(index.0, entry).expect("an entry is intact");
    }

    fn read(&self, (): &()) {}

    fn freeze(&self) {}

    /// The driver takes the chunks, one at a time.
    fn chunks((): &()) -> impl Iterator<Item = Bytes> {
        std::iter::empty()
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let state =
            State::restore([0; 4], chunks).map_err(|error| RestoreError(error.to_string()))?;
        self.0.borrow_mut().install(state);
        Ok(self.clone())
    }
}

pub(super) struct Node {
    pub shared: Rc<Shared>,
    pub server: Rc<RefCell<Server>>,
    scripts: Scripts,
    log: LogHost<Machine, (), Ticket>,
    links: Links,
    pub observer: Observer,
    /// The snapshot that is being written.
    snapshot: Option<SnapshotId>,
    /// Its chunks so far. `None` once they are complete.
    chunks: Option<Vec<Bytes>>,
    /// The calls in flight by their position in the history. A blocked one has its request and deadline.
    pub in_flight: BTreeMap<u64, Option<(u64, Duration)>>,
    /// The calls among these that wait for the node to catch up.
    pub reads: BTreeMap<u64, Request>,
    pub subscriber: Subscriber,
    /// Whether a client has written since the faults have ended.
    pub has_recovered: bool,
}

impl Node {
    fn set_time<L: Wired>(&self, context: &Context<'_, L>) {
        let wall_ms = context.now().as_millis() as u64;
        // Each process has its own origin.
        let elapsed_ms = wall_ms + 100_000 * (context.node().0 + u64::from(context.start_count()));
        let wall_ms = wall_ms + self.observer.wall_error_ms(context);
        let mut server = self.server.borrow_mut();
        server.set_time(Time { elapsed_ms, wall_ms });
        server.pressure_mut().is_disk_low = context.disk_is_full();
    }

    fn handle<L: Wired>(&mut self, context: &mut Context<'_, L>, event: Event) {
        if let Event::Leadership { role, leader, .. } = event {
            if role == Role::Leader {
                self.observer.elected(context);
            }
            self.server.borrow_mut().set_leader(leader);
        }

        let answers = self.log.event(context, event);
        let server = &mut self.server.borrow_mut();
        for (ticket, answer) in answers {
            match answer {
                Logged::Written(Outcome::Done(())) => server.proposed(ticket, Fate::Applied),
                Logged::Written(Outcome::Refused(_)) => server.proposed(ticket, Fate::Refused),
                Logged::Written(Outcome::Unknown) => {
                    context.reached("proposal of unknown fate");
                    server.proposed(ticket, Fate::Unknown);
                }
                Logged::Read(outcome) => {
                    let has_succeeded = matches!(outcome, Outcome::Done(()));
                    if has_succeeded {
                        self.observer.confirmed();
                    }
                    server.confirmed(ticket, has_succeeded);
                }
                Logged::Operated(_) => unreachable!("the server only proposes and reads"),
            }
        }
    }

    /// Carries out the server's outputs until it has no more.
    fn drive<L: Wired>(&mut self, context: &mut Context<'_, L>) {
        loop {
            let mut outputs = Vec::new();
            let mut server = self.server.borrow_mut();
            server.take_outputs(&mut self.scripts, &mut outputs);
            server.flush();
            server.take_outputs(&mut self.scripts, &mut outputs);
            drop(server);
            if outputs.is_empty() {
                return;
            }
            outputs.into_iter().for_each(|output| self.perform(context, output));
        }
    }

    fn perform<L: Wired>(&mut self, context: &mut Context<'_, L>, output: Output) {
        let mut bytes = Vec::new();
        let (asked, ticket) = match output {
            // The reserve of a low disk takes most entries.
            Output::Propose(ticket, _) if context.disk_is_full() && context.rng().below(8) == 0 => {
                context.reached("disk full");
                return self.server.borrow_mut().proposed(ticket, Fate::DiskFull);
            }
            Output::Propose(ticket, _) if context.rng().below(100) == 0 => {
                context.reached("log busy");
                return self.server.borrow_mut().proposed(ticket, Fate::Refused);
            }
            Output::Propose(ticket, entry) => {
                self.observer.proposed(&entry);
                (Asked::Write(entry), ticket)
            }
            Output::Confirm(ticket) => (Asked::Read(()), ticket),
            Output::Open(link, leader) => {
                self.observer.leader = Some(leader);
                self.observer.is_welcomed = false;
                return self.links.open(context, link, leader);
            }
            Output::Up(link, message) => {
                if let Up::Request(number, _) = message {
                    self.observer.last_request = self.observer.last_request.max(number);
                }
                if matches!(message, Up::Hello { fence: 1.., .. }) {
                    context.reached("fence after a broken link");
                }
                message.write(&mut bytes);
                return self.links.send(context, link, Some(bytes));
            }
            Output::Down(link, message) => {
                self.observer.sent(context, self.links.gateway(link), &message);
                message.write(&mut bytes);
                return self.links.send(context, link, Some(bytes));
            }
            Output::Close(link) => return self.links.send(context, link, None),
            Output::Answer(number @ FIRST_MESSAGE.., ending) => {
                return self.end_message_call(context, number, &ending);
            }
            Output::Answer(position, ending) => return self.end_call(context, position, ending),
            Output::CaughtUp(position, is_current) => {
                return self.finish_read(context, position, is_current);
            }
            Output::Publish(_, _, message) => return self.receive_message(context, &message),
            Output::MessagesLost => return self.unsubscribe(context),
        };
        self.log.ask(context, asked, ticket);
    }

    fn close<L: Wired>(&mut self, context: &mut Context<'_, L>, link: LinkId) {
        self.links.send(context, link, None);
        self.server.borrow_mut().closed(link);
    }

    fn write_snapshot<L: Wired>(&mut self, context: &mut Context<'_, L>) {
        let (Some(snapshot), Some(mut chunks)) = (self.snapshot, self.chunks.take()) else {
            return;
        };
        match self.server.borrow_mut().next_chunk(snapshot, SNAPSHOT_STEP_BYTES) {
            Some(chunk) => {
                chunks.push(chunk);
                self.chunks = Some(chunks);
            }
            None => self.log.write_snapshot(context, chunks),
        }
    }

    fn end_snapshot(&mut self) {
        let snapshot = self.snapshot.take().expect("a snapshot is being written");
        self.server.borrow_mut().end_snapshot(snapshot);
    }
}

impl<L: Wired> App<L> for Node {
    type Config = Rc<Shared>;
    type Call = Packet;
    type Answer = Packet;

    fn start(shared: &Rc<Shared>, context: &mut Context<'_, L>) -> Self {
        let mut config = Config::new(context.node(), context.rng().bits());
        (config.rules, config.piece_bytes) = (shared.rules, shared.piece_bytes);
        let mut server = Server::new(config);
        server.set_members(shared.members.clone());
        shared.messages.borrow_mut().end_subscription(context.node());
        let scripts = Scripts::new(server.state().scripts().clone(), Limits::default());
        let server = Rc::new(RefCell::new(server));
        context.alarm(TICK, 0);
        Self {
            shared: shared.clone(),
            log: LogHost::new(Machine(server.clone(), shared.clone())),
            server,
            scripts,
            links: Links::default(),
            observer: Observer::new(shared.clone()),
            snapshot: None,
            chunks: None,
            in_flight: BTreeMap::new(),
            reads: BTreeMap::new(),
            subscriber: Subscriber::default(),
            has_recovered: false,
        }
    }

    fn event(&mut self, context: &mut Context<'_, L>, event: Event) {
        self.set_time(context);
        self.handle(context, event);
        self.drive(context);
    }

    fn task(&mut self, context: &mut Context<'_, L>, id: TaskId, task: Task) {
        if self.log.task(context, id, task) {
            self.snapshot = Some(self.server.borrow_mut().begin_snapshot());
            self.chunks = Some(Vec::new());
        }
    }

    fn abort(&mut self, _: &mut Context<'_, L>, id: TaskId) {
        if self.log.abort(id) {
            self.end_snapshot();
        }
    }

    fn written(&mut self, context: &mut Context<'_, L>, blob: Blob) {
        if self.log.written(context, blob) {
            self.end_snapshot();
        }
    }

    fn call(&mut self, context: &mut Context<'_, L>, _: Caller, packet: Packet) {
        self.set_time(context);
        self.drive(context);
        let received = self.links.receive(context, packet, || self.server.borrow_mut().accept());
        let Some((link, is_accepted, messages)) = received else { return };
        for message in messages {
            match message {
                Some(bytes) if is_accepted => {
                    let message = Up::read(&bytes).expect("a message is intact");
                    self.server.borrow_mut().receive_up(link, message, &mut self.scripts);
                }
                Some(bytes) => {
                    let message = Down::read(&bytes).expect("a message is intact");
                    self.observer.received(context, &message);
                    self.server.borrow_mut().receive_down(link, message);
                }
                None => self.close(context, link),
            }
        }
        self.drive(context);
    }

    fn alarm(&mut self, context: &mut Context<'_, L>, _: u64) {
        self.set_time(context);
        let pause = context.rng().duration(TICK / 2, TICK * 3 / 2);
        context.alarm(pause, 0);
        self.links.stalled(context.now()).into_iter().for_each(|link| self.close(context, link));
        self.server.borrow_mut().tick();
        self.observer.silent_ticks += 1;
        for (request, deadline) in
            self.in_flight.values_mut().flatten().filter(|(_, deadline)| context.now() > *deadline)
        {
            *deadline = Duration::MAX;
            self.server.borrow_mut().cancel(*request);
        }
        for _ in self.in_flight.len()..CLIENTS {
            if context.rng().below(self.shared.pause_ticks) == 0 {
                self.begin_call(context);
            }
        }
        self.begin_message_call(context);
        self.drive(context);
        // The leader now has effects that are not committed, which the snapshot must leave out.
        self.write_snapshot(context);
    }

    fn leads(&self) -> bool {
        self.log.leads()
    }
}
