//! Advisory locks on ranges of files. The master keeps no queue: a waiter asks again.

use alloc::vec::Vec;

use crate::chunks::Rules;

use crate::inode::{InodeError, Lock, LockFamily, LockMode, SessionId};
use crate::{Error, InodeId, Namespace};

const MAX_LOCKS_PER_FILE: usize = 4_096;
const MAX_LOCKED_FILES: usize = 100_000;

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
}

/// The locks of a file after `new` has replaced its holder's locks in its range.
fn with(locks: &[Lock], mut new: Lock) -> Vec<Lock> {
    let mut result = Vec::with_capacity(locks.len() + 2);
    let range = new;
    for old in locks {
        if old.has_holder_of(&range) && old.mode == range.mode && old.touches(&range) {
            (new.first, new.last) = (new.first.min(old.first), new.last.max(old.last));
        } else if old.has_holder_of(&range) && old.overlaps(&range) {
            result
                .extend((old.first < range.first).then(|| Lock { last: range.first - 1, ..*old }));
            result.extend((old.last > range.last).then(|| Lock { first: range.last + 1, ..*old }));
        } else {
            result.push(*old);
        }
    }
    result.extend((new.mode != LockMode::Free).then_some(new));
    result
}

impl<R: Rules> Namespace<R> {
    /// The lock of another holder that stands in the way of `lock`.
    pub(crate) fn conflict(&self, file: InodeId, lock: &Lock) -> Option<Lock> {
        let excludes = |held: &&Lock| {
            held.family == lock.family
                && !held.has_holder_of(lock)
                && held.overlaps(lock)
                && [held.mode, lock.mode].contains(&LockMode::Exclusive)
        };
        let locks = self.locks.get(&file).filter(|_| lock.mode != LockMode::Free)?;
        locks.iter().find(excludes).copied()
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
        if self.conflict(file, &lock).is_some() {
            return Err(InodeError::Locked);
        }
        let locks = with(self.locks.get(&file).map_or(&[], Vec::as_slice), lock);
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
