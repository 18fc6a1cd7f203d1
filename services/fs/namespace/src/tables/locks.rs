//! Advisory locks on ranges of files. The master keeps no queue: a waiter asks again.
//!
//! Under a *delegation*, a mount decides on the `fcntl` and `flock` locks of a file without the
//! master. `core/src/client/locks.rs` has the mount's part.
//!
//! 1. No two sessions have locks on a file that conflict.
//! 2. While a file is delegated, no other session has such a lock on it. Its request recalls the
//!    delegation, and waits.
//! 3. A delegation ends only with its session or its inode, or when the mount returns it together with its locks.
//! 4. Only files with locks have a row, and the memory follows from the rows.

use alloc::vec::Vec;

use imbl::OrdMap;
use synod_engine::Without;

use crate::chunks::Rules;
use crate::inode::{
    Delegation, InodeError, Lock, LockFamily, LockMode, SILENT_DELEGATE, SessionId,
};
use crate::memory::SLOT_BYTES;
use crate::{Error, InodeId, PAGE};

const MAX_LOCKS_PER_FILE: usize = 4_096;
const MAX_LOCKED_FILES: usize = 100_000;

/// Time for which requests wait for a recalled delegation. After it, the whole file counts as locked.
const RECALL_MS: u64 = 2_000;
/// Time after a recall for which a file is not delegated, so that two mounts do not pass it to and fro.
const CONTENDED_MS: u64 = 5_000;

impl Lock {
    fn can_be_delegated(&self) -> bool {
        self.family != LockFamily::Upload && self.mode != LockMode::Free
    }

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
    pub fn conflict_in(&self, locks: &[Self]) -> Option<Self> {
        let excludes = |held: &&Self| {
            held.family == self.family
                && !held.has_holder_of(self)
                && held.overlaps(self)
                && [held.mode, self.mode].contains(&LockMode::Exclusive)
        };
        if self.mode == LockMode::Free { None } else { locks.iter().find(excludes).copied() }
    }

    /// The locks of a file after this one has replaced its holder's locks in its range.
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

#[derive(Clone, Default)]
pub(crate) struct Locks {
    rules: Without,
    locks: OrdMap<InodeId, Vec<Lock>>,
    delegations: OrdMap<InodeId, Delegation>,
    /// The files whose delegation was recalled, each with the uptime at that moment.
    recalls: OrdMap<InodeId, u64>,
    heap_bytes: usize,
}

impl Locks {
    pub(crate) fn with_rules(rules: Without) -> Self {
        Self { rules, ..Self::default() }
    }

    fn locks_of(&self, file: InodeId) -> &[Lock] {
        self.locks.get(&file).map_or(&[], Vec::as_slice)
    }

    /// The lock of another holder that stands in the way of `lock`.
    /// Fails with [`InodeError::Locked`] if a delegation must be recalled to find out.
    pub(crate) fn conflict(
        &self,
        file: InodeId,
        lock: &Lock,
        uptime_ms: u64,
    ) -> Result<Option<Lock>, InodeError> {
        if !self.is_delegated_against(file, lock) {
            // The id of a session is enough to end it, so it is withheld.
            let held = lock.conflict_in(self.locks_of(file));
            return Ok(held.map(|held| Lock { session: SessionId(0), ..held }));
        }
        if !self.is_overdue(file, uptime_ms) {
            return Err(InodeError::Locked);
        }
        let unknown = Lock { session: SILENT_DELEGATE, owner: 0, pid: 0, ..*lock };
        Ok(Some(Lock { mode: LockMode::Exclusive, first: 0, last: u64::MAX, ..unknown }))
    }

    pub(crate) fn is_uploading(&self, file: InodeId) -> bool {
        let is_upload = |lock: &Lock| lock.family == LockFamily::Upload;
        self.locks.get(&file).is_some_and(|locks| locks.iter().any(is_upload))
    }

    /// Checks all that does not depend on the file. The caller knows whether the lock `has_session`.
    pub(crate) fn check(&self, lock: &Lock, has_session: bool) -> Result<(), InodeError> {
        match lock.mode {
            _ if lock.first > lock.last => Err(Error::Malformed.into()),
            LockMode::Free => Ok(()),
            _ if !has_session => Err(InodeError::SessionEnded),
            _ if self.locks.len() >= MAX_LOCKED_FILES => Err(InodeError::TooLarge),
            LockMode::Shared | LockMode::Exclusive => Ok(()),
        }
    }

    /// Takes or frees a lock that was [checked](Self::check).
    pub(crate) fn lock(
        &mut self,
        file: InodeId,
        lock: Lock,
        uptime_ms: u64,
    ) -> Result<(), InodeError> {
        if self.conflict(file, &lock, uptime_ms)?.is_some() {
            return Err(InodeError::Locked);
        }
        let locks = lock.applied_to(self.locks_of(file));
        if locks.len() > MAX_LOCKS_PER_FILE {
            return Err(InodeError::TooLarge);
        }
        self.set_locks(file, locks);
        Ok(())
    }

    pub(crate) fn may_delegate(&self, file: InodeId, session: SessionId) -> bool {
        let mut locks = self.locks.get(&file).into_iter().flatten();
        self.delegations.len() < MAX_LOCKED_FILES
            && !self.delegations.contains_key(&file)
            && !self.recalls.contains_key(&file)
            && !locks.any(|lock| lock.can_be_delegated() && lock.session != session)
    }

    /// Returns whether the delegation is granted.
    pub(crate) fn delegate(&mut self, file: InodeId, delegation: Delegation) -> bool {
        // The session's locks stay in the table. The mount may never learn of this grant, and then
        // goes on to change them one by one.
        let is_granted = self.may_delegate(file, delegation.session);
        if is_granted {
            self.delegations.insert(file, delegation);
        }
        is_granted
    }

    pub(crate) fn take_back(
        &mut self,
        file: InodeId,
        delegation: Delegation,
        mut locks: Vec<Lock>,
    ) -> Result<(), InodeError> {
        let is_valid = |lock: &Lock| {
            lock.can_be_delegated() && lock.session == delegation.session && lock.first <= lock.last
        };
        if locks.len() > MAX_LOCKS_PER_FILE || !locks.iter().all(is_valid) {
            return Err(Error::Malformed.into());
        }
        // A late request must not end a later delegation, on which the mount relies.
        if self.delegations.get(&file) != Some(&delegation) {
            return Ok(());
        }

        self.delegations.remove(&file);
        let before = self.locks.get(&file).into_iter().flatten();
        locks.extend(before.filter(|lock| !lock.can_be_delegated()));
        self.set_locks(file, locks);
        Ok(())
    }

    /// Whether only another session knows if `lock` is free.
    fn is_delegated_against(&self, file: InodeId, lock: &Lock) -> bool {
        let delegation = self.delegations.get(&file);
        delegation.is_some_and(|delegation| delegation.session != lock.session)
            && lock.can_be_delegated()
            && self.rules.lock_recalls_delegation()
    }

    fn is_overdue(&self, file: InodeId, uptime_ms: u64) -> bool {
        let recalled_ms = self.recalls.get(&file);
        recalled_ms.is_some_and(|recalled_ms| uptime_ms - recalled_ms > RECALL_MS)
    }

    /// Recalls the delegation of a file, unless it is no obstacle to `lock`. Returns whether the
    /// request must wait for it.
    pub(crate) fn recall(&mut self, file: InodeId, lock: Option<&Lock>, uptime_ms: u64) -> bool {
        let is_obstacle = match lock {
            Some(lock) => self.is_delegated_against(file, lock),
            None => self.delegations.contains_key(&file),
        };
        if !is_obstacle {
            return false;
        }
        self.recalls.entry(file).or_insert(uptime_ms);
        !self.is_overdue(file, uptime_ms)
    }

    pub(crate) fn recalled_from(&self, session: SessionId) -> Vec<(InodeId, Delegation)> {
        let files = self.recalls.keys();
        let held = files.filter_map(|file| Some((*file, *self.delegations.get(file)?)));
        held.filter(|(_, delegation)| delegation.session == session).take(PAGE).collect()
    }

    pub(crate) fn expire_recalls(&mut self, uptime_ms: u64) {
        for (file, recalled_ms) in &self.recalls.clone() {
            let is_old = uptime_ms - recalled_ms > CONTENDED_MS;
            if is_old && !self.delegations.contains_key(file) {
                self.recalls.remove(file);
            }
        }
    }

    pub(crate) fn end_session(&mut self, session: SessionId) {
        for (file, locks) in &self.locks.clone() {
            if locks.iter().any(|lock| lock.session == session) {
                let others = locks.iter().filter(|lock| lock.session != session);
                self.set_locks(*file, others.copied().collect());
            }
        }
        for (file, delegation) in &self.delegations.clone() {
            if delegation.session == session {
                self.delegations.remove(file);
            }
        }
    }

    /// Drops the locks and the delegation of a file that is freed.
    pub(crate) fn forget(&mut self, file: InodeId) {
        self.set_locks(file, Vec::new());
        self.delegations.remove(&file);
    }

    fn set_locks(&mut self, file: InodeId, locks: Vec<Lock>) {
        self.heap_bytes += size_of_val(&locks[..]);
        let old = if locks.is_empty() {
            self.locks.remove(&file)
        } else {
            self.locks.insert(file, locks)
        };
        self.heap_bytes -= old.map_or(0, |old| size_of_val(&old[..]));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&InodeId, &Vec<Lock>)> {
        self.locks.iter()
    }

    pub(crate) fn delegations(&self) -> impl Iterator<Item = (&InodeId, &Delegation)> {
        self.delegations.iter()
    }

    pub(crate) fn recalls(&self) -> impl Iterator<Item = (&InodeId, &u64)> {
        self.recalls.iter()
    }

    pub(crate) fn restore(&mut self, file: InodeId, locks: Vec<Lock>) {
        self.set_locks(file, locks);
    }

    pub(crate) fn restore_delegation(&mut self, file: InodeId, delegation: Delegation) {
        self.delegations.insert(file, delegation);
    }

    pub(crate) fn restore_recall(&mut self, file: InodeId, uptime_ms: u64) {
        self.recalls.insert(file, uptime_ms);
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        SLOT_BYTES * (self.delegations.len() + self.recalls.len()) + self.heap_bytes
    }

    pub(crate) fn assert_invariants(&self) {
        for (&file, locks) in &self.locks {
            assert!(!locks.is_empty());
            for lock in locks {
                assert!(lock.conflict_in(locks).is_none_or(|other| other.session == lock.session));
                assert!(!self.is_delegated_against(file, lock));
            }
        }
        let sizes = self.locks.values().map(|locks| size_of_val(&locks[..]));
        assert_eq!(sizes.sum::<usize>(), self.heap_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: InodeId = InodeId(5);

    fn lock(session: u64, first: u64, last: u64) -> Lock {
        let (family, mode) = (LockFamily::Posix, LockMode::Exclusive);
        Lock { session: SessionId(session), owner: 0, family, mode, first, last, pid: 0 }
    }

    #[test]
    fn a_delegation_blocks_others_until_it_returns_with_its_locks() {
        let mut locks = Locks::default();
        let delegation = Delegation { session: SessionId(2), number: 1 };
        assert!(locks.delegate(FILE, delegation));
        assert!(locks.recall(FILE, Some(&lock(3, 5, 9)), 0));
        assert_eq!(locks.lock(FILE, lock(3, 5, 9), 0), Err(InodeError::Locked));

        locks.take_back(FILE, delegation, [lock(2, 0, 4)].into()).unwrap();
        assert_eq!(locks.lock(FILE, lock(3, 4, 9), 0), Err(InodeError::Locked));
        assert_eq!(locks.lock(FILE, lock(3, 5, 9), 0), Ok(()));
        locks.assert_invariants();

        locks.end_session(SessionId(2));
        assert_eq!(locks.lock(FILE, lock(3, 0, 9), 0), Ok(()));
    }
}
