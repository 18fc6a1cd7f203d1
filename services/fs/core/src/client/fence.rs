//! Binds each process of a mount to the session in which it has taken its locks.
//!
//! A lock on one file often guards others, as that of a database guards its journal. All changes of
//! a process with a lock therefore belong to the lock's session, and fail once that has ended.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_engine::Without;
use synod_fs_namespace::InodeId;
use synod_fs_namespace::chunks::Rules;
use synod_fs_namespace::inode::{Lock, LockFamily, LockMode, SessionId};

/// The locks that one owner has on one file, or believes to have.
struct Hold {
    session: SessionId,
    process: u32,
    /// The open file through which the last lock was taken.
    handle: u64,
    ranges: Vec<Lock>,
}

/// The holders of locks on one mount.
#[derive(Default)]
pub struct Fence {
    rules: Without,
    holds: BTreeMap<(InodeId, LockFamily, u64), Hold>,
}

impl Fence {
    /// Like `default`, for simulations and tests that disable safety rules.
    pub fn with_rules(rules: Without) -> Self {
        Self { rules, holds: BTreeMap::new() }
    }

    /// Records a lock that was granted or freed. `alive` is the session that lasts for certain now.
    pub fn set(&mut self, file: InodeId, handle: u64, lock: Lock, alive: Option<SessionId>) {
        let key = (file, lock.family, lock.owner);
        let new = Hold { session: lock.session, process: lock.pid, handle, ranges: Vec::new() };
        if lock.mode != LockMode::Free {
            self.holds.entry(key).or_insert(new).handle = handle;
        }

        // After a loss, unlocking lifts no fence. A program that has met an error unlocks, and may
        // then clean up files that belong to the next holder.
        let Some(hold) = self.holds.get_mut(&key) else { return };
        hold.ranges = Lock { session: hold.session, ..lock }.applied_to(&hold.ranges);
        if hold.ranges.is_empty() && alive == Some(hold.session) {
            self.holds.remove(&key);
        }
    }

    /// Records that `owner` has closed a descriptor of `file`, which ends its POSIX locks.
    pub fn closed(&mut self, file: InodeId, owner: u64) {
        self.holds.remove(&(file, LockFamily::Posix, owner));
    }

    /// Records that the last descriptor of an open file is closed.
    pub fn released(&mut self, handle: u64) {
        self.holds.retain(|_, hold| hold.handle != handle);
    }

    /// The session to which a change must belong; `None` if its caller has no lock.
    ///
    /// `is_caller` tests a process. `has_open` tests whether the caller has a file open, because
    /// children inherit a `flock` with their descriptors.
    pub fn session_of(
        &self,
        current: SessionId,
        is_caller: impl Fn(u32) -> bool,
        has_open: impl Fn(InodeId) -> bool,
    ) -> Option<SessionId> {
        let own = self.holds.iter().filter(|((file, family, _), hold)| {
            is_caller(hold.process) || *family == LockFamily::Flock && has_open(*file)
        });

        // A lock in the current session does not make up for one that is lost.
        let session = own.map(|(_, hold)| hold.session).min_by_key(|session| *session == current);
        session.filter(|session| *session == current || self.rules.lost_lock_fences_process())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: InodeId = InodeId(7);
    const OLD: SessionId = SessionId(10);
    const NEW: SessionId = SessionId(11);

    fn lock(session: SessionId, mode: LockMode, first: u64, last: u64) -> Lock {
        Lock { session, owner: 1, family: LockFamily::Posix, mode, first, last, pid: 100 }
    }

    fn session_of(fence: &Fence, process: u32) -> Option<SessionId> {
        fence.session_of(NEW, |holder| holder == process, |_| true)
    }

    #[test]
    fn a_process_is_bound_until_it_has_freed_its_last_range() {
        let mut fence = Fence::default();
        fence.set(FILE, 1, lock(OLD, LockMode::Shared, 0, 9), Some(OLD));
        fence.set(FILE, 1, lock(OLD, LockMode::Free, 0, 4), Some(OLD));
        assert_eq!([100, 101].map(|process| session_of(&fence, process)), [Some(OLD), None]);
        fence.set(FILE, 1, lock(OLD, LockMode::Free, 5, 9), Some(OLD));
        assert_eq!(session_of(&fence, 100), None);
    }

    #[test]
    fn only_closing_ends_the_fence_of_a_lost_lock() {
        let mut fence = Fence::default();
        fence.set(FILE, 1, lock(OLD, LockMode::Exclusive, 0, 9), Some(OLD));
        fence.set(InodeId(2), 2, lock(NEW, LockMode::Exclusive, 0, 9), Some(NEW));
        for mode in [LockMode::Free, LockMode::Exclusive, LockMode::Free] {
            fence.set(FILE, 3, lock(NEW, mode, 0, 9), Some(NEW));
            assert_eq!(session_of(&fence, 100), Some(OLD));
        }
        fence.closed(FILE, 1);
        assert_eq!(session_of(&fence, 100), Some(NEW));
    }
}
