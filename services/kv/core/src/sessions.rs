//! Client sessions and their cached responses, which make commands take effect exactly once.
//!
//! A client resends a command until it is answered, so the log may hold many copies in any order. A
//! session caches each response until the client acknowledges it. A command is a duplicate only if
//! *its own* response is cached or acknowledged, because commands of one session may commit out of
//! order: a pipelined 6 before a lost 5.
//!
//! Sessions expire by replicated time only. Time advances through ticks in the log, so all nodes
//! expire the same sessions at the same index.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use synod_engine::Without;

use crate::limits::{
    CROWDED_SESSIONS, MAX_KEPT_BYTES, MAX_LEASE_MS, MAX_SESSIONS, MAX_TICK_MS, MAX_UNANSWERED,
    MIN_IDLE_MS, MIN_LEASE_MS,
};
use crate::message::{Rejected, Response, Revision, SessionId, Written};
use crate::mvcc::Reply;
use crate::rules::Rules;

/// The result of a command that was within its session's window.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Written(Written),
    Rejected(Rejected),
    Mvcc(Arc<Reply>),
}

impl From<Outcome> for Response {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Written(written) => Self::Written(written),
            Outcome::Rejected(rejected) => Self::Rejected(rejected),
            Outcome::Mvcc(reply) => Self::Mvcc(Arc::unwrap_or_clone(reply)),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Sessions {
    clock_ms: u64,
    table: OrdMap<SessionId, Arc<Session>>,
    /// Index of the sessions by expiry time.
    due: OrdSet<(u64, SessionId)>,
    /// The sum of [`Session::size_bytes`].
    size_bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) lease_ms: u64,
    pub(crate) expires_ms: u64,
    /// The lowest number that the client has not acknowledged.
    pub(crate) answered_below: u64,
    /// Cached responses from `answered_below` on, by rising number.
    pub(crate) answers: VecDeque<(u64, Outcome)>,
    /// Total size of the large cached responses.
    #[serde(skip)]
    kept_bytes: usize,
}

/// The status of a command number in its session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Known {
    /// Never applied, and within the window.
    New,
    /// Applied before, with this answer.
    Answered(Outcome),
    /// Acknowledged before.
    Acknowledged,
    /// Too far above the lowest unanswered number, or too much is kept already.
    BeyondWindow,
}

impl Sessions {
    /// Opens session `id`. Returns the granted lease in milliseconds.
    pub(crate) fn open(&mut self, id: SessionId, lease_ms: u64) -> Result<u64, Rejected> {
        if self.table.len() >= MAX_SESSIONS {
            return Err(Rejected::TooManySessions { max_sessions: MAX_SESSIONS as u64 });
        }
        let lease_ms = lease_ms.clamp(MIN_LEASE_MS, MAX_LEASE_MS);
        let expires_ms = self.clock_ms.saturating_add(lease_ms);
        let (answered_below, answers, kept_bytes) = (1, VecDeque::new(), 0);
        self.insert(id, Session { lease_ms, expires_ms, answered_below, answers, kept_bytes });
        Ok(lease_ms)
    }

    /// Restarts the lease of an open session and runs `change` on the session.
    pub(crate) fn renew<T>(
        &mut self,
        id: SessionId,
        change: impl FnOnce(&mut Session) -> T,
    ) -> Result<T, Rejected> {
        let session = self.table.get_mut(&id).map(Arc::make_mut).ok_or(Rejected::NoSession)?;
        let expires_ms = self.clock_ms.saturating_add(session.lease_ms);
        if session.expires_ms != expires_ms {
            self.due.remove(&(session.expires_ms, id));
            self.due.insert((expires_ms, id));
            session.expires_ms = expires_ms;
        }

        self.size_bytes -= session.size_bytes();
        let result = change(session);
        self.size_bytes += session.size_bytes();
        Ok(result)
    }

    pub(crate) fn close(&mut self, id: SessionId) -> Result<(), Rejected> {
        let session = self.table.remove(&id).ok_or(Rejected::NoSession)?;
        self.size_bytes -= session.size_bytes();
        self.due.remove(&(session.expires_ms, id));
        Ok(())
    }

    /// Advances replicated time and removes expired sessions. The cost is proportional to their
    /// number.
    pub(crate) fn tick(&mut self, elapsed_ms: u64) {
        self.clock_ms = self.clock_ms.saturating_add(elapsed_ms.min(MAX_TICK_MS));
        while let Some(&(expires_ms, id)) = self.due.get_min()
            && expires_ms <= self.clock_ms
        {
            self.close(id).expect("only open sessions are due");
        }
    }

    /// The sessions to evict, longest idle first. Eviction leaves room for new clients even if
    /// crashed clients hold long leases.
    pub(crate) fn surplus(&self) -> Vec<SessionId> {
        let surplus = self.table.len().saturating_sub(CROWDED_SESSIONS);
        if surplus == 0 {
            return Vec::new();
        }
        let last_used = |(id, session): (SessionId, &Session)| (session.last_used_ms(), id);
        let is_idle = |(last_used_ms, _): &(u64, _)| self.clock_ms - last_used_ms >= MIN_IDLE_MS;
        let mut idle: Vec<_> = self.iter().map(last_used).filter(is_idle).collect();
        idle.sort_unstable();
        idle.into_iter().take(surplus).map(|(_, id)| id).collect()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// The fewest sessions without which the cached responses take at most `max_bytes`.
    pub(crate) fn largest(&self, max_bytes: usize) -> Vec<SessionId> {
        let mut by_size =
            Vec::from_iter(self.iter().map(|(id, session)| (session.size_bytes(), id)));
        by_size.sort_unstable();

        let mut kept_bytes = 0;
        let surplus = by_size.into_iter().skip_while(|(size_bytes, _)| {
            kept_bytes += size_bytes;
            kept_bytes <= max_bytes
        });
        surplus.map(|(_, id)| id).collect()
    }

    /// Replicated time in milliseconds.
    pub(crate) fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// Sets replicated time when restoring a snapshot.
    pub(crate) fn set_clock_ms(&mut self, clock_ms: u64) {
        self.clock_ms = clock_ms;
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// All open sessions, by rising id.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (SessionId, &Session)> {
        self.table.iter().map(|(id, session)| (*id, &**session))
    }

    pub(crate) fn insert(&mut self, id: SessionId, mut session: Session) {
        session.kept_bytes = session.answers.iter().map(|(_, outcome)| large_bytes(outcome)).sum();
        self.size_bytes += session.size_bytes();
        self.due.insert((session.expires_ms, id));
        self.table.insert(id, Arc::new(session));
    }
}

impl Session {
    /// Replicated time at which the session's last command was applied.
    fn last_used_ms(&self) -> u64 {
        self.expires_ms - self.lease_ms
    }

    /// Forgets the answers to all numbers below `answered_below`: the client has them.
    pub(crate) fn acknowledge(&mut self, answered_below: u64) {
        self.answered_below = self.answered_below.max(answered_below);
        while self.answers.front().is_some_and(|(number, _)| *number < self.answered_below)
            && let Some((_, outcome)) = self.answers.pop_front()
        {
            self.kept_bytes -= large_bytes(&outcome);
        }

        // An idle session must not keep the room of its longest pipeline.
        const KEPT_SLOTS: usize = 16;
        if self.answers.capacity() > KEPT_SLOTS * (1 + self.answers.len()) {
            self.answers.shrink_to(KEPT_SLOTS.max(2 * self.answers.len()));
        }
    }

    pub(crate) fn known(&self, number: u64, rules: Without) -> Known {
        if number < self.answered_below {
            return Known::Acknowledged;
        }
        if number - self.answered_below >= MAX_UNANSWERED {
            return Known::BeyondWindow;
        }
        match (self.position(number), self.answers.back()) {
            (Ok(position), _) => Known::Answered(self.answers[position].1.clone()),
            (Err(_), Some((latest, outcome)))
                if number < *latest && !rules.each_number_has_its_own_answer() =>
            {
                Known::Answered(outcome.clone())
            }
            // The lowest unanswered command is always accepted, so a full window reopens.
            (Err(_), _) if self.kept_bytes > MAX_KEPT_BYTES && number > self.answered_below => {
                Known::BeyondWindow
            }
            (Err(_), _) => Known::New,
        }
    }

    pub(crate) fn keep(&mut self, number: u64, outcome: Outcome) {
        self.kept_bytes += large_bytes(&outcome);
        match self.position(number) {
            Ok(position) => {
                self.kept_bytes -= large_bytes(&self.answers[position].1);
                self.answers[position].1 = outcome;
            }
            Err(position) => self.answers.insert(position, (number, outcome)),
        }
    }

    /// Bytes of its answers, roughly.
    pub(crate) fn size_bytes(&self) -> usize {
        32 * self.answers.len() + self.kept_bytes
    }

    /// Whether a store at `clock_ms` and `revision` could have this session.
    pub(crate) fn is_possible(&self, clock_ms: u64, revision: Revision) -> bool {
        let in_window = |number: u64| {
            number.checked_sub(self.answered_below).is_some_and(|ahead| ahead < MAX_UNANSWERED)
        };
        (MIN_LEASE_MS..=MAX_LEASE_MS).contains(&self.lease_ms)
            && self.expires_ms > clock_ms
            && self.expires_ms - clock_ms <= self.lease_ms
            && self.answers.iter().is_sorted_by(|(one, _), (next, _)| one < next)
            && self.answers.iter().all(|(number, outcome)| {
                in_window(*number) && is_possible_outcome(outcome, revision)
            })
    }

    fn position(&self, number: u64) -> Result<usize, usize> {
        match self.answers.back() {
            Some((last, _)) if number <= *last => {
                self.answers.binary_search_by_key(&number, |(number, _)| *number)
            }
            _ => Err(self.answers.len()),
        }
    }
}

/// Bytes that a response occupies beyond its slot in the table.
fn large_bytes(outcome: &Outcome) -> usize {
    match outcome {
        Outcome::Written(Written::Txn(done)) => done.size_bytes(),
        Outcome::Mvcc(reply) => (**reply).as_ref().map_or(0, |done| done.output.size_bytes()),
        Outcome::Written(_) | Outcome::Rejected(_) => 0,
    }
}

fn is_possible_outcome(outcome: &Outcome, now: Revision) -> bool {
    match outcome {
        Outcome::Written(written) => written.revision().is_none_or(|revision| revision <= now),
        Outcome::Rejected(rejected) => rejected.is_kept(),
        Outcome::Mvcc(reply) => !(**reply).as_ref().is_ok_and(|done| done.revision > now),
    }
}
