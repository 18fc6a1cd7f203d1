//! Shares the server between the log's apply thread and the connections.
//!
//! One lock covers the state, the watches and every connection's output. An event therefore cannot be
//! overtaken by a read on another thread.
//!
//! `flush` passes proposals to the log, which calls `apply` on every node once a majority has them
//! on disk. Next: [`Server::apply`], in the core's `server/apply.rs`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use synod_consensus::{Index, Outcome, Refusal, RestoreError, StateMachine};
use synod_runtime::{Call, Handle, MemoryReservation, Reply};
use synod_zookeeper_core::{
    Applied, Config, ConnectionId, Effects, Failure, Mode, Proposal, Replicated, Server, State,
    Ticket, Time,
};
use tokio::sync::{Notify, oneshot};

pub(crate) type Log = Handle<Replica, Waiter>;

pub(crate) struct Shared {
    inner: Mutex<Inner>,
    /// Set while the log changes the state under the lock. A panic leaves it set.
    is_half_changed: AtomicBool,
    /// Set once the node runs. No connection exists before, so nothing is proposed.
    pub(crate) log: OnceLock<Log>,
    pub(crate) started: Instant,
}

pub(crate) struct Inner {
    pub(crate) server: Server,
    pub(crate) clients: BTreeMap<ConnectionId, Client>,
}

/// The socket's side of a connection.
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    pub(crate) woken: Arc<Notify>,
}

impl Shared {
    pub(crate) fn new(config: Config) -> Arc<Self> {
        let inner = Inner { server: Server::new(config), clients: BTreeMap::new() };
        Arc::new(Self {
            inner: Mutex::new(inner),
            is_half_changed: false.into(),
            log: OnceLock::new(),
            started: Instant::now(),
        })
    }

    /// Locks the server for a look. A change needs [`drive`](Self::drive).
    pub(crate) fn lock(&self) -> MutexGuard<'_, Inner> {
        // Only the log changes the tree. A request that panics takes its own state with it, because
        // its connection ends.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the replicated state.
    fn change<T>(&self, change: impl FnOnce(&mut Server) -> T) -> T {
        let server = &mut self.lock().server;
        self.is_half_changed.store(true, Relaxed);
        let result = change(server);
        self.is_half_changed.store(false, Relaxed);
        result
    }

    /// The server's mode, which is closed once a change has panicked.
    pub(crate) fn mode(&self) -> Mode {
        let inner = self.lock();
        if self.is_half_changed.load(Relaxed) { Mode::Closed } else { inner.server.mode() }
    }

    pub(crate) fn log(&self) -> &Log {
        self.log.get().expect("the node runs")
    }

    fn time(&self) -> Time {
        let elapsed_ms = self.started.elapsed().as_millis() as u64;
        Time { elapsed_ms, wall_ms: synod_io::clock::now_ms() as i64 }
    }

    /// Runs `step` on the server, and then carries out its effects. `None` once a change has panicked.
    pub(crate) fn drive<T>(self: &Arc<Self>, step: impl FnOnce(&mut Inner) -> T) -> Option<T> {
        let mut inner = self.lock();
        if self.is_half_changed.load(Relaxed) {
            // Each connection then gets here too, and ends.
            for client in std::mem::take(&mut inner.clients).into_values() {
                client.woken.notify_one();
            }
            return None;
        }
        inner.server.set_time(self.time());
        let result = step(&mut inner);
        self.flush(inner);
        Some(result)
    }

    fn flush(self: &Arc<Self>, mut inner: MutexGuard<'_, Inner>) {
        let Effects { proposals, woken } = inner.server.take_effects();
        let clients = woken.iter().filter_map(|id| inner.clients.get(id));
        let woken = Vec::from_iter(clients.map(|client| client.woken.clone()));

        // A proposal can be refused at once, and its reply takes the lock.
        drop(inner);
        woken.iter().for_each(|woken| woken.notify_one());
        if !proposals.is_empty() {
            let calls = Vec::from_iter(proposals.into_iter().filter_map(|next| self.admit(next)));
            self.log().call_all(calls);
        }
    }

    fn admit(self: &Arc<Self>, proposal: Proposal) -> Option<Call<Replica, Waiter>> {
        let Proposal { command, ticket, growth_bytes } = proposal;
        // A committed command cannot be refused, so its memory is reserved before it is proposed.
        match self.log().memory().reserve(growth_bytes) {
            Ok(_memory) => {
                let reply = Waiter::Server { shared: self.clone(), ticket, _memory };
                Some(Call::Propose { command, reply })
            }
            Err(exceeded) => {
                let is_transient = exceeded.is_transient();
                let failure = if is_transient { Failure::Unavailable } else { Failure::OverQuota };
                self.drive(|inner| inner.server.failed(ticket, failure));
                None
            }
        }
    }

    /// Proposes a command that belongs to no connection.
    pub(crate) async fn write(&self, command: Bytes) -> Outcome<Applied> {
        let (sender, receiver) = oneshot::channel();
        self.log().propose(command, Waiter::Task(sender));
        receiver.await.unwrap_or(Outcome::Unknown)
    }

    /// Whether a majority confirms that this node has applied every committed write.
    pub(crate) async fn is_current(&self) -> bool {
        let started_ms = self.time().elapsed_ms;
        let (sender, receiver) = oneshot::channel();
        self.log().read((), Waiter::Task(sender));
        let is_current = matches!(receiver.await, Ok(Outcome::Done(_)));
        if is_current {
            self.lock().server.confirm(started_ms);
        }
        is_current
    }
}

pub(crate) enum Waiter {
    /// The server answers its clients while it applies a command, so it needs only the failures.
    Server {
        shared: Arc<Shared>,
        ticket: Ticket,
        _memory: MemoryReservation,
    },
    Task(oneshot::Sender<Outcome<Applied>>),
}

impl Reply<Replica> for Waiter {
    fn written(self, outcome: Outcome<Applied>) {
        match self {
            // The task may have given up.
            Self::Task(sender) => drop(sender.send(outcome)),
            Self::Server { shared, ticket, .. } => {
                let failure = match outcome {
                    Outcome::Done(_) => return,
                    Outcome::Unknown => Failure::Unknown,
                    Outcome::Refused(Refusal::DiskFull { .. }) => Failure::DiskFull,
                    Outcome::Refused(_) => Failure::Unavailable,
                };
                shared.drive(|inner| inner.server.failed(ticket, failure));
            }
        }
    }

    fn read(self, outcome: Outcome<()>) {
        if let (Self::Task(sender), Outcome::Done(())) = (self, outcome) {
            sender.send(Outcome::Done(Applied::Done)).ok();
        }
    }

    fn operated(self, _: Outcome<()>) {}
}

/// The server as the log's state machine.
pub(crate) struct Replica {
    shared: Arc<Shared>,
    /// The state of a snapshot, until it is installed.
    restored: Option<State>,
}

impl Replica {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, restored: None }
    }
}

/// A replica without clients, for backups.
impl Default for Replica {
    fn default() -> Self {
        Self::new(Shared::new(Config::default()))
    }
}

impl StateMachine for Replica {
    type Response = Applied;
    type Query = ();
    type Answer = ();
    type Frozen = State;

    fn apply(&mut self, index: Index, command: &[u8]) -> Applied {
        // The time of a probe decides which connections it concerns.
        self.shared.change(|server| {
            server.set_time(self.shared.time());
            server.apply(index.0, command)
        })
    }

    fn memory_bytes(&self) -> usize {
        self.shared.lock().server.state().memory_bytes()
    }

    fn settle(&mut self) {
        // The log calls this after a run of entries, so each connection is woken once for all.
        self.shared.flush(self.shared.lock());
    }

    /// Clients' reads do not come here. This one serves [`Shared::is_current`].
    fn read(&self, (): &()) {}

    fn uses_disk_reserve(command: &[u8]) -> bool {
        synod_zookeeper_core::Command::uses_disk_reserve(command)
    }

    fn freeze(&self) -> State {
        self.shared.lock().server.state().clone()
    }

    fn chunks(frozen: &State) -> impl Iterator<Item = Bytes> {
        frozen.chunks()
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let state = State::restore(chunks).map_err(|error| RestoreError(error.to_string()))?;
        Ok(Self { shared: self.shared.clone(), restored: Some(state) })
    }

    fn installed(&mut self) {
        if let Some(state) = self.restored.take() {
            self.shared.change(|server| server.install(state));
        }
    }

    fn digest_version(&self) -> Option<u64> {
        Some(1)
    }
}

impl Replicated for Replica {
    fn with_server<T>(&self, look: impl FnOnce(&Server) -> T) -> T {
        let server = &mut self.shared.lock().server;
        server.set_time(self.shared.time());
        look(server)
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    #[test]
    fn clients_are_served_after_a_panic_in_a_request_but_not_after_one_in_a_change() {
        let shared = Shared::new(Config::default());
        let request = || shared.drive::<()>(|_| panic!("an injected bug"));
        assert!(catch_unwind(AssertUnwindSafe(request)).is_err());
        assert_eq!(shared.drive(|_| ()), Some(()));

        let change = || shared.change::<()>(|_| panic!("an injected bug"));
        assert!(catch_unwind(AssertUnwindSafe(change)).is_err());
        assert_eq!((shared.drive(|_| ()), shared.mode()), (None, Mode::Closed));
    }
}
