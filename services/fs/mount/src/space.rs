//! The space that is left: for `df`, and for the decision whether a write may be buffered.
//!
//! Shells and many programs do not check the result of `close`. A write that may be refused is
//! therefore sent at once, so that `write` itself fails.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use fuser::{INodeNo, ReplyStatfs};
use synod_fs_client::InodeId;
use synod_fs_client::quotas::Room;
use synod_io::sync::lock;

use crate::errno::{Result, errno};
use crate::mount::Mount;
use crate::node::Node;
use crate::writes::Data;

/// Time for which an answer about the space is used.
const VALID: Duration = Duration::from_secs(1);
/// The unit in which space is reported.
const BLOCK_BYTES: u32 = 4_096;
/// With room for fewer files, the creation of a file is not put off.
const MIN_FILES: u64 = 10_000;

/// The bytes that may be buffered without another question.
#[derive(Clone, Copy, Default)]
pub(crate) struct Allowance {
    bytes: u64,
    has_names: bool,
    asked_at: Option<Instant>,
}

impl Allowance {
    fn is_current(self) -> bool {
        self.asked_at.is_some_and(|at| at.elapsed() < VALID)
    }

    fn take(&mut self, bytes: u64) -> bool {
        let fits = self.is_current() && bytes <= self.bytes;
        self.bytes -= if fits { bytes } else { 0 };
        fits
    }
}

impl Mount {
    /// Books the room to buffer this many bytes, if that needs no request.
    pub(crate) fn take_allowance(&self, data: &mut Data, bytes: u64) -> bool {
        !self.is_refused.load(Relaxed)
            && !self.is_stopping.load(Relaxed)
            && (lock(&self.allowance).take(bytes) || data.allowance.take(bytes))
    }

    /// Like `take_allowance`, after asking the master if the last answer is old.
    pub(crate) async fn may_buffer(&self, node: &Node, data: &mut Data, bytes: u64) -> bool {
        self.renew_allowance().await;
        if self.take_allowance(data, bytes) {
            return true;
        }
        // The mount's allowance is that of its tightest directory, which may be another one.
        if !data.allowance.is_current() && data.unsent.is_none() {
            data.allowance = self.ask_allowance(node.id).await;
        }
        self.take_allowance(data, bytes)
    }

    /// Whether every directory has room for many more files.
    pub(crate) async fn has_room_for_names(&self) -> bool {
        self.renew_allowance().await;
        lock(&self.allowance).has_names && !self.is_refused.load(Relaxed)
    }

    async fn renew_allowance(&self) {
        if !lock(&self.allowance).is_current() {
            let allowance = self.ask_allowance(self.root()).await;
            *lock(&self.allowance) = allowance;
        }
    }

    async fn ask_allowance(&self, id: InodeId) -> Allowance {
        // After a failure nothing is buffered, and the write itself reports the reason.
        let room = self.room(id, true).await.unwrap_or_default();
        Allowance {
            bytes: room.safe_bytes.saturating_sub(self.buffered_bytes.load(Relaxed) as u64),
            has_names: room.safe_files >= MIN_FILES,
            asked_at: Some(Instant::now()),
        }
    }

    async fn room(&self, id: InodeId, for_writing: bool) -> Result<Room> {
        self.client()?.room(id, self.options.layout.copies, for_writing).await.map_err(errno)
    }

    /// Reports the space for files with this mount's number of copies, within the inode's quotas.
    pub(crate) async fn space(&self, inode: INodeNo) -> Result<Room> {
        self.send_unsent().await.and(self.room(self.id(inode), false).await)
    }
}

pub(crate) fn reply_space(reply: ReplyStatfs, room: Result<Room>) {
    match room {
        Ok(Room { total, available, .. }) => {
            let [all, free] =
                [total, available].map(|amount| amount.bytes / u64::from(BLOCK_BYTES));
            reply.statfs(
                all,
                free,
                free,
                total.files,
                available.files,
                BLOCK_BYTES,
                255,
                BLOCK_BYTES,
            );
        }
        Err(errno) => reply.error(errno),
    }
}
