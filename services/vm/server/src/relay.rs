//! The relay: the process that holds the clients' connections and the standard streams, whichever replica is live.

mod clients;
mod console;
mod pool;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use synod_engine::{Engine, Input, LinkState, NodeId, Sound, To};
use synod_io::driver::{Action, Driver};
use synod_io::random;
use synod_tls::address::resolvable;
use synod_vm::{Config, Event, Inbound, Message, Notice, Outbound, Outcome, Request, StreamId, Vm};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::control::{Command, Replica, Reply, Report};
use crate::error::cannot;
use crate::timer::until;
use crate::wire::{Connection, Hello, Link, LinkEvent, LinkMessage, TIMEOUT, Welcome, admit};
use crate::{Arbiter, Error, Home, Image, Result, Ticket, folders};
use clients::{Accepted, Clients};
use console::Console;
use pool::ReplicaPool;
pub use pool::{TICKET, backoff, launch};

/// Time for a guest to notice that it is switched off, and for the backup to reach the end after
/// the guest has.
const GRACE: Duration = Duration::from_secs(5);
/// Number of replica failures before the start at which the machine gives up.
const MAX_FAILED_STARTS: u32 = 5;

/// The settings of a virtual machine to run.
pub struct Plan {
    /// The machine's directory, which the caller has [taken](Home::take).
    pub home: Home,
    /// The guest to run.
    pub image: Image,
    /// The replication settings.
    pub config: Config,
    /// The arbiter that decides which replica is live.
    pub arbiter: Arbiter,
    /// The addresses to listen on for the guest's clients.
    pub ports: Vec<String>,
    /// The host paths of the image's folders.
    pub folders: Vec<PathBuf>,
    /// The source of replicas.
    pub replicas: Replicas,
    /// Whether the guest prints into the home's output file, and reads only from attached clients.
    pub is_detached: bool,
}

/// The source of a machine's replicas.
pub enum Replicas {
    /// Started locally by this command: see [`launch`].
    Here(Vec<OsString>),
    /// Started elsewhere. They connect to this address.
    Joining(String),
}

/// A relay that listens.
pub struct Relay {
    home: Home,
    ticket: Ticket,
    welcome: Welcome,
    folders: Vec<PathBuf>,
    listeners: Vec<SocketAddr>,
    driver: Driver<Vm>,
    members: BTreeMap<NodeId, Member>,
    next_id: NodeId,
    pool: ReplicaPool,
    clients: Clients,
    console: Console,
    link_events: mpsc::Sender<LinkEvent>,
    queues: Queues,
    has_started: bool,
    changes: Vec<u8>,
    outcome: Option<Outcome>,
    /// The deadline of the shutdown, once it has begun.
    deadline: Option<Instant>,
    failure: Option<Error>,
}

struct Queues {
    link_events: mpsc::Receiver<LinkEvent>,
    inputs: mpsc::Receiver<Inbound>,
    clients: mpsc::Receiver<Accepted>,
    callers: mpsc::Receiver<(Hello, Connection)>,
}

struct Member {
    link: Link,
    address: SocketAddr,
    pid: u32,
}

async fn listen(address: &str) -> Result<(TcpListener, SocketAddr)> {
    let bound = TcpListener::bind(&*resolvable(address))
        .await
        .and_then(|socket| Ok((socket.local_addr()?, socket)));
    let (local, listener) =
        bound.map_err(|error| Error::Address(format!("cannot listen on {address}: {error}")))?;
    Ok((listener, local))
}

/// Creates a ticket for a relay that listens at `address`.
fn ticket(mut address: SocketAddr) -> Ticket {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    let mut key = [0; 16];
    random::fill(&mut key);
    Ticket { key: u128::from_le_bytes(key), address: address.to_string() }
}

/// Raises the descriptor limit, whose default is often below the relay's number of clients.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(u64::MAX).min(4096);
    setrlimit(
        Resource::Nofile,
        Rlimit { current: current.map(|limit| limit.max(wanted)), maximum },
    )
    .ok();
}

impl Relay {
    /// Opens all listeners, and checks that the arbiter answers.
    pub async fn open(plan: Plan) -> Result<Self> {
        let Plan { home, image, config, arbiter, ports, folders, replicas, is_detached } = plan;
        raise_descriptor_limit();
        let (mut sockets, mut listeners) = (Vec::new(), Vec::new());
        for port in &ports {
            let (socket, address) = listen(port).await?;
            sockets.push(socket);
            listeners.push(address);
        }
        let ((socket, address), command, size) = match replicas {
            Replicas::Here(command) => {
                (listen("127.0.0.1:0").await?, command, 1 + usize::from(config.replicated))
            }
            Replicas::Joining(address) => (listen(&address).await?, Vec::new(), 0),
        };
        let (ticket, machine) = (ticket(address), random::u64());
        let claimed = arbiter.claim(machine, 0, Vm::RELAY).await;
        claimed.map_err(|why| {
            Error::Unreachable(format!("the arbiter does not answer ({why}); nothing was started"))
        })?;
        let ((link_sender, link_events), (input, inputs)) =
            (mpsc::channel(64), mpsc::channel(1024));
        let (admitted, callers) = mpsc::channel(16);
        tokio::spawn(admit(socket, ticket.key, admitted));
        let output = home.output();
        let detached = is_detached
            .then(|| File::create(&output))
            .transpose()
            .map_err(cannot("create", &output))?;
        let console =
            Console::new(detached, input.clone()).map_err(cannot("print into", &output))?;
        let (clients, accepted) = Clients::new(sockets, input);
        home.write("ticket", ticket.to_string().as_bytes())?;
        home.set_unsaved(!folders.is_empty())?;
        Ok(Self {
            pool: ReplicaPool::new(command, ticket.clone(), home.clone(), size),
            welcome: Welcome { id: Vm::RELAY, machine, config, arbiter, image },
            driver: Driver::start(Vm::new((Vm::RELAY, config, Sound)), random::u64()),
            members: BTreeMap::new(),
            next_id: NodeId(1),
            queues: Queues { link_events, inputs, clients: accepted, callers },
            has_started: false,
            changes: Vec::new(),
            outcome: None,
            deadline: None,
            failure: None,
            home,
            ticket,
            folders,
            listeners,
            clients,
            console,
            link_events: link_sender,
        })
    }

    /// The addresses to which the guest's clients connect.
    #[must_use]
    pub fn listeners(&self) -> &[SocketAddr] {
        &self.listeners
    }

    /// The ticket that a replica needs to join.
    #[must_use]
    pub fn ticket(&self) -> &Ticket {
        &self.ticket
    }

    /// Runs the machine until its guest has ended and its folders are written. When `stop` returns,
    /// the machine is switched off. When it returns again, the relay stops waiting.
    pub async fn serve(mut self, mut stop: impl AsyncFnMut()) -> Result<Outcome> {
        self.maintain_pool();
        while !self.is_over() {
            tokio::select! {
                Some(event) = self.queues.link_events.recv() => self.on_link_event(event),
                Some(input) = self.queues.inputs.recv() => self.driver.request(Request::Input(input)),
                Some(client) = self.queues.clients.recv() => {
                    self.driver.request(Request::Input(self.clients.add(client)));
                }
                Some((hello, connection)) = self.queues.callers.recv() => self.admit(hello, connection),
                () = until(self.driver.next_timer()) => {
                    self.driver.fire_timer();
                    self.maintain_pool();
                }
                () = until(self.deadline) => {}
                () = stop() => match self.deadline {
                    Some(_) => break,
                    None => self.stop(),
                },
            }
            while let Ok(input) = self.queues.inputs.try_recv() {
                self.driver.request(Request::Input(input));
            }
            self.flush();
        }
        self.close(stop).await
    }

    fn flush(&mut self) {
        let mut actions = self.driver.flush();
        // Performing an action may give the engine more to do.
        while !actions.is_empty() {
            actions.into_iter().for_each(|action| self.perform(action));
            actions = self.driver.flush();
        }
        self.members.values_mut().for_each(|member| member.link.flush());
    }

    /// Whether the run is over. After the guest ends, the backup must reach the same end, so that
    /// the final state is compared too.
    fn is_over(&self) -> bool {
        let is_confirmed = || self.report().backup().is_none_or(|backup| backup.status.has_ended);
        let is_late = self.deadline.is_some_and(|deadline| deadline <= Instant::now());
        self.failure.is_some() || is_late || self.outcome.is_some() && is_confirmed()
    }

    async fn close(self, mut stop: impl AsyncFnMut()) -> Result<Outcome> {
        let Self { home, welcome, members, pool, clients, console, queues, changes, .. } = self;
        drop(queues);
        let unstopped =
            "the guest did not notice that it was switched off; its folders were not written";
        let outcome =
            self.outcome.ok_or_else(|| self.failure.unwrap_or(Error::Halted(unstopped.into())));
        let saved = outcome.and_then(|outcome| {
            let mut bytes = Vec::new();
            synod_codec::encode(&outcome, &mut bytes);
            let changes = synod_codec::decode::<Option<Vec<_>>>(&changes).ok().flatten();
            let written = changes
                .ok_or_else(folders::too_many_changes)
                .and_then(|changes| folders::write(&self.folders, &changes));
            written.and(home.write("outcome", &bytes)).map(|()| outcome)
        });
        let has_lost_nothing = saved.is_ok() || !self.has_started;
        let saved = if has_lost_nothing { home.set_unsaved(false).and(saved) } else { saved };
        let cleared = async {
            let mut closing = JoinSet::new();
            for Member { mut link, .. } in members.into_values() {
                if has_lost_nothing {
                    link.push(&LinkMessage::Saved);
                }
                closing.spawn(link.close());
            }
            closing.join_all().await;
            pool.close().await;
            timeout(TIMEOUT, welcome.arbiter.forget(welcome.machine)).await.ok();
        };
        tokio::select! {
            _ = async { tokio::join!(clients.close(), console.close(), cleared) } => {}
            () = stop() => {}
        }
        saved
    }

    fn stop(&mut self) {
        self.driver.request(Request::Input(Inbound::Stop));
        self.deadline.get_or_insert(Instant::now() + GRACE);
    }

    /// Starts missing local replicas, and fails the machine if too many end before it has started.
    fn maintain_pool(&mut self) {
        if self.deadline.is_none()
            && let Err(error) = self.pool.fill(&mut self.next_id)
        {
            self.console.print_notice(&error.to_string());
        }
        if !self.has_started && self.pool.failures >= MAX_FAILED_STARTS {
            self.failure = Some(Error::Halted(
                "the replicas keep exiting before the guest has started".into(),
            ));
        }
    }

    fn on_link_event(&mut self, event: LinkEvent) {
        let from = event.from;
        match event.message {
            Some(LinkMessage::Engine(message)) if self.members.contains_key(&from) => {
                let is_status = matches!(message, Message::Status(_));
                self.driver.step(Input::Message { from, message });
                if is_status && let Some(primary) = self.report().primary() {
                    self.pool.promote(NodeId(primary.id));
                    self.has_started |= !self.welcome.config.replicated;
                }
            }
            Some(_) => {}
            None => self.dismiss(from),
        }
    }

    /// A replica ends when its link is closed, and never opens another.
    fn dismiss(&mut self, id: NodeId) {
        self.pool.remove(id);
        if self.members.remove(&id).is_some() {
            self.driver.step(Input::Link { peer: id, state: LinkState::Closed });
            self.maintain_pool();
        }
    }

    fn perform(&mut self, action: Action<Vm>) {
        match action {
            Action::Send(To::Node(to), message) => self.send(to, message),
            Action::Emit(Event::Output(output)) => self.deliver(output),
            Action::Emit(Event::Notice(from, notice)) => {
                if self.has_started || notice != Notice::Protects {
                    self.console.print_notice(&format!("replica {} {notice}", from.0));
                }
                if notice == Notice::Protects {
                    (self.has_started, self.pool.failures) = (true, 0);
                }
            }
            Action::Emit(Event::Retired(id)) => self.dismiss(id),
            Action::Emit(Event::Lost) => {
                let what = "the guest is lost: its primary has ended, and no backup was ready to take over";
                self.failure = Some(Error::Halted(what.into()));
            }
            Action::Emit(Event::Order(_) | Event::Halted(_))
            | Action::StartTask(..)
            | Action::AbortTask(_)
            | Action::Send(To::Others, _) => {
                unreachable!("the relay has no such effect")
            }
        }
    }

    /// Sends a message to a replica. An order to follow a primary comes after that primary's address.
    fn send(&mut self, to: NodeId, message: Message) {
        let mut messages = Vec::new();
        if let Message::Follow(primary) = &message {
            let Some(primary) = self.members.get(primary) else { return };
            messages.push(LinkMessage::Primary(primary.address));
        }
        messages.push(LinkMessage::Engine(message));
        if let Some(member) = self.members.get_mut(&to) {
            messages.iter().for_each(|message| member.link.push(message));
        }
    }

    fn deliver(&mut self, output: Outbound) {
        match output {
            Outbound::Data(stream @ (StreamId::STDOUT | StreamId::STDERR), data) => {
                self.console.print(stream, data);
            }
            Outbound::Data(StreamId::CHANGES, data) => {
                self.changes.extend_from_slice(&data);
                self.driver
                    .request(Request::Input(Inbound::Credit(StreamId::CHANGES, data.len() as u32)));
                self.deadline = self.deadline.map(|_| Instant::now() + GRACE);
            }
            Outbound::Credit(StreamId::STDIN, bytes) => self.console.credit(bytes),
            Outbound::Data(id, _)
            | Outbound::End(id)
            | Outbound::Close(id)
            | Outbound::Credit(id, _) => {
                self.clients.perform(id, output);
            }
            Outbound::Exit(outcome) => {
                (self.outcome, self.deadline) = (Some(outcome), Some(Instant::now() + GRACE));
            }
        }
    }

    fn admit(&mut self, hello: Hello, mut connection: Connection) {
        match hello {
            Hello::Replica { id, pid, port } => {
                let id = id.unwrap_or(self.next_id);
                self.next_id.0 = self.next_id.0.max(id.0 + 1);
                let address = SocketAddr::new(connection.peer.ip(), port);
                let mut link = Link::new(id, connection, self.link_events.clone());
                self.welcome.id = id;
                link.push(&self.welcome);
                self.members.insert(id, Member { link, address, pid });
            }
            Hello::Command(Command::Attach) => self.console.attach(connection, Ok(self.report())),
            Hello::Command(command) => {
                let reply = self.on_command(command);
                tokio::spawn(async move { connection.writer.send(&reply).await });
            }
            Hello::Warning(line) => self.console.print_notice(&line),
            Hello::Backup { .. } => {}
        }
    }

    fn on_command(&mut self, command: Command) -> Reply {
        let report = self.report();
        let pair = report
            .primary()
            .zip(report.backup())
            .map(|(one, other)| (NodeId(one.id), NodeId(other.id)));
        let pair = pair.ok_or("has no backup that is ready to take over");
        match command {
            Command::Report | Command::Attach => {}
            Command::Move => pair.map(|_| self.driver.request(Request::Move))?,
            Command::KillPrimary => self.dismiss(pair?.0),
            Command::KillBackup => self.dismiss(pair?.1),
            Command::Stop => self.stop(),
        }
        Ok(report)
    }

    fn report(&self) -> Report {
        let replicas = self.driver.engine().replicas().filter_map(|(id, status)| {
            let Member { address, pid, .. } = *self.members.get(&id)?;
            Some(Replica { id: id.0, address, pid, status })
        });
        let (listeners, connections) = (self.listeners.clone(), self.clients.count());
        Report { pid: std::process::id(), listeners, connections, replicas: replicas.collect() }
    }
}
