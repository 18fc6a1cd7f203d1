//! Takes the folder `agent` from the node's user, and gives root a view of it that this user cannot change.
//!
//! The folder stays in the node's directory, so it keeps its disk, its volumes and its running tasks.
//! But the node's user can replace any entry of that directory with a link. The unit therefore covers
//! the directory with an empty one in a mount namespace of its own, and mounts only the verified
//! folder there. Tasks inherit that view.

use std::ffi::CString;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags, mkdirat, openat, statat};
use synod_io::file::write_durably;
use synod_sandbox::system;
use tokio::net::UnixListener;
use tokio::time::sleep;

use super::{INTERVAL, RETRY_PAUSE, SOCKET, socket_path};
use crate::record::{self, Record};
use crate::supervisor::{self, LOCK};
use crate::user::User;
use crate::{inspect, logs, reserve, sandbox};

const WRITABLE_BY_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;

/// The agent's folder, as only root can change it.
pub(super) struct Home {
    /// The node's directory. It contains only the agent's folder.
    pub(super) dir: PathBuf,
    folder: File,
    /// The root of the machine's own mounts.
    outside: File,
}

fn open_in(parent: &File, name: &str, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let opened = openat(parent, name, flags, Mode::RUSR | Mode::WUSR);
    Ok(opened
        .map_err(|error| refusal(Path::new(name), &format!("cannot be opened: {error}")))?
        .into())
}

fn refusal(path: &Path, why: &str) -> io::Error {
    io::Error::other(format!("{} {why}", path.display()))
}

impl Home {
    /// Waits until the node has stopped its own agent. Returns the socket at which the node connects.
    pub(super) async fn take(dir: &Path, user: &User) -> io::Result<(Self, UnixListener)> {
        let dir = fs::canonicalize(dir)?;
        let (outside, parent) = (File::open("/")?, File::open(&dir)?);
        if parent.metadata()?.uid() != user.uid {
            return Err(refusal(&dir, &format!("does not belong to {}", user.name)));
        }
        let chain = passage(&dir, user)?;

        // If the folder cannot be made, opening it reports the cause.
        mkdirat(&parent, "agent", Mode::RWXU | Mode::XGRP | Mode::XOTH).ok();
        let folder = open_in(&parent, "agent", OFlags::DIRECTORY)?;
        // Any entry with the socket's name makes the node stop its agent. It may exist already.
        open_in(&folder, SOCKET, OFlags::CREATE | OFlags::EXCL).ok();
        let lock = open_in(&folder, LOCK, OFlags::CREATE)?;
        if lock.try_lock().is_err() {
            tracing::info!("the unit waits for the node's own agent");
            while lock.try_lock().is_err() {
                sleep(RETRY_PAUSE).await;
            }
        }

        // The mount follows links, so its result is compared with the folder that was checked.
        let home = supervisor::home(&dir);
        system::mount_passage(&chain)
            .map_err(|error| io::Error::other(format!("cannot make a mount namespace: {error}")))?;
        let [mounted, opened] = [fs::metadata(&home)?, folder.metadata()?];
        if (mounted.dev(), mounted.ino()) != (opened.dev(), opened.ino()) {
            return Err(refusal(&home, "was replaced"));
        }
        std::env::set_current_dir("/")?;
        take_over(&dir, user)?;

        // Only the node's user may connect, because the umask is private.
        fs::remove_file(home.join(SOCKET))?;
        let listener = UnixListener::bind(socket_path(&folder))?;
        chown(home.join(SOCKET), Some(user.uid), None)?;
        Ok((Self { dir, folder, outside }, listener))
    }

    /// Waits until the node would find another folder, as after a late mount or a new `synod init`.
    pub(super) async fn moved(&self) {
        let home = supervisor::home(self.dir.strip_prefix("/").unwrap_or(&self.dir));
        let identity = |stat: rustix::fs::Stat| (stat.st_dev, stat.st_ino);
        let own = rustix::fs::fstat(&self.folder).map(identity);
        while statat(&self.outside, &home, AtFlags::SYMLINK_NOFOLLOW).map(identity) == own {
            sleep(INTERVAL).await;
        }
    }
}

/// The folders from the outermost one of `user` down to the agent's.
fn passage(dir: &Path, user: &User) -> io::Result<Vec<CString>> {
    let is_of_user = |path: &&Path| path.metadata().is_ok_and(|own| own.uid() == user.uid);
    let covered = dir.ancestors().filter(is_of_user).last().unwrap_or(dir);

    // A user who can rename a parent folder can put another in its place. In a folder such as /tmp,
    // only the owner of an entry can.
    for (place, path) in covered.ancestors().enumerate().skip(1) {
        let own = path.metadata()?;
        let shared = if user.is_in_group(own.gid()) { WRITABLE_BY_OTHERS } else { 0o002 };
        if own.mode() & shared != 0 && (own.mode() & STICKY == 0 || place == 1) {
            return Err(refusal(path, &format!("can be changed by {}", user.name)));
        }
    }

    let home = supervisor::home(dir);
    let chain = home.ancestors().take_while(|path| path.starts_with(covered));
    let chain = chain.map(|path| CString::new(path.as_os_str().as_bytes()));
    let mut chain = chain.collect::<Result<Vec<_>, _>>()?;
    chain.reverse();
    Ok(chain)
}

/// Gives root the agent's own files. Sandboxes and volumes keep their owners. A repeated call goes on
/// where an interrupted one has stopped.
fn take_over(dir: &Path, user: &User) -> io::Result<()> {
    let home = supervisor::home(dir);
    close(&home, 0, 0o711)?;

    let shared = [reserve::path(dir), inspect::usage_path(dir)];
    for (path, own) in entries(&home)? {
        match path.file_name().and_then(|name| name.to_str()) {
            Some("sandboxes" | "volumes") if own.is_dir() => take_folders(&path)?,
            Some("pids") if own.is_dir() => take_records(&home, user)?,
            // The node's user could have changed any cached file.
            Some("cache") if own.is_dir() && own.uid() != 0 => fs::remove_dir_all(&path)?,
            _ if own.is_dir() || path.ends_with(SOCKET) => {}
            _ if own.is_file() && shared.contains(&path) => {}
            _ => take_file(&path, &own)?,
        }
    }

    // The node writes the first of these, and reads the second. Each holds only numbers.
    shared.iter().try_for_each(|path| lend(path, user))
}

/// Makes a folder root's. Its entries then stay as they are, so that they can be checked.
fn close(folder: &Path, gid: u32, mode: u32) -> io::Result<()> {
    chown(folder, Some(0), Some(gid))?;
    // A default ACL would give its users access to root's new files. Most folders have none.
    for acl in ["system.posix_acl_default", "system.posix_acl_access"] {
        rustix::fs::removexattr(folder, acl).ok();
    }
    fs::set_permissions(folder, Permissions::from_mode(mode))
}

/// The entries of a closed folder. Refuses any that lead to a file elsewhere.
fn entries(folder: &Path) -> io::Result<Vec<(PathBuf, fs::Metadata)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        // A running task may remove its own files.
        let Ok(own) = path.symlink_metadata() else { continue };
        if own.is_symlink() || !own.is_dir() && own.nlink() > 1 {
            return Err(refusal(&path, "is a link; for another disk, use a bind mount"));
        }
        entries.push((path, own));
    }
    Ok(entries)
}

/// Replaces a file with a copy, because its former owner may still have it open.
fn take_file(path: &Path, own: &fs::Metadata) -> io::Result<()> {
    // A lock has no contents, and its holder would lose it.
    let is_lock = path.ends_with(LOCK) || path.extension().is_some_and(|last| last == LOCK);
    match own.is_file() {
        true if is_lock || own.uid() == 0 => Ok(()),
        true => write_durably(path, &fs::read(path)?),
        false => Err(refusal(path, "is no regular file")),
    }
}

/// Takes a folder of sandboxes or volumes, and closes each of these to all but its owner.
fn take_folders(folder: &Path) -> io::Result<()> {
    close(folder, 0, 0o711)?;
    for (path, own) in entries(folder)? {
        match own.is_dir() {
            true => fs::set_permissions(&path, Permissions::from_mode(0o700))?,
            false => take_file(&path, &own)?,
        }
    }
    Ok(())
}

/// Takes the records of containers. The first processes of those that run as `user` keep their other files.
fn take_records(home: &Path, user: &User) -> io::Result<()> {
    close(&home.join("pids"), user.gid, 0o710)?;
    for (path, own) in entries(&home.join("pids"))? {
        if own.uid() == 0 {
            continue;
        }
        // Root would delete whatever such a list names. Without it, the files go with their sandbox.
        if path.extension().is_some_and(|last| last == record::FETCHED) {
            fs::remove_file(&path)?;
        }
        let Some(id) = path.file_name().and_then(sandbox::id) else { continue };
        take_file(&path, &own)?;
        let Some(Record { process, .. }) = Record::read(home, id).filter(inspect::is_running)
        else {
            continue;
        };

        // Root kills the process in a record, so the former owner must have had that right too.
        let runs_as = fs::metadata(format!("/proc/{}", process.pid)).map(|own| own.uid());
        if runs_as.is_ok_and(|uid| uid != user.uid) {
            fs::remove_file(&path)?;
            continue;
        }
        for extension in [record::END, record::COMMANDS].into_iter().chain(logs::NAMES) {
            lend(&path.with_extension(extension), user)?;
        }
    }
    Ok(())
}

/// Lets `user` write a file in a closed folder, in which she can create none.
fn lend(path: &Path, user: &User) -> io::Result<()> {
    if !path.exists() {
        File::create_new(path)?;
    }
    chown(path, Some(user.uid), None)
}
