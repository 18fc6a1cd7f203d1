//! The table of the kernel's requests. A request that is missing here fails with `ENOSYS`.

use std::ffi::OsStr;
use std::io::{self, IoSlice};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use fuser::{
    BsdFileFlags, Errno, FileHandle, FileType, Filesystem, FopenFlags, INodeNo, InitFlags,
    KernelConfig, LockOwner, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData,
    ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyLock, ReplyOpen, ReplyStatfs,
    ReplyWrite, ReplyXattr, Request, RequestId, TimeOrNow, WriteFlags,
};
use synod_fs_client::inode::{Kind, LockFamily, Update};

use crate::attributes::{attribute_name, time};
use crate::dispatch::{Fuse, reply_attributes, reply_empty, reply_entry, reply_sized, reply_space};
use crate::handles::Handle;
use crate::locks::END;
use crate::mount::Mount;
use crate::tree::New;
use crate::writer::Write;

impl Filesystem for Fuse {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let wanted = InitFlags::FUSE_POSIX_LOCKS
            | InitFlags::FUSE_FLOCK_LOCKS
            | InitFlags::FUSE_AUTO_INVAL_DATA
            | InitFlags::FUSE_PARALLEL_DIROPS
            | InitFlags::FUSE_CACHE_SYMLINKS
            | InitFlags::FUSE_DO_READDIRPLUS
            | InitFlags::FUSE_HANDLE_KILLPRIV_V2;
        let offered = config.capabilities();
        self.may_bypass_pages = offered.contains(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP);
        // The kernel's own limit applies if that is lower.
        config.set_max_write(1 << 20).ok();
        config
            .add_capabilities(wanted & offered)
            .map_err(|flags| io::Error::other(format!("FUSE lacks {flags:?}")))
    }

    fn interrupt(&self, _: &Request, request: RequestId) -> Result<(), Errno> {
        // Other requests must not fail for a harmless signal. `Requests::attend` ends them for a fatal one.
        self.mount().requests.interrupt(request.0);
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let (entry, thread) = (self.mount().entry(parent, name), request.pid());
        let look_up = async move |mount: Arc<Mount>| {
            Ok(mount.attributes(&*mount.lookup(&entry?, thread).await?))
        };
        self.answer(request, reply, look_up, reply_entry);
    }

    fn forget(&self, _: &Request, inode: INodeNo, lookups: u64) {
        self.mount().nodes.forget(inode, lookups);
    }

    fn getattr(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: Option<FileHandle>,
        reply: ReplyAttr,
    ) {
        let get = async move |mount: Arc<Mount>| {
            Ok(mount.attributes(&*mount.current_node(inode, handle.map(Handle)).await?))
        };
        self.answer(request, reply, get, reply_attributes);
    }

    fn setattr(
        &self,
        request: &Request,
        inode: INodeNo,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        size: Option<u64>,
        accessed: Option<TimeOrNow>,
        modified: Option<TimeOrNow>,
        _: Option<SystemTime>,
        handle: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        drops_set_id: bool,
        reply: ReplyAttr,
    ) {
        let mut update = Update::default();
        (update.mode, update.size) = (mode.map(|mode| mode as u16 & 0o7777), size);
        update.owner = uid.map(|uid| self.mount().owners.user(uid));
        update.group = gid.map(|gid| self.mount().owners.group(gid));
        (update.accessed, update.modified) = (accessed.map(time), modified.map(time));
        let held = self.mount().admit(request.pid());
        let set = async move |mount: Arc<Mount>| {
            let node = mount.nodes.get(inode)?;
            mount.set_attributes(&node, handle.map(Handle), held?, update, drops_set_id).await?;
            Ok(mount.attributes(&node))
        };
        self.answer(request, reply, set, reply_attributes);
    }

    fn readlink(&self, _: &Request, inode: INodeNo, reply: ReplyData) {
        match self.mount().nodes.get(inode).map(|node| node.view().stat.kind.clone()) {
            Ok(Kind::Symlink(target)) => reply.data(&target),
            Ok(_) => reply.error(Errno::EINVAL),
            Err(errno) => reply.error(errno),
        }
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        device: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let kind = match mode & libc::S_IFMT {
            libc::S_IFREG => Kind::File,
            libc::S_IFIFO => Kind::Fifo,
            libc::S_IFSOCK => Kind::Socket,
            libc::S_IFBLK => Kind::BlockDevice(device),
            libc::S_IFCHR => Kind::CharDevice(device),
            _ => return reply.error(Errno::EINVAL),
        };
        self.start_make(request, parent, name, New { kind, mode, owner }, reply);
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        self.start_make(request, parent, name, New { kind: Kind::Directory, mode, owner }, reply);
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let kind = Kind::Symlink(Bytes::copy_from_slice(target.as_os_str().as_bytes()));
        self.start_make(request, parent, name, New { kind, mode: 0o777, owner }, reply);
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.start_remove(request, parent, name, FileType::RegularFile, reply);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.start_remove(request, parent, name, FileType::Directory, reply);
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
            return reply.error(Errno::EINVAL);
        }
        let from = self.mount().changed_entry(request.pid(), parent, name);
        let to = self.mount().entry(new_parent, new_name);
        let rename =
            async move |mount: Arc<Mount>| mount.rename(from?, to?, flags.is_empty()).await;
        self.answer(request, reply, rename, reply_empty);
    }

    fn link(
        &self,
        request: &Request,
        inode: INodeNo,
        parent: INodeNo,
        name: &OsStr,
        reply: ReplyEntry,
    ) {
        let entry = self.mount().changed_entry(request.pid(), parent, name);
        let link = async move |mount: Arc<Mount>| {
            Ok(mount.attributes(&*mount.link(mount.nodes.get(inode)?, entry?).await?))
        };
        self.answer(request, reply, link, reply_entry);
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        flags: i32,
        _: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        let (thread, new) = (request.pid(), New { kind: Kind::File, mode, owner });
        match self.mount().changed_entry(thread, parent, name) {
            Ok(entry) => self.start_create(thread, entry, new, flags, reply),
            Err(errno) => reply.error(errno),
        }
    }

    fn open(&self, request: &Request, inode: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        match self.mount().nodes.get(inode) {
            Ok(node) => self.start_open(request.pid(), node, flags, reply),
            Err(errno) => reply.error(errno),
        }
    }

    fn read(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let range = offset..offset.saturating_add(size.into());
        let read = async move |mount: Arc<Mount>| {
            mount.read(&*mount.nodes.get(inode)?, Handle(handle), range).await
        };
        self.answer(request, reply, read, |reply, parts| match parts {
            Ok(parts) => {
                reply.data_vectored(&Vec::from_iter(parts.iter().map(|part| IoSlice::new(part))));
            }
            Err(errno) => reply.error(errno),
        });
    }

    fn write(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        bytes: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        // The kernel writes mapped pages back without naming the thread that has changed them.
        let is_mapped = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        let held = self.mount().admit(if is_mapped { 0 } else { request.pid() });
        let write = held.map(|held| Write::new(Handle(handle), held, offset, write_flags, flags.0));
        match (self.mount().nodes.get(inode), write) {
            (Ok(node), Ok(write)) => self.start_write(request, node, write, bytes, reply),
            (Err(errno), _) | (_, Err(errno)) => reply.error(errno),
        }
    }

    fn flush(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        reply: ReplyEmpty,
    ) {
        match self.mount().nodes.get(inode) {
            Ok(node) => self.start_close(request.pid(), node, Handle(handle), owner.0, reply),
            Err(errno) => reply.error(errno),
        }
    }

    fn release(
        &self,
        _: &Request,
        inode: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.start_release(inode, Handle(handle), reply);
    }

    fn fsync(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let sync = async move |mount: Arc<Mount>| {
            let node = mount.nodes.get(inode)?;
            mount.writer.sync(&node, &mut *node.data.lock().await, Handle(handle)).await
        };
        self.answer(request, reply, sync, reply_empty);
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        let handle = self.mount().handles.next_number();
        self.mount().listings.open(handle);
        reply.opened(FileHandle(handle), FopenFlags::empty());
    }

    fn readdir(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        reply: ReplyDirectory,
    ) {
        let offset = offset as usize;
        let fetch =
            async move |mount: Arc<Mount>| mount.fetch_entries(inode, handle.0, offset).await;
        self.answer(request, reply, fetch, move |reply, listing| match listing {
            Ok(listing) => listing.list(offset, reply),
            Err(errno) => reply.error(errno),
        });
    }

    fn readdirplus(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        reply: ReplyDirectoryPlus,
    ) {
        let (thread, offset) = (request.pid(), offset as usize);
        self.run(async move |mount| {
            let fetch = mount.fetch_entries(inode, handle.0, offset);
            let (Some(mut reply), listing) = mount.attend(thread, reply, fetch).await else {
                return;
            };
            match async { mount.list_with_attributes(inode, &*listing?, offset, &mut reply).await }
                .await
            {
                Ok(()) => reply.ok(),
                Err(errno) => reply.error(errno),
            }
        });
    }

    fn releasedir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.mount().listings.close(handle.0);
        reply.ok();
    }

    fn fsyncdir(&self, request: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.answer(request, reply, async |mount| mount.writer.send_unsent().await, reply_empty);
    }

    fn statfs(&self, request: &Request, inode: INodeNo, reply: ReplyStatfs) {
        self.answer(
            request,
            reply,
            async move |mount| mount.writer.room_for_statfs(inode).await,
            reply_space,
        );
    }

    fn setxattr(
        &self,
        request: &Request,
        inode: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: i32,
        _: u32,
        reply: ReplyEmpty,
    ) {
        let exists = match flags {
            libc::XATTR_CREATE => Some(false),
            libc::XATTR_REPLACE => Some(true),
            _ => None,
        };
        self.start_set_attribute(
            request,
            inode,
            name,
            Some(Bytes::copy_from_slice(value)),
            exists,
            reply,
        );
    }

    fn removexattr(&self, request: &Request, inode: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.start_set_attribute(request, inode, name, None, Some(true), reply);
    }

    fn getxattr(
        &self,
        request: &Request,
        inode: INodeNo,
        name: &OsStr,
        size: u32,
        reply: ReplyXattr,
    ) {
        let name = attribute_name(name);
        let get = async move |mount: Arc<Mount>| {
            let name = name?;
            let mut all = mount.extended_attributes(&*mount.nodes.get(inode)?).await?;
            all.remove(&name).map(Vec::from).ok_or(Errno::ENODATA)
        };
        self.answer(request, reply, get, move |reply, value| reply_sized(reply, size, value));
    }

    fn listxattr(&self, request: &Request, inode: INodeNo, size: u32, reply: ReplyXattr) {
        let is_root = request.uid() == Some(0);
        let is_shown = move |name: &String| {
            name.starts_with("user.") || is_root && name.starts_with("trusted.")
        };
        let list = async move |mount: Arc<Mount>| {
            let names = mount.extended_attributes(&*mount.nodes.get(inode)?).await?.into_keys();
            Ok(names.filter(is_shown).flat_map(|name| (name + "\0").into_bytes()).collect())
        };
        self.answer(request, reply, list, move |reply, names| reply_sized(reply, size, names));
    }

    fn getlk(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        kind: i32,
        pid: u32,
        reply: ReplyLock,
    ) {
        let wanted = self.describe_lock(LockFamily::Posix, owner.0, kind, pid, first..=last);
        self.start_test_lock(request, inode, Handle(handle), wanted, reply);
    }

    fn setlk(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        kind: i32,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let wanted = self.describe_lock(LockFamily::Posix, owner.0, kind, pid, first..=last);
        self.start_lock(request, inode, Handle(handle), wanted, waits, reply);
    }

    fn flock(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        kind: i32,
        pid: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let wanted = self.describe_lock(LockFamily::Flock, owner.0, kind, pid, 0..=END);
        self.start_lock(request, inode, Handle(handle), wanted, waits, reply);
    }
}
