//! Opens, reads and closes files.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fuser::Errno;
use synod_fs_client::Path;
use synod_fs_client::inode::Opened;

use crate::contents::Contents;
use crate::errno::{Result, errno};
use crate::handles::Handle;
use crate::locks::Closing;
use crate::mount::Mount;
use crate::node::Node;
use crate::sqlite::CLAIM_OWNER;
use crate::writer::{Data, Destination};

impl Mount {
    /// Opens a file for a `thread`. Returns the handle, and whether the kernel's pages are still current.
    pub(crate) async fn open(
        &self,
        node: &Node,
        is_writable: bool,
        thread: u32,
    ) -> Result<(Handle, bool)> {
        self.handles.check_room()?;
        self.confirm_name(node, thread).await?;
        let mut data = node.data.lock().await;
        // A failure concerns the handles that are open already.
        self.writer.write_back(node, &mut data, Destination::Any).await.ok();

        // A program can open an open file again through `/proc`, which looks up no name.
        let is_open = self.handles.is_open(node.id);
        let handle = self.handles.open(node.id, is_writable);
        let contents = match self.lookups.take(node.id, thread) {
            Some(last) if !is_open && node.view().is_latest(last.asked_at) => {
                self.keep_contents(node, &mut data, last.opened, last.asked_at)
            }
            Some(_) | None => self.fetch_contents(node, &mut data).await,
        };
        let opened = contents.and_then(|contents| {
            // A file without links is in the trash. The call counts as earlier than its deletion.
            if is_writable && node.view().stat.is_read_only {
                Err(Errno::EROFS)
            } else {
                Ok(contents)
            }
        });
        let contents = opened.inspect_err(|_| _ = self.handles.close(node.id))?;
        let before = data.kernel_version.replace(contents.version.clone());
        let is_current = before.as_ref() == Some(&contents.version);
        if !is_current {
            data.is_on_disks = false;
            self.nodes.invalidate_attributes(node.id);
        }
        Ok((handle, is_current))
    }

    pub(crate) async fn fetch_contents(
        &self,
        node: &Node,
        data: &mut Data,
    ) -> Result<Arc<Contents>> {
        let asked_at = Instant::now();
        let opened = self.master.client()?.open_inode(node.id).await.map_err(errno)?;
        self.keep_contents(node, data, opened, asked_at)
    }

    fn keep_contents(
        &self,
        node: &Node,
        data: &mut Data,
        opened: Opened,
        asked_at: Instant,
    ) -> Result<Arc<Contents>> {
        let file =
            self.master.client()?.file(&Path::of_inode(node.id), &opened.stat).map_err(errno)?;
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
        self.writer.write_back(node, &mut data, Destination::Any).await.ok();
        data.check_locks(handle)?;
        self.master.client()?;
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
        self.callers.note_close(self.master.session(), thread, node.id, owner);
        self.unlock_all(node, &mut data, Closing::Descriptor(owner)).await;
        if handle.is_writable() { data.check_writes(handle) } else { Ok(()) }
    }

    /// Handles the end of a handle, after its last descriptor and its last mapping.
    pub(crate) async fn release(&self, node: &Node, handle: Handle) {
        let mut data = node.data.lock().await;
        if handle.is_writable() {
            self.writer.write_back(node, &mut data, Destination::Any).await.ok();
        }
        // The request of a killed process may have got a lock after the kernel had reported this end.
        self.callers.note_release(handle);
        self.unlock_all(node, &mut data, Closing::Handle(handle)).await;
        if self.handles.close(node.id) {
            self.unlock_all(node, &mut data, Closing::Descriptor(CLAIM_OWNER)).await;
            data.locks.claim = None;
            data.close();
            let mut view = node.view();
            (view.locked_in, view.is_outdated) = (None, false);
        }
    }
}
