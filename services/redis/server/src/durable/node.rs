//! Shares the server between the data thread and the log's threads, and carries out its outputs.
//!
//! Only the data thread takes outputs. Proposals therefore keep their order, and a batch's clients
//! are woken with one signal between threads.
//!
//! Start at `submit` and `drive`. Next: `server.rs` of [`synod_redis_durable`], which decides. Its
//! proposals enter the log here, by the runtime's `Handle::call_all`, and return through
//! `replica.rs`. That wakes `run`, whose `drive` sends each answer to `Session::call` in
//! `pipeline.rs`.

mod absence;

use std::cell::RefCell;
use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use synod_engine::{NodeId, SmallMap};
use synod_error::ErrorMessage;
use synod_io::panic::tolerate;
use synod_io::random;
use synod_io::sync::lock;
use synod_redis_durable::{
    Answer, Channel, Config, Fate, LinkId, Output, Request, Server, State, Ticket, Time,
};
use synod_redis_scripts::{Limits, Scripts};
use synod_runtime::budget::Resource;
use synod_runtime::{Call, Handle, Unfit};
use synod_tls::Connector;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::{sleep, timeout};

use self::absence::Absence;
use super::directory::Directory;
use super::links::{self, Outbox};
use super::replica::{Replica, Waiter};
use super::settings::Settings;
use crate::access::check_in_script;
use crate::budget::Charge;
use crate::front::Front;

/// Interval of the server's ticks while it has clients or keys that expire.
const TICK: Duration = Duration::from_millis(50);
const IDLE_TICK: Duration = Duration::from_secs(1);
/// Time that a stopping node gives the requests in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The size of the large requests and replies that a gateway has on their way at a time. A larger
/// one travels alone. This bounds their copies, and the time for which small requests wait behind them.
pub(super) const WINDOW_BYTES: usize = 2 << 20;

pub(super) type Log = Handle<Replica, Waiter>;

/// The log's report on an output.
pub(super) enum Report {
    Proposed(Ticket, Fate),
    Confirmed(Ticket, bool),
}

/// The state's totals after the last entry, for threads that must not wait for a script.
#[derive(Default)]
pub(super) struct Figures {
    keys: AtomicU64,
    used_bytes: AtomicU64,
    max_memory_bytes: AtomicU64,
    peak_bytes: AtomicU64,
}

impl Figures {
    pub(super) fn update(&self, state: &State) {
        let used_bytes = state.used_bytes();
        self.keys.store(state.stats().map(|(_, stats)| stats.keys).sum(), Ordering::Relaxed);
        self.used_bytes.store(used_bytes, Ordering::Relaxed);
        self.max_memory_bytes.store(state.max_memory_bytes(), Ordering::Relaxed);
        self.peak_bytes.fetch_max(used_bytes, Ordering::Relaxed);
    }

    /// The most memory that the keys have taken.
    pub(super) fn peak_bytes(&self) -> u64 {
        self.peak_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn keys(&self) -> u64 {
        self.keys.load(Ordering::Relaxed)
    }

    /// The memory of the keys, and the setting `maxmemory`.
    pub(super) fn memory(&self) -> (u64, u64) {
        (self.used_bytes.load(Ordering::Relaxed), self.max_memory_bytes.load(Ordering::Relaxed))
    }
}

/// An output for this node's subscribers.
enum Delivery {
    Message {
        kind: Channel,
        channel: Vec<u8>,
        message: Vec<u8>,
    },
    /// Messages were lost, which a subscriber can learn only from the end of its connection.
    CloseAll,
}

/// The parts that exist once the port is open.
pub(super) struct Serving {
    pub front: Arc<Front>,
    pub connector: Connector,
    pub address: String,
}

pub(super) struct Inner {
    pub server: Server,
    /// The clients that wait for an answer, by their connections.
    waiting: HashMap<u64, oneshot::Sender<Answer>>,
    /// The connections that wait for this node to catch up before they read.
    pub readers: HashMap<u64, oneshot::Sender<bool>>,
    pub links: SmallMap<LinkId, Outbox>,
    outputs: Vec<Output>,
    /// The memory of the leader's batches, and of the links' unsent frames.
    charge: Option<Charge>,
    /// Whether the node is stopping, and takes no further requests.
    pub is_closed: bool,
}

pub(crate) struct Node {
    pub(super) id: NodeId,
    pub(super) cluster: u64,
    pub(super) settings: Settings,
    /// Set once the node runs.
    pub(super) log: OnceLock<Log>,
    pub(super) serving: OnceLock<Serving>,
    /// The reason why the port is not open.
    pub(super) failure: Mutex<Option<ErrorMessage>>,
    pub(super) figures: Figures,
    pub(super) directory: Directory,
    pub(super) absence: Absence,
    /// The free part of [`WINDOW_BYTES`].
    pub(super) window: Arc<Semaphore>,
    last_allowance_bytes: AtomicU64,
    inner: Mutex<Inner>,
    reports: Mutex<Vec<Report>>,
    /// Makes the data thread take reports and outputs.
    pub(super) has_work: Notify,
    has_client: Notify,
    started: Instant,
}

impl Node {
    pub(super) fn new(id: NodeId, cluster: u64, settings: Settings) -> Arc<Self> {
        let mut config = Config::new(id, random::u64());
        config.cluster = cluster;
        config.hash_seed = [(); 4].map(|()| random::u64());
        config.check = |rights, command, args| Ok(check_in_script(rights, command, args)?);
        config.run_read = crate::panics::run_read;
        config.max_reply_bytes = crate::limits::Limits::default().reply_bytes;
        let server = Server::new(config);
        let inner = Inner {
            server,
            waiting: HashMap::new(),
            readers: HashMap::new(),
            links: SmallMap::new(),
            outputs: Vec::new(),
            charge: None,
            is_closed: false,
        };
        Arc::new(Self {
            id,
            cluster,
            settings,
            log: OnceLock::new(),
            serving: OnceLock::new(),
            failure: Mutex::default(),
            figures: Figures::default(),
            directory: Directory::default(),
            absence: Absence::default(),
            window: Arc::new(Semaphore::new(WINDOW_BYTES)),
            last_allowance_bytes: u64::MAX.into(),
            inner: Mutex::new(inner),
            reports: Mutex::default(),
            has_work: Notify::new(),
            has_client: Notify::new(),
            started: Instant::now(),
        })
    }

    pub(super) fn log(&self) -> &Log {
        self.log.get().expect("the node runs")
    }

    pub(super) fn serving(&self) -> &Serving {
        self.serving.get().expect("the data thread runs")
    }

    /// Whether a panic may have left the server half changed.
    pub(super) fn is_stopped(&self) -> bool {
        self.inner.is_poisoned()
    }

    /// Locks the server, and sets its time. A change that has outputs needs [`drive`](Self::drive).
    /// A [stopped](Self::is_stopped) server unwinds the calling task instead, without a report.
    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        let Ok(mut inner) = self.inner.lock() else { resume_unwind(Box::new(())) };
        let elapsed_ms = self.started.elapsed().as_millis() as u64;
        inner.server.set_time(Time { elapsed_ms, wall_ms: synod_io::clock::now_ms() });
        inner
    }

    /// Queues a report from one of the log's threads for the data thread.
    pub(super) fn report(&self, report: Report) {
        lock(&self.reports).push(report);
        self.has_work.notify_one();
    }

    /// Runs `step` and carries out the outputs. Must be called on the data thread.
    pub(super) fn drive<T>(
        self: &Arc<Self>,
        step: impl FnOnce(&mut Inner, &mut Scripts) -> T,
    ) -> T {
        // The leader runs commands here, so a panic counts as one of the state machine.
        tolerate(AssertUnwindSafe(|| self.run_step(step))).unwrap_or_else(|panic| {
            self.log().stop_after_panic();
            resume_unwind(panic)
        })
    }

    fn run_step<T>(self: &Arc<Self>, step: impl FnOnce(&mut Inner, &mut Scripts) -> T) -> T {
        // The Lua interpreter is not `Send`, so it cannot be a part of `Inner`.
        thread_local!(static SCRIPTS: RefCell<Option<Scripts>> = const { RefCell::new(None) });

        let mut inner = self.lock();
        inner.server.pressure_mut().is_disk_low = self.log().memory().is_disk_low();
        let mut outputs = std::mem::take(&mut inner.outputs);
        let result = SCRIPTS.with_borrow_mut(|scripts| {
            let limits = Limits { time: self.settings.script_timeout(), ..Limits::default() };
            let scripts = scripts.get_or_insert_with(|| {
                Scripts::new(inner.server.state().scripts().clone(), limits)
            });
            // After a stall, this node's pops must be withdrawn before the step brings a push.
            inner.server.take_outputs(scripts, &mut outputs);
            let result = step(&mut inner, scripts);
            inner.server.take_outputs(scripts, &mut outputs);
            result
        });

        let mut calls = Vec::new();
        let mut deliveries = Vec::new();
        for output in outputs.drain(..) {
            match output {
                Output::Propose(ticket, command) => {
                    let reply = Waiter::Server(self.clone(), ticket);
                    calls.push(Call::Propose { command, reply });
                }
                Output::Confirm(ticket) => {
                    let reply = Waiter::Server(self.clone(), ticket);
                    calls.push(Call::Read { query: (), reply });
                }
                Output::Open(link, leader) => {
                    drop(inner.links.insert(link, links::open(self, link, leader)));
                }
                Output::Up(link, message) => inner.send(link, |outbox| outbox.push_up(&message)),
                Output::Down(link, message) => {
                    inner.send(link, |outbox| outbox.push_down(&message));
                }
                Output::Close(link) => drop(inner.links.remove(&link)),
                Output::Answer(connection, answer) => {
                    if let Some(client) = inner.waiting.remove(&connection) {
                        // The client may have left.
                        client.send(answer).ok();
                    }
                }
                Output::CaughtUp(connection, is_current) => {
                    if let Some(client) = inner.readers.remove(&connection) {
                        client.send(is_current).ok();
                    }
                }
                Output::Publish(kind, channel, message) => {
                    deliveries.push(Delivery::Message { kind, channel, message });
                }
                Output::MessagesLost => deliveries.push(Delivery::CloseAll),
            }
        }
        inner.outputs = outputs;
        self.absence.note_counts(inner.server.cut_offs(), inner.server.gaps());
        self.count_buffers(&mut inner);
        // The task runs after the connections that are ready now, so their requests share a batch.
        if inner.server.needs_flush() {
            self.has_work.notify_one();
        }
        drop(inner);

        // The log's apply thread needs the lock, so work that does not need it comes last.
        if !calls.is_empty() {
            self.log().call_all(calls);
        }
        for delivery in deliveries {
            self.deliver(&delivery);
        }
        result
    }

    fn deliver(&self, delivery: &Delivery) {
        let subscribers = lock(&self.serving().front.subscribers);
        match delivery {
            Delivery::Message { kind, channel, message } => {
                subscribers.publish(*kind, channel, message);
            }
            Delivery::CloseAll => subscribers.close_all(),
        }
    }

    /// Updates the account for buffers, and the leader's view of its links.
    pub(super) fn count_buffers(&self, inner: &mut Inner) {
        let unsent_bytes = inner.links.values().map(Outbox::unsent_bytes).sum();
        inner.server.pressure_mut().unsent_bytes = unsent_bytes;
        let charge = inner.charge.get_or_insert_with(|| self.serving().front.budget.charge());
        charge.force(inner.server.held_bytes() + unsent_bytes);
    }

    /// Starts a request. Returns its number, and the way to its answer. A stopping node returns `None`.
    pub(super) fn submit(
        self: &Arc<Self>,
        request: Request,
    ) -> Option<(u64, oneshot::Receiver<Answer>)> {
        self.drive(|inner, _| {
            if inner.is_closed {
                return None;
            }

            let (sender, receiver) = oneshot::channel();
            inner.waiting.insert(request.connection, sender);
            Some((inner.server.submit(request), receiver))
        })
    }

    /// Forgets the request of a connection that has ended.
    pub(super) fn abandon(self: &Arc<Self>, connection: u64, request: u64) {
        self.drive(|inner, _| {
            inner.waiting.remove(&connection);
            inner.server.abandon(request);
        });
    }

    /// Ends the pause between idle ticks.
    pub(super) fn note_client(&self) {
        self.has_client.notify_one();
    }

    /// Whether a majority confirms that this node has applied every committed write.
    pub(super) async fn is_current(&self) -> bool {
        let (sender, receiver) = oneshot::channel();
        self.log().read((), Waiter::Task(sender));
        receiver.await == Ok(true)
    }

    /// Whether the node has been without a leader for longer than an election takes.
    pub(super) fn is_cut_off(&self) -> bool {
        matches!(self.log().health().verdict(), Some(Unfit::NoLeader | Unfit::Removed))
    }

    /// Runs on the data thread for as long as that does.
    pub(super) async fn run(self: Arc<Self>) {
        let front = &self.serving().front;
        front.spawn(self.clone().tick());
        front.spawn(self.clone().follow_leader());
        loop {
            self.has_work.notified().await;
            let reports = std::mem::take(&mut *lock(&self.reports));
            self.drive(|Inner { server, .. }, _| {
                for report in reports {
                    match report {
                        Report::Proposed(ticket, fate) => server.proposed(ticket, fate),
                        Report::Confirmed(ticket, has_succeeded) => {
                            server.confirmed(ticket, has_succeeded);
                        }
                    }
                }

                // This is the only place where batches are sealed and proposed. All requests that
                // have run since the last pass share one batch.
                self.update_allowance(server);
                server.flush();
            });
        }
    }

    /// The memory that the service's shares of memory and disk leave to the keys.
    pub(super) fn allowance_bytes(&self) -> u64 {
        let quota = self.log().memory();
        let used_bytes = quota.group_bytes() as u64;
        // Scripts may go on above the limit. If that followed the keys, nothing would stop them.
        let bytes = match quota.room_bytes() {
            0 => used_bytes.min(self.last_allowance_bytes.load(Ordering::Relaxed)),
            room_bytes => used_bytes.saturating_add(room_bytes as u64),
        };
        self.last_allowance_bytes.store(bytes, Ordering::Relaxed);
        bytes.min(quota.limit_bytes() as u64)
    }

    fn update_allowance(&self, server: &mut Server) {
        let quota = self.log().memory();
        server.set_allowance(self.allowance_bytes());
        server.pressure_mut().is_limited_by_disk =
            (quota.room_bytes() as u64) < quota.account().room(Resource::Memory);
    }

    /// An arbiter gets no entries, and so can have no subscribers.
    pub(super) fn update_members(&self, server: &mut Server) {
        let members = self.log().status().log.members;
        let nodes = members.iter().map(|member| member.node);
        server.set_members(nodes.filter(|node| !members.is_arbiter(*node)).collect());
    }

    async fn follow_leader(self: Arc<Self>) {
        let mut changes = self.log().leader_changes();
        loop {
            let leader = changes.borrow_and_update().leader;
            self.absence.note_leader_change();
            self.drive(|Inner { server, .. }, _| {
                self.update_members(server);
                server.set_leader(leader);
            });
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn tick(self: Arc<Self>) {
        loop {
            let (is_busy, is_idle) = self.drive(|Inner { server, links, .. }, _| {
                self.update_allowance(server);
                self.update_members(server);
                let is_busy = server.tick();
                (is_busy, links.is_empty() && server.is_idle())
            });
            self.absence.note_tick(TICK);
            if is_busy {
                tokio::task::yield_now().await;
                continue;
            } else if is_idle && lock(&self.serving().front.clients).is_empty() {
                self.absence.note_tick(IDLE_TICK);
                timeout(IDLE_TICK, self.has_client.notified()).await.ok();
                self.absence.note_tick(TICK);
            }
            sleep(TICK).await;
        }
    }

    /// Closes the port and all connections. A client whose write is in flight gets its reply first,
    /// so that a planned restart leaves no pop without a receiver.
    pub(super) async fn stop(self: Arc<Self>) {
        let Some(serving) = self.serving.get() else { return };
        if let Ok(mut inner) = self.inner.lock() {
            inner.is_closed = true;
            inner.server.cancel_all();
        }
        self.has_work.notify_one();
        let drained = async {
            while self.inner.lock().is_ok_and(|inner| inner.waiting.len() + inner.readers.len() > 0)
            {
                sleep(TICK / 10).await;
            }
            // The last replies are written now.
            sleep(TICK / 2).await;
        };
        timeout(DRAIN_TIMEOUT, drained).await.ok();
        let front = serving.front.clone();
        synod_io::task::spawn_blocking(move || front.stop()).await.ok();
    }
}

impl Inner {
    fn send(&mut self, link: LinkId, push: impl FnOnce(&mut Outbox)) {
        if let Some(outbox) = self.links.get_mut(&link) {
            push(outbox);
        }
    }
}
