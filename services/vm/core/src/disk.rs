//! The virtual disk: a file system in memory that is part of the replicated state.
//!
//! Inode numbers, the order of directories and times follow from the guest's calls alone, so reads need no entry in
//! the log and writes need not wait for the backup: the paper's configuration with disks that are not shared.

mod changes;
mod dirty;
mod format1;
mod names;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::Errno;

use dirty::Dirty;
pub(crate) use format1::StoredDisk;
pub(crate) use names::Resolved;

/// The disk space charged for each directory entry, in addition to its content.
pub const INODE_BYTES: u64 = 512;

/// Numbers below this are the cookies of `.` and `..`.
const FIRST_NUMBER: u64 = 3;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Disk {
    inodes: BTreeMap<u64, Inode>,
    /// Every name of every inode, as inode, directory and cookie.
    names: BTreeSet<(u64, u64, u64)>,
    /// The inode of each folder.
    roots: Vec<u64>,
    /// The paths, by folder, that came from the host or may have been written to it.
    on_host: BTreeSet<(usize, String)>,
    dirty: Dirty,
    /// Whether the current call must write the changes back before it returns.
    pub(crate) is_sync_due: bool,
    /// The next inode number or directory cookie.
    next_number: u64,
    used_bytes: u64,
    limit_bytes: u64,
    /// The wall clock as the guest last saw it.
    pub(crate) now_ns: u64,
    /// `Some` in the replay of a log of [format 1](crate::format1).
    #[serde(skip)]
    format_1_digests: Option<Vec<format1::Digests>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Inode {
    pub(crate) body: Body,
    pub(crate) links: u32,
    descriptors: u32,
    pub(crate) accessed_ns: u64,
    pub(crate) modified_ns: u64,
    /// The permission bits on the host. The guest cannot see them.
    mode: Option<u32>,
    /// Whether the guest has ever synced the inode. Renaming or removing it then counts as a sync.
    is_synced: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    File(Vec<u8>),
    Directory(Directory),
    Symlink(String),
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Directory {
    pub(crate) parent: u64,
    cookies: BTreeMap<String, u64>,
    /// Name and inode by cookie. A name keeps its cookie, so a listing skips nothing when other
    /// names are removed meanwhile.
    pub(crate) entries: BTreeMap<u64, (String, u64)>,
}

impl Directory {
    fn get(&self, name: &str) -> Option<u64> {
        self.cookies.get(name).map(|cookie| self.entries[cookie].1)
    }
}

impl Body {
    pub(crate) fn size_bytes(&self) -> u64 {
        match self {
            Self::File(bytes) => bytes.len() as u64,
            Self::Directory(_) => 0,
            Self::Symlink(target) => target.len() as u64,
        }
    }
}

impl Disk {
    pub(crate) fn new(limit_bytes: u64) -> Self {
        Self { next_number: FIRST_NUMBER, limit_bytes, ..Self::default() }
    }

    pub(crate) fn inode(&self, number: u64) -> &Inode {
        &self.inodes[&number]
    }

    fn inode_mut(&mut self, number: u64) -> &mut Inode {
        self.inodes.get_mut(&number).expect("an inode with a name or a descriptor exists")
    }

    pub(crate) fn directory(&self, number: u64) -> Result<&Directory, Errno> {
        match &self.inode(number).body {
            Body::Directory(directory) => Ok(directory),
            Body::File(_) | Body::Symlink(_) => Err(Errno::Notdir),
        }
    }

    pub(crate) fn content(&self, number: u64) -> Result<&[u8], Errno> {
        match &self.inode(number).body {
            Body::File(bytes) => Ok(bytes),
            Body::Directory(_) => Err(Errno::Isdir),
            Body::Symlink(_) => Err(Errno::Inval),
        }
    }

    pub(crate) fn set_times(&mut self, number: u64, accessed_ns: u64, modified_ns: u64) {
        self.mark(number);
        let inode = self.inode_mut(number);
        (inode.accessed_ns, inode.modified_ns) = (accessed_ns, modified_ns);
    }

    /// Requests a write-back. Like a journaling file system, it includes all other changes too.
    pub(crate) fn sync(&mut self, number: u64) {
        self.inode_mut(number).is_synced = true;
        self.is_sync_due = true;
    }

    /// Resizes a file, and returns its bytes for writing.
    pub(crate) fn resize(&mut self, number: u64, size: u64) -> Result<&mut [u8], Errno> {
        let before = self.content(number)?.len() as u64;
        self.check_room(size.saturating_sub(before))?;
        self.used_bytes = self.used_bytes - before + size;
        self.mark(number).resize(size);
        let now_ns = self.now_ns;
        let inode = self.inode_mut(number);
        inode.modified_ns = now_ns;
        let Body::File(bytes) = &mut inode.body else { unreachable!("only a file has content") };
        bytes.resize(size as usize, 0);
        if size < before {
            bytes.shrink_to_fit();
        }
        Ok(bytes)
    }

    pub(crate) fn write(&mut self, number: u64, offset: u64, data: &[u8]) -> Result<(), Errno> {
        if !data.is_empty() {
            let end = offset.checked_add(data.len() as u64).ok_or(Errno::Fbig)?;
            let size = end.max(self.content(number)?.len() as u64);
            self.resize(number, size)?[offset as usize..end as usize].copy_from_slice(data);
            self.mark(number).write(offset..end);
        }
        Ok(())
    }

    pub(crate) fn open(&mut self, number: u64) {
        self.inode_mut(number).descriptors += 1;
    }

    pub(crate) fn close(&mut self, number: u64) {
        self.inode_mut(number).descriptors -= 1;
        self.reclaim(number);
    }

    fn check_room(&self, bytes: u64) -> Result<(), Errno> {
        let has_room = bytes <= self.limit_bytes.saturating_sub(self.used_bytes);
        if has_room { Ok(()) } else { Err(Errno::Nospc) }
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }

    fn allocate(&mut self, body: Body) -> u64 {
        let (number, now_ns) = (self.number(), self.now_ns);
        self.used_bytes += body.size_bytes();
        let inode = Inode {
            body,
            links: 0,
            descriptors: 0,
            accessed_ns: now_ns,
            modified_ns: now_ns,
            mode: None,
            is_synced: false,
        };
        self.inodes.insert(number, inode);
        number
    }

    fn reclaim(&mut self, number: u64) {
        let Inode { body, links: 0, descriptors: 0, .. } = self.inode(number) else { return };
        self.used_bytes -= body.size_bytes();
        self.inodes.remove(&number);
        self.dirty.inodes.remove(&number);
    }
}
