//! A simulated node's driver: it connects the server to the log and to the clients' sockets.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Event, Index, Outcome, ReplicatedLog, RestoreError, StateMachine, Task};
use synod_engine::{Blob, Input, Instant, NodeId, TaskId, Without};
use synod_replica::{Answer, Asked};
use synod_sim::replicated::LogHost;
use synod_sim::{App, AppContext, Caller, ClientId};
use synod_zookeeper_core::{
    Applied, Command, Config, ConnectionId, Effects, Expiry, Failure, Handshake, Mode, Replicated,
    Server, State, Ticket, Time,
};

use crate::link::{Packet, Socket};

const TICK: Duration = Duration::from_millis(100);
/// Interval between the reads that confirm a node's copy: an eighth of the shortest timeout.
const READ_INTERVAL: Duration = Duration::from_millis(190);

/// Invariant: a client that is connected may rely on its session.
pub(crate) const CONNECTION_ENDS_FIRST: &str = "A Connection Ends Before Its Session Expires";

/// The facts that the checks of all nodes share.
#[derive(Default)]
pub(crate) struct Witness {
    /// The commands that leaders have proposed as their duty.
    duties: BTreeSet<Bytes>,
    /// The sessions that one of these has ended on any node.
    expired: BTreeSet<i64>,
}

enum Purpose {
    Proposal(Ticket),
    Confirmation { started_ms: u64 },
    Transfer,
}

type Context<'a, L> = AppContext<'a, L, Node>;

/// The server, which the replica and the driver both use.
#[derive(Clone)]
pub(crate) struct Shared(Rc<RefCell<Server>>, Rc<RefCell<Witness>>);

impl StateMachine for Shared {
    type Response = Applied;
    type Query = ();
    type Answer = ();
    type Frozen = State;

    fn apply(&mut self, index: Index, command: &[u8]) -> Applied {
        let applied = self.0.borrow_mut().apply(index.0, command);
        let witness = &mut *self.1.borrow_mut();
        if let Applied::Ended(session) = applied
            && witness.duties.contains(command)
        {
            witness.expired.insert(session);
        }
        applied
    }

    fn read(&self, (): &()) {}

    fn freeze(&self) -> State {
        self.0.borrow().state().clone()
    }

    fn chunks(frozen: &State) -> impl Iterator<Item = Bytes> {
        frozen.chunks()
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        self.0
            .borrow_mut()
            .install(State::restore(chunks).map_err(|error| RestoreError(error.to_string()))?);
        Ok(self.clone())
    }
}

impl Replicated for Shared {
    fn with_server<T>(&self, look: impl FnOnce(&Server) -> T) -> T {
        look(&self.0.borrow())
    }
}

/// A client's socket at the node.
struct Accepted {
    caller: Caller,
    socket: Socket,
    /// `None` until the handshake has arrived.
    id: Option<ConnectionId>,
}

pub(crate) struct Node {
    server: Shared,
    log: LogHost<Shared, Expiry, Purpose>,
    next_read: Duration,
    sockets: BTreeMap<(ClientId, u64), Accepted>,
}

impl Node {
    pub(crate) fn state(&self) -> State {
        self.server.freeze()
    }

    pub(crate) fn applied(&self) -> Index {
        self.log.replica.applied()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.log.leads()
    }

    /// Asks the log to transfer the leadership to `successor`.
    pub(crate) fn hand_over(
        &mut self,
        context: &mut Context<'_, impl ReplicatedLog>,
        successor: NodeId,
    ) {
        self.log.ask(context, Asked::Transfer(Some(successor)), Purpose::Transfer);
    }

    fn set_time(&self, context: &Context<'_, impl ReplicatedLog>) {
        let elapsed_ms = context.now().as_millis() as u64;
        self.server.0.borrow_mut().set_time(Time { elapsed_ms, wall_ms: elapsed_ms as i64 });
    }

    /// Passes the outcome of a request to the server.
    fn end_request(
        &self,
        context: &mut Context<'_, impl ReplicatedLog>,
        purpose: &Purpose,
        answer: &Answer<Shared>,
    ) {
        let mut server = self.server.0.borrow_mut();
        match (purpose, answer) {
            (Purpose::Proposal(ticket), Answer::Written(Outcome::Unknown)) => {
                context.reached("proposal of unknown fate");
                server.failed(*ticket, Failure::Unknown);
            }
            (Purpose::Proposal(ticket), Answer::Written(Outcome::Refused(_))) => {
                context.reached("proposal refused");
                server.failed(*ticket, Failure::Unavailable);
            }
            (Purpose::Confirmation { started_ms }, Answer::Read(Outcome::Done(()))) => {
                server.confirm(*started_ms);
            }
            // The server answers a committed proposal when it applies it.
            _ => {}
        }
    }

    fn check_connections(&self, context: &mut Context<'_, impl ReplicatedLog>) {
        let (server, witness) = (self.server.0.borrow(), self.server.1.borrow());
        let welcomed = self.sockets.values().filter(|accepted| accepted.socket.has_sent());
        let mut sessions = welcomed.filter_map(|own| Some(server.describe(own.id?)?.session));
        if let Some(session) = sessions.find(|session| witness.expired.contains(session)) {
            context.violated(CONNECTION_ENDS_FIRST, format!("session {session} is still served"));
        }
    }

    /// Carries out the server's effects, and polls the socket that has just received, if any.
    fn flush(&mut self, context: &mut Context<'_, impl ReplicatedLog>, mut due: Vec<ConnectionId>) {
        let server = &mut *self.server.0.borrow_mut();
        loop {
            let Effects { proposals, woken } = server.take_effects();
            due.extend(woken);
            if proposals.is_empty() && due.is_empty() {
                return;
            }
            for proposal in proposals {
                if context.disk_is_full() && !Command::uses_disk_reserve(&proposal.command) {
                    server.failed(proposal.ticket, Failure::DiskFull);
                    continue;
                }
                self.log.ask(
                    context,
                    Asked::Write(proposal.command),
                    Purpose::Proposal(proposal.ticket),
                );
            }
            self.sockets.retain(|(_, connection), Accepted { caller, socket, id }| {
                let Some(id) = id.filter(|id| due.contains(id)) else { return true };
                let mut output = Vec::new();
                let is_open = server.poll(id, &mut output).is_open;
                if !output.is_empty() {
                    context.answer(*caller, socket.send(*connection, Some(output)));
                }
                if !is_open {
                    context.answer(*caller, socket.send(*connection, None));
                    server.disconnect(id);
                }
                is_open
            });
            due.clear();
        }
    }
}

impl<L: ReplicatedLog> App<L> for Node {
    /// The initial state, the disabled rules, and an empty witness.
    type Config = (State, Without, Rc<RefCell<Witness>>);
    type Call = Packet;
    type Answer = Packet;

    fn start((initial, rules, witness): &Self::Config, context: &mut Context<'_, L>) -> Self {
        let mut config = Config::default();
        config.first_connection = context.node().0 << 48 | u64::from(context.start_count()) << 32;
        config.min_timeout_ms = 1;

        // A real node closes when it is cut off. This one serves on, which only asks more of the rules.
        let mut server = Server::new(config).with_rules(*rules);
        server.install(initial.clone());
        server.set_mode(Mode::Serving);
        server.confirm(context.now().as_millis() as u64);
        let server = Shared(Rc::new(RefCell::new(server)), witness.clone());
        context.alarm(TICK, 0);
        Self {
            log: LogHost::new(server.clone()),
            server,
            next_read: Duration::ZERO,
            sockets: BTreeMap::new(),
        }
    }

    fn event(&mut self, context: &mut Context<'_, L>, event: Event) {
        self.set_time(context);
        let is_read = matches!(event, Event::ReadReady { .. });
        for (purpose, answer) in self.log.event(context, event) {
            self.end_request(context, &purpose, &answer);
        }
        if is_read {
            // The log must accept a report of an index that it knows already.
            context.submit(Input::Applied(self.applied().0));
        }
        self.flush(context, Vec::new());
    }

    fn task(&mut self, context: &mut Context<'_, L>, id: TaskId, task: Task) {
        if self.log.task(context, id, task) {
            let chunks = self.state().chunks().collect();
            self.log.write_snapshot(context, chunks);
        }
    }

    fn abort(&mut self, _: &mut Context<'_, L>, id: TaskId) {
        self.log.abort(id);
    }

    fn written(&mut self, context: &mut Context<'_, L>, blob: Blob) {
        self.log.written(context, blob);
    }

    fn call(&mut self, context: &mut Context<'_, L>, caller: Caller, packet: Packet) {
        self.set_time(context);
        let accept = || Accepted { caller, socket: Socket::default(), id: None };
        let accepted =
            self.sockets.entry((caller.client, packet.connection)).or_insert_with(accept);
        for frame in accepted.socket.receive(packet).into_iter().flatten() {
            let mut server = self.server.0.borrow_mut();
            match accepted.id {
                Some(id) => server.receive(id, &frame),
                None => {
                    let handshake =
                        Handshake::read(&frame).expect("the first frame is a handshake");
                    let password = u128::from(context.rng().bits()).to_be_bytes();
                    accepted.id = Some(server.connect(handshake, password, Vec::new()));
                }
            }
        }
        let due = Vec::from_iter(accepted.id);
        self.flush(context, due);
    }

    fn alarm(&mut self, context: &mut Context<'_, L>, _: u64) {
        self.set_time(context);
        context.alarm(TICK, 0);
        self.server.0.borrow_mut().tick(self.log.leads());
        let mut commands = Vec::new();
        self.log.replica.attend(Instant::START + context.now(), |command| commands.push(command));
        for command in commands {
            if !context.disk_is_full() || Command::uses_disk_reserve(&command) {
                self.server.1.borrow_mut().duties.insert(command.clone());
                self.log.propose(context, command);
            }
        }
        let needs_reads = !self.sockets.is_empty() || self.log.leads();
        if needs_reads && context.now() >= self.next_read {
            self.next_read = context.now() + READ_INTERVAL;
            let started_ms = context.now().as_millis() as u64;
            self.log.ask(context, Asked::Read(()), Purpose::Confirmation { started_ms });
        }
        self.flush(context, Vec::new());
        self.check_connections(context);
    }

    fn leads(&self) -> bool {
        self.log.leads()
    }
}
