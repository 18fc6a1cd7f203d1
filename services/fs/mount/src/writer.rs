//! Buffers the changes of files, and sends them to the cluster.
//!
//! | module | job |
//! |---|---|
//! | `writes`, `extents` | takes writes into a file's buffer |
//! | `dirty`, `space` | the index of all buffers; the decision whether there is room for more |
//! | `write_back`, `upload`, `appends` | sends the buffers |

mod appends;
mod dirty;
mod extents;
mod space;
mod upload;
mod write_back;
mod writes;

use std::sync::Arc;

use fuser::{Errno, INodeNo};
use synod_fs_client::inode::{Make, SessionId, Update};
use synod_fs_client::quotas::Room;
use synod_fs_client::{File, InodeId};
use tokio::sync::Semaphore;

use crate::contents::{Contents, Version};
use crate::errno::{Result, errno};
use crate::handles::{Handle, Handles};
use crate::locks::Locks;
use crate::master::Master;
use crate::node::Node;
use crate::nodes::Nodes;
use crate::reservation::Reservation;
use crate::session::SessionState;
use dirty::Dirty;
use extents::Extents;
use space::{Allowance, Space};
use upload::Upload;
pub(crate) use write_back::Destination;
pub(crate) use writes::Write;

/// Maximum number of files that are written in the background. Further writers wait for the cluster.
const MAX_UPLOADS: usize = 16;

/// The owner of all buffered bytes.
///
/// - Bytes stay in a buffer only if the master has reported room for them.
/// - Buffered changes are sent in the session of their locks, and are dropped once that is lost.
/// - Every handle that was open when changes were lost gets the error.
pub(crate) struct Writer {
    master: Arc<Master>,
    nodes: Arc<Nodes>,
    handles: Arc<Handles>,
    reservation: Arc<Reservation>,
    /// The number of copies of a new file.
    copies: u8,
    dirty: Dirty,
    space: Space,
    uploads: Arc<Semaphore>,
}

/// The buffers, caches and locks of a file.
#[derive(Default)]
pub(crate) struct Data {
    /// The file's creation, if the master does not have the file yet.
    pub(crate) unsent: Option<Make>,
    /// Whether this mount has made the file, and has had it open since.
    pub(crate) is_new: bool,
    /// Attributes that are set after the bytes are written.
    pub(crate) update: Update,
    extents: Extents,
    /// Whether the extents are one run of appends, whose offset is only a guess.
    appends: bool,
    /// Whether the file was empty when the first of the extents was written.
    is_from_empty: bool,
    allowance: Allowance,
    upload: Option<Upload>,
    /// Keeps the lease between the writes of one session, whose end revokes it.
    file: Option<(SessionId, File)>,
    /// The error of the last lost write, and the number below which handles were open then.
    failure: Option<(Errno, u64)>,
    /// The number below which handles were open when locks were lost.
    unlocked_below: u64,
    /// Whether it is known that no part of the file is only in the master's log.
    pub(crate) is_on_disks: bool,
    pub(crate) contents: Option<Arc<Contents>>,
    /// The version that the kernel's pages have, if it is known.
    pub(crate) kernel_version: Option<Version>,
    pub(crate) locks: Locks,
    /// The session in which a writer of the buffered changes had a lock, on any file.
    pub(crate) held: Option<SessionId>,
}

impl Data {
    /// The session whose locks the buffered changes rely on. They are lost with it.
    pub(crate) fn session(&self) -> Option<SessionId> {
        self.locks.session().or(self.held)
    }

    /// Whether a change that relies on the locks of `held` may join the buffered ones. An upload that
    /// began without a lock would go on in the next session.
    pub(crate) fn may_bind(&self, held: Option<SessionId>) -> bool {
        self.upload.is_none() || held.is_none() || self.held.is_some()
    }

    /// Fails if locks were lost while `handle` was open. Its program must not read on either.
    pub(crate) fn check_locks(&self, handle: Handle) -> Result<()> {
        if handle.number() < self.unlocked_below { Err(Errno::EIO) } else { Ok(()) }
    }

    /// Fails if writes or locks were lost while `handle` was open.
    pub(crate) fn check_writes(&self, handle: Handle) -> Result<()> {
        let failure = self.failure.filter(|(_, bound)| handle.number() < *bound);
        failure.map_or(Ok(()), |(errno, _)| Err(errno))
    }

    /// Whether changes were lost since the file was opened.
    pub(crate) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(crate) fn drop_caches(&mut self) {
        (self.contents, self.kernel_version, self.is_on_disks) = (None, None, false);
    }

    /// Frees what only an open file needs.
    pub(crate) fn close(&mut self) {
        (self.contents, self.file, self.failure) = (None, None, None);
        self.is_new = false;
    }
}

impl Writer {
    pub(crate) fn new(
        master: Arc<Master>,
        nodes: Arc<Nodes>,
        handles: Arc<Handles>,
        reservation: Arc<Reservation>,
        copies: u8,
    ) -> Self {
        Self {
            master,
            nodes,
            handles,
            reservation,
            copies,
            dirty: Dirty::default(),
            space: Space::default(),
            uploads: Arc::new(Semaphore::new(MAX_UPLOADS)),
        }
    }

    pub(crate) fn mark_dirty(&self, node: &Arc<Node>) {
        self.dirty.mark(node);
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Sends all further writes at once. A mount that is being unmounted would not write them back.
    pub(crate) fn stop_buffering(&self) {
        self.space.stop();
    }

    /// Makes the buffered changes rely on the locks of `held`. A change that has waited since it was
    /// admitted must not join a buffer of a later session, so this repeats that check.
    pub(crate) fn bind(&self, data: &mut Data, held: Option<SessionId>) -> Result<()> {
        data.held = data.held.or(self.master.session().unless_lost(held)?);
        Ok(())
    }

    /// Books the room to buffer this many bytes, after asking the master if the last answer is old.
    async fn may_buffer(&self, node: &Node, data: &mut Data, bytes: u64) -> bool {
        self.renew_allowance().await;
        if self.space.take(&mut data.allowance, bytes) {
            return true;
        }
        // The mount's allowance is that of its tightest directory, which may be another one.
        if !data.allowance.is_current() && data.unsent.is_none() {
            data.allowance = self.ask_allowance(node.id).await;
        }
        self.space.take(&mut data.allowance, bytes)
    }

    /// Whether every directory has room for many more files.
    pub(crate) async fn has_room_for_names(&self) -> bool {
        self.renew_allowance().await;
        self.space.has_names()
    }

    async fn renew_allowance(&self) {
        if !self.space.is_current() {
            self.space.renew(self.ask_allowance(self.nodes.root()).await);
        }
    }

    async fn ask_allowance(&self, id: InodeId) -> Allowance {
        // After a failure nothing is buffered, and the write itself reports the reason.
        let room = self.room(id, true).await.unwrap_or_default();
        Allowance::new(room, self.dirty.bytes())
    }

    async fn room(&self, id: InodeId, for_writing: bool) -> Result<Room> {
        self.master.client()?.room(id, self.copies, for_writing).await.map_err(errno)
    }

    /// Reports the space for files with this mount's number of copies, within the inode's quotas.
    pub(crate) async fn room_for_statfs(&self, inode: INodeNo) -> Result<Room> {
        self.send_unsent().await.and(self.room(self.nodes.id(inode), false).await)
    }
}
