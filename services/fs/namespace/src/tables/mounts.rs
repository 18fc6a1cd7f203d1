//! The sessions of mounts, with the files that they keep open. They expire by the ticks in the log.
//!
//! 1. There are at most `MAX_SESSIONS` sessions, each with at most [`MAX_OPEN_FILES`] files.
//! 2. No session lasts beyond the longest timeout from now.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::inode::{InodeError, MAX_OPEN_FILES, Renewal, SessionId};
use crate::memory::OPEN_FILE_BYTES;
use crate::{Error, InodeId};

pub(super) const MAX_SESSIONS: usize = 10_000;
const MAX_TIMEOUT_MS: u32 = 3_600_000;
/// Added to each timeout, since the uptime at a renewal can be one tick behind.
pub(super) const SLACK_MS: u64 = 2_000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Session {
    until_ms: u64,
    seen: u64,
    open: Arc<BTreeSet<InodeId>>,
}

#[derive(Clone, Default)]
pub(crate) struct Mounts {
    sessions: OrdMap<SessionId, Session>,
}

impl Mounts {
    pub(crate) fn contains(&self, id: SessionId) -> bool {
        self.sessions.contains_key(&id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&SessionId, &Session)> {
        self.sessions.iter()
    }

    /// The number up to which every session has reported the files that it has open.
    pub(crate) fn horizon(&self) -> u64 {
        self.sessions.values().map(|session| session.seen).min().unwrap_or(u64::MAX)
    }

    /// The open files, once for each session that has them.
    pub(crate) fn open_files(&self) -> impl Iterator<Item = InodeId> {
        self.sessions.values().flat_map(|session| session.open.iter().copied())
    }

    pub(crate) fn open_count(&self) -> usize {
        self.sessions.values().map(|session| session.open.len()).sum()
    }

    pub(crate) fn open_count_of(&self, id: SessionId) -> usize {
        self.sessions.get(&id).map_or(0, |session| session.open.len())
    }

    /// Begins or extends a session.
    pub(crate) fn renew(&mut self, renewal: Renewal, uptime_ms: u64) -> Result<(), InodeError> {
        let Renewal { session: id, timeout_ms, open, seen } = renewal;
        let before = self.sessions.get(&id).map(|session| session.open.clone());
        let is_new = before.is_none();

        if timeout_ms > MAX_TIMEOUT_MS {
            return Err(Error::Malformed.into());
        }
        if is_new && self.sessions.len() >= MAX_SESSIONS
            || open.as_ref().is_some_and(|open| open.len() > MAX_OPEN_FILES)
        {
            return Err(InodeError::TooLarge);
        }
        // A client whose session has ended has not listed its open files yet.
        let seen = if is_new && open.is_none() && seen != u64::MAX { 0 } else { seen };
        let open = open.map(Arc::new).or(before).unwrap_or_default();
        let until_ms = uptime_ms + u64::from(timeout_ms) + SLACK_MS;
        self.sessions.insert(id, Session { until_ms, seen, open });
        Ok(())
    }

    /// Returns whether the session existed.
    pub(crate) fn end(&mut self, id: SessionId) -> bool {
        self.sessions.remove(&id).is_some()
    }

    pub(crate) fn expired(&self, uptime_ms: u64) -> Vec<SessionId> {
        self.iter().filter(|(_, session)| uptime_ms > session.until_ms).map(|(id, _)| *id).collect()
    }

    pub(crate) fn restore(&mut self, id: SessionId, session: Session) {
        self.sessions.insert(id, session);
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        OPEN_FILE_BYTES * self.open_count()
    }

    pub(crate) fn assert_invariants(&self, uptime_ms: u64) {
        assert!(self.sessions.len() <= MAX_SESSIONS);
        for session in self.sessions.values() {
            assert!(session.open.len() <= MAX_OPEN_FILES);
            assert!(session.until_ms <= uptime_ms + u64::from(MAX_TIMEOUT_MS) + SLACK_MS);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_session_holds_back_the_horizon_until_it_lists_its_files() {
        let mut mounts = Mounts::default();
        let session = SessionId(2);
        let renewal = |open| Renewal { session, timeout_ms: 10, open, seen: 9 };
        mounts.renew(renewal(None), 0).unwrap();
        assert_eq!(mounts.horizon(), 0);

        mounts.renew(renewal(Some([InodeId(5)].into())), 0).unwrap();
        mounts.renew(renewal(None), 1).unwrap();
        assert_eq!((mounts.horizon(), mounts.open_count()), (9, 1));
        assert_eq!(mounts.expired(11 + SLACK_MS), []);
        assert_eq!(mounts.expired(12 + SLACK_MS), [session]);
        mounts.assert_invariants(1);
    }
}
