//! Sends the buffered changes of a file to the cluster.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fuser::Errno;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use synod_fs_client::inode::{InodeError, MAX_CONTENTS_BYTES, Make, Name, Op, Stat, Update};
use synod_fs_client::staging::StagedContents;
use synod_fs_client::{Error, File, Path};
use tokio::time::sleep;

use super::appends::append;
use super::extents::Extents;
use super::{Data, Writer};
use crate::errno::{Result, errno, is_refusal};
use crate::handles::Handle;
use crate::node::Node;

/// Runs that are written at a time. Those of one chunk share their syncs.
const PARALLEL_RUNS: usize = 32;
/// Age at which buffered changes are written back, and the interval between checks for them.
const MAX_AGE: Duration = Duration::from_secs(2);
const AGE_CHECK: Duration = Duration::from_millis(500);

/// The attributes after a write-back, if its last command has returned them.
type Sent = Option<Box<Stat>>;

/// The place to which the bytes of a small file may go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The master's log, or chunk servers.
    Any,
    Disks,
}

impl Writer {
    /// Writes back the buffered changes. A failure is also reported to the file's handles.
    pub(crate) async fn settle(&self, node: &Node) -> Result<()> {
        let losses = node.losses.load(Relaxed);
        self.write_back(node, &mut *node.data.lock().await, Destination::Any).await?;
        // Another task may have taken the changes, and failed.
        if node.losses.load(Relaxed) == losses { Ok(()) } else { Err(Errno::EIO) }
    }

    /// Sends all files that the master does not have yet.
    pub(crate) async fn send_unsent(&self) -> Result<()> {
        let unsent = self.reservation.unsent();
        join_all(unsent.iter().map(|node| self.settle(node))).await.into_iter().collect()
    }

    /// Like `settle`, for a caller that holds the file's data.
    pub(crate) async fn write_back(
        &self,
        node: &Node,
        data: &mut Data,
        to: Destination,
    ) -> Result<()> {
        self.check_session(node, data).await?;
        if !node.view().is_dirty {
            return Ok(());
        }
        let sent = self.send_changes(node, data, to).await;
        let sent = if self.take_lost_locks(node, data) { Err(Errno::EIO) } else { sent };
        self.finish_write_back(node, data, sent).await
    }

    /// Fails if the file's locks have just been found lost. Its buffered changes are then dropped.
    pub(crate) async fn check_session(&self, node: &Node, data: &mut Data) -> Result<()> {
        if self.master.is_hard() && !data.locks.is_empty() {
            // Waits until the master has confirmed whether the locks still hold.
            self.master.session().confirm().await.map_err(errno)?;
        }
        if self.take_lost_locks(node, data) {
            return self.finish_write_back(node, data, Err(Errno::EIO)).await;
        }
        Ok(())
    }

    fn take_lost_locks(&self, node: &Node, data: &mut Data) -> bool {
        let are_lost = data.locks.take_lost(self.master.session());
        if are_lost {
            tracing::error!(inode = node.id.0, "the session has timed out, and locks are lost");
            data.unlocked_below = self.handles.next_number();
        }
        are_lost
    }

    /// Makes the file durable on its chunk servers.
    pub(crate) async fn sync(&self, node: &Node, data: &mut Data, handle: Handle) -> Result<()> {
        self.write_back(node, data, Destination::Disks).await.and(data.check_writes(handle))?;
        // A reader must not change the file, whose bytes are synced in the master's log.
        if data.is_on_disks || !handle.is_writable() {
            return Ok(());
        }
        let (client, file) = (self.master.client()?, self.file(node, data)?);
        let opened = client.open_inode(node.id).await.map_err(errno)?;
        if opened.contents.is_some() {
            file.rewrite_first_chunk().await.map_err(errno)?;
            let times = Self::with_times(node, None, Update::default(), &opened.stat);
            self.master.perform(data.session(), times).await?;
        }
        data.is_on_disks = true;
        Ok(())
    }

    async fn send_changes(&self, node: &Node, data: &mut Data, to: Destination) -> Result<Sent> {
        let mut runs = self.dirty.change(&mut data.extents, Extents::take);
        let size = node.view().stat.status.size;
        // Below feature level 9, the retries of a command outlast its session. The bytes of a locked
        // file therefore go through a primary.
        if let [(0, bytes)] = &runs[..]
            && data.locks.is_empty()
            && data.upload.is_none()
            && bytes.len() as u64 == size
        {
            match self.send_whole(node, data, bytes, to).await? {
                Err(Error::Inode(InodeError::NoRoom)) => {}
                sent => {
                    data.is_on_disks = sent.is_ok() && !is_logged(bytes, to);
                    return sent.map_err(errno);
                }
            }
        }
        if runs.is_empty() && data.upload.is_none() {
            return self.send_update(node, data, None, None).await?.map_err(errno);
        }

        self.send_creation(data).await?;
        if let Some(mut upload) = data.upload.take() {
            if runs.first().is_some_and(|(offset, _)| *offset == upload.offset) {
                // A failure is reported by `finish`.
                upload.send(runs.remove(0).1).await;
            }
            upload.finish().await?;
        }
        let file = self.file(node, data)?;
        match runs.pop_if(|_| data.appends) {
            Some((_, bytes)) => {
                let end = append(&self.master, node, &file, bytes).await?;
                node.view().stat.status.size = end;
            }
            None => {
                // Only a first chunk can be in the master's log, and a write moves it from there.
                let chunk_bytes = u64::from(file.layout().chunk_bytes);
                let writes_first = runs.first().is_some_and(|(offset, _)| *offset < chunk_bytes);
                write_runs(&file, runs).await?;
                data.is_on_disks |= writes_first;
            }
        }

        // The master has taken the time of its commit. That is good enough unless a program has seen another.
        if data.update == Update::default() && !node.view().are_times_shown {
            return Ok(None);
        }
        self.send_update(node, data, None, None).await?.map_err(errno)
    }

    /// Gives a file all its bytes in one command. Fails with [`InodeError::NoRoom`] if they must be
    /// written as usual, for example because the file is not empty at the master.
    async fn send_whole(
        &self,
        node: &Node,
        data: &Data,
        bytes: &Bytes,
        to: Destination,
    ) -> Result<std::result::Result<Sent, Error>> {
        if is_logged(bytes, to) {
            return self.send_update(node, data, Some(bytes.clone()), None).await;
        }

        // A program that rewrites a file in place would have its bytes written twice.
        let layout = node.view().stat.status.layout.filter(|_| data.is_from_empty);
        let Some(layout) = layout else { return Ok(Err(InodeError::NoRoom.into())) };
        match self
            .master
            .client_in(data.session())?
            .stage(layout, std::slice::from_ref(bytes))
            .await
        {
            Ok(Some(staged)) => self.send_update(node, data, None, Some(staged)).await,
            Ok(None) => Ok(Err(InodeError::NoRoom.into())),
            Err(error) => Ok(Err(error)),
        }
    }

    /// Sends the buffered attributes in one command, with the file's creation and its contents.
    async fn send_update(
        &self,
        node: &Node,
        data: &Data,
        contents: Option<Bytes>,
        staged: Option<StagedContents>,
    ) -> Result<std::result::Result<Sent, Error>> {
        let mut update = data.update.clone();
        update.contents = contents;
        let stat = node.view().stat.clone();
        let op = Self::with_times(node, data.unsent.clone(), update, &stat);
        let outcome = self.master.try_perform(data.session(), op, staged).await?;
        Ok(outcome.map(|outcome| outcome.stats.into_iter().next().map(Box::new)))
    }

    /// The operation that applies `update`, and leaves the file with the times of `stat`.
    fn with_times(node: &Node, make: Option<Make>, mut update: Update, stat: &Stat) -> Op {
        update.modified = Some(stat.modified);
        let changed_ms = stat.changed.to_ms();
        let Some(mut make) = make else {
            return Op::UpdateAt(node.id.into(), update.into(), changed_ms);
        };
        make.update = update;
        Op::MakeAt(make.into(), changed_ms)
    }

    /// Creates the file at the master before its bytes are written, unless the master has it.
    pub(super) async fn send_creation(&self, data: &mut Data) -> Result<()> {
        let Some(mut make) = data.unsent.clone() else { return Ok(()) };
        make.update = std::mem::take(&mut data.update);
        // Writing the bytes changes this time, so it is set again afterwards.
        data.update.modified = make.update.modified;
        self.master.perform(data.session(), Op::Make(make.into())).await?;
        self.forget_creation(data);
        Ok(())
    }

    fn forget_creation(&self, data: &mut Data) {
        if let Some(Make { name: Name::In(directory, name), .. }) = data.unsent.take() {
            self.reservation.sent(directory, name);
        }
    }

    /// Empties the buffers. After a failure, their contents are lost.
    pub(super) async fn finish_write_back(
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
        self.dirty.change(&mut data.extents, Extents::take);
        data.update = Update::default();
        data.held = None;

        let mut view = self.dirty.clear(node);
        match sent {
            Ok(Some(stat)) => view.learn_change(*stat, Instant::now()),
            Ok(None) => view.invalidate(),
            Err(errno) => {
                view.invalidate();
                data.drop_caches();
                let errno = if is_refusal(errno) { errno } else { Errno::EIO };
                data.failure = Some((errno, self.handles.next_number()));
                node.losses.fetch_add(1, Relaxed);
                // A program that repeats its write on a full disk must not fill the log too.
                if !(is_refusal(errno) && self.space.note_refusal()) {
                    tracing::error!(
                        inode = node.id.0,
                        ?errno,
                        "changes of a file could not be written"
                    );
                }
                return Err(errno);
            }
        }
        if view.stat.status.size > 0 {
            self.space.note_success();
        }
        Ok(())
    }

    pub(super) fn file(&self, node: &Node, data: &mut Data) -> Result<File> {
        let client = self.master.client()?;
        let session = self.master.session().id();
        if data.file.as_ref().is_none_or(|(opened_in, _)| *opened_in != session) {
            let file = client.file(&Path::of_inode(node.id), &node.view().stat).map_err(errno)?;
            data.file = Some((session, file));
        }
        let (_, file) = data.file.as_ref().ok_or(Errno::EIO)?;
        Ok(self.master.session().fence(file, data.session()))
    }

    /// Writes back the files that have had buffered changes for at least `age`. Returns whether
    /// all succeeded.
    pub(crate) async fn write_back_older(&self, age: Duration) -> bool {
        let due = self.dirty.older_than(age);
        join_all(due.iter().map(|node| self.settle(node))).await.iter().all(Result::is_ok)
    }

    pub(crate) async fn write_back_by_age(&self) {
        loop {
            sleep(AGE_CHECK).await;
            self.write_back_older(MAX_AGE).await;
        }
    }
}

/// Whether the whole contents of a file travel in its command.
fn is_logged(bytes: &Bytes, to: Destination) -> bool {
    to == Destination::Any && bytes.len() <= MAX_CONTENTS_BYTES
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
