//! Runs the kernel's requests without blocking its thread, and sends their replies.

use std::ffi::OsStr;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use fuser::{
    Errno, FileAttr, FileType, FopenFlags, Generation, INodeNo, OpenAccMode, OpenFlags, ReplyAttr,
    ReplyCreate, ReplyEmpty, ReplyEntry, ReplyLock, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr,
    Request,
};
use futures_util::FutureExt;
use synod_fs_client::inode::{Lock, LockFamily, LockMode};
use synod_fs_client::quotas::Room;
use tokio::sync::Notify;

use crate::attributes::attribute_name;
use crate::errno::Result;
use crate::handles::Handle;
use crate::locks::END;
use crate::mount::Mount;
use crate::node::Node;
use crate::tree::{Entry, New};
use crate::writer::Write;

/// The unit in which space is reported.
const BLOCK_BYTES: u32 = 4_096;

/// The state of a mount, which exists once the cluster has answered.
pub(crate) type Connected = Arc<OnceLock<Arc<Mount>>>;

/// The receiver of the kernel's requests.
pub(crate) struct Fuse {
    mount: Connected,
    runtime: tokio::runtime::Handle,
    /// Whether the kernel drops cached pages when a write bypasses them, as Linux 6.6 began to.
    pub(crate) may_bypass_pages: bool,
}

impl Fuse {
    pub(crate) fn new(mount: Connected) -> Self {
        Self { mount, runtime: tokio::runtime::Handle::current(), may_bypass_pages: false }
    }

    pub(crate) fn mount(&self) -> &Arc<Mount> {
        self.mount.get().expect("requests are read only after the cluster has answered")
    }

    /// Runs `work` on this thread until it has to wait, and then as a task. Most requests never wait.
    pub(crate) fn run<F: Future<Output = ()> + Send + 'static>(
        &self,
        work: impl FnOnce(Arc<Mount>) -> F,
    ) {
        let _context = self.runtime.enter();
        let mut work = Box::pin(work(self.mount().clone()));
        if work.as_mut().now_or_never().is_none() {
            self.runtime.spawn(work);
        }
    }

    /// Like `run`. The result of `work` goes to `respond`, unless the caller is killed before.
    pub(crate) fn answer<R: Send + 'static, F: Future<Output: Send> + Send + 'static>(
        &self,
        request: &Request,
        reply: R,
        work: impl FnOnce(Arc<Mount>) -> F,
        respond: impl FnOnce(R, F::Output) + Send + 'static,
    ) {
        let (thread, work) = (request.pid(), work(self.mount().clone()));
        self.run(async move |mount| {
            if let (Some(reply), result) = mount.attend(thread, reply, work).await {
                respond(reply, result);
            }
        });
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

    pub(crate) fn start_make(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new: New,
        reply: ReplyEntry,
    ) {
        let entry = self.mount().changed_entry(request.pid(), parent, name);
        let make =
            async move |mount: Arc<Mount>| Ok(mount.attributes(&*mount.make(entry?, new).await?));
        self.answer(request, reply, make, reply_entry);
    }

    pub(crate) fn start_set_attribute(
        &self,
        request: &Request,
        inode: INodeNo,
        name: &OsStr,
        value: Option<Bytes>,
        exists: Option<bool>,
        reply: ReplyEmpty,
    ) {
        let (name, held) = (attribute_name(name), self.mount().admit(request.pid()));
        let set = async move |mount: Arc<Mount>| {
            mount
                .set_extended_attribute(&*mount.nodes.get(inode)?, held?, name?, value, exists)
                .await
        };
        self.answer(request, reply, set, reply_empty);
    }

    pub(crate) fn start_write(
        &self,
        request: &Request,
        node: Arc<Node>,
        write: Write,
        bytes: &[u8],
        reply: ReplyWrite,
    ) {
        let length = bytes.len() as u32;
        // The bytes are borrowed from the kernel's request. They are copied once if the file is free.
        let mut held = node.data.clone().try_lock_owned().ok();
        let buffered = held
            .as_mut()
            .and_then(|data| self.mount().writer.try_buffer(&node, data, write, bytes));
        let bytes = if buffered.is_none() { bytes.to_vec() } else { Vec::new() };
        let work = async move |mount: Arc<Mount>| {
            let mut data = match held {
                Some(data) => data,
                None => node.data.clone().lock_owned().await,
            };
            match buffered {
                Some(write) => mount.writer.drain(&node, &mut data, write?).await,
                None => mount.writer.write(&node, &mut data, write, &bytes).await,
            }
        };
        self.answer(request, reply, work, move |reply, result| match result {
            Ok(()) => reply.written(length),
            Err(errno) => reply.error(errno),
        });
    }

    pub(crate) fn start_remove(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        reply: ReplyEmpty,
    ) {
        let entry = self.mount().changed_entry(request.pid(), parent, name);
        let process = self.mount().callers.process_of(request.pid());
        let remove = async move |mount: Arc<Mount>| mount.remove(entry?, kind, process).await;
        self.answer(request, reply, remove, reply_empty);
    }

    pub(crate) fn start_open(
        &self,
        thread: u32,
        node: Arc<Node>,
        flags: OpenFlags,
        reply: ReplyOpen,
    ) {
        let is_writable = flags.acc_mode() != OpenAccMode::O_RDONLY;
        let mut open_flags = self.open_flags(flags.0);
        self.run(async move |mount| {
            match mount.attend(thread, reply, mount.open(&node, is_writable, thread)).await {
                (Some(reply), Ok((handle, is_current))) => {
                    open_flags.set(FopenFlags::FOPEN_KEEP_CACHE, is_current);
                    reply.opened(handle.0, open_flags);
                }
                (Some(reply), Err(errno)) => reply.error(errno),
                (None, Ok((handle, _))) => {
                    // The kernel has not dropped its outdated pages, and knows no handle to release.
                    node.data.lock().await.drop_caches();
                    mount.release(&node, handle).await;
                }
                (None, Err(_)) => {}
            }
        });
    }

    pub(crate) fn start_create(
        &self,
        thread: u32,
        entry: Entry,
        new: New,
        flags: i32,
        reply: ReplyCreate,
    ) {
        let open_flags = self.open_flags(flags);
        self.run(async move |mount| {
            match mount.attend(thread, reply, mount.create(entry, new, flags)).await {
                (Some(reply), Ok((node, handle))) => {
                    let ((attributes, time), never) = (mount.attributes(&node), Duration::ZERO);
                    reply.created_with_ttls(
                        &time,
                        &never,
                        &attributes,
                        Generation(0),
                        handle.0,
                        open_flags,
                    );
                }
                (Some(reply), Err(errno)) => reply.error(errno),
                (None, Ok((node, handle))) => mount.release(&node, handle).await,
                (None, Err(_)) => {}
            }
        });
    }

    pub(crate) fn start_close(
        &self,
        thread: u32,
        node: Arc<Node>,
        handle: Handle,
        owner: u64,
        reply: ReplyEmpty,
    ) {
        self.run(async move |mount| {
            let write_back = async {
                if handle.is_writable() {
                    // `close` reports a failure.
                    mount.writer.settle(&node).await.ok();
                }
            };
            let (reply, ()) = mount.attend(thread, reply, write_back).await;

            // This part must not count as abandoned, or it would wait for itself.
            let mut close = pin!(async {
                mount.requests.await_abandoned(&node).await;
                mount.close(&node, handle, thread, owner).await
            });
            match (mount.requests.unless_killed(thread, &mut close).await, reply) {
                (Some(result), Some(reply)) => reply_empty(reply, result),
                (Some(_), None) => {}
                (None, reply) => {
                    drop(reply);
                    close.await.ok();
                }
            }
        });
    }

    pub(crate) fn start_release(&self, inode: INodeNo, handle: Handle, reply: ReplyEmpty) {
        // `close` has returned already, so the fence must end before the program's next request.
        self.mount().callers.note_release(handle);
        let node = self.mount().nodes.get(inode);
        self.run(async move |mount| {
            if let Ok(node) = node {
                mount.requests.await_abandoned(&node).await;
                mount.release(&node, handle).await;
            }
            reply.ok();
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
        Ok(Lock { pid, first, last, ..self.mount().master.session().lock(family, owner, mode) })
    }

    /// Like `answer`. `work` gets the signal that the kernel has interrupted the request.
    fn answer_interruptible<R: Send + 'static, F: Future<Output: Send> + Send + 'static>(
        &self,
        request: &Request,
        reply: R,
        work: impl FnOnce(Arc<Mount>, Arc<Notify>) -> F,
        respond: impl FnOnce(R, F::Output) + Send + 'static,
    ) {
        let id = request.request_id().0;
        let interrupted = self.mount().requests.begin_wait(id);
        let work = work(self.mount().clone(), interrupted);
        let work = async move |mount: Arc<Mount>| {
            let result = work.await;
            mount.requests.end_wait(id);
            result
        };
        self.answer(request, reply, work, respond);
    }

    pub(crate) fn start_lock(
        &self,
        request: &Request,
        file: INodeNo,
        handle: Handle,
        wanted: Result<Lock>,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let set = async move |mount: Arc<Mount>, interrupted: Arc<Notify>| {
            mount.lock(&*mount.nodes.get(file)?, handle, wanted?, waits, &interrupted).await
        };
        self.answer_interruptible(request, reply, set, reply_empty);
    }

    pub(crate) fn start_test_lock(
        &self,
        request: &Request,
        file: INodeNo,
        handle: Handle,
        wanted: Result<Lock>,
        reply: ReplyLock,
    ) {
        let test = async move |mount: Arc<Mount>, interrupted: Arc<Notify>| {
            mount.test_lock(&*mount.nodes.get(file)?, handle, wanted?, &interrupted).await
        };
        self.answer_interruptible(request, reply, test, |reply, conflict| match conflict {
            Ok(Some(held)) => {
                let kind =
                    if held.mode == LockMode::Shared { libc::F_RDLCK } else { libc::F_WRLCK };
                reply.locked(held.first, held.last.min(END), kind, held.pid);
            }
            Ok(None) => reply.locked(0, 0, libc::F_UNLCK, 0),
            Err(errno) => reply.error(errno),
        });
    }
}

pub(crate) fn reply_empty(reply: ReplyEmpty, result: Result<()>) {
    match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}

pub(crate) fn reply_entry(reply: ReplyEntry, attributes: Result<(FileAttr, Duration)>) {
    match attributes {
        Ok((attributes, time)) => {
            // The name of a file is looked up each time, since another mount may replace it.
            let name_time =
                if attributes.kind == FileType::Directory { time } else { Duration::ZERO };
            reply.entry_with_ttls(&time, &name_time, &attributes, Generation(0));
        }
        Err(errno) => reply.error(errno),
    }
}

pub(crate) fn reply_attributes(reply: ReplyAttr, attributes: Result<(FileAttr, Duration)>) {
    match attributes {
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
