//! Delegations: a mount decides on the `fcntl` and `flock` locks of a file without the master. They
//! need feature level 8. `core/src/client/locks.rs` has the mount's part.
//!
//! 1. A file is delegated only while no other session has such a lock on it.
//! 2. No other session gets a lock while it is delegated. Its request recalls the delegation, and waits.
//! 3. A delegation ends only with its session or its inode, or when the mount returns it together with its locks.

use alloc::vec::Vec;

use crate::chunks::Rules;
use crate::inode::{Delegation, InodeError, Lock, LockFamily, LockMode, Op, SessionId};
use crate::locks::{MAX_LOCKED_FILES, MAX_LOCKS_PER_FILE};
use crate::{Error, InodeId, Namespace, PAGE};

/// Time for which requests wait for a recalled delegation. After it, the whole file counts as locked.
const RECALL_MS: u64 = 2_000;
/// Time after a recall for which a file is not delegated, so that two mounts do not pass it to and fro.
const CONTENDED_MS: u64 = 5_000;

impl Lock {
    fn can_be_delegated(&self) -> bool {
        self.family != LockFamily::Upload && self.mode != LockMode::Free
    }
}

impl Namespace {
    pub(crate) fn may_delegate(&self, file: InodeId, session: SessionId) -> bool {
        let mut locks = self.locks.get(&file).into_iter().flatten();
        self.has_level_8()
            && self.mounts.sessions.contains_key(&session)
            && self.mounts.delegations.len() < MAX_LOCKED_FILES
            && !self.mounts.delegations.contains_key(&file)
            && !self.mounts.recalls.contains_key(&file)
            && !locks.any(|lock| lock.can_be_delegated() && lock.session != session)
    }

    /// Returns whether the delegation is granted.
    pub(crate) fn delegate(&mut self, file: InodeId, delegation: Delegation) -> bool {
        // The session's locks stay in the table. The mount may never learn of this grant, and then
        // goes on to change them one by one.
        let is_granted = self.may_delegate(file, delegation.session);
        if is_granted {
            self.mounts.delegations.insert(file, delegation);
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
        if self.mounts.delegations.get(&file) != Some(&delegation) {
            return Ok(());
        }

        self.mounts.delegations.remove(&file);
        let before = self.locks.get(&file).into_iter().flatten();
        locks.extend(before.filter(|lock| !lock.can_be_delegated()));
        self.set_locks(file, locks);
        Ok(())
    }

    /// Whether only another session knows if `lock` is free.
    pub(crate) fn is_delegated_against(&self, file: InodeId, lock: &Lock) -> bool {
        let delegation = self.mounts.delegations.get(&file);
        delegation.is_some_and(|delegation| delegation.session != lock.session)
            && lock.can_be_delegated()
            && self.rules.lock_recalls_delegation()
    }

    pub(crate) fn is_overdue(&self, file: InodeId) -> bool {
        let recalled_ms = self.mounts.recalls.get(&file);
        recalled_ms.is_some_and(|recalled_ms| self.counters.uptime_ms - recalled_ms > RECALL_MS)
    }

    /// Recalls the delegation that is in the way of `op`. Returns whether `op` must wait for it.
    pub(crate) fn recall_delegation(&mut self, op: &Op) -> bool {
        let file = match op {
            Op::Lock(subject, lock) => {
                self.subject(subject).ok().filter(|file| self.is_delegated_against(*file, lock))
            }
            Op::Recall(subject) => {
                self.subject(subject).ok().filter(|file| self.mounts.delegations.contains_key(file))
            }
            _ => None,
        };
        let Some(file) = file else { return false };
        self.mounts.recalls.entry(file).or_insert(self.counters.uptime_ms);
        !self.is_overdue(file)
    }

    pub(crate) fn recalled_from(&self, session: SessionId) -> Vec<(InodeId, Delegation)> {
        let files = self.mounts.recalls.keys();
        let held = files.filter_map(|file| Some((*file, *self.mounts.delegations.get(file)?)));
        held.filter(|(_, delegation)| delegation.session == session).take(PAGE).collect()
    }

    pub(crate) fn drop_delegations(&mut self, session: SessionId) {
        for (file, delegation) in &self.mounts.delegations.clone() {
            if delegation.session == session {
                self.mounts.delegations.remove(file);
            }
        }
    }

    pub(crate) fn expire_recalls(&mut self) {
        for (file, recalled_ms) in &self.mounts.recalls.clone() {
            let is_old = self.counters.uptime_ms - recalled_ms > CONTENDED_MS;
            if is_old && !self.mounts.delegations.contains_key(file) {
                self.mounts.recalls.remove(file);
            }
        }
    }
}
