//! The locks of `fcntl` and `flock`, which last as long as the mount's session. The master keeps them,
//! unless it has [delegated](crate::delegations) the file.
//!
//! Buffered changes are written back before a lock changes, and caches are dropped after one is
//! taken. The holder of a lock therefore sees all writes of the holders before it, and
//! none of those after it: a read is answered only if the lock still holds after the fetch.

use std::collections::BTreeMap;
use std::time::Duration;

use fuser::Errno;
use synod_fs_client::Session;
use synod_fs_client::inode::{Lock, LockFamily, LockMode, SILENT_DELEGATE, SessionId};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::errno::{Result, errno};
use crate::handles::Handle;
use crate::mount::Mount;
use crate::node::Node;
use crate::sqlite::CLAIM_OWNER;
use crate::writer::{Data, Destination};

/// The first and the longest pause of a waiter between two questions to the master.
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// The last byte of a lock that reaches to the end of the file.
pub(crate) const END: u64 = i64::MAX as u64;

/// The holders on this mount that may have a lock on a file, each with the handle that it used last.
#[derive(Default)]
pub(crate) struct Locks {
    holders: BTreeMap<(LockFamily, u64), Handle>,
    incarnation: u64,
    /// The mode of the mount's [claim](crate::sqlite), if the master has confirmed one.
    pub(crate) claim: Option<LockMode>,
}

impl Locks {
    pub(crate) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    /// The session in which the locks were taken, if there are any.
    pub(crate) fn session(&self) -> Option<SessionId> {
        (!self.is_empty()).then_some(SessionId(self.incarnation))
    }

    /// Whether the locks have ended with their session. They are then forgotten.
    pub(crate) fn take_lost(&mut self, session: &Session) -> bool {
        let is_lost = !self.is_empty() && session.has_lost(self.incarnation);
        if is_lost {
            self.holders.clear();
            self.claim = None;
        }
        is_lost
    }
}

/// An event that ends locks.
pub(crate) enum Closing {
    /// A process closes any descriptor of the file, which ends its POSIX locks.
    Descriptor(u64),
    /// An open file ends, and with it the locks of `flock` and of `F_OFD_SETLK`.
    Handle(Handle),
}

impl Mount {
    /// Sets a lock. If the request `waits`, it does so until `interrupted` is signalled.
    pub(crate) async fn lock(
        &self,
        node: &Node,
        handle: Handle,
        lock: Lock,
        waits: bool,
        interrupted: &Notify,
    ) -> Result<()> {
        self.claim_database(node, handle, lock).await?;
        let mut pause = MIN_PAUSE;
        loop {
            let result = self.try_lock(node, handle, lock).await;
            if result != Err(Errno::EAGAIN) {
                return result;
            }
            if waits && lock.family == LockFamily::Flock {
                // As on Linux, a holder gives up its shared lock while it waits for an exclusive one.
                self.try_lock(node, handle, Lock { mode: LockMode::Free, ..lock }).await?;
            }

            // A request that does not wait asks too, since the refusal may be for a silent delegate.
            while self.conflict(node, lock, interrupted).await?.is_some() {
                if !waits {
                    return result;
                }
                wait(pause, interrupted).await?;
                pause = MAX_PAUSE.min(2 * pause);
            }
        }
    }

    /// Answers `F_GETLK`.
    pub(crate) async fn test_lock(
        &self,
        node: &Node,
        handle: Handle,
        lock: Lock,
        interrupted: &Notify,
    ) -> Result<Option<Lock>> {
        self.claim_database(node, handle, lock).await?;
        self.conflict(node, lock, interrupted).await
    }

    async fn conflict(
        &self,
        node: &Node,
        lock: Lock,
        interrupted: &Notify,
    ) -> Result<Option<Lock>> {
        self.writer.send_unsent().await?;
        loop {
            match self.delegations.find_conflict(&self.master, node.id, lock).await? {
                // Any answer may be wrong until that mount returns, or its session ends.
                Some(held) if held.session == SILENT_DELEGATE => {
                    wait(MAX_PAUSE, interrupted).await?;
                }
                held => return Ok(held),
            }
        }
    }

    /// Whether the session has ended, or is in doubt, since the file was first locked.
    pub(crate) fn may_have_lost_locks(&self, node: &Node) -> bool {
        let locked_in = node.view().locked_in;
        locked_in.is_some() && locked_in != self.master.session().incarnation()
    }

    /// Fails unless the locks of `handle` have held until now. Must follow each fetch for a reader,
    /// which may otherwise get the changes of the next holder.
    pub(crate) async fn confirm_locks(&self, node: &Node, handle: Handle) -> Result<()> {
        if !self.may_have_lost_locks(node) {
            return Ok(());
        }
        let mut data = node.data.lock().await;
        self.writer.check_session(node, &mut data).await?;
        data.check_locks(handle)
    }

    pub(crate) async fn try_lock(&self, node: &Node, handle: Handle, lock: Lock) -> Result<()> {
        let mut data = node.data.lock().await;
        self.writer.write_back(node, &mut data, Destination::Any).await.ok();
        let holder = (lock.family, lock.owner);
        if lock.mode == LockMode::Free {
            if data.locks.holders.contains_key(&holder) {
                self.unlock(node, &mut data, lock).await?;
            }
            self.callers.note_lock(self.master.session(), node.id, handle, lock);
            return Ok(());
        }
        data.check_locks(handle)?;
        self.master.client()?;
        let incarnation = self.master.session().confirm().await.map_err(errno)?;
        if data.locks.is_empty() {
            data.locks.incarnation = incarnation;
        }
        node.view().locked_in.get_or_insert(incarnation);
        let outcome = self.delegations.set_lock(&self.master, &self.handles, node, lock).await;
        // A request without an answer may have taken the lock too.
        if matches!(outcome, Ok(()) | Err(Errno::EIO)) {
            data.locks.holders.insert(holder, handle);
        }
        outcome.map_err(|errno| if errno == Errno::EFBIG { Errno::ENOLCK } else { errno })?;
        if lock.owner == CLAIM_OWNER {
            data.locks.claim = Some(lock.mode);
        } else {
            self.callers.note_lock(
                self.master.session(),
                node.id,
                handle,
                Lock { session: SessionId(incarnation), ..lock },
            );
        }
        data.drop_caches();
        drop(data);
        self.nodes.invalidate_pages(node.id).await;
        Ok(())
    }

    async fn unlock(&self, node: &Node, data: &mut Data, lock: Lock) -> Result<()> {
        self.delegations.set_lock(&self.master, &self.handles, node, lock).await?;
        if lock.first == 0 && lock.last >= END {
            data.locks.holders.remove(&(lock.family, lock.owner));
        }
        Ok(())
    }

    pub(crate) async fn unlock_all(&self, node: &Node, data: &mut Data, closing: Closing) {
        let ends = |(holder, handle): &(&(LockFamily, u64), &Handle)| match closing {
            Closing::Descriptor(owner) => **holder == (LockFamily::Posix, owner),
            Closing::Handle(closed) => **handle == closed,
        };
        let holders: Vec<_> =
            data.locks.holders.iter().filter(ends).map(|(holder, _)| *holder).collect();
        for (family, owner) in holders {
            self.writer.write_back(node, data, Destination::Any).await.ok();
            let free = self.master.session().lock(family, owner, LockMode::Free);
            if !data.locks.is_empty() && self.unlock(node, data, free).await.is_err() {
                // No program is left to try again, and the lock must not stay for good.
                self.master.session().abandon();
                data.locks.holders.remove(&(family, owner));
            }
        }
    }
}

async fn wait(pause: Duration, interrupted: &Notify) -> Result<()> {
    match timeout(pause, interrupted.notified()).await {
        Ok(()) => Err(Errno::EINTR),
        Err(_) => Ok(()),
    }
}
