//! Looks up, makes, links, removes and renames names.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Instant;

use fuser::{Errno, FileType, INodeNo};
use synod_fs_client::inode::{Kind, Make, Name, Op, SessionId, Stat, Update};
use synod_fs_client::{Access, InodeId, SNAPSHOTS, Status};

use crate::attributes::{SET_GID, now};
use crate::encoding::to_stored;
use crate::errno::{Result, errno};
use crate::handles::Handle;
use crate::mount::Mount;
use crate::node::Node;

/// A name in a directory, as the kernel gave it.
pub(crate) struct Entry {
    directory: Arc<Node>,
    name: String,
    /// The session of the caller's locks, if it has any and changes this name.
    held: Option<SessionId>,
}

impl Entry {
    fn to_name(&self) -> Name {
        Name::In(self.directory.id, self.name.clone())
    }
}

/// The attributes that a program gives to a new inode.
pub(crate) struct New {
    pub(crate) kind: Kind,
    pub(crate) mode: u32,
    pub(crate) owner: fuser::Owner,
}

impl Mount {
    pub(crate) fn entry(&self, directory: INodeNo, name: &OsStr) -> Result<Entry> {
        // The first check bounds the work of encoding.
        let stored = (name.len() <= 255).then(|| to_stored(name));
        let name = stored.filter(|name| name.len() <= 255).ok_or(Errno::ENAMETOOLONG)?;
        Ok(Entry { directory: self.nodes.get(directory)?, name, held: None })
    }

    /// Like `entry`, for a name that `thread` adds or removes.
    pub(crate) fn changed_entry(
        &self,
        thread: u32,
        directory: INodeNo,
        name: &OsStr,
    ) -> Result<Entry> {
        Ok(Entry { held: self.admit(thread)?, ..self.entry(directory, name)? })
    }

    pub(crate) async fn lookup(&self, entry: &Entry, thread: u32) -> Result<Arc<Node>> {
        let (directory, asked_at) = (entry.directory.id, Instant::now());
        if let Some(node) = self.reservation.look_up(directory, &entry.name)? {
            self.writer.settle(&node).await?;
        }
        let stat = self.lookups.look_up(&self.master, entry.to_name(), thread).await?;
        let node = self.nodes.remember(stat.ok_or(Errno::ENOENT)?, asked_at);
        node.note_name(directory, &entry.name);
        node.view().listed_as.take_if(|name| *name == entry.to_name());
        Ok(node)
    }

    /// Checks that a file still has the name under which a listing has cached it. After `ESTALE`, the
    /// kernel looks the name up again.
    pub(crate) async fn confirm_name(&self, node: &Node, thread: u32) -> Result<()> {
        let Some(name) = node.view().listed_as.clone() else { return Ok(()) };
        match self.lookups.look_up(&self.master, name, thread).await {
            Ok(Some(stat)) if stat.status.id == node.id => Ok(()),
            Ok(_) | Err(Errno::ESTALE) => {
                node.view().listed_as = None;
                Err(Errno::ESTALE)
            }
            Err(errno) => Err(errno),
        }
    }

    /// Like `confirm_name`, for a call that may come through a descriptor, which the kernel does not repeat.
    pub(crate) async fn confirm_unopened(&self, node: &Node) -> Result<()> {
        if self.handles.is_open(node.id) { Ok(()) } else { self.confirm_name(node, 0).await }
    }

    fn describe(&self, entry: &Entry, new: New) -> Make {
        let New { kind, mode, owner } = new;
        let (mut mode, mut gid) = (mode as u16 & 0o7777, owner.gid);
        let parent = entry.directory.view().stat.clone();
        if parent.mode & SET_GID != 0 {
            gid = self.owners.gid(&parent);
            mode |= if kind == Kind::Directory { SET_GID } else { 0 };
        }
        let mut make = Make::new(entry.to_name(), kind);
        make.layout = self.options.layout;
        make.update.mode = Some(mode);
        make.update.owner = Some(self.owners.user(owner.uid));
        make.update.group = Some(self.owners.group(gid));
        make
    }

    pub(crate) async fn make(&self, entry: Entry, new: New) -> Result<Arc<Node>> {
        self.send_make(&entry, self.describe(&entry, new)).await
    }

    async fn send_make(&self, entry: &Entry, mut make: Make) -> Result<Arc<Node>> {
        make.numbers = self.reservation.take_for_make(entry.directory.id, &entry.name, &make.kind);
        let (numbers, asked_at) = (make.numbers, Instant::now());
        let stats = self.master.perform(entry.held, Op::Make(make.into())).await?.stats;
        let stat = stats.into_iter().next().ok_or(Errno::EIO)?;
        self.reservation.add_numbers(stat.status.id, numbers);
        let node = self.nodes.remember(stat, asked_at);
        node.note_name(entry.directory.id, &entry.name);
        Ok(node)
    }

    /// Makes a file and opens it with these `flags`. Without `O_EXCL`, a file that another client has
    /// just made is opened instead.
    pub(crate) async fn create(
        &self,
        entry: Entry,
        new: New,
        flags: i32,
    ) -> Result<(Arc<Node>, Handle)> {
        self.handles.check_room()?;
        let (caller, is_exclusive) = (new.owner, flags & libc::O_EXCL != 0);
        let make = self.describe(&entry, new);
        // A reservation can time out, so only the master can promise a name for good.
        let may_defer = !is_exclusive && self.reservation.is_free(entry.directory.id, &entry.name);
        if may_defer
            && self.writer.has_room_for_names().await
            && let Some(node) = self.defer(&entry, &make)
        {
            return Ok((node.clone(), self.handles.open(node.id, true)));
        }
        loop {
            match self.send_make(&entry, make.clone()).await {
                Ok(node) => {
                    node.data.lock().await.is_new = true;
                    return Ok((node.clone(), self.handles.open(node.id, true)));
                }
                Err(Errno::EEXIST) if !is_exclusive => {}
                Err(errno) => return Err(errno),
            }
            match self.lookup(&entry, 0).await {
                Ok(node) => {
                    let opened = self.open_found(&node, caller, entry.held, flags).await;
                    opened.inspect_err(|_| self.nodes.forget(self.nodes.number(node.id), 1))?;
                    return opened.map(|handle| (node, handle));
                }
                Err(Errno::ENOENT) => {}
                Err(errno) => return Err(errno),
            }
        }
    }

    /// Opens a file that the kernel takes for new, and so neither checks nor truncates.
    async fn open_found(
        &self,
        node: &Arc<Node>,
        caller: fuser::Owner,
        held: Option<SessionId>,
        flags: i32,
    ) -> Result<Handle> {
        let (attributes, _) = self.attributes(node);
        let needed = match caller.uid == attributes.uid {
            true => 0o600,
            false if caller.gid == attributes.gid => 0o060,
            // The caller may be in the file's group, or not.
            false => 0o066,
        };
        if attributes.kind != FileType::RegularFile
            || caller.uid != 0 && attributes.perm & needed != needed
        {
            // The kernel then looks the name up again, and decides.
            return Err(Errno::ESTALE);
        }
        if flags & libc::O_TRUNC != 0 {
            let mut update = Update::default();
            update.size = Some(0);
            self.set_attributes(node, None, held, update, caller.uid != 0).await?;
        }
        Ok(self.open(node, flags & libc::O_ACCMODE != libc::O_RDONLY, 0).await?.0)
    }

    /// Makes a file in a reserved directory without a request.
    fn defer(&self, entry: &Entry, make: &Make) -> Option<Arc<Node>> {
        if entry.name == SNAPSHOTS || self.master.client().is_err() {
            return None;
        }
        let node = self.reservation.defer(entry.directory.id, &entry.name, |id| {
            let node = self.nodes.remember(first_stat(id, make), Instant::now());
            let mut data = node.data.try_lock().expect("no other task knows the new file");
            let mut make = make.clone();
            (make.id, data.update) = (Some(id), std::mem::take(&mut make.update));
            data.unsent = Some(make);
            data.held = entry.held;
            drop(data);
            self.writer.mark_dirty(&node);
            node
        })?;
        node.note_name(entry.directory.id, &entry.name);
        let parent = &mut entry.directory.view().stat;
        (parent.modified, parent.changed) = (now(), now());
        Some(node)
    }

    pub(crate) async fn link(&self, node: Arc<Node>, entry: Entry) -> Result<Arc<Node>> {
        self.confirm_unopened(&node).await?;
        self.writer.settle(&node).await?;
        self.reservation.take(entry.directory.id, &entry.name);
        let asked_at = Instant::now();
        let stats =
            self.master.perform(entry.held, Op::Link(node.id.into(), entry.to_name())).await?.stats;
        Ok(self.nodes.remember(stats.into_iter().next().ok_or(Errno::EIO)?, asked_at))
    }

    pub(crate) async fn remove(&self, entry: Entry, kind: FileType, process: u32) -> Result<()> {
        self.writer.send_unsent().await?;
        let (name, is_directory) = (entry.to_name(), kind == FileType::Directory);
        self.master
            .perform(entry.held, Op::RemoveBy { name, is_directory, process })
            .await
            .map(drop)
    }

    pub(crate) async fn rename(&self, from: Entry, to: Entry, replace: bool) -> Result<()> {
        self.writer.send_unsent().await?;
        // The new name must not show a file whose bytes are still in the buffer.
        if self.writer.has_changes()
            && let Some(stat) = self.master.client()?.lookup(from.to_name()).await.map_err(errno)?
            && let Some(node) = self.nodes.known(stat.status.id)
        {
            self.writer.settle(&node).await?;
        }
        self.reservation.take(to.directory.id, &to.name);
        let rename = Op::Rename { from: from.to_name(), to: to.to_name(), replace };
        self.master.perform(from.held, rename).await.map(drop)
    }
}

/// The attributes that the master will give to a new file.
pub(crate) fn first_stat(id: InodeId, make: &Make) -> Stat {
    let (Update { mode, owner, group, .. }, now) = (&make.update, now());
    let status = Status {
        id,
        layout: Some(make.layout),
        size: 0,
        // The kernel sees only the numbers below.
        access: Access::new("", 0).into(),
        modified_ms: now.to_ms(),
        accessed_ms: now.to_ms(),
    };
    Stat {
        status,
        kind: Kind::File,
        uid: owner.as_ref().and_then(|owner| owner.id),
        gid: group.as_ref().and_then(|group| group.id),
        mode: mode.unwrap_or_default(),
        links: 1,
        accessed: now,
        modified: now,
        changed: now,
        has_attributes: false,
        is_read_only: false,
    }
}
