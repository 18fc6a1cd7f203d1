//! The master's records of its clients: sessions, the deleted files that they keep open, and
//! reserved directories. All of them expire by the ticks in the log.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::chunks::{Handle, Rules};
use imbl::{OrdMap, OrdSet, Vector};
use serde::{Deserialize, Serialize};

use crate::inode::{
    Delegation, InodeError, MAX_OPEN_FILES, MAX_RESERVED_DIRECTORIES, RESERVATION_MS, Renewal,
    ReservationId, SessionId,
};
use crate::trash::FREE_STEPS;
use crate::tree::ROOT;
use crate::{Error, InodeId, Namespace, Path};

const MAX_SESSIONS: usize = 10_000;
const MAX_TIMEOUT_MS: u32 = 3_600_000;
/// Added to each timeout, since the uptime at a renewal can be one tick behind.
const SLACK_MS: u64 = 2_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Session {
    until_ms: u64,
    seen: u64,
    pub(crate) open: Arc<BTreeSet<InodeId>>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Reservation {
    until_ms: u64,
    /// Whether another client waits, so that the reservation is not extended.
    is_recalled: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Mounts {
    pub(crate) sessions: OrdMap<SessionId, Session>,
    /// Files without a name that a session may have open, each with the number of its deletion.
    pub(crate) orphans: OrdMap<InodeId, u64>,
    /// The paths that orphans had, by which the rights to them are checked.
    pub(crate) last_paths: OrdMap<InodeId, Path>,
    pub(crate) reservations: OrdMap<ReservationId, Reservation>,
    pub(crate) reserved: OrdMap<InodeId, ReservationId>,
    /// The inverse of `reserved`.
    directories: OrdMap<ReservationId, Vector<InodeId>>,
    pub(crate) delegations: OrdMap<InodeId, Delegation>,
    /// The files whose delegation was recalled, each with the uptime at that moment.
    pub(crate) recalls: OrdMap<InodeId, u64>,
    /// The chunks whose lease each session has been given. Empty below feature level 9.
    pub(crate) leases: OrdSet<(SessionId, Handle)>,
}

impl Mounts {
    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty()
            && self.orphans.is_empty()
            && self.reservations.is_empty()
            && self.recalls.is_empty()
    }

    /// The number up to which every session has reported the files that it has open.
    pub(crate) fn horizon(&self) -> u64 {
        self.sessions.values().map(|session| session.seen).min().unwrap_or(u64::MAX)
    }

    pub(crate) fn add_reserved(&mut self, directory: InodeId, id: ReservationId) {
        self.reserved.insert(directory, id);
        self.directories.entry(id).or_default().push_back(directory);
    }

    pub(crate) fn release(&mut self, id: ReservationId) {
        self.reservations.remove(&id);
        for directory in self.directories.remove(&id).unwrap_or_default() {
            self.reserved.remove(&directory);
        }
    }
}

impl Namespace {
    /// Returns whether the session is new.
    pub(crate) fn renew(&mut self, renewal: Renewal) -> Result<bool, InodeError> {
        let Renewal { session: id, timeout_ms, open, seen } = renewal;
        let before = self.mounts.sessions.get(&id).map(|session| session.open.clone());
        let is_new = before.is_none();
        if timeout_ms == 0 {
            self.end_session(id);
            return Ok(is_new);
        }
        if timeout_ms > MAX_TIMEOUT_MS {
            return Err(Error::Malformed.into());
        }
        if is_new && self.mounts.sessions.len() >= MAX_SESSIONS
            || open.as_ref().is_some_and(|open| open.len() > MAX_OPEN_FILES)
        {
            return Err(InodeError::TooLarge);
        }
        // A client whose session has ended has not listed its open files yet.
        let seen = if is_new && open.is_none() && seen != u64::MAX { 0 } else { seen };
        let open = open.map(Arc::new).or(before).unwrap_or_default();
        let until_ms = self.counters.uptime_ms + u64::from(timeout_ms) + SLACK_MS;
        self.mounts.sessions.insert(id, Session { until_ms, seen, open });
        Ok(is_new)
    }

    fn end_session(&mut self, id: SessionId) {
        if self.mounts.sessions.remove(&id).is_some() {
            self.drop_locks(id);
            self.drop_delegations(id);
            self.revoke_leases_of(id);
        }
    }

    /// A write to a chunk server names its lease, and no session. Without the lease it cannot be
    /// committed, wherever it is by now. Other writers of these chunks ask for a new lease.
    fn revoke_leases_of(&mut self, id: SessionId) {
        let leases = self.mounts.leases.clone();
        for entry @ (_, handle) in leases.range((id, Handle(0))..=(id, Handle(u64::MAX))) {
            self.mounts.leases.remove(entry);
            if self.rules.leases_end_with_session() {
                self.revoke(*handle);
            }
        }
    }

    /// Extends a reservation, and adds a new `directory` to it. Returns whether that was possible.
    pub(crate) fn reserve(&mut self, id: ReservationId, directory: Option<InodeId>) -> bool {
        let mounts = &mut self.mounts;
        let is_possible = match mounts.reservations.get(&id) {
            Some(reservation) => {
                let count = mounts.directories.get(&id).map_or(0, Vector::len);
                !reservation.is_recalled && count < MAX_RESERVED_DIRECTORIES
            }
            None => directory.is_some() && mounts.reservations.len() < MAX_SESSIONS,
        };
        if is_possible {
            let until_ms = self.counters.uptime_ms + RESERVATION_MS + SLACK_MS;
            mounts.reservations.insert(id, Reservation { until_ms, is_recalled: false });
            directory.into_iter().for_each(|directory| mounts.add_reserved(directory, id));
        }
        is_possible
    }

    /// Recalls the reservations of others than `own` on these inodes. Returns whether there are any.
    pub(crate) fn recall(&mut self, inodes: &[InodeId], own: Option<ReservationId>) -> bool {
        let holders = inodes.iter().filter_map(|id| self.mounts.reserved.get(id).copied());
        let others: Vec<_> = holders.filter(|holder| Some(*holder) != own).collect();
        for holder in &others {
            self.mounts.reservations[holder].is_recalled = true;
        }
        !others.is_empty()
    }

    /// The inodes whose entries a change at `path` may touch: the last two that exist on the way.
    pub(crate) fn touched_by(&self, path: &Path) -> [InodeId; 2] {
        let mut last = [ROOT; 2];
        for name in path.names() {
            let Some(next) = self.lookup((last[1], name)) else { return [last[1]; 2] };
            last = [last[1], next];
        }
        last
    }

    pub(crate) fn expire_mounts(&mut self) {
        let (now_ms, before) = (self.counters.uptime_ms, self.mounts.clone());
        for (id, _) in before.sessions.iter().filter(|(_, session)| now_ms > session.until_ms) {
            self.end_session(*id);
        }
        for (id, _) in before.reservations.iter().filter(|(_, held)| now_ms > held.until_ms) {
            self.mounts.release(*id);
        }
        for entry in before.leases.iter().filter(|(_, handle)| !self.grants.contains_key(handle)) {
            self.mounts.leases.remove(entry);
        }
        self.expire_recalls();
        if before.orphans.is_empty() {
            return;
        }
        let horizon = self.mounts.horizon();
        let open = self.mounts.sessions.values().flat_map(|session| session.open.iter());
        let open: BTreeSet<InodeId> =
            open.copied().filter(|id| before.orphans.contains_key(id)).collect();
        let closed =
            before.orphans.iter().filter(|(id, number)| **number <= horizon && !open.contains(id));
        for (id, _) in closed.take(FREE_STEPS) {
            self.mounts.orphans.remove(id);
            self.free(*id);
        }
    }
}
