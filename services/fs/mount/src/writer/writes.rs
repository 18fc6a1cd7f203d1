//! Takes the writes to a file: into its buffer, or through to the cluster.

use std::sync::Arc;

use fuser::{Errno, WriteFlags};
use synod_fs_client::inode::SessionId;

use super::appends::MAX_APPEND_BYTES;
use super::extents::PIECE_BYTES;
use super::upload::Upload;
use super::{Data, Destination, Writer};
use crate::attributes::{now, without_set_id};
use crate::errno::{Result, errno};
use crate::handles::Handle;
use crate::node::Node;

/// Buffered bytes of one file, and of all files, beyond which a writer waits for the cluster.
const MAX_FILE_BYTES: usize = 2 * PIECE_BYTES;
const MAX_BUFFERED_BYTES: usize = 256 << 20;
/// Separate runs of bytes in one file, beyond which a writer waits. Each costs a request.
const MAX_RUNS: usize = 1_024;

/// The parts of a write request beside its bytes.
#[derive(Clone, Copy)]
pub(crate) struct Write {
    handle: Handle,
    /// The session of the writer's locks.
    held: Option<SessionId>,
    offset: u64,
    drops_set_id: bool,
    is_synchronous: bool,
    appends: bool,
}

impl Write {
    pub(crate) fn new(
        handle: Handle,
        held: Option<SessionId>,
        offset: u64,
        write_flags: WriteFlags,
        open_flags: i32,
    ) -> Self {
        Self {
            handle,
            held,
            offset,
            drops_set_id: write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID),
            is_synchronous: open_flags & libc::O_DSYNC != 0,
            appends: open_flags & libc::O_APPEND != 0
                && !write_flags.contains(WriteFlags::FUSE_WRITE_CACHE),
        }
    }

    /// Whether the write can join those in the buffer.
    fn fits(self, data: &Data) -> bool {
        let is_empty = data.extents.count() == 0 && data.upload.is_none();
        data.may_bind(self.held) && (self.appends == data.appends || is_empty)
    }
}

impl Writer {
    /// Buffers a write, if that needs no request. [`drain`](Self::drain) must follow.
    pub(crate) fn try_buffer(
        &self,
        node: &Arc<Node>,
        data: &mut Data,
        write: Write,
        bytes: &[u8],
    ) -> Option<Result<Write>> {
        let is_ready = write.fits(data) && self.space.take(&mut data.allowance, bytes.len() as u64);
        is_ready.then(|| self.buffer(node, data, write, bytes))
    }

    /// Handles a write that may have to wait for the cluster.
    pub(crate) async fn write(
        &self,
        node: &Arc<Node>,
        data: &mut Data,
        write: Write,
        bytes: &[u8],
    ) -> Result<()> {
        data.check_writes(write.handle)?;
        let may_buffer = self.may_buffer(node, data, bytes.len() as u64).await;
        if !may_buffer || !write.fits(data) {
            self.write_back(node, data, Destination::Any).await?;
        }
        let write = self.buffer(node, data, write, bytes)?;
        if may_buffer {
            return self.drain(node, data, write).await;
        }

        // The buffer holds only this write, whose caller gets the error. No other write is lost.
        let before = data.failure;
        let destination = if write.is_synchronous { Destination::Disks } else { Destination::Any };
        let sent = self.write_back(node, data, destination).await;
        if data.check_locks(write.handle).is_ok() {
            data.failure = before;
        }
        sent
    }

    /// Copies written bytes into the buffer. Returns the write with the offset that it has got.
    fn buffer(
        &self,
        node: &Arc<Node>,
        data: &mut Data,
        mut write: Write,
        bytes: &[u8],
    ) -> Result<Write> {
        data.check_writes(write.handle)?;
        self.master.client()?;
        let (layout, size) = {
            let status = &node.view().stat.status;
            (status.layout.ok_or(Errno::EISDIR)?, status.size)
        };
        write.offset = if write.appends { size } else { write.offset };
        let end = write.offset.saturating_add(bytes.len() as u64);
        if end >= u64::from(layout.chunk_bytes) << 32 {
            return Err(Errno::EFBIG);
        }

        self.bind(data, write.held)?;
        self.mark_dirty(node);
        if data.extents.count() == 0 {
            data.is_from_empty = size == 0;
        }
        self.dirty.change(&mut data.extents, |extents| extents.insert(write.offset, bytes));
        data.appends = write.appends;
        (data.contents, data.kernel_version, data.update.modified) = (None, None, None);

        let mut view = node.view();
        view.are_times_shown = false;
        let stat = &mut view.stat;
        (stat.status.size, stat.modified) = (size.max(end), now());
        stat.changed = stat.modified;
        if write.drops_set_id && without_set_id(stat.mode) != stat.mode {
            stat.mode = without_set_id(stat.mode);
            data.update.mode = Some(stat.mode);
        }
        Ok(write)
    }

    /// Sends what should not stay in the buffer after a write.
    pub(crate) async fn drain(&self, node: &Node, data: &mut Data, write: Write) -> Result<()> {
        if write.drops_set_id && data.update.mode.is_some() && data.unsent.is_none() {
            self.nodes.invalidate_attributes(node.id);
        }
        if write.is_synchronous {
            return self.sync(node, data, write.handle).await;
        }
        // Under a lock, each write is checked against the session just before it is sent.
        if data.extents.bytes() >= PIECE_BYTES && data.locks.is_empty() && !data.appends {
            let sent = self.upload_piece(node, data, write.offset).await;
            if let Err(errno) = sent {
                return self.finish_write_back(node, data, Err(errno)).await;
            }
        }
        let is_full = data.extents.bytes()
            >= if data.appends { MAX_APPEND_BYTES } else { MAX_FILE_BYTES }
            || data.extents.count() >= MAX_RUNS
            || self.dirty.bytes() >= MAX_BUFFERED_BYTES;
        if is_full { self.write_back(node, data, Destination::Disks).await } else { Ok(()) }
    }

    async fn upload_piece(&self, node: &Node, data: &mut Data, offset: u64) -> Result<()> {
        let Some((start, piece)) =
            self.dirty.change(&mut data.extents, |extents| extents.take_piece(offset))
        else {
            return Ok(());
        };
        // A file that is written steadily needs no write-back by age, unless other runs wait too.
        if data.extents.count() <= 1 && data.extents.starts_at_or_after(start) {
            self.dirty.reset_age(node);
        }
        self.send_creation(data).await?;
        if let Some(elsewhere) = data.upload.take_if(|upload| upload.offset != start) {
            elsewhere.finish().await?;
        }
        let file = self.file(node, data)?;
        let mut upload = match (data.upload.take(), self.uploads.clone().try_acquire_owned()) {
            (Some(upload), _) => upload,
            (None, Ok(permit)) => Upload::start(&file, start, permit),
            (None, Err(_)) => return file.write(start, piece).await.map_err(errno),
        };
        if !upload.send(piece).await {
            return upload.finish().await.and(Err(Errno::EIO));
        }
        data.upload = Some(upload);
        Ok(())
    }
}
