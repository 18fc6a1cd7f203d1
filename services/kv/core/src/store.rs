//! The state machine, which applies committed commands in order.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_codec::decode;
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_engine::Without;
use synod_lifecycle::ClusterState;

use crate::demand::Demand;
use crate::history::History;
use crate::keys::Keys;
use crate::leases::Moment;
use crate::limits::{MAX_ANSWER_BYTES, MAX_BRIEF_BYTES, MAX_COMMAND_BYTES, MAX_UNANSWERED};
use crate::message::{Answer, Command, Event, Query, Rejected, Response, Revision, SessionId};
use crate::mvcc::{self, Done, Read, Reply, Settings};
use crate::reads::Budget;
use crate::rules::Rules;
use crate::sessions::{Known, Outcome, Sessions};
use crate::snapshot;
use crate::wire;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Store {
    pub(crate) rules: Without,
    pub(crate) keys: Keys,
    pub(crate) sessions: Sessions,
    /// Kept here because the store's log also holds the list of members.
    pub(crate) cluster: Arc<ClusterState>,
}

impl Store {
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty store at the feature level of the requests in [`mvcc`], for tests and simulations.
    pub fn upgraded() -> Self {
        let mut store = Self::default();
        store.cluster_mut().level = mvcc::LEVEL;
        store
    }

    /// Disables rules, for simulations and tests. Stores restored from this one inherit them.
    pub fn with_rules(self, rules: Without) -> Self {
        Self { rules, ..self }
    }

    /// The state of the whole cluster. Clients see none of it among the keys.
    pub fn cluster(&self) -> &ClusterState {
        &self.cluster
    }

    /// Mutable access to the cluster's state, for a restore before the new cluster starts.
    pub fn cluster_mut(&mut self) -> &mut ClusterState {
        Arc::make_mut(&mut self.cluster)
    }

    /// The revision of the last write that changed something.
    pub fn revision(&self) -> Revision {
        self.keys.revision
    }

    /// The last compacted revision. All later events are retained.
    pub fn compacted(&self) -> Revision {
        self.keys.history.compacted()
    }

    /// The events after `revision`, in order. Complete unless `revision` is
    /// [compacted](Self::compacted).
    pub fn events_after(&self, revision: Revision) -> impl Iterator<Item = &Event> {
        self.keys.history.after(revision)
    }

    /// Takes the events that the last command pushed out of the history by its size limit, in order.
    /// They are no part of the replicated state.
    pub fn take_dropped_events(&mut self) -> Vec<Event> {
        self.keys.history.take_dropped()
    }

    pub fn keys(&self) -> usize {
        self.keys.records.len()
    }

    pub fn leases(&self) -> usize {
        self.keys.leases.table.len()
    }

    /// The settings. They are replaced, not modified, while another reference exists.
    pub fn settings(&self) -> &Arc<Settings> {
        &self.keys.settings
    }

    /// Answers `read`. This may take as long as a few passes over all keys.
    pub fn evaluate(&self, read: &Read) -> Reply {
        self.evaluate_within(read, self.keys.full_budget().0)
    }

    /// Like [`evaluate`](Self::evaluate), but examines at most `max_keys` keys and events.
    /// Errors: also [`mvcc::Error::TooExpensive`] if `read` needs more.
    pub fn evaluate_within(&self, read: &Read, max_keys: usize) -> Reply {
        // A client must not take the store for empty, or its own lease for expired.
        if self.keys.is_following() && !matches!(read, Read::Settings | Read::Stats) {
            return Err(mvcc::Error::Following);
        }
        let mut budget = Budget(max_keys.min(self.keys.full_budget().0));
        let output = self.keys.evaluate(read, self.clock_ms(), &mut budget)?;
        Ok(Done { revision: self.revision(), output })
    }

    /// Builds the larger indexes of the history, which a read at an old revision would otherwise build
    /// first. They are no part of the state, and all copies of the store share them.
    pub fn index_history(&self) {
        self.keys.history.build_large_indexes();
    }

    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// Sessions that the leader should close to leave room for new clients. If more than
    /// [`CROWDED_SESSIONS`](crate::limits::CROWDED_SESSIONS) are open, these are the longest idle
    /// ones that have been idle for at least [`MIN_IDLE_MS`](crate::limits::MIN_IDLE_MS).
    pub fn surplus_sessions(&self) -> Vec<SessionId> {
        self.sessions.surplus()
    }

    /// The size of the responses that sessions keep until their clients acknowledge them.
    pub fn unacknowledged_bytes(&self) -> usize {
        self.sessions.size_bytes()
    }

    /// The sessions to close so that [`unacknowledged_bytes`](Self::unacknowledged_bytes) falls to
    /// `max_bytes`: those that keep the most.
    pub fn largest_sessions(&self, max_bytes: usize) -> Vec<SessionId> {
        self.sessions.largest(max_bytes)
    }

    /// The size of the history, as counted for its limit.
    pub fn history_bytes(&self) -> usize {
        self.keys.history.size_bytes()
    }

    /// Replicated time: the sum of all ticks, in milliseconds.
    pub fn clock_ms(&self) -> u64 {
        self.sessions.clock_ms()
    }

    /// Prepares a store from a backup for a new cluster, whose revisions continue beyond
    /// `revision`.
    ///
    /// Keys keep their revisions. All sessions end and the history is dropped. Clients of the old
    /// cluster may have seen writes after the backup; they now find their sessions unknown and
    /// their watches compacted. Leases start their time to live again.
    pub fn resume_beyond(&mut self, revision: Revision) {
        self.keys.revision = revision.max(self.keys.revision + 1);
        self.keys.history = History::of_chunks(self.keys.revision, Vec::new());
        // The new cluster has its own epochs and members.
        (self.keys.leases.fence, self.keys.staged) = (None, None);
        Arc::make_mut(&mut self.keys.settings).alarms.clear();
        let clock_ms = if self.leases() > 0 { self.clock_ms() } else { 0 };
        self.sessions = Sessions::default();
        self.sessions.set_clock_ms(clock_ms);
        self.keys.leases.restart(clock_ms);
    }

    fn dispatch(&mut self, index: Index, command: Command) -> Result<Response, Rejected> {
        let now = Moment { index, clock_ms: self.clock_ms() };
        let level = self.cluster.level;
        match command {
            Command::Write { session, number, answered_below, op } => {
                self.once(session, number, answered_below, |keys| {
                    keys.write(op).map_or_else(Outcome::Rejected, Outcome::Written)
                })
            }
            // Below their level, these commands do not even renew a session.
            Command::Expiry(_) if level < mvcc::LEVEL => {
                Ok(Response::Mvcc(Err(mvcc::Error::NotUpgraded)))
            }
            Command::Apply(write) | Command::Once { write, .. } if write.level() > level => {
                Ok(Response::Mvcc(Err(mvcc::Error::NotUpgraded)))
            }
            Command::Apply(write) => {
                Ok(Response::Mvcc(self.keys.apply(write, now, usize::MAX, level)))
            }
            Command::Once { session, number, answered_below, write } => {
                self.once(session, number, answered_below, |keys| {
                    Outcome::Mvcc(Arc::new(keys.apply(write, now, MAX_ANSWER_BYTES, level)))
                })
            }
            Command::Expiry(expiry) => {
                self.keys.expire(expiry, now.clock_ms);
                Ok(Response::Expiry)
            }
            Command::Open { lease_ms } => {
                let session = SessionId(index.0);
                let lease_ms = self.sessions.open(session, lease_ms)?;
                Ok(Response::Opened { session, lease_ms })
            }
            Command::KeepAlive { session, answered_below } => {
                self.sessions.renew(session, |session| session.acknowledge(answered_below))?;
                Ok(Response::Kept)
            }
            Command::Close { session } => {
                self.sessions.close(session)?;
                Ok(Response::Closed)
            }
            Command::Tick { elapsed_ms } => {
                self.sessions.tick(elapsed_ms);
                Ok(Response::Ticked)
            }
        }
    }

    /// Runs `write` unless the session has seen `number` before.
    fn once(
        &mut self,
        session: SessionId,
        number: u64,
        answered_below: u64,
        write: impl FnOnce(&mut Keys) -> Outcome,
    ) -> Result<Response, Rejected> {
        if !self.rules.expired_sessions_are_refused()
            && self.sessions.renew(session, |_| ()).is_err()
        {
            return Ok(write(&mut self.keys).into());
        }
        self.sessions.renew(session, |session| {
            session.acknowledge(answered_below);
            match session.known(number, self.rules) {
                Known::Answered(outcome) if self.rules.duplicates_are_answered_from_the_table() => {
                    Ok(outcome.into())
                }
                Known::New | Known::Answered(_) => {
                    let outcome = write(&mut self.keys);
                    session.keep(number, outcome.clone());
                    Ok(outcome.into())
                }
                Known::Acknowledged => Err(Rejected::AlreadyAnswered),
                Known::BeyondWindow => Err(Rejected::WindowFull { max_unanswered: MAX_UNANSWERED }),
            }
        })?
    }
}

impl StateMachine for Store {
    type Response = Response;
    type Query = Query;
    type Answer = Answer;
    /// A copy takes constant time: all of the state is shared until it changes.
    type Frozen = Self;

    fn apply(&mut self, index: Index, command: &[u8]) -> Response {
        self.keys.history.forget_dropped();
        if command.len() > MAX_COMMAND_BYTES {
            return Response::Rejected(Rejected::Malformed);
        }
        if let Some(command) = wire::decode_cluster_command(command) {
            self.cluster_mut().apply(index.0, command);
            // Like a tick, the command comes from a node, and has no result.
            return Response::Ticked;
        }
        let Ok(command) = decode(command) else {
            return Response::Rejected(Rejected::Malformed);
        };
        self.dispatch(index, command).unwrap_or_else(Response::Rejected)
    }

    fn is_brief(&self, command: &[u8]) -> bool {
        command.len() <= MAX_BRIEF_BYTES && wire::is_write_of_one_key(command)
    }

    fn is_brief_query(&self, query: &Query) -> bool {
        match query {
            Query::Get { .. } => true,
            Query::Range { .. } | Query::Changes { .. } => false,
        }
    }

    fn read(&self, query: &Query) -> Answer {
        self.keys.read(query)
    }

    fn memory_bytes(&self) -> usize {
        self.keys.memory_bytes()
    }

    fn growth_bytes(&self, command: &[u8]) -> usize {
        Demand::of_command(command).growth_bytes
    }

    fn uses_disk_reserve(command: &[u8]) -> bool {
        // This includes the settings and the cluster's commands, which changes of members need.
        Demand::of_command(command).growth_bytes == 0
    }

    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        snapshot::write(frozen)
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        snapshot::read(self.rules, chunks)
    }

    fn digest_version(&self) -> Option<u64> {
        Some(1)
    }
}
