//! The table of descriptors, and the calls on files that are open.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::abi::{fdflags, filetype, rights};
use super::memory::Memory;
use super::{Dialect, Errno, Stop, World};
use crate::StreamId;
use crate::disk::Body;

const MAX_DESCRIPTORS: usize = 4096;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Descriptor {
    pub(super) target: Target,
    pub(super) flags: u16,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Target {
    Stream(StreamId),
    Listener(u32),
    /// An open file. Only the read and write rights are enforced.
    File {
        inode: u64,
        offset: u64,
        rights: u64,
    },
    Directory {
        inode: u64,
        preopened_as: Option<String>,
    },
}

impl Descriptor {
    pub(super) fn new(target: Target, flags: u16) -> Self {
        Self { target, flags }
    }
}

pub(super) fn filetype_of(body: &Body) -> u8 {
    match body {
        Body::File(_) => filetype::REGULAR_FILE,
        Body::Directory(_) => filetype::DIRECTORY,
        Body::Symlink(_) => filetype::SYMBOLIC_LINK,
    }
}

impl World {
    pub(super) fn descriptor(&mut self, fd: u64) -> Result<&mut Descriptor, Errno> {
        self.descriptors.get_mut(fd as usize).and_then(Option::as_mut).ok_or(Errno::Badf)
    }

    pub(super) fn target(&self, fd: u64) -> Result<&Target, Errno> {
        let descriptor = self.descriptors.get(fd as usize).and_then(Option::as_ref);
        descriptor.map(|descriptor| &descriptor.target).ok_or(Errno::Badf)
    }

    /// The lowest descriptor that is free.
    pub(super) fn free_descriptor(&mut self) -> Result<usize, Errno> {
        match self.descriptors.iter().position(Option::is_none) {
            Some(fd) => Ok(fd),
            None if self.descriptors.len() >= MAX_DESCRIPTORS => Err(Errno::Mfile),
            None => {
                self.descriptors.push(None);
                Ok(self.descriptors.len() - 1)
            }
        }
    }

    pub(super) fn inode(&self, fd: u64) -> Result<u64, Errno> {
        match *self.target(fd)? {
            Target::File { inode, .. } | Target::Directory { inode, .. } => Ok(inode),
            Target::Stream(_) | Target::Listener(_) => Err(Errno::Inval),
        }
    }

    pub(super) fn preopened(&self, fd: u64) -> Result<&str, Errno> {
        match self.target(fd)? {
            Target::Directory { preopened_as: Some(name), .. } => Ok(name),
            _ => Err(Errno::Badf),
        }
    }

    /// The inode and the offset of a file that is open with this right.
    fn file(&self, fd: u64, right: u64) -> Result<(u64, u64), Errno> {
        match *self.target(fd)? {
            Target::File { inode, offset, rights } if rights & right == right => {
                Ok((inode, offset))
            }
            Target::File { .. } | Target::Directory { .. } => Err(Errno::Badf),
            Target::Stream(_) | Target::Listener(_) => Err(Errno::Spipe),
        }
    }

    fn move_to(&mut self, fd: u64, to: u64) -> Result<(), Errno> {
        if let Target::File { offset, .. } = &mut self.descriptor(fd)?.target {
            *offset = to;
        }
        Ok(())
    }

    pub(super) fn close(&mut self, fd: u64) -> Result<(), Errno> {
        match *self.target(fd)? {
            Target::Stream(id) => self.close_stream(id),
            Target::Listener(index) => {
                let backlog = self.backlogs[index as usize].take();
                backlog.into_iter().flatten().for_each(|id| self.close_stream(id));
            }
            Target::File { inode, .. } | Target::Directory { inode, .. } => self.disk.close(inode),
        }
        self.descriptors[fd as usize] = None;
        Ok(())
    }

    pub(super) fn renumber(&mut self, from: u64, to: u64) -> Result<(), Errno> {
        self.target(from)?;
        if from != to {
            self.close(to)?;
            self.descriptors.swap(from as usize, to as usize);
        }
        Ok(())
    }

    fn filetype(&self, fd: u64) -> Result<u8, Errno> {
        Ok(match *self.target(fd)? {
            Target::Stream(id) => match self.terminals.get(id.0 as usize) {
                Some(true) => filetype::CHARACTER_DEVICE,
                Some(false) => filetype::UNKNOWN,
                None => filetype::SOCKET_STREAM,
            },
            Target::Listener(_) => filetype::SOCKET_STREAM,
            Target::File { .. } => filetype::REGULAR_FILE,
            Target::Directory { .. } => filetype::DIRECTORY,
        })
    }

    pub(super) fn fdstat(
        &mut self,
        memory: &mut Memory<'_>,
        fd: u64,
        at: u64,
    ) -> Result<(), Errno> {
        let filetype = u64::from(self.filetype(fd)?);
        let is_format_1 = self.disk.is_format_1();
        let Descriptor { target, flags } = self.descriptor(fd)?;
        let lacking = match *target {
            // The C library takes a character device that cannot seek for a terminal.
            Target::Stream(_) | Target::Listener(_) => rights::SEEK | rights::TELL,
            Target::File { rights, .. } => !rights & (rights::READ | rights::WRITE),
            Target::Directory { .. } if is_format_1 => 0,
            Target::Directory { .. } => rights::OF_FILES,
        };
        let head = filetype | u64::from(*flags) << 16;
        memory.write_words(at, &[head, rights::ALL & !lacking, rights::ALL])
    }

    pub(super) fn filestat(
        &self,
        dialect: Dialect,
        memory: &mut Memory<'_>,
        fd: u64,
        at: u64,
    ) -> Result<(), Errno> {
        let filetype = u64::from(self.filetype(fd)?);
        match (self.inode(fd), dialect) {
            (Ok(inode), _) => self.write_filestat(dialect, memory, inode, at),
            (Err(_), Dialect::Preview1) => memory.write_words(at, &[0, 0, filetype, 0, 0, 0, 0, 0]),
            (Err(_), Dialect::Unstable) => memory.write_words(at, &[0, 0, filetype, 0, 0, 0, 0]),
        }
    }

    pub(super) fn write_filestat(
        &self,
        dialect: Dialect,
        memory: &mut Memory<'_>,
        number: u64,
        at: u64,
    ) -> Result<(), Errno> {
        const DEVICE: u64 = 1;
        let inode = self.disk.inode(number);
        let (filetype, links) = (u64::from(filetype_of(&inode.body)), u64::from(inode.links));
        let head: &[u64] = match dialect {
            Dialect::Preview1 => &[DEVICE, number, filetype, links],
            Dialect::Unstable => &[DEVICE, number, filetype | links << 32],
        };
        memory.write_words(at, head)?;
        let tail =
            [inode.body.size_bytes(), inode.accessed_ns, inode.modified_ns, inode.modified_ns];
        memory.write_words(at + 8 * head.len() as u64, &tail)
    }

    pub(super) fn set_times(
        &mut self,
        inode: u64,
        accessed_ns: u64,
        modified_ns: u64,
        flags: u64,
    ) -> Result<(), Stop> {
        // Two bits for each time: set it as given, set it to now.
        let choose = |bits: u64, given: u64, old: u64| match bits & 3 {
            0 => Ok(old),
            1 => Ok(given),
            2 => self.require_entry().map(|()| self.time.wall_ns),
            _ => Err(Errno::Inval.into()),
        };
        let old = self.disk.inode(inode);
        let accessed_ns = choose(flags, accessed_ns, old.accessed_ns)?;
        let modified_ns = choose(flags >> 2, modified_ns, old.modified_ns)?;
        self.disk.set_times(inode, accessed_ns, modified_ns);
        Ok(())
    }

    pub(super) fn truncate(&mut self, fd: u64, size: u64) -> Result<(), Errno> {
        self.disk.resize(self.file(fd, rights::WRITE)?.0, size)?;
        self.sync_if_flagged(fd)
    }

    fn sync_if_flagged(&mut self, fd: u64) -> Result<(), Errno> {
        if self.descriptor(fd)?.flags & (fdflags::SYNC | fdflags::DSYNC) != 0 {
            self.disk.sync(self.inode(fd)?);
        }
        Ok(())
    }

    pub(super) fn grow(&mut self, fd: u64, size: u64) -> Result<(), Errno> {
        let before = self.disk.content(self.file(fd, rights::WRITE)?.0)?.len();
        self.truncate(fd, size.max(before as u64))
    }

    pub(super) fn seek(
        &mut self,
        dialect: Dialect,
        fd: u64,
        by: i64,
        whence: u64,
    ) -> Result<u64, Errno> {
        let (inode, offset) = self.file(fd, 0)?;
        let end = self.disk.content(inode)?.len() as u64;
        let origins = match dialect {
            Dialect::Preview1 => [0, offset, end],
            Dialect::Unstable => [offset, end, 0],
        };
        let to = origins.get(whence as usize).and_then(|origin| origin.checked_add_signed(by));
        let to = to.filter(|to| i64::try_from(*to).is_ok()).ok_or(Errno::Inval)?;
        self.move_to(fd, to).map(|()| to)
    }

    /// Reads at `position`, or else at the descriptor's offset.
    pub(super) fn read(
        &mut self,
        memory: &mut Memory<'_>,
        fd: u64,
        vectors_at: u64,
        count: u64,
        position: Option<u64>,
        size_at: u64,
    ) -> Result<(), Stop> {
        let vectors = memory.vectors(vectors_at, count)?;
        let size = if let (&Target::Stream(id), None) = (self.target(fd)?, position) {
            self.read_stream(memory, fd, id, &vectors, 0)?
        } else {
            let (inode, offset) = self.file(fd, rights::READ)?;
            let rest = self.disk.content(inode)?.get(position.unwrap_or(offset) as usize..);
            let size = memory.scatter(&vectors, rest.unwrap_or_default())?;
            self.move_to(fd, position.map_or(offset + size, |_| offset))?;
            size
        };
        Ok(memory.write_u32(size_at, size)?)
    }

    /// Writes at `position`, or else at the descriptor's offset.
    pub(super) fn write(
        &mut self,
        memory: &mut Memory<'_>,
        fd: u64,
        vectors_at: u64,
        count: u64,
        position: Option<u64>,
        size_at: u64,
    ) -> Result<(), Stop> {
        let vectors = memory.vectors(vectors_at, count)?;
        if let (&Target::Stream(id), None) = (self.target(fd)?, position) {
            let size = self.write_stream(memory, fd, id, &vectors)?;
            return Ok(memory.write_u32(size_at, size)?);
        }
        let (inode, offset) = self.file(fd, rights::WRITE)?;
        let appends = self.descriptor(fd)?.flags & fdflags::APPEND != 0;
        let own = if appends { self.disk.content(inode)?.len() as u64 } else { offset };
        let (start, mut size) = (position.unwrap_or(own), 0);
        for (at, length) in vectors {
            match self.disk.write(inode, start + size, memory.read(at, length)?) {
                Ok(()) => size += length,
                Err(errno) if size == 0 => return Err(errno.into()),
                Err(_) => break,
            }
        }
        self.move_to(fd, position.map_or(start + size, |_| offset))?;
        self.sync_if_flagged(fd)?;
        Ok(memory.write_u32(size_at, size)?)
    }
}
