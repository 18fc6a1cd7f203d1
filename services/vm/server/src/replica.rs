//! A replica: a process that the relay makes a primary or a backup. A replica that stops never
//! rejoins.

mod boot;
mod channel;
mod storage;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_engine::{Engine, Input, LinkState, NodeId, Sound, TaskId, To};
use synod_io::driver::{Action, Driver};
use synod_vm::{Done, Event, Message, Position, Request, Standing, Task, Vm};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::engine::Program;
use crate::log::Log;
use crate::timer::until;
use crate::wire::{Connection, Hello, Link, LinkEvent, LinkMessage, Welcome, admit, with_port};
use crate::{Error, Result, Ticket};
use boot::Peer;
use channel::Channel;
use storage::Storage;

/// Maximum delay before a running guest's progress is fetched. Short on a primary, because clients
/// wait for it.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const BACKUP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The way a replica's link to its relay ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The guest has ended and its folders are written. The stored log is no longer needed.
    Saved,
    /// The relay has died or has dismissed this replica. The stored log may be the last copy of the guest's state.
    Disconnected,
}

/// The state that the tasks of a replica share.
struct Context {
    key: u128,
    relay: SocketAddr,
    welcome: Welcome,
    program: Program,
    log: PathBuf,
    /// Cloned for each new backup until it has caught up. The log is not cut while a clone exists.
    log_readers: Arc<()>,
    channel: Arc<Channel>,
    heartbeat_port: u16,
    task_events: mpsc::Sender<TaskEvent>,
}

enum TaskEvent {
    Booted {
        log: Log,
        position: Position,
        peer: Option<Peer>,
    },
    Greeted(Peer),
    /// The new file of a cut was created.
    Drafted(Result<Log>),
    /// The stored log lacks entries that this new backup needs.
    Unreadable(NodeId),
    Done(Done),
    Failed(Error),
}

struct Replica {
    context: Arc<Context>,
    driver: Driver<Vm>,
    links: BTreeMap<NodeId, Link>,
    link_events: mpsc::Sender<LinkEvent>,
    socket: Arc<UdpSocket>,
    heartbeats: BTreeMap<NodeId, SocketAddr>,
    /// The address of the primary to follow.
    primary: Option<SocketAddr>,
    /// The stored log, once the guest has started.
    storage: Option<Storage>,
    /// The clones of [`Context::log_readers`], by backup.
    log_readers: BTreeMap<NodeId, Arc<()>>,
    /// The replica's result, once it has ended. `Ok` if the relay closed the link.
    end: Option<Result<End>>,
}

/// Like [`serve`], but does not report how the replica ended.
pub async fn run(ticket: &Ticket, id: Option<u64>, log: PathBuf) -> Result<()> {
    serve(ticket, id, log).await.map(drop)
}

/// Serves the relay of `ticket` until it closes the link, and stores the log in the file `log`. A
/// replica that the relay started has an `id`.
///
/// The guest cannot be interrupted: the process must end when this returns.
pub async fn serve(ticket: &Ticket, id: Option<u64>, log: PathBuf) -> Result<End> {
    let unreachable =
        |error| Error::Unreachable(format!("no relay answers at {}: {error}", ticket.address));
    let mut connection = ticket.connect().await.map_err(unreachable)?;
    // Peers reach this machine the way the relay does.
    let own = with_port(connection.local, 0);
    let bound = async {
        let (listener, socket) = (TcpListener::bind(own).await?, UdpSocket::bind(own).await?);
        io::Result::Ok((
            listener.local_addr()?.port(),
            socket.local_addr()?.port(),
            listener,
            socket,
        ))
    };
    let (port, heartbeat_port, listener, socket) =
        bound.await.map_err(|error| Error::Address(format!("cannot listen on {own}: {error}")))?;
    let hello = Hello::Replica { id: id.map(NodeId), pid: std::process::id(), port };
    connection.greet(ticket.key, hello).await.map_err(unreachable)?;
    let welcome: Welcome = connection.reader.receive().await.map_err(|error| {
        unreachable(io::Error::other(format!(
            "{error}; check that the ticket is of this run, and that both sides run the same synod version"
        )))
    })?;
    let program = Program::load(&welcome.image, &|_| ())?;

    let ((link_events, received), (task_events, finished)) = (mpsc::channel(64), mpsc::channel(16));
    let (key, channel) = (ticket.key, Channel::new());
    let (relay, log_readers) = (connection.peer, Arc::new(()));
    let context = Arc::new(Context {
        key,
        relay,
        welcome,
        program,
        log,
        log_readers,
        channel,
        heartbeat_port,
        task_events,
    });
    let (admitted, mut backups) = mpsc::channel(1);
    tokio::spawn(admit(listener, key, admitted));
    let shared = context.clone();
    tokio::spawn(async move {
        while let Some((hello, connection)) = backups.recv().await {
            tokio::spawn(boot::welcome(shared.clone(), hello, connection));
        }
    });
    let socket = Arc::new(socket);
    tokio::spawn(listen(socket.clone(), context.welcome.machine, link_events.clone()));
    let engine = Vm::new((context.welcome.id, context.welcome.config, Sound));
    let replica = Replica {
        driver: Driver::start(engine, synod_io::random::u64()),
        links: BTreeMap::from([(Vm::RELAY, Link::new(Vm::RELAY, connection, link_events.clone()))]),
        context,
        link_events,
        socket,
        heartbeats: BTreeMap::new(),
        primary: None,
        storage: None,
        log_readers: BTreeMap::new(),
        end: None,
    };
    replica.serve(received, finished).await
}

/// A heartbeat is the number of the machine and that of its sender.
fn heartbeat(machine: u64, from: NodeId) -> [u8; 16] {
    (u128::from(machine) << 64 | u128::from(from.0)).to_le_bytes()
}

async fn listen(socket: Arc<UdpSocket>, machine: u64, link_events: mpsc::Sender<LinkEvent>) {
    let mut datagram = [0; 16];
    loop {
        let size = socket.recv(&mut datagram).await.unwrap_or(0);
        let from = NodeId(u128::from_le_bytes(datagram) as u64);
        if datagram[..size] == heartbeat(machine, from) {
            let message = Some(LinkMessage::Engine(Message::Heartbeat));
            link_events.try_send(LinkEvent { from, message }).ok();
        }
    }
}

impl Replica {
    async fn serve(
        mut self,
        mut received: mpsc::Receiver<LinkEvent>,
        mut finished: mpsc::Receiver<TaskEvent>,
    ) -> Result<End> {
        let channel = self.context.channel.clone();
        let (mut poll_timer, mut is_polling) = (Box::pin(sleep(Duration::ZERO)), false);
        let end = loop {
            self.driver.flush().into_iter().for_each(|action| self.perform(action));
            self.links.values_mut().for_each(Link::flush);
            if let Some(end) = self.end.take() {
                break end;
            }
            let mut must_fetch = false;
            tokio::select! {
                Some(event) = received.recv() => {
                    self.on_link_event(event);
                    while let Ok(event) = received.try_recv() {
                        self.on_link_event(event);
                    }
                }
                Some(event) = finished.recv() => self.on_task_event(event),
                () = until(self.driver.next_timer()) => {
                    self.driver.fire_timer();
                    self.begin_cut();
                }
                () = channel.progressed.notified(), if self.storage.is_some() => must_fetch = true,
                () = &mut poll_timer, if is_polling => must_fetch = true,
            }
            if must_fetch {
                is_polling =
                    self.storage.as_ref().is_some_and(Storage::is_full) || self.fetch_progress();
                self.begin_cut();
                let is_live =
                    matches!(self.driver.engine().view().standing, Standing::Primary { .. });
                poll_timer.as_mut().reset(
                    Instant::now() + if is_live { POLL_INTERVAL } else { BACKUP_POLL_INTERVAL },
                );
            }
        };
        if let Some(relay) = self.links.remove(&Vm::RELAY) {
            relay.close().await;
        }
        // The peer need not wait for the disk.
        drop(self.links);
        tokio::task::yield_now().await;
        let closed = self.storage.map_or(Ok(()), Storage::close);
        end.and_then(|end| if end == End::Saved { Ok(end) } else { closed.map(|()| end) })
    }

    /// Fetches and stores the guest's progress. Returns whether there was any.
    fn fetch_progress(&mut self) -> bool {
        let Some(progress) = self.context.channel.take() else { return false };
        let storage = self.storage.as_mut().expect("the guest has started");
        if let Err(error) = storage.append(&progress.entries) {
            self.warn(&format!(
                "stops its stored log: {error}. The guest runs on, but this replica cannot bring up a new backup, \
                 and a replay ends here"
            ));
        }
        self.driver.request(Request::Ran(progress));
        true
    }

    /// Begins to cut the stored log, if the guest takes snapshots and a cut is due.
    fn begin_cut(&mut self) {
        let Some(storage) = &mut self.storage else { return };
        let is_read = Arc::strong_count(&self.context.log_readers) > 1 && !storage.is_stopped();
        if self.context.welcome.image.takes_snapshots
            && !is_read
            && let Some(path) = storage.begin_cut()
        {
            let context = self.context.clone();
            tokio::spawn(async move {
                let draft = boot::snapshot_log(context.clone(), path).await;
                context.task_events.send(TaskEvent::Drafted(draft)).await.ok()
            });
        }
    }

    fn finish_cut(&mut self, draft: Result<Log>) {
        // Entries from before the snapshot may still be in the buffer. The main loop must look again after this.
        self.fetch_progress();
        self.context.channel.progressed.notify_one();
        let storage = self.storage.as_mut().expect("the guest has started");
        let was_stopped = storage.is_stopped();
        storage.finish_cut(draft);
        if was_stopped && !storage.is_stopped() {
            self.warn("stores its log again, from a new snapshot");
        }
    }

    /// Has the relay print a sentence about this replica.
    fn warn(&self, sentence: &str) {
        let (relay, key) = (self.context.relay, self.context.key);
        let line = format!("replica {} {sentence}", self.context.welcome.id.0);
        tokio::spawn(async move {
            Connection::open(relay).await?.greet(key, Hello::Warning(line)).await
        });
    }

    fn on_link_event(&mut self, event: LinkEvent) {
        let from = event.from;
        match event.message {
            Some(LinkMessage::Engine(message)) => {
                if matches!(message, Message::Ack { protects: true, .. }) {
                    self.log_readers.remove(&from);
                }
                self.driver.step(Input::Message { from, message });
            }
            Some(LinkMessage::Primary(mut address)) => {
                // A zone has meaning on one host only, and is not sent. A link-local primary is
                // on the same link as the relay.
                if let (SocketAddr::V6(primary), SocketAddr::V6(relay)) =
                    (&mut address, self.context.relay)
                {
                    primary.set_scope_id(relay.scope_id());
                }
                self.primary = Some(address);
            }
            Some(LinkMessage::Saved) => self.end = Some(Ok(End::Saved)),
            None if from == Vm::RELAY => {
                self.end.get_or_insert(Ok(End::Disconnected));
            }
            None => self.disconnect(from),
        }
    }

    fn remove_link(&mut self, peer: NodeId) -> Option<Link> {
        self.heartbeats.remove(&peer);
        self.log_readers.remove(&peer);
        self.links.remove(&peer)
    }

    fn disconnect(&mut self, peer: NodeId) {
        self.remove_link(peer);
        self.driver.step(Input::Link { peer, state: LinkState::Closed });
    }

    fn on_task_event(&mut self, event: TaskEvent) {
        match event {
            TaskEvent::Booted { log, position, peer } => {
                self.storage = Some(Storage::new(&self.context.log, log));
                peer.into_iter().for_each(|peer| self.on_task_event(TaskEvent::Greeted(peer)));
                self.finish_task(Done::Booted(position));
            }
            // A new backup cannot catch up from a stopped log. It halts when its connection is dropped.
            TaskEvent::Greeted(_) if self.storage.as_ref().is_some_and(Storage::is_stopped) => {}
            TaskEvent::Greeted(Peer { id, connection, heartbeats, log_reader }) => {
                self.log_readers.extend(log_reader.map(|reader| (id, reader)));
                self.links.insert(id, Link::new(id, connection, self.link_events.clone()));
                self.heartbeats.insert(id, heartbeats);
            }
            TaskEvent::Drafted(draft) => self.finish_cut(draft),
            TaskEvent::Unreadable(backup) => self.disconnect(backup),
            TaskEvent::Done(done) => self.finish_task(done),
            TaskEvent::Failed(error) => self.driver.request(Request::Halt(error.to_string())),
        }
    }

    /// Reports a finished task. The engine identifies tasks by their output, not by id.
    fn finish_task(&mut self, output: Done) {
        self.driver.step(Input::TaskDone { id: TaskId(0), output });
    }

    fn perform(&mut self, action: Action<Vm>) {
        let Welcome { id, machine, .. } = self.context.welcome;
        match action {
            Action::Send(To::Node(to), Message::Heartbeat) => {
                if let Some(address) = self.heartbeats.get(&to) {
                    self.socket.try_send_to(&heartbeat(machine, id), *address).ok();
                }
            }
            Action::Send(To::Node(to), message) => {
                let is_last = matches!(message, Message::Dismiss);
                if let Some(link) = self.links.get_mut(&to) {
                    link.push(&LinkMessage::Engine(message));
                }
                if is_last && let Some(link) = self.remove_link(to) {
                    tokio::spawn(link.close());
                }
            }
            Action::Emit(Event::Order(order)) => self.context.channel.order(order),
            Action::Emit(Event::Halted(why)) => {
                self.end = Some(Err(Error::Halted(format!("replica {} halts: {why}", id.0))));
            }
            Action::Emit(event) => unreachable!("{event} is for the relay"),
            Action::StartTask(_, task) => self.start(task),
            Action::Send(To::Others, _) | Action::AbortTask(_) => {
                unreachable!("a replica has no such effect")
            }
        }
    }

    fn start(&mut self, task: Task) {
        let context = self.context.clone();
        let task_events = context.task_events.clone();
        match task {
            Task::Boot(primary) => {
                let boot = boot::boot(context, primary.zip(self.primary));
                tokio::spawn(async move {
                    task_events.send(boot.await.unwrap_or_else(TaskEvent::Failed)).await.ok()
                });
            }
            Task::Read(first) => {
                let Standing::Primary { follower: Some(backup), .. } =
                    self.driver.engine().view().standing
                else {
                    return;
                };
                let read = match self.storage.as_ref().expect("the guest has started").read(first) {
                    Ok(entries) => TaskEvent::Done(Done::Read(first, entries)),
                    Err(_) => TaskEvent::Unreadable(backup),
                };
                tokio::spawn(async move { task_events.send(read).await.ok() });
            }
            Task::Claim(epoch) => {
                tokio::spawn(async move {
                    let Welcome { id, machine, arbiter, .. } = &context.welcome;
                    let answer = arbiter.claim(*machine, epoch, *id).await;
                    task_events.send(TaskEvent::Done(Done::Claimed(answer))).await.ok()
                });
            }
        }
    }
}
