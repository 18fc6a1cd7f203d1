//! Looks up, makes, links, removes and renames names.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Instant;

use fuser::{Errno, INodeNo};
use synod_fs_client::inode::{Kind, Make, Name, Op, Stat, Update};
use synod_fs_client::{Access, InodeId, SNAPSHOTS, Status};
use synod_io::sync::lock;

use crate::attributes::{SET_GID, now};
use crate::errno::{Result, errno};
use crate::files::Handle;
use crate::mount::Mount;
use crate::node::Node;

/// A name in a directory, as the kernel gave it.
pub(crate) struct Entry {
    directory: Arc<Node>,
    name: String,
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
        if name.len() > 255 {
            return Err(Errno::ENAMETOOLONG);
        }
        let name = name.to_str().ok_or(Errno::EILSEQ)?.into();
        Ok(Entry { directory: self.node(directory)?, name })
    }

    pub(crate) async fn lookup(&self, entry: Entry) -> Result<Arc<Node>> {
        let (directory, asked_at) = (entry.directory.id, Instant::now());
        let unsent = {
            let reserved = lock(&self.reserved);
            if reserved.is_free(directory, &entry.name) {
                return Err(Errno::ENOENT);
            }
            reserved.unsent(directory, &entry.name)
        };
        if let Some(node) = unsent {
            self.settle(&node).await?;
        }
        let stat = self.client()?.lookup(entry.to_name()).await.map_err(errno)?;
        Ok(self.remember(stat.ok_or(Errno::ENOENT)?, asked_at))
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
        {
            let mut reserved = lock(&self.reserved);
            reserved.take(entry.directory.id, &entry.name);
            make.numbers = if make.kind == Kind::Directory { reserved.wanted_numbers() } else { 0 };
        }
        let (numbers, asked_at) = (make.numbers, Instant::now());
        let stats = self.perform(Op::Make(make.into())).await?.stats;
        let stat = stats.into_iter().next().ok_or(Errno::EIO)?;
        lock(&self.reserved).add_numbers(stat.status.id, numbers);
        Ok(self.remember(stat, asked_at))
    }

    /// Makes a file and opens it.
    pub(crate) async fn create(&self, entry: Entry, new: New) -> Result<(Arc<Node>, Handle)> {
        self.check_open_files()?;
        let make = self.describe(&entry, new);
        let node = match self.defer(&entry, &make) {
            Some(node) => node,
            None => self.send_make(&entry, make).await?,
        };
        let handle = self.add_handle(node.id, true);
        Ok((node, handle))
    }

    /// Makes a file in a reserved directory without a request.
    fn defer(&self, entry: &Entry, make: &Make) -> Option<Arc<Node>> {
        if entry.name == SNAPSHOTS || self.client().is_err() {
            return None;
        }
        let node = lock(&self.reserved).defer(entry.directory.id, &entry.name, |id| {
            let node = self.remember(first_stat(id, make), Instant::now());
            let mut data = node.data.try_lock().expect("no other task knows the new file");
            let mut make = make.clone();
            (make.id, data.update) = (Some(id), std::mem::take(&mut make.update));
            data.unsent = Some(make);
            drop(data);
            self.mark_dirty(&node);
            node
        })?;
        let parent = &mut entry.directory.view().stat;
        (parent.modified, parent.changed) = (now(), now());
        Some(node)
    }

    pub(crate) async fn link(&self, node: Arc<Node>, entry: Entry) -> Result<Arc<Node>> {
        self.settle(&node).await?;
        lock(&self.reserved).take(entry.directory.id, &entry.name);
        let asked_at = Instant::now();
        let stats = self.perform(Op::Link(node.id.into(), entry.to_name())).await?.stats;
        Ok(self.remember(stats.into_iter().next().ok_or(Errno::EIO)?, asked_at))
    }

    pub(crate) async fn remove(&self, entry: Entry, is_directory: bool) -> Result<()> {
        self.send_unsent().await?;
        self.perform(Op::Remove { name: entry.to_name(), is_directory }).await.map(drop)
    }

    pub(crate) async fn rename(&self, from: Entry, to: Entry, replace: bool) -> Result<()> {
        self.send_unsent().await?;
        lock(&self.reserved).take(to.directory.id, &to.name);
        self.perform(Op::Rename { from: from.to_name(), to: to.to_name(), replace }).await.map(drop)
    }
}

/// The attributes that the master will give to a new file.
fn first_stat(id: InodeId, make: &Make) -> Stat {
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
