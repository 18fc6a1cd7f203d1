//! Keeps a SQLite database in WAL mode on one mount at a time.
//!
//! Connections to such a database coordinate through a mapping of the file `NAME-shm`. Two mounts
//! cannot share a mapping, so their connections would overwrite each other's commits.
//!
//! A connection begins to use that file by testing or locking [`GUARD_BYTE`]. The mount then *claims*
//! `NAME` and `NAME-wal`, until it has closed them. A claim is an ordinary lock that belongs to no
//! program. It therefore hands the contents over to the next mount, and fences a mount that has lost
//! its session. Programs that only copy the files take no claim, and meet none.

use std::time::{Duration, Instant};

use fuser::Errno;
use synod_fs_client::InodeId;
use synod_fs_client::inode::{Lock, LockFamily, LockMode, Name};
use tokio::time::sleep;

use crate::errno::{Result, errno};
use crate::handles::Handle;
use crate::mount::Mount;
use crate::node::Node;

/// The byte of `NAME-shm` that every connection keeps locked: `UNIX_SHM_DMS` in SQLite's `os_unix.c`.
const GUARD_BYTE: u64 = 128;
/// The byte that a claim locks. The kernel's locks end before it.
const CLAIM_BYTE: u64 = u64::MAX;
/// The lock owner of a mount's claims.
pub(crate) const CLAIM_OWNER: u64 = u64::MAX;
/// Time to wait for another mount's claim, and the interval between the attempts. The kernel reports
/// the end of a handle only after `close` has returned.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
const HANDOVER_PAUSE: Duration = Duration::from_millis(100);

impl Node {
    /// Remembers the database to which a file of this name would belong.
    pub(crate) fn note_name(&self, directory: InodeId, name: &str) {
        if let Some(database) = name.strip_suffix("-shm") {
            self.view().shared_memory_of = Some((directory, database.into()));
        }
    }
}

impl Mount {
    /// Claims the database, if a connection begins with this test or request of a `lock`.
    /// Errors: `EBUSY` if another mount has the database. SQLite reports that as an I/O error.
    pub(crate) async fn claim_database(
        &self,
        node: &Node,
        handle: Handle,
        lock: Lock,
    ) -> Result<()> {
        let is_guard =
            lock.first == GUARD_BYTE && lock.last == GUARD_BYTE && lock.mode != LockMode::Free;
        if !is_guard {
            return Ok(());
        }
        let Some((directory, database)) = node.view().shared_memory_of.clone() else {
            return Ok(());
        };

        self.writer.send_unsent().await?;
        for name in [database.clone(), format!("{database}-wal")] {
            let stat =
                self.master.client()?.lookup(Name::In(directory, name)).await.map_err(errno)?;
            // SQLite has opened both files by now.
            let Some(file) = stat.and_then(|stat| self.nodes.known(stat.status.id)) else {
                continue;
            };

            // The claim ends with the file's last handle, so one must exist while it is taken.
            let temporary = self.handles.open(file.id, false);
            let claimed = self.claim(&file, handle.is_writable()).await;
            self.release(&file, temporary).await;
            if claimed == Err(Errno::EAGAIN) {
                tracing::error!(
                    "the SQLite database {database} is open in WAL mode on another mount, and \
                     sharing it would lose rows; close it there, or set `PRAGMA journal_mode = DELETE`"
                );
                return Err(Errno::EBUSY);
            }
            claimed?;
        }
        Ok(())
    }

    async fn claim(&self, file: &Node, is_writable: bool) -> Result<()> {
        // Mounts that cannot write to the shared memory cannot disturb each other.
        let mode = if is_writable { LockMode::Exclusive } else { LockMode::Shared };
        let held = file.data.lock().await.locks.claim;
        if held == Some(mode) || held == Some(LockMode::Exclusive) {
            return Ok(());
        }

        let whole = self.master.session().lock(LockFamily::Posix, CLAIM_OWNER, mode);
        let claim = Lock { first: CLAIM_BYTE, last: CLAIM_BYTE, ..whole };
        // No program can close this handle, which would end the claim for all of them.
        let handle = self.handles.issue(false);
        let started_at = Instant::now();
        loop {
            match self.try_lock(file, handle, claim).await {
                Err(Errno::EAGAIN) if started_at.elapsed() < HANDOVER_TIMEOUT => {
                    sleep(HANDOVER_PAUSE).await;
                }
                claimed => return claimed,
            }
        }
    }
}
