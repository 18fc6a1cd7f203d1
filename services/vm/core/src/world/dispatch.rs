//! The dispatch table of all calls, and the calls without a descriptor: arguments, clocks and
//! random bytes.

use alloc::string::String;
use core::mem;

use super::memory::Memory;
use super::{Dialect, Errno, Function, Stop, World};
use crate::Need;
use crate::disk::{Body, Directory};

/// Maximum number of random bytes per entry.
const MAX_RANDOM_BYTES: u64 = 64 << 10;

pub(super) const REALTIME: u64 = 0;
/// After the monotonic clock come those of the process and of its thread, which here are the same.
pub(super) const LAST_CLOCK: u64 = 3;

impl World {
    /// `a` to `g` are the arguments, in the order of WASI's specification.
    pub(super) fn dispatch(
        &mut self,
        dialect: Dialect,
        function: Function,
        args: [u64; 9],
        m: &mut Memory<'_>,
    ) -> Result<(), Stop> {
        let [a, b, c, d, e, f, g, ..] = args;
        let result = match function {
            Function::ArgsGet => write_strings(m, &self.args, a, b),
            Function::ArgsSizesGet => write_sizes(m, &self.args, a, b),
            Function::EnvironGet => write_strings(m, &self.env, a, b),
            Function::EnvironSizesGet => write_sizes(m, &self.env, a, b),
            Function::ClockResGet | Function::ClockTimeGet if a > LAST_CLOCK => Err(Errno::Inval),
            Function::ClockResGet => m.write_u64(b, 1),
            Function::ClockTimeGet => m.write_u64(c, self.clock(a)?),
            Function::RandomGet => return self.random(m, a, b),
            Function::PollOneoff => return self.poll(dialect, m, a, b, c, d),
            Function::SchedYield => Ok(()),
            Function::ProcExit => unreachable!("`World::call` handles proc_exit"),
            Function::ProcRaise | Function::FdFdstatSetRights => Err(Errno::Notsup),
            Function::FdAdvise => self.inode(a).map(drop),
            Function::FdDatasync | Function::FdSync => {
                self.inode(a).map(|inode| self.disk.sync(inode))
            }
            Function::FdAllocate => self.grow(a, b.saturating_add(c)),
            Function::FdClose => self.close(a),
            Function::FdFdstatGet => self.fdstat(m, a, b),
            Function::FdFdstatSetFlags => {
                self.descriptor(a).map(|descriptor| descriptor.flags = b as u16)
            }
            Function::FdFilestatGet => self.filestat(dialect, m, a, b),
            Function::FdFilestatSetSize => self.truncate(a, b),
            Function::FdFilestatSetTimes => return self.set_times(self.inode(a)?, b, c, d),
            Function::FdPrestatGet => m.write_u64(b, (self.preopened(a)?.len() as u64) << 32),
            Function::FdPrestatDirName => match self.preopened(a)? {
                name if name.len() as u64 > c => Err(Errno::Nametoolong),
                name => m.write(b, name.as_bytes()),
            },
            Function::FdRead => return self.read(m, a, b, c, None, d),
            Function::FdPread => return self.read(m, a, b, c, Some(d), e),
            Function::FdWrite => return self.write(m, a, b, c, None, d),
            Function::FdPwrite => return self.write(m, a, b, c, Some(d), e),
            Function::FdReaddir => self.list(m, a, (b, c), d, e),
            Function::FdRenumber => self.renumber(a, b),
            Function::FdSeek => m.write_u64(d, self.seek(dialect, a, b as i64, c)?),
            Function::FdTell => m.write_u64(b, self.seek(Dialect::Preview1, a, 0, 1)?),
            Function::PathCreateDirectory => {
                self.create(m, [a, b, c], Body::Directory(Directory::default()))
            }
            Function::PathFilestatGet => {
                let inode = self.resolved(m, [a, c, d], b)?.existing()?;
                self.write_filestat(dialect, m, inode, e)
            }
            Function::PathFilestatSetTimes => {
                return self.set_times(self.resolved(m, [a, c, d], b)?.existing()?, e, f, g);
            }
            Function::PathLink => self.link(m, [a, c, d], b, [e, f, g]),
            Function::PathOpen => self.open(m, args),
            Function::PathReadlink => self.read_link(m, [a, b, c], (d, e), f),
            Function::PathRemoveDirectory => self.remove(m, [a, b, c], true),
            Function::PathUnlinkFile => self.remove(m, [a, b, c], false),
            Function::PathRename => self.rename(m, [a, b, c], [d, e, f]),
            Function::PathSymlink => {
                m.path(a, b).and_then(|to| self.create(m, [c, d, e], Body::Symlink(to)))
            }
            Function::SockAccept => return self.accept(m, a, b, c),
            Function::SockRecv => return self.sock_recv(m, args),
            Function::SockSend => {
                self.socket(a)?;
                return self.write(m, a, b, c, None, e);
            }
            Function::SockShutdown => self.shutdown(a, b),
        };
        Ok(result?)
    }

    fn clock(&self, id: u64) -> Result<u64, Stop> {
        self.require_entry()?;
        Ok(if id == REALTIME { self.time.wall_ns } else { self.time.monotonic_ns })
    }

    /// Every random byte travels in the log: a generator with a logged seed would be one more thing to trust with keys.
    fn random(&mut self, memory: &mut Memory<'_>, at: u64, length: u64) -> Result<(), Stop> {
        memory.check(at, length)?;
        let random = mem::take(&mut self.attempt.random);
        let random = &random[..random.len().min((length - self.attempt.done) as usize)];
        memory.write(at + self.attempt.done, random)?;
        self.attempt.done += random.len() as u64;
        match length - self.attempt.done {
            0 => Ok(()),
            left => Err(Stop::Need(Need::Random(left.min(MAX_RANDOM_BYTES) as u32))),
        }
    }
}

fn write_sizes(
    memory: &mut Memory<'_>,
    strings: &[String],
    count_at: u64,
    size_at: u64,
) -> Result<(), Errno> {
    memory.write_u32(count_at, strings.len() as u64)?;
    memory.write_u32(size_at, strings.iter().map(|string| string.len() as u64 + 1).sum())
}

fn write_strings(
    memory: &mut Memory<'_>,
    strings: &[String],
    pointers_at: u64,
    mut at: u64,
) -> Result<(), Errno> {
    for (string, index) in strings.iter().zip(0..) {
        memory.write_u32(pointers_at + 4 * index, at)?;
        memory.write(at, string.as_bytes())?;
        memory.write(at + string.len() as u64, &[0])?;
        at += string.len() as u64 + 1;
    }
    Ok(())
}
