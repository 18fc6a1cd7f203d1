//! Runs the kernel's requests without blocking its thread, and sends their replies.

use std::ffi::OsStr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fuser::{
    Errno, FileType, FopenFlags, Generation, INodeNo, ReplyAttr, ReplyEmpty, ReplyEntry,
    ReplyWrite, ReplyXattr, WriteFlags,
};
use futures_util::FutureExt;
use synod_fs_client::inode::{Lock, LockFamily, LockMode};
use synod_io::sync::lock;
use tokio::sync::Notify;

use crate::attributes::attribute_name;
use crate::errno::Result;
use crate::files::Handle;
use crate::mount::Mount;
use crate::node::Node;
use crate::tree::New;
use crate::writes::Data;

/// The receiver of the kernel's requests.
pub(crate) struct Fuse {
    pub(crate) mount: Arc<Mount>,
    runtime: tokio::runtime::Handle,
    /// Whether the kernel drops cached pages when a write bypasses them, as Linux 6.6 began to.
    pub(crate) may_bypass_pages: bool,
}

/// The parts of a write request beside its bytes.
#[derive(Clone, Copy)]
pub(crate) struct Write {
    handle: Handle,
    offset: u64,
    drops_set_id: bool,
    is_synchronous: bool,
    appends: bool,
}

impl Write {
    pub(crate) fn new(
        handle: Handle,
        offset: u64,
        write_flags: WriteFlags,
        open_flags: i32,
    ) -> Self {
        Self {
            handle,
            offset,
            drops_set_id: write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID),
            is_synchronous: open_flags & libc::O_DSYNC != 0,
            appends: open_flags & libc::O_APPEND != 0
                && !write_flags.contains(WriteFlags::FUSE_WRITE_CACHE),
        }
    }
}

impl Fuse {
    pub(crate) fn new(mount: Arc<Mount>) -> Self {
        Self { mount, runtime: tokio::runtime::Handle::current(), may_bypass_pages: false }
    }

    /// Runs `work` on this thread until it has to wait, and then as a task. Most requests never wait.
    pub(crate) fn run<F: Future<Output = ()> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Mount>) -> F,
    ) {
        let _context = self.runtime.enter();
        let mut work = Box::pin(work(self.mount.clone()));
        if work.as_mut().now_or_never().is_none() {
            self.runtime.spawn(work);
        }
    }

    /// The flags for a file that is opened with these `flags` of `open`.
    pub(crate) fn open_flags(&self, flags: i32) -> FopenFlags {
        // A program that cannot read has no use for cached pages.
        let only_writes = flags & libc::O_ACCMODE == libc::O_WRONLY;
        if only_writes && self.may_bypass_pages {
            FopenFlags::FOPEN_DIRECT_IO
        } else {
            FopenFlags::empty()
        }
    }

    pub(crate) fn start_make(&self, parent: INodeNo, name: &OsStr, new: New, reply: ReplyEntry) {
        let entry = self.mount.entry(parent, name);
        self.run(async move |mount| {
            reply_entry(&mount, reply, async { mount.make(entry?, new).await }.await);
        });
    }

    pub(crate) fn start_set_attribute(
        &self,
        inode: INodeNo,
        name: &OsStr,
        value: Option<Bytes>,
        exists: Option<bool>,
        reply: ReplyEmpty,
    ) {
        let name = attribute_name(name);
        self.run(async move |mount| {
            let set = async {
                mount.set_extended_attribute(&*mount.node(inode)?, name?, value, exists).await
            };
            reply_empty(reply, set.await);
        });
    }

    pub(crate) fn start_write(
        &self,
        node: Arc<Node>,
        write: Write,
        bytes: &[u8],
        reply: ReplyWrite,
    ) {
        let length = bytes.len() as u32;
        let respond = move |result| match result {
            Ok(()) => reply.written(length),
            Err(errno) => reply.error(errno),
        };
        // The bytes are borrowed from the kernel's request. They are copied once if the file is free.
        if let Ok(mut data) = node.data.clone().try_lock_owned() {
            return match buffer(&self.mount, &node, &mut data, write, bytes) {
                Ok(write) => self.run(async move |mount| {
                    respond(finish_write(&mount, &node, &mut data, write).await);
                }),
                Err(errno) => respond(Err(errno)),
            };
        }
        let bytes = bytes.to_vec();
        self.run(async move |mount| {
            let mut data = node.data.lock().await;
            respond(match buffer(&mount, &node, &mut data, write, &bytes) {
                Ok(write) => finish_write(&mount, &node, &mut data, write).await,
                Err(errno) => Err(errno),
            });
        });
    }

    /// A lock of this `kind` of `fcntl`.
    pub(crate) fn describe_lock(
        &self,
        family: LockFamily,
        owner: u64,
        kind: i32,
        pid: u32,
        bytes: RangeInclusive<u64>,
    ) -> Result<Lock> {
        let mode = match kind {
            libc::F_RDLCK => LockMode::Shared,
            libc::F_WRLCK => LockMode::Exclusive,
            libc::F_UNLCK => LockMode::Free,
            _ => return Err(Errno::EINVAL),
        };
        let (first, last) = bytes.into_inner();
        Ok(Lock { pid, first, last, ..self.mount.session.lock(family, owner, mode) })
    }

    /// Sets a lock. `waiter` is the number of the request, if it waits for the lock.
    pub(crate) fn start_lock(
        &self,
        file: INodeNo,
        handle: Handle,
        wanted: Result<Lock>,
        waiter: Option<u64>,
        reply: ReplyEmpty,
    ) {
        let interrupted = waiter.map(|request| {
            lock(&self.mount.waiting)
                .entry(request)
                .or_insert_with(|| Arc::new(Notify::new()))
                .clone()
        });
        self.run(async move |mount| {
            let set = async {
                mount.lock(&*mount.node(file)?, handle, wanted?, interrupted.as_deref()).await
            };
            let result = set.await;
            waiter.map(|request| lock(&mount.waiting).remove(&request));
            reply_empty(reply, result);
        });
    }
}

/// Buffers a write. Returns it with the offset that it has got.
fn buffer(
    mount: &Mount,
    node: &Arc<Node>,
    data: &mut Data,
    mut write: Write,
    bytes: &[u8],
) -> Result<Write> {
    // The kernel appends at the length that it knew before the lock was taken.
    if write.appends && !data.locks.is_empty() {
        write.offset = node.view().stat.status.size;
    }
    mount.buffer(node, data, write.handle, write.offset, bytes).map(|()| write)
}

async fn finish_write(mount: &Mount, node: &Node, data: &mut Data, write: Write) -> Result<()> {
    if write.drops_set_id && Mount::drop_set_id(node, data) {
        mount.invalidate_attributes(node.id);
    }
    match write.is_synchronous {
        true => mount.sync(node, data, write.handle).await,
        false => mount.drain(node, data, write.offset).await,
    }
}

pub(crate) fn reply_empty(reply: ReplyEmpty, result: Result<()>) {
    match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}

pub(crate) fn reply_entry(mount: &Mount, reply: ReplyEntry, node: Result<Arc<Node>>) {
    match node.map(|node| mount.attributes(&node)) {
        Ok((attributes, time)) => {
            // The name of a file is looked up each time, since another mount may replace it.
            let name_time =
                if attributes.kind == FileType::Directory { time } else { Duration::ZERO };
            reply.entry_with_ttls(&time, &name_time, &attributes, Generation(0));
        }
        Err(errno) => reply.error(errno),
    }
}

pub(crate) fn reply_attributes(mount: &Mount, reply: ReplyAttr, node: Result<Arc<Node>>) {
    match node.map(|node| mount.attributes(&node)) {
        Ok((attributes, time)) => reply.attr(&time, &attributes),
        Err(errno) => reply.error(errno),
    }
}

/// Replies with a value that must fit into `size` bytes. Size 0 asks for the value's length.
pub(crate) fn reply_sized(reply: ReplyXattr, size: u32, value: Result<Vec<u8>>) {
    match value {
        Ok(value) if size == 0 => reply.size(value.len() as u32),
        Ok(value) if value.len() <= size as usize => reply.data(&value),
        Ok(_) => reply.error(Errno::ERANGE),
        Err(errno) => reply.error(errno),
    }
}
