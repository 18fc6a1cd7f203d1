//! Handshakes, and the periodic work of a server: renewals, repeated proposals and sweeps.

use alloc::vec::Vec;

use super::apply::MAX_SWEPT;
use super::queue::{Connection, Phase};
use super::{Proposal, Purpose, Server, Ticket};
use crate::command::Entry;
use crate::expiry::GRACE_MS;
use crate::{ConnectionId, Handshake, Identity, Mode, Password, Rules, Welcome};

/// Minimum interval between the renewals of one node. Each is a write to the log.
const RENEWAL_INTERVAL_MS: u64 = GRACE_MS / 2;
/// Maximum delay of a renewal. Short timeouts have a tenth of their length.
const MAX_RENEWAL_DELAY_MS: u64 = 1_000;
/// Interval between the leader's empty renewals. A stalled leader hands over after 10 s.
const IDLE_WRITE_INTERVAL_MS: u64 = 5_000;
/// Maximum number of sessions in one command.
const MAX_RENEWALS: usize = 16_384;
/// The bit that marks a session of a read-only server. No other server knows such a session.
const LOCAL_SESSION: i64 = 1 << 62;

impl Server {
    /// Opens a connection. `password` must be random, and becomes that of a new session.
    pub fn connect(
        &mut self,
        mut handshake: Handshake,
        password: Password,
        identities: Vec<Identity>,
    ) -> ConnectionId {
        self.last_connection = self.last_connection.wrapping_add(1);
        let id = ConnectionId(self.last_connection);
        let timeout_ms = handshake.timeout_ms.max(self.config.min_timeout_ms);
        handshake.timeout_ms = timeout_ms.min(self.config.max_timeout_ms);
        if handshake.session == 0 {
            handshake.password = password;
        }
        let mut connection = Connection::new(id, handshake, self.time.elapsed_ms);
        connection.identities = identities;
        let connection = self.connections.entry(id).or_insert(connection);

        let stored = self.state.sessions.get(&handshake.session);
        let is_known = stored.is_some_and(|stored| stored.password == Some(handshake.password));
        let accepts_old_data =
            handshake.read_only == Some(true) && handshake.last_zxid <= self.state.zxid;
        match self.mode {
            Mode::Serving => {
                let entry =
                    Entry::Connect { connection: id, cluster: self.config.cluster, handshake };
                connection.begin_flight(&entry, &mut self.effects);
                if is_known && !self.rules.handshake_waits_for_log() {
                    self.welcome(id, handshake.session);
                }
            }
            Mode::ReadOnly if accepts_old_data && is_known => self.welcome(id, handshake.session),
            Mode::ReadOnly if accepts_old_data && handshake.session == 0 => {
                self.welcome(id, LOCAL_SESSION | (id.0 >> 2) as i64);
            }
            Mode::ReadOnly if accepts_old_data && handshake.session >= LOCAL_SESSION => {
                self.welcome(id, handshake.session);
            }
            // Without a majority, the node cannot know that an unknown session has expired.
            Mode::ReadOnly | Mode::Closed => self.close(id),
        }
        id
    }

    /// Answers the handshake of a connection, unless that is done or too late.
    pub(super) fn welcome(&mut self, id: ConnectionId, session: i64) {
        let connection = self.connections.get_mut(&id);
        let Some(connection) = connection.filter(|own| own.phase == Phase::Opening) else { return };
        let Handshake { timeout_ms, password, read_only, .. } = connection.handshake;
        let read_only = read_only.map(|_| self.mode == Mode::ReadOnly);
        Welcome { timeout_ms, session, password, read_only }.write(&mut connection.output);
        (connection.phase, connection.handshake.session) = (Phase::Open, session);
        connection.wake(&mut self.effects);
    }

    /// Does the periodic work. Call it at least every 100 ms while there are connections, and every
    /// second otherwise.
    pub fn tick(&mut self, leads: bool) {
        let now_ms = self.time.elapsed_ms;
        let must_close = |own: &&Connection| {
            let is_silent =
                now_ms > own.heard_ms + u64::from(own.handshake.timeout_ms.unsigned_abs());
            own.phase != Phase::Closed && (is_silent || self.is_overdue(own))
        };
        let overdue =
            Vec::from_iter(self.connections.values().filter(must_close).map(|own| own.id));
        overdue.into_iter().for_each(|id| self.close(id));

        let may_renew = self.mode == Mode::Serving && now_ms >= self.next_renewal_ms;
        let mut renewals = Vec::new();
        for connection in self.connections.values_mut().filter(|own| own.phase != Phase::Closed) {
            if connection.flight.as_ref().is_some_and(|flight| flight.has_failed) {
                connection.propose(&mut self.effects);
            }

            // A client leaves a server that answers nothing, and could not resume its session anywhere
            // while the log takes no writes. If renewals pass and its write does not, it should leave.
            let is_stalled = |since_ms: u64| now_ms > since_ms + RENEWAL_INTERVAL_MS;
            if connection.phase == Phase::Open && connection.unconfirmed_ms.is_some_and(is_stalled)
            {
                while connection.answer_ping_early(&mut self.effects) {
                    self.counters.count_answer(0);
                }
            }

            let timeout_ms = u64::from(connection.handshake.timeout_ms.unsigned_abs());
            let due_ms = connection.renewed_ms + (timeout_ms / 10).min(MAX_RENEWAL_DELAY_MS);
            let is_due =
                connection.needs_renewal && now_ms >= due_ms || connection.unconfirmed_ms.is_some();
            if may_renew && is_due && connection.phase == Phase::Open {
                (connection.needs_renewal, connection.renewed_ms) = (false, now_ms);
                connection.unconfirmed_ms.get_or_insert(now_ms);
                renewals.push((connection.handshake.session, connection.id));
            }
        }
        for sessions in renewals.chunks(MAX_RENEWALS) {
            self.next_renewal_ms = now_ms + RENEWAL_INTERVAL_MS;
            self.propose(&Entry::Renew(sessions.into()), Purpose::Renewal);
        }

        // A leader whose disk hangs must know whether the other disks work. If they do not, handing
        // over would leave no leader to confirm reads. Only a waiting entry shows that.
        if leads && now_ms >= self.next_idle_write_ms && !self.state.sessions.is_empty() {
            self.next_idle_write_ms = now_ms + IDLE_WRITE_INTERVAL_MS;
            self.propose(&Entry::Renew(Vec::new()), Purpose::Renewal);
        }

        if leads && now_ms >= self.next_sweep_ms {
            let time_ms = self.time.wall_ms;
            let expired = self.state.tree.expired(time_ms).take(MAX_SWEPT).count();
            if expired > 0 {
                self.propose(&Entry::Sweep { time_ms }, Purpose::Sweep);
            }
            // A full sweep leaves more to do.
            let interval_ms = self.config.sweep_interval_ms;
            self.next_sweep_ms = now_ms + if expired == MAX_SWEPT { 1_000 } else { interval_ms };
        }
    }

    fn propose(&mut self, entry: &Entry<'_>, purpose: Purpose) {
        let proposal =
            Proposal { command: entry.encode(), ticket: Ticket(purpose), growth_bytes: 0 };
        self.effects.proposals.push(proposal);
    }

    /// Whether the session of a connection could soon end without this node's knowledge. A client takes
    /// an open connection as a sign that its session is alive.
    pub(super) fn is_overdue(&self, connection: &Connection) -> bool {
        self.mode == Mode::Serving
            && connection.phase == Phase::Open
            && connection.lease.is_over(self.time.elapsed_ms, self.confirmed_ms.unwrap_or(0))
            && self.rules.connections_end_before_sessions()
    }

    /// A time before which all entries that are not applied yet were uncommitted. For a driver that
    /// confirms nothing, entries count as committed when they are applied.
    pub(crate) fn current_as_of_ms(&self) -> u64 {
        self.confirmed_ms.unwrap_or(self.time.elapsed_ms)
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.time.elapsed_ms
    }
}
