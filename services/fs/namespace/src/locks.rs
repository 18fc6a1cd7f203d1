//! Advisory locks on ranges of files. The master keeps no queue: a waiter asks again.

use alloc::vec::Vec;

use crate::inode::{InodeError, Lock, LockFamily, LockMode, SILENT_DELEGATE, SessionId};
use crate::{Error, InodeId, Namespace};

pub(crate) const MAX_LOCKS_PER_FILE: usize = 4_096;
pub(crate) const MAX_LOCKED_FILES: usize = 100_000;

impl Lock {
    fn has_holder_of(&self, other: &Self) -> bool {
        (self.session, self.owner, self.family) == (other.session, other.owner, other.family)
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    fn touches(&self, other: &Self) -> bool {
        self.first <= other.last.saturating_add(1) && other.first <= self.last.saturating_add(1)
    }

    /// The lock of another holder among `locks` that stands in the way of this one.
    #[must_use]
    pub fn conflict_in(&self, locks: &[Self]) -> Option<Self> {
        let excludes = |held: &&Self| {
            held.family == self.family
                && !held.has_holder_of(self)
                && held.overlaps(self)
                && [held.mode, self.mode].contains(&LockMode::Exclusive)
        };
        locks.iter().find(excludes).copied().filter(|_| self.mode != LockMode::Free)
    }

    /// The locks of a file after this one has replaced its holder's locks in its range.
    #[must_use]
    pub fn applied_to(&self, locks: &[Self]) -> Vec<Self> {
        let mut result = Vec::with_capacity(locks.len() + 2);
        let mut new = *self;
        for old in locks {
            if old.has_holder_of(self) && old.mode == self.mode && old.touches(self) {
                (new.first, new.last) = (new.first.min(old.first), new.last.max(old.last));
            } else if old.has_holder_of(self) && old.overlaps(self) {
                result.extend(
                    (old.first < self.first).then(|| Self { last: self.first - 1, ..*old }),
                );
                result
                    .extend((old.last > self.last).then(|| Self { first: self.last + 1, ..*old }));
            } else {
                result.push(*old);
            }
        }
        result.extend((new.mode != LockMode::Free).then_some(new));
        result
    }
}

impl Namespace {
    fn locks_of(&self, file: InodeId) -> &[Lock] {
        self.locks.get(&file).map_or(&[], Vec::as_slice)
    }

    /// The lock of another holder that stands in the way of `lock`.
    ///
    /// # Errors
    /// [`InodeError::Locked`] if a delegation must be recalled to find out.
    pub(crate) fn conflict(&self, file: InodeId, lock: &Lock) -> Result<Option<Lock>, InodeError> {
        if !self.is_delegated_against(file, lock) {
            // The id of a session is enough to end it, so it is withheld.
            let held = lock.conflict_in(self.locks_of(file));
            return Ok(held.map(|held| Lock { session: SessionId(0), ..held }));
        }
        if !self.is_overdue(file) {
            return Err(InodeError::Locked);
        }
        let unknown = Lock { session: SILENT_DELEGATE, owner: 0, pid: 0, ..*lock };
        Ok(Some(Lock { mode: LockMode::Exclusive, first: 0, last: u64::MAX, ..unknown }))
    }

    pub(crate) fn is_uploading(&self, file: InodeId) -> bool {
        let is_upload = |lock: &Lock| lock.family == LockFamily::Upload;
        self.locks.get(&file).is_some_and(|locks| locks.iter().any(is_upload))
    }

    /// Checks all that does not depend on the file.
    pub(crate) fn check_lock(&self, lock: &Lock) -> Result<(), InodeError> {
        match lock.mode {
            _ if lock.first > lock.last => Err(Error::Malformed.into()),
            LockMode::Free => Ok(()),
            _ if !self.mounts.sessions.contains_key(&lock.session) => Err(InodeError::SessionEnded),
            _ if self.locks.len() >= MAX_LOCKED_FILES => Err(InodeError::TooLarge),
            LockMode::Shared | LockMode::Exclusive => Ok(()),
        }
    }

    pub(crate) fn lock(&mut self, file: InodeId, lock: Lock) -> Result<(), InodeError> {
        self.check_lock(&lock)?;
        if self.conflict(file, &lock)?.is_some() {
            return Err(InodeError::Locked);
        }
        let locks = lock.applied_to(self.locks_of(file));
        if locks.len() > MAX_LOCKS_PER_FILE {
            return Err(InodeError::TooLarge);
        }
        self.set_locks(file, locks);
        Ok(())
    }

    pub(crate) fn drop_locks(&mut self, session: SessionId) {
        for (file, locks) in &self.locks.clone() {
            if locks.iter().any(|lock| lock.session == session) {
                let others = locks.iter().filter(|lock| lock.session != session);
                self.set_locks(*file, others.copied().collect());
            }
        }
    }

    pub(crate) fn set_locks(&mut self, file: InodeId, locks: Vec<Lock>) {
        self.heap_bytes += size_of_val(&locks[..]);
        let old = match locks.is_empty() {
            true => self.locks.remove(&file),
            false => self.locks.insert(file, locks),
        };
        self.heap_bytes -= old.map_or(0, |old| size_of_val(&old[..]));
    }
}
