//! Opens, reads and closes files.

use std::collections::hash_map::Entry;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fuser::{Errno, FileHandle};
use synod_fs_client::inode::{MAX_OPEN_FILES, Opened};
use synod_fs_client::{InodeId, Path};
use synod_io::sync::lock;

use crate::contents::Contents;
use crate::errno::{Result, errno};
use crate::locks::Closing;
use crate::mount::Mount;
use crate::node::Node;
use crate::sqlite::CLAIM_OWNER;
use crate::write_back::Destination;
use crate::writes::Data;

/// An open file: a rising number, and in the lowest bit whether it may be written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Handle(pub(crate) FileHandle);

impl Handle {
    pub(crate) fn number(self) -> u64 {
        self.0.0 >> 1
    }

    pub(crate) fn is_writable(self) -> bool {
        self.0.0 & 1 == 1
    }
}

impl Mount {
    pub(crate) fn check_open_files(&self) -> Result<()> {
        // The margin is for files that are being opened.
        if lock(&self.open_files).len() < MAX_OPEN_FILES - 1_000 {
            Ok(())
        } else {
            Err(Errno::ENFILE)
        }
    }

    pub(crate) fn add_handle(&self, file: InodeId, is_writable: bool) -> Handle {
        *lock(&self.open_files).entry(file).or_default() += 1;
        self.new_handle(is_writable)
    }

    pub(crate) fn new_handle(&self, is_writable: bool) -> Handle {
        Handle(FileHandle(self.next_handle() << 1 | u64::from(is_writable)))
    }

    /// Returns whether that was the file's last handle.
    fn remove_handle(&self, file: InodeId) -> bool {
        let mut open_files = lock(&self.open_files);
        let Entry::Occupied(mut entry) = open_files.entry(file) else { return true };
        *entry.get_mut() -= 1;
        *entry.get() == 0 && entry.remove() == 0
    }

    /// Opens a file for a `thread`. Returns the handle, and whether the kernel's pages are still current.
    pub(crate) async fn open(
        &self,
        node: &Node,
        is_writable: bool,
        thread: u32,
    ) -> Result<(Handle, bool)> {
        self.check_open_files()?;
        self.confirm_name(node, thread).await?;
        let mut data = node.data.lock().await;
        // A failure concerns the handles that are open already.
        self.write_back(node, &mut data, Destination::Any).await.ok();

        // A program can open an open file again through `/proc`, which looks up no name.
        let is_open = lock(&self.open_files).contains_key(&node.id);
        let handle = self.add_handle(node.id, is_writable);
        let contents = match self.take_lookup(node.id, thread) {
            Some(last) if !is_open && node.view().is_latest(last.asked_at) => {
                self.keep_contents(node, &mut data, last.opened, last.asked_at)
            }
            Some(_) | None => self.fetch_contents(node, &mut data).await,
        };
        let opened = contents.and_then(|contents| {
            // A file without links is in the trash. The call counts as earlier than its deletion.
            match is_writable && node.view().stat.is_read_only {
                true => Err(Errno::EROFS),
                false => Ok(contents),
            }
        });
        let contents = opened.inspect_err(|_| _ = self.remove_handle(node.id))?;
        let before = data.kernel_version.replace(contents.version.clone());
        let is_current = before.as_ref() == Some(&contents.version);
        if !is_current {
            data.is_on_disks = false;
            self.invalidate_attributes(node.id);
        }
        Ok((handle, is_current))
    }

    pub(crate) async fn fetch_contents(
        &self,
        node: &Node,
        data: &mut Data,
    ) -> Result<Arc<Contents>> {
        let asked_at = Instant::now();
        let opened = self.client()?.open_inode(node.id).await.map_err(errno)?;
        self.keep_contents(node, data, opened, asked_at)
    }

    fn keep_contents(
        &self,
        node: &Node,
        data: &mut Data,
        opened: Opened,
        asked_at: Instant,
    ) -> Result<Arc<Contents>> {
        let file = self.client()?.file(&Path::of_inode(node.id), &opened.stat).map_err(errno)?;
        node.view().learn(opened.stat.clone(), asked_at);
        Ok(data.contents.insert(Contents::new(file, opened, self.blocks.clone())).clone())
    }

    pub(crate) async fn read(
        &self,
        node: &Node,
        handle: Handle,
        range: Range<u64>,
    ) -> Result<Vec<Bytes>> {
        let read = match self.contents(node, handle, false).await?.read(range.clone()).await {
            // Another client has truncated the file.
            Err(Errno::ESTALE | Errno::ENOENT) => {
                self.contents(node, handle, true).await?.read(range).await
            }
            read => read,
        };
        self.confirm_locks(node, handle).await?;
        read
    }

    /// The contents with all writes of this mount.
    async fn contents(
        &self,
        node: &Node,
        handle: Handle,
        is_outdated: bool,
    ) -> Result<Arc<Contents>> {
        let mut data = node.data.lock().await;
        // A lost write concerns the writers, who get its error.
        self.write_back(node, &mut data, Destination::Any).await.ok();
        data.check_locks(handle)?;
        self.client()?;
        match &data.contents {
            Some(contents) if !is_outdated && contents.matches(&node.view().stat) => {
                Ok(contents.clone())
            }
            _ => self.fetch_contents(node, &mut data).await,
        }
    }

    /// Handles the `close` of one descriptor of this lock `owner`, after its writes were sent.
    pub(crate) async fn close(
        &self,
        node: &Node,
        handle: Handle,
        thread: u32,
        owner: u64,
    ) -> Result<()> {
        let mut data = node.data.lock().await;
        self.note_close(thread, node.id, owner);
        self.unlock_all(node, &mut data, Closing::Descriptor(owner)).await;
        if handle.is_writable() { data.check_writes(handle) } else { Ok(()) }
    }

    /// Handles the end of a handle, after its last descriptor and its last mapping.
    pub(crate) async fn release(&self, node: &Node, handle: Handle) {
        let mut data = node.data.lock().await;
        if handle.is_writable() {
            self.write_back(node, &mut data, Destination::Any).await.ok();
        }
        // The request of a killed process may have got a lock after the kernel had reported this end.
        lock(&self.callers).fence.released(handle.number());
        self.unlock_all(node, &mut data, Closing::Handle(handle)).await;
        if self.remove_handle(node.id) {
            self.unlock_all(node, &mut data, Closing::Descriptor(CLAIM_OWNER)).await;
            data.locks.claim = None;
            data.close();
            let mut view = node.view();
            (view.locked_in, view.is_outdated) = (None, false);
        }
    }
}
