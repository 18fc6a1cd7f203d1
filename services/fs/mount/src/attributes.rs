//! Reads and changes attributes, and converts them for the kernel.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use fuser::{Errno, FileAttr, FileType, INodeNo, TimeOrNow};
use synod_fs_client::inode::{Kind, Op, SessionId, Stat, Time, Update};

use crate::errno::{Result, errno, is_refusal};
use crate::handles::Handle;
use crate::mount::Mount;
use crate::node::Node;
use crate::writer::{Data, Destination};

const SET_UID: u16 = 0o4000;
pub(crate) const SET_GID: u16 = 0o2000;
/// The size of reads and writes that programs should prefer.
const IO_BYTES: u32 = 256 << 10;

pub(crate) fn now() -> Time {
    time(TimeOrNow::Now)
}

pub(crate) fn time(time: TimeOrNow) -> Time {
    let since_epoch = match time {
        // The master's times have milliseconds, and must not seem earlier than these.
        TimeOrNow::Now => return Time::from_ms(synod_io::clock::now_ms()),
        TimeOrNow::SpecificTime(time) => time.duration_since(UNIX_EPOCH),
    };
    let nanos = match since_epoch {
        Ok(after) => after.as_nanos() as i128,
        Err(before) => -(before.duration().as_nanos() as i128),
    };
    let second = 1_000_000_000;
    Time { seconds: nanos.div_euclid(second) as i64, nanos: nanos.rem_euclid(second) as u32 }
}

fn system_time(time: Time) -> SystemTime {
    let seconds = Duration::from_secs(time.seconds.unsigned_abs());
    let whole = match time.seconds {
        0.. => UNIX_EPOCH.checked_add(seconds),
        _ => UNIX_EPOCH.checked_sub(seconds),
    };
    let exact = whole.and_then(|whole| whole.checked_add(Duration::new(0, time.nanos)));
    exact.unwrap_or(UNIX_EPOCH)
}

pub(crate) fn file_type(kind: &Kind) -> FileType {
    match kind {
        Kind::File => FileType::RegularFile,
        Kind::Directory => FileType::Directory,
        Kind::Symlink(_) => FileType::Symlink,
        Kind::Fifo => FileType::NamedPipe,
        Kind::Socket => FileType::Socket,
        Kind::BlockDevice(_) => FileType::BlockDevice,
        Kind::CharDevice(_) => FileType::CharDevice,
    }
}

/// The mode after a write or a change of owner. Without the right to execute, setgid stays.
pub(crate) fn without_set_id(mode: u16) -> u16 {
    mode & !if mode & 0o010 == 0 { SET_UID } else { SET_UID | SET_GID }
}

/// The name of an extended attribute. Other namespaces have meanings that the mount does not enforce.
pub(crate) fn attribute_name(name: &OsStr) -> Result<String> {
    let is_supported = |name: &&str| name.starts_with("user.") || name.starts_with("trusted.");
    name.to_str().filter(is_supported).map(String::from).ok_or(Errno::EOPNOTSUPP)
}

impl Mount {
    /// The attributes for the kernel, and the time for which it may cache them.
    pub(crate) fn attributes(&self, node: &Node) -> (FileAttr, Duration) {
        let (stat, time_left) = {
            let mut view = node.view();
            view.are_times_shown = true;
            (view.stat.clone(), view.time_left(self.options.cache_time))
        };
        // The kernel shares its pages and the file's size among all handles. Without cached attributes
        // it asks before each read, and so a handle that has lost its lock can be refused.
        let time_left = if self.may_have_lost_locks(node) { Duration::ZERO } else { time_left };
        let (size, rdev) = match &stat.kind {
            Kind::Symlink(target) => (target.len() as u64, 0),
            Kind::BlockDevice(number) | Kind::CharDevice(number) => (0, *number),
            Kind::File | Kind::Directory | Kind::Fifo | Kind::Socket => (stat.status.size, 0),
        };
        let attributes = FileAttr {
            ino: self.nodes.number(node.id),
            size,
            blocks: size.div_ceil(512),
            atime: system_time(stat.accessed),
            mtime: system_time(stat.modified),
            ctime: system_time(stat.changed),
            crtime: UNIX_EPOCH,
            kind: file_type(&stat.kind),
            perm: stat.mode,
            nlink: stat.links,
            uid: self.owners.uid(&stat),
            gid: self.owners.gid(&stat),
            rdev,
            blksize: IO_BYTES,
            flags: 0,
        };
        (attributes, time_left)
    }

    /// The inode with recent attributes. The kernel names a `handle` if it asks for a read or a seek.
    pub(crate) async fn current_node(
        &self,
        inode: INodeNo,
        handle: Option<Handle>,
    ) -> Result<Arc<Node>> {
        let node = self.nodes.get(inode)?;
        let refreshed = self.refresh(&node).await;
        if let Some(handle) = handle {
            self.confirm_locks(&node, handle).await?;
        }

        // A user with rights to one folder is denied an inode that has been freed.
        let is_gone = node.view().stat.links == 0 || refreshed == Err(Errno::EACCES);
        if inode == INodeNo::ROOT && is_gone {
            match self.follow_root().await {
                Ok(root) => return Ok(root),
                Err(Errno::ENOENT) => self.nodes.log_deleted_root(&self.options.root),
                Err(_) => {}
            }
        }
        refreshed.map(|()| node)
    }

    /// Moves the mount to the directory that has taken the path of its deleted root, as after a rollback.
    async fn follow_root(&self) -> Result<Arc<Node>> {
        let (path, asked_at) = (&self.options.root, Instant::now());
        let stat = self.master.client()?.stat(path).await.map_err(errno)?;
        if stat.kind != Kind::Directory {
            return Err(Errno::ENOTDIR);
        }
        Ok(self.nodes.move_root(path, stat, asked_at))
    }

    /// Asks the master for the attributes, unless they are recent.
    async fn refresh(&self, node: &Node) -> Result<()> {
        if node.view().is_outdated {
            // A read follows most locks, and needs the same answer. Buffered changes would hide
            // the size in it. Their failure concerns the writers.
            let mut data = node.data.lock().await;
            self.writer.write_back(node, &mut data, Destination::Any).await.ok();
            if node.view().is_outdated {
                return self.fetch_contents(node, &mut data).await.map(drop);
            }
        }

        let is_recent = {
            let view = node.view();
            view.is_dirty || !view.time_left(self.options.cache_time).is_zero()
        };
        if is_recent {
            return Ok(());
        }
        let asked_at = Instant::now();
        match self.master.client()?.stat(node.id).await.map_err(errno) {
            Ok(stat) => node.view().learn(stat, asked_at),
            Err(Errno::ESTALE) if node.view().stat.kind == Kind::Directory => {
                // The master frees a directory even if a program has it open.
                node.view().stat.links = 0;
            }
            Err(errno) => return Err(errno),
        }
        Ok(())
    }

    /// Changes attributes. While the file has buffered changes, most are sent with them.
    pub(crate) async fn set_attributes(
        &self,
        node: &Arc<Node>,
        handle: Option<Handle>,
        held: Option<SessionId>,
        mut update: Update,
        drops_set_id: bool,
    ) -> Result<()> {
        self.confirm_unopened(node).await?;
        let mut data = node.data.lock().await;
        handle.map_or(Ok(()), |handle| data.check_locks(handle))?;
        let mode = update.mode.unwrap_or(node.view().stat.mode);
        if drops_set_id && without_set_id(mode) != mode {
            update.mode = Some(without_set_id(mode));
        }

        // As root, SQLite gives each new journal the owner that it has. Only a time changes.
        // Buffering keeps the present attributes in use and writes their times, so they must be recent.
        let is_recent = !node.view().time_left(self.options.cache_time).is_zero();
        if data.is_new && is_recent && keeps_owners(&update, &node.view().stat) {
            self.writer.mark_dirty(node);
        }
        if node.view().is_dirty && update.size.is_none() && data.may_bind(held) {
            // Other clients must lose their access now, before they can see the buffered bytes.
            let is_urgent = data.unsent.is_none() && restricts(&update, &node.view().stat);
            if is_urgent {
                self.master
                    .perform(held, Op::Update(node.id.into(), update.clone().into()))
                    .await?;
            }
            self.writer.bind(&mut data, held)?;
            buffer(&mut data, &mut node.view().stat, update);
            return Ok(());
        }

        let written = self.writer.write_back(node, &mut data, Destination::Any).await;
        // A program may cut off what it could not write. Its handles have the error.
        written.or_else(|errno| if is_refusal(errno) { Ok(()) } else { Err(errno) })?;
        if update.size.is_some() {
            data.drop_caches();
        }
        let outcome = self.master.perform(held, Op::Update(node.id.into(), update.into())).await;
        outcome.map(drop).inspect_err(|_| node.view().invalidate())
    }

    pub(crate) async fn extended_attributes(&self, node: &Node) -> Result<BTreeMap<String, Bytes>> {
        self.refresh(node).await?;
        if !node.view().stat.has_attributes {
            return Ok(BTreeMap::new());
        }
        self.master.client()?.attributes(node.id).await.map_err(errno)
    }

    pub(crate) async fn set_extended_attribute(
        &self,
        node: &Node,
        held: Option<SessionId>,
        name: String,
        value: Option<Bytes>,
        exists: Option<bool>,
    ) -> Result<()> {
        self.confirm_unopened(node).await?;
        self.writer.settle(node).await?;
        let set = Op::SetAttribute { subject: node.id.into(), name, value, exists };
        match self.master.perform(held, set).await {
            Err(Errno::EFBIG) => Err(Errno::ENOSPC),
            outcome => outcome.map(drop),
        }
    }
}

/// Whether `update` only names the owner and the group that the file has.
fn keeps_owners(update: &Update, stat: &Stat) -> bool {
    let Update { mode, size, accessed, modified, .. } = update;
    (mode, size, accessed, modified) == (&None, &None, &None, &None) && !restricts(update, stat)
}

/// Whether `update` takes a permission from some user.
fn restricts(update: &Update, stat: &Stat) -> bool {
    update.mode.is_some_and(|mode| stat.mode & !mode != 0)
        || update.owner.as_ref().is_some_and(|owner| owner.id != stat.uid)
        || update.group.as_ref().is_some_and(|group| group.id != stat.gid)
}

/// Adds `update` to the buffered changes, and shows it in `stat`.
fn buffer(data: &mut Data, stat: &mut Stat, update: Update) {
    let Update { mode, owner, group, accessed, modified, .. } = update;
    stat.mode = mode.unwrap_or(stat.mode);
    stat.uid = owner.as_ref().map_or(stat.uid, |owner| owner.id);
    stat.gid = group.as_ref().map_or(stat.gid, |group| group.id);
    stat.accessed = accessed.unwrap_or(stat.accessed);
    stat.modified = modified.unwrap_or(stat.modified);
    stat.changed = now();
    let buffered = &mut data.update;
    buffered.mode = mode.or(buffered.mode);
    buffered.owner = owner.or(buffered.owner.take());
    buffered.group = group.or(buffered.group.take());
    buffered.accessed = accessed.or(buffered.accessed);
    buffered.modified = modified.or(buffered.modified);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_before_and_after_1970_are_exact() {
        for (seconds, nanos) in [(-1, 1), (-86_400, 0), (0, 0), (1 << 33, 999_999_999)] {
            let exact = Time { seconds, nanos };
            assert_eq!(time(TimeOrNow::SpecificTime(system_time(exact))), exact);
        }
    }
}
