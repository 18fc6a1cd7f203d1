//! Buffers the changes to a file, and writes them back.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fuser::Errno;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use synod_fs_client::inode::{InodeError, MAX_CONTENTS_BYTES, Make, Name, Op, Update};
use synod_fs_client::{Error, File, Path};
use synod_io::sync::lock;
use tokio::time::sleep;

use crate::attributes::{now, without_set_id};
use crate::contents::{Contents, Version};
use crate::errno::{Result, errno};
use crate::extents::{Extents, PIECE_BYTES};
use crate::files::Handle;
use crate::locks::Locks;
use crate::mount::Mount;
use crate::node::Node;
use crate::upload::Upload;

/// Buffered bytes of one file, and of all files, beyond which a writer waits for the cluster.
const MAX_FILE_BYTES: usize = 2 * PIECE_BYTES;
const MAX_BUFFERED_BYTES: usize = 256 << 20;
/// Separate runs of bytes in one file, beyond which a writer waits. Each costs a request.
const MAX_RUNS: usize = 1_024;
/// Runs that are written at a time. Those of one chunk share their syncs.
const PARALLEL_RUNS: usize = 32;
/// Age at which buffered changes are written back, and the interval between checks for them.
const MAX_AGE: Duration = Duration::from_secs(2);
const AGE_CHECK: Duration = Duration::from_millis(500);

/// The buffers, caches and locks of a file.
#[derive(Default)]
pub(crate) struct Data {
    /// The file's creation, if the master does not have the file yet.
    pub(crate) unsent: Option<Make>,
    /// Attributes that are set after the bytes are written.
    pub(crate) update: Update,
    extents: Extents,
    upload: Option<Upload>,
    /// Keeps the lease between writes.
    file: Option<File>,
    /// The error of the last loss, and the number below which handles were open then.
    failure: Option<(Errno, u64)>,
    /// Whether it is known that no part of the file is only in the master's log.
    pub(crate) is_on_disks: bool,
    pub(crate) contents: Option<Arc<Contents>>,
    /// The version that the kernel's pages have, if it is known.
    pub(crate) kernel_version: Option<Version>,
    pub(crate) locks: Locks,
}

impl Data {
    /// Fails if writes or locks were lost while `handle` was open.
    pub(crate) fn check(&self, handle: Handle) -> Result<()> {
        self.failure
            .filter(|(_, bound)| handle.number() < *bound)
            .map_or(Ok(()), |(errno, _)| Err(errno))
    }

    pub(crate) fn drop_caches(&mut self) {
        (self.contents, self.kernel_version, self.is_on_disks) = (None, None, false);
    }

    /// Frees what only an open file needs.
    pub(crate) fn close(&mut self) {
        (self.contents, self.file) = (None, None);
    }
}

impl Mount {
    pub(crate) fn mark_dirty(&self, node: &Arc<Node>) {
        if !std::mem::replace(&mut node.view().is_dirty, true) {
            lock(&self.dirty).insert(node.id, (node.clone(), Instant::now()));
        }
    }

    /// Copies written bytes into the buffer. [`drain`](Self::drain) must follow.
    pub(crate) fn buffer(
        &self,
        node: &Arc<Node>,
        data: &mut Data,
        handle: Handle,
        offset: u64,
        bytes: &[u8],
    ) -> Result<()> {
        data.check(handle)?;
        self.client()?;
        let end = offset.saturating_add(bytes.len() as u64);
        let layout = node.view().stat.status.layout.ok_or(Errno::EISDIR)?;
        if end >= u64::from(layout.chunk_bytes) << 32 {
            return Err(Errno::EFBIG);
        }
        self.mark_dirty(node);
        self.change_extents(data, |extents| extents.insert(offset, bytes));
        (data.contents, data.kernel_version, data.update.modified) = (None, None, None);
        let stat = &mut node.view().stat;
        (stat.status.size, stat.modified, stat.changed) = (stat.status.size.max(end), now(), now());
        Ok(())
    }

    /// Takes the setuid and setgid bits from a file with buffered writes.
    pub(crate) fn drop_set_id(node: &Node, data: &mut Data) -> bool {
        let stat = &mut node.view().stat;
        let (before, after) = (stat.mode, without_set_id(stat.mode));
        if before != after {
            (stat.mode, data.update.mode) = (after, Some(after));
        }
        before != after
    }

    /// Sends what should not stay in the buffer after a write at `offset`.
    pub(crate) async fn drain(&self, node: &Node, data: &mut Data, offset: u64) -> Result<()> {
        // Under a lock, each write is checked against the session just before it is sent.
        if data.extents.bytes() >= PIECE_BYTES && data.locks.is_empty() {
            let sent = self.upload_piece(node, data, offset).await;
            if let Err(errno) = sent {
                return self.finish_write_back(node, data, Err(errno)).await;
            }
        }
        let is_full = data.extents.bytes() >= MAX_FILE_BYTES
            || data.extents.count() >= MAX_RUNS
            || self.buffered_bytes.load(Relaxed) >= MAX_BUFFERED_BYTES;
        if is_full { self.write_back(node, data, true).await } else { Ok(()) }
    }

    async fn upload_piece(&self, node: &Node, data: &mut Data, offset: u64) -> Result<()> {
        let Some((start, piece)) = self.change_extents(data, |extents| extents.take_piece(offset))
        else {
            return Ok(());
        };
        // A file that is written steadily needs no write-back by age, unless other runs wait too.
        if data.extents.count() <= 1 && data.extents.starts_at_or_after(start) {
            lock(&self.dirty).entry(node.id).and_modify(|(_, since)| *since = Instant::now());
        }
        self.send_creation(data, None).await?;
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

    /// Writes back the buffered changes. A failure is also reported to the file's handles.
    pub(crate) async fn settle(&self, node: &Node) -> Result<()> {
        let losses = node.losses.load(Relaxed);
        self.write_back(node, &mut *node.data.lock().await, false).await?;
        // Another task may have taken the changes, and failed.
        if node.losses.load(Relaxed) == losses { Ok(()) } else { Err(Errno::EIO) }
    }

    /// Writes back the buffered changes. With `to_disks`, no bytes go into the master's log.
    pub(crate) async fn write_back(
        &self,
        node: &Node,
        data: &mut Data,
        to_disks: bool,
    ) -> Result<()> {
        if data.locks.take_lost(&self.session) {
            tracing::error!(inode = node.id.0, "the session has timed out, and locks are lost");
            return self.finish_write_back(node, data, Err(Errno::EIO)).await;
        }
        if !node.view().is_dirty {
            return Ok(());
        }
        let mut sent = self.send_changes(node, data, to_disks).await;
        if data.locks.take_lost(&self.session) {
            tracing::error!(inode = node.id.0, "the session has timed out during a write");
            sent = Err(Errno::EIO);
        }
        self.finish_write_back(node, data, sent).await
    }

    /// Makes the file durable on its chunk servers.
    pub(crate) async fn sync(&self, node: &Node, data: &mut Data, handle: Handle) -> Result<()> {
        self.write_back(node, data, true).await.and(data.check(handle))?;
        if data.is_on_disks || self.options.is_read_only || node.view().stat.is_read_only {
            return Ok(());
        }
        let (client, file) = (self.client()?, self.file(node, data)?);
        let opened = client.open_inode(node.id).await.map_err(errno)?;
        if opened.chunks.get(&0).is_some_and(|chunk| chunk.stamp.is_logged()) {
            file.rewrite_first_chunk().await.map_err(errno)?;
            let mut update = Update::default();
            update.modified = Some(opened.stat.modified);
            self.perform(Op::Update(node.id.into(), update.into())).await?;
        }
        data.is_on_disks = true;
        Ok(())
    }

    async fn send_changes(&self, node: &Node, data: &mut Data, to_disks: bool) -> Result<Sent> {
        let mut runs = self.change_extents(data, Extents::take);
        let size = node.view().stat.status.size;
        let small = match &runs[..] {
            // A command cannot be fenced, so bytes that are written under a lock go to the disks.
            [(0, bytes)]
                if !to_disks && data.locks.is_empty() && bytes.len() <= MAX_CONTENTS_BYTES =>
            {
                Some(bytes.clone())
                    .filter(|bytes| bytes.len() as u64 == size && data.upload.is_none())
            }
            _ => None,
        };
        if let Some(contents) = small
            && let Some(sent) = self.send_with_contents(node, data, contents).await?
        {
            data.is_on_disks = false;
            return Ok(sent);
        }
        if data.unsent.is_some() && runs.is_empty() {
            let update = std::mem::take(&mut data.update);
            return self.send_creation(data, Some(update)).await;
        }
        self.send_creation(data, None).await?;
        if let Some(mut upload) = data.upload.take() {
            if runs.first().is_some_and(|(offset, _)| *offset == upload.offset) {
                // A failure is reported by `finish`.
                upload.send(runs.remove(0).1).await;
            }
            upload.finish().await?;
        }
        let file = self.file(node, data)?;
        write_runs(&file, runs).await?;
        match std::mem::take(&mut data.update) {
            update if update == Update::default() => Ok(None),
            update => self.send(Op::Update(node.id.into(), update.into())).await?.map_err(errno),
        }
    }

    /// Sends a small file in one command. Returns `None` if the master has no room for it.
    async fn send_with_contents(
        &self,
        node: &Node,
        data: &mut Data,
        contents: Bytes,
    ) -> Result<Option<Sent>> {
        let mut update = data.update.clone();
        update.contents = Some(contents);
        update.modified = update.modified.or(Some(node.view().stat.modified));
        let op = match data.unsent.clone() {
            Some(mut make) => {
                make.update = update;
                Op::Make(make.into())
            }
            None => Op::Update(node.id.into(), update.into()),
        };
        match self.send(op).await? {
            Err(Error::Inode(InodeError::NoRoom)) => Ok(None),
            sent => sent.map(Some).map_err(errno),
        }
    }

    /// Creates the file at the master, unless that has it. The default `update` is the buffered one.
    async fn send_creation(&self, data: &mut Data, update: Option<Update>) -> Result<Sent> {
        let Some(mut make) = data.unsent.clone() else { return Ok(None) };
        make.update = update.unwrap_or_else(|| {
            // Writing the bytes changes this time, so it is set afterwards.
            let modified = data.update.modified;
            let update = std::mem::take(&mut data.update);
            data.update.modified = modified;
            update
        });
        let sent = self.send(Op::Make(make.into())).await?.map_err(errno)?;
        self.forget_creation(data);
        Ok(sent)
    }

    fn forget_creation(&self, data: &mut Data) {
        if let Some(Make { name: Name::In(directory, name), .. }) = data.unsent.take() {
            lock(&self.reserved).sent(directory, name);
        }
    }

    async fn send(&self, op: Op) -> Result<std::result::Result<Sent, Error>> {
        let outcome = self.try_perform(op).await?;
        Ok(outcome.map(|outcome| outcome.stats.into_iter().next().map(Box::new)))
    }

    /// Empties the buffers. After a failure, their contents are lost.
    async fn finish_write_back(
        &self,
        node: &Node,
        data: &mut Data,
        sent: Result<Sent>,
    ) -> Result<()> {
        if let Some(upload) = data.upload.take() {
            // Only a failure leaves an upload behind. Its pieces must not overtake later writes.
            upload.finish().await.ok();
        }
        self.forget_creation(data);
        self.change_extents(data, Extents::take);
        data.update = Update::default();
        lock(&self.dirty).remove(&node.id);
        let mut view = node.view();
        view.is_dirty = false;
        match sent {
            Ok(Some(stat)) => view.learn_change(*stat, Instant::now()),
            Ok(None) => view.invalidate(),
            Err(errno) => {
                view.invalidate();
                data.drop_caches();
                let errno = if errno == Errno::ENOSPC { errno } else { Errno::EIO };
                data.failure = Some((errno, self.next_handle()));
                node.losses.fetch_add(1, Relaxed);
                tracing::error!(inode = node.id.0, ?errno, "buffered changes of a file are lost");
                return Err(errno);
            }
        }
        Ok(())
    }

    fn file(&self, node: &Node, data: &mut Data) -> Result<File> {
        let client = self.client()?;
        if data.file.is_none() {
            data.file = Some(client.file(&Path::root(), &node.view().stat).map_err(errno)?);
        }
        let file = data.file.as_ref().ok_or(Errno::EIO)?;
        Ok(data
            .locks
            .incarnation()
            .map_or_else(|| file.clone(), |held| self.session.fence(file, held)))
    }

    fn change_extents<T>(&self, data: &mut Data, change: impl FnOnce(&mut Extents) -> T) -> T {
        self.buffered_bytes.fetch_sub(data.extents.bytes(), Relaxed);
        let result = change(&mut data.extents);
        self.buffered_bytes.fetch_add(data.extents.bytes(), Relaxed);
        result
    }

    /// Writes back the files that have had buffered changes for at least `age`. Returns whether
    /// all succeeded.
    pub(crate) async fn write_back_older(&self, age: Duration) -> bool {
        let due: Vec<_> = {
            let dirty = lock(&self.dirty);
            dirty
                .values()
                .filter(|(_, since)| since.elapsed() >= age)
                .map(|(node, _)| node.clone())
                .collect()
        };
        join_all(due.iter().map(|node| self.settle(node))).await.iter().all(Result::is_ok)
    }

    pub(crate) async fn write_back_by_age(self: Arc<Self>) {
        loop {
            sleep(AGE_CHECK).await;
            self.write_back_older(MAX_AGE).await;
        }
    }
}

/// Starts no run after a failure, and waits for those in flight: they must not overtake later writes.
async fn write_runs(file: &File, runs: Vec<(u64, Bytes)>) -> Result<()> {
    let (mut runs, mut writes, mut result) = (runs.into_iter(), FuturesUnordered::new(), Ok(()));
    loop {
        let room = if result.is_ok() { PARALLEL_RUNS - writes.len() } else { 0 };
        for (offset, bytes) in runs.by_ref().take(room) {
            writes.push(file.write(offset, bytes));
        }
        match writes.next().await {
            Some(written) => result = result.and(written),
            None => return result.map_err(errno),
        }
    }
}

/// The attributes after a write-back, if its last command has returned them.
type Sent = Option<Box<synod_fs_client::inode::Stat>>;
