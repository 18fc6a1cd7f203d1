//! A node's server: its copy of the state, its connections and their watches.
//!
//! A driver passes in frames, the time and committed commands. After each call it takes the
//! [`Effects`], proposes their commands, and [polls](Server::poll) the connections that they name.
//!
//! Next: `queue` orders a connection's requests, `apply` runs commands, `sessions` has the timers, and
//! `lease` decides how long a connection stays open.

mod apply;
mod lease;
mod queue;
mod sessions;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_engine::Without;

use crate::ensemble::Listing;
use crate::watches::Watches;
use crate::writes::Change;
use crate::{Error, Identity, Rules, State};
use queue::Connection;

/// A connection. Ids are unique across all nodes and their restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ConnectionId(pub(crate) u64);

#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    pub cluster: u64,
    /// A random number, after which the ids of connections start.
    pub first_connection: u64,
    /// The shortest session timeout. The default is ZooKeeper's.
    pub min_timeout_ms: i32,
    /// The longest session timeout. The default is ZooKeeper's.
    pub max_timeout_ms: i32,
    /// The interval at which the leader removes empty containers and expired nodes.
    pub sweep_interval_ms: u64,
    /// Whether hard quotas refuse writes.
    pub enforces_quotas: bool,
    /// Whether `reconfig` is enabled.
    pub reconfigures: bool,
    /// The size beyond which the answer to a read [waits for room](Server::wanted_bytes).
    pub large_answer_bytes: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            cluster: 0,
            first_connection: 0,
            min_timeout_ms: 4_000,
            max_timeout_ms: 40_000,
            sweep_interval_ms: 60_000,
            enforces_quotas: true,
            reconfigures: false,
            large_answer_bytes: usize::MAX,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Time {
    /// The monotonic clock, for timeouts.
    pub elapsed_ms: u64,
    /// The time since 1970, for the metadata of nodes.
    pub wall_ms: i64,
}

/// The clients that a server accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    /// None, because the node is not known to follow a majority.
    #[default]
    Closed,
    /// Clients that accept old data and no writes.
    ReadOnly,
    /// All.
    Serving,
}

/// The work that a server leaves to its driver.
#[derive(Debug, Default)]
pub struct Effects {
    /// Commands for the log.
    pub proposals: Vec<Proposal>,
    /// Connections that have new output, or were closed.
    pub woken: Vec<ConnectionId>,
}

/// A command for the log. Unless it is committed, [report that](Server::failed).
#[derive(Debug)]
pub struct Proposal {
    pub command: Bytes,
    pub ticket: Ticket,
    /// An upper estimate of the memory that the command adds to the state.
    pub growth_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct Ticket(Purpose);

#[derive(Clone, Copy, Debug)]
enum Purpose {
    /// The handshake or the batch that a connection has proposed as its `number`th.
    Flight {
        connection: ConnectionId,
        number: u64,
    },
    Renewal,
    Sweep,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The proposal may still be committed.
    Unknown,
    /// The proposal was refused, and another attempt may succeed soon.
    Unavailable,
    /// The proposal was refused, because a disk is full.
    DiskFull,
    /// The proposal was refused, because the memory is full.
    OverQuota,
}

/// The response to a command, for the leader's [`Expiry`](crate::Expiry) and for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Applied {
    /// The command was applied, or had no effect.
    Done,
    /// The command was refused.
    Failed(Error),
    /// The timeouts of these sessions, in milliseconds, start again.
    Renewed(Vec<(i64, i32)>),
    /// This session has ended.
    Ended(i64),
    /// The log takes writes.
    Probed,
    /// An import has replaced the state.
    Replaced,
}

/// The state of a connection after a [poll](Server::poll).
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// If false, close the socket after the output.
    pub is_open: bool,
    /// Whether the connection has room for more requests.
    pub wants_input: bool,
    /// The memory of its requests, unsent answers and watches.
    pub held_bytes: usize,
}

/// A server's statistics since its start, or since they were reset.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Counters {
    pub received: u64,
    pub answered: u64,
    /// The sum of the times from a request to its answer.
    pub total_latency_ms: u64,
    /// The shortest of these times.
    pub min_latency_ms: u64,
    /// The longest of these times.
    pub max_latency_ms: u64,
    /// Handshakes of clients that had seen a later zxid than the cluster has, or found no room.
    pub refused_handshakes: u64,
}

#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ConnectionInfo {
    /// The session, or 0 during the handshake.
    pub session: i64,
    pub timeout_ms: i32,
    /// Requests that are not answered yet.
    pub queued: usize,
    pub received: u64,
}

#[derive(Debug)]
pub struct Server {
    state: State,
    config: Config,
    pub(crate) rules: Without,
    mode: Mode,
    time: Time,
    connections: BTreeMap<ConnectionId, Connection>,
    watches: Watches,
    effects: Effects,
    pub counters: Counters,
    /// The servers that this one cannot reach, for `reconfig`. The driver keeps it up to date.
    pub unreachable: Vec<u64>,
    listing: Listing,
    last_connection: u64,
    /// The start of the last completed linearizable read.
    confirmed_ms: Option<u64>,
    next_renewal_ms: u64,
    next_idle_write_ms: u64,
    next_sweep_ms: u64,
    /// Buffers for the body of one answer, and for the changes of one transaction.
    body: Vec<u8>,
    changes: Vec<Change>,
}

impl Server {
    /// Creates a server with the initial state. It starts [closed](Mode::Closed).
    pub fn new(config: Config) -> Self {
        Self {
            state: State::default(),
            rules: Without::default(),
            mode: Mode::Closed,
            time: Time::default(),
            connections: BTreeMap::new(),
            watches: Watches::default(),
            effects: Effects::default(),
            counters: Counters::default(),
            unreachable: Vec::new(),
            last_connection: config.first_connection,
            listing: Listing::Full,
            confirmed_ms: None,
            next_renewal_ms: 0,
            next_idle_write_ms: 0,
            next_sweep_ms: config.sweep_interval_ms,
            body: Vec::new(),
            changes: Vec::new(),
            config,
        }
    }

    /// Disables rules, for simulations and tests.
    pub fn with_rules(self, rules: Without) -> Self {
        Self { rules, ..self }
    }

    /// The replicated state.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Replaces the state by that of a snapshot.
    pub fn install(&mut self, state: State) {
        // The snapshot skips events and answers. Clients restore their watches when they reconnect.
        self.state = state;
        self.close_all();
    }

    /// The clients that the server accepts.
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Sets the mode. A change closes all connections, so that their clients choose a server again.
    pub fn set_mode(&mut self, mode: Mode) {
        if core::mem::replace(&mut self.mode, mode) != mode {
            self.close_all();
        }
    }

    /// Sets the clocks. Call it before frames are passed in, and before a tick.
    pub fn set_time(&mut self, time: Time) {
        self.time = time;
    }

    /// Reports that a linearizable read has completed, which began at `started_ms`. Start one several
    /// times in the shortest session timeout. Otherwise a slow disk closes connections. After the
    /// first report, a leader also needs these reads to expire sessions.
    pub fn confirm(&mut self, started_ms: u64) {
        if self.rules.reads_keep_connections() {
            self.confirmed_ms = self.confirmed_ms.max(Some(started_ms));
        }
    }

    /// Chooses what clients see of the list of servers.
    pub fn set_listing(&mut self, listing: Listing) {
        self.listing = listing;
    }

    /// Takes the work for the driver.
    pub fn take_effects(&mut self) -> Effects {
        core::mem::take(&mut self.effects)
    }

    /// Adds an identity that the client has proved. It counts for all requests that have not run yet.
    pub fn identify(&mut self, id: ConnectionId, identity: Identity) {
        let connection = self.connections.get_mut(&id);
        if let Some(connection) = connection.filter(|own| !own.identities.contains(&identity)) {
            connection.identities.push(identity);
        }
    }

    /// Forgets a connection whose socket is closed. Its session stays.
    pub fn disconnect(&mut self, id: ConnectionId) {
        self.connections.remove(&id);
        self.watches.remove_all(id);
    }

    /// Closes a connection after the output that it has. Unanswered requests stay unanswered.
    fn close(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.close();
            connection.wake(&mut self.effects);
            self.watches.remove_all(id);
        }
    }

    fn close_all(&mut self) {
        Vec::from_iter(self.connections.keys().copied()).into_iter().for_each(|id| self.close(id));
    }

    pub fn describe(&self, id: ConnectionId) -> Option<ConnectionInfo> {
        self.connections.get(&id).map(Connection::describe)
    }

    /// The number of `sync` requests that wait for the log.
    pub fn pending_syncs(&self) -> usize {
        self.connections.values().map(Connection::pending_syncs).sum()
    }

    /// The paths that a connection watches.
    pub fn watched_by(&self, id: ConnectionId) -> impl Iterator<Item = &str> {
        self.watches.paths_of(id)
    }

    /// The number of watches, counting each path of each connection once.
    pub fn watch_count(&self) -> usize {
        self.watches.count()
    }
}

impl Counters {
    fn count_answer(&mut self, latency_ms: u64) {
        let shortest = if self.answered == 0 { u64::MAX } else { self.min_latency_ms };
        self.min_latency_ms = shortest.min(latency_ms);
        self.max_latency_ms = self.max_latency_ms.max(latency_ms);
        self.total_latency_ms += latency_ms;
        self.answered += 1;
    }
}
