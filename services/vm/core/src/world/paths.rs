//! The calls that take a path, and the listing of a directory.

use alloc::vec::Vec;

use super::abi::{filetype, rights};
use super::descriptors::{Descriptor, Target, filetype_of};
use super::memory::Memory;
use super::{Errno, World};
use crate::disk::{Body, Resolved};

/// The descriptor of a directory, and the address and length of a path below it.
type Path = [u64; 3];

const SYMLINK_FOLLOW: u64 = 1;

mod oflags {
    pub(super) const CREAT: u64 = 1;
    pub(super) const DIRECTORY: u64 = 2;
    pub(super) const EXCL: u64 = 4;
    pub(super) const TRUNC: u64 = 8;
}

impl World {
    fn base(&self, fd: u64) -> Result<u64, Errno> {
        match *self.target(fd)? {
            Target::Directory { inode, .. } => Ok(inode),
            Target::Stream(_) | Target::Listener(_) | Target::File { .. } => Err(Errno::Notdir),
        }
    }

    pub(super) fn resolved(
        &self,
        memory: &mut Memory<'_>,
        [fd, at, length]: Path,
        lookup: u64,
    ) -> Result<Resolved, Errno> {
        self.disk.resolve(self.base(fd)?, &memory.path(at, length)?, lookup & SYMLINK_FOLLOW != 0)
    }

    pub(super) fn create(
        &mut self,
        memory: &mut Memory<'_>,
        path: Path,
        body: Body,
    ) -> Result<(), Errno> {
        let resolved = self.resolved(memory, path, 0)?;
        self.disk.create(&resolved, body).map(drop)
    }

    pub(super) fn link(
        &mut self,
        memory: &mut Memory<'_>,
        old: Path,
        lookup: u64,
        new: Path,
    ) -> Result<(), Errno> {
        let (old, new) = (self.resolved(memory, old, lookup)?, self.resolved(memory, new, 0)?);
        self.disk.link(old.existing()?, &new)
    }

    pub(super) fn remove(
        &mut self,
        memory: &mut Memory<'_>,
        path: Path,
        is_directory: bool,
    ) -> Result<(), Errno> {
        let resolved = self.resolved(memory, path, 0)?;
        self.disk.remove(&resolved, is_directory)
    }

    pub(super) fn rename(
        &mut self,
        memory: &mut Memory<'_>,
        old: Path,
        new: Path,
    ) -> Result<(), Errno> {
        let (old, new) = (self.resolved(memory, old, 0)?, self.resolved(memory, new, 0)?);
        self.disk.rename(&old, &new)
    }

    pub(super) fn read_link(
        &self,
        memory: &mut Memory<'_>,
        path: Path,
        buffer: (u64, u64),
        size_at: u64,
    ) -> Result<(), Errno> {
        let inode = self.resolved(memory, path, 0)?.existing()?;
        let Body::Symlink(target) = &self.disk.inode(inode).body else { return Err(Errno::Inval) };
        let size = memory.scatter(&[buffer], target.as_bytes())?;
        memory.write_u32(size_at, size)
    }

    pub(super) fn open(&mut self, memory: &mut Memory<'_>, args: [u64; 9]) -> Result<(), Errno> {
        let [base, lookup, path_at, length, oflags, rights, _inheriting, fdflags, fd_at] = args;
        let has = |flags: u64| oflags & flags == flags;
        if has(oflags::CREAT | oflags::DIRECTORY) {
            return Err(Errno::Inval);
        }
        memory.check(fd_at, 4)?;
        let is_exclusive = has(oflags::CREAT | oflags::EXCL);
        let resolved =
            self.resolved(memory, [base, path_at, length], if is_exclusive { 0 } else { lookup })?;
        let fd = self.free_descriptor()?;
        let inode = match resolved.inode {
            Some(_) if is_exclusive => return Err(Errno::Exist),
            None if has(oflags::CREAT) => self.disk.create(&resolved, Body::File(Vec::new()))?,
            _ => resolved.existing()?,
        };
        let target = match self.disk.inode(inode).body {
            Body::Symlink(_) => return Err(Errno::Loop),
            Body::File(_) if has(oflags::DIRECTORY) => return Err(Errno::Notdir),
            Body::File(_) => Target::File { inode, offset: 0, rights },
            Body::Directory(_) if rights & rights::WRITE != 0 => return Err(Errno::Isdir),
            Body::Directory(_) => Target::Directory { inode, preopened_as: None },
        };
        if has(oflags::TRUNC) {
            self.disk.resize(inode, 0)?;
        }
        self.disk.open(inode);
        self.descriptors[fd] = Some(Descriptor::new(target, fdflags as u16));
        memory.write_u32(fd_at, fd as u64)
    }

    /// Lists a directory. A full buffer, even one that ends inside a name, signals that more
    /// entries follow.
    pub(super) fn list(
        &self,
        memory: &mut Memory<'_>,
        fd: u64,
        buffer: (u64, u64),
        cookie: u64,
        size_at: u64,
    ) -> Result<(), Errno> {
        let own = self.base(fd)?;
        let directory = self.disk.directory(own)?;
        let dots = [(0, ".", own), (1, "..", directory.parent)].into_iter();
        let dots = dots.filter(|(at, ..)| *at >= cookie).map(|dot| (dot, filetype::DIRECTORY));
        let named = directory.entries.range(cookie..).map(|(cookie, (name, inode))| {
            ((*cookie, name.as_str(), *inode), filetype_of(&self.disk.inode(*inode).body))
        });
        let mut listing = Vec::new();
        for ((cookie, name, inode), filetype) in dots.chain(named) {
            if listing.len() as u64 >= buffer.1 {
                break;
            }
            let words = [cookie + 1, inode, name.len() as u64 | u64::from(filetype) << 32];
            listing.extend(words.into_iter().flat_map(u64::to_le_bytes).chain(name.bytes()));
        }
        let size = memory.scatter(&[buffer], &listing)?;
        memory.write_u32(size_at, size)
    }
}
