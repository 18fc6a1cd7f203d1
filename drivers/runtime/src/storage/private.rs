//! Keeps a node's data from the other users of the machine.
//!
//! A node's directory has mode 0700. A service may open it for passing through (0711), as the cluster manager does for
//! the sandboxes of tasks that change their user. Then every entry in it is private instead.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;
use std::sync::OnceLock;

use rustix::fs::Mode;
use rustix::process::umask;

const OTHERS_READ_OR_WRITE: u32 = 0o006;
const OTHERS_PASS: u32 = 0o001;
/// Marks a directory that many users share, such as `/tmp`. Its mode is never changed.
const STICKY: u32 = 0o1000;

static ORIGINAL_UMASK: OnceLock<Mode> = OnceLock::new();

/// Makes all files and directories private that this process creates from now on.
pub fn restrict_umask() {
    ORIGINAL_UMASK.get_or_init(|| umask(Mode::RWXG | Mode::RWXO));
}

/// Undoes [`restrict_umask`], before this process is replaced by another program.
pub fn restore_umask() {
    if let Some(original) = ORIGINAL_UMASK.get() {
        umask(*original);
    }
}

/// The umask before [`restrict_umask`], for programs that the node starts on behalf of users.
pub fn original_umask() -> Option<u32> {
    #[allow(clippy::useless_conversion, reason = "a mode has 16 bits on some systems")]
    ORIGINAL_UMASK.get().map(|mask| mask.as_raw_mode().into())
}

/// Takes all rights from group and others if others may read or write `path`. A mode that gives rights to the group
/// alone is the operator's choice, and stays.
/// Fails if the mode cannot be changed, or `path` is a shared directory.
pub fn restrict(path: &Path) -> io::Result<()> {
    match fs::metadata(path)?.mode() {
        mode if mode & OTHERS_READ_OR_WRITE == 0 => Ok(()),
        mode => change_mode(path, mode, mode & !0o077),
    }
}

/// Lets other users pass through `dir`, but not list it.
/// Errors: as [`restrict`].
pub fn allow_passage(dir: &Path) -> io::Result<()> {
    restrict(dir)?;
    let mode = fs::metadata(dir)?.mode();
    change_mode(dir, mode, mode | 0o011)
}

/// Applies [`restrict`] to the entries of `dir`, except for symbolic links.
/// Errors: as [`restrict`].
pub fn restrict_entries(dir: &Path) -> io::Result<()> {
    refuse_shared(fs::metadata(dir)?.mode())?;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if !entry.file_type()?.is_symlink() {
            ignore_missing(restrict(&entry.path()))?;
        }
    }
    Ok(())
}

/// Makes a directory of a node private. A failure is logged: the node may own nothing but its files, as on some
/// mounted volumes.
///
/// The folders of the log and the snapshots need calls of their own. They may be links to another disk, or lie in a
/// directory that stays open, and a program that embeds a node has its own umask.
pub(crate) fn protect(dir: &Path) {
    let protected = restrict(dir).and_then(|()| {
        if fs::metadata(dir)?.mode() & OTHERS_PASS != 0 {
            restrict_entries(dir)?;
        }
        Ok(())
    });
    if let Err(error) = protected {
        tracing::warn!("other users may be able to read {}: {error}", dir.display());
    }
}

/// Gives a new file to the owner of `model`, because root may run a command for the node's user.
pub(crate) fn give_to_owner_of(model: &Path, path: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() || !path.exists() {
        return Ok(());
    }
    let model = fs::metadata(model)?;
    lchown(path, Some(model.uid()), Some(model.gid()))
}

fn change_mode(path: &Path, old: u32, new: u32) -> io::Result<()> {
    refuse_shared(old)?;
    if old == new { Ok(()) } else { fs::set_permissions(path, Permissions::from_mode(new)) }
}

fn refuse_shared(mode: u32) -> io::Result<()> {
    match mode & STICKY {
        0 => Ok(()),
        _ => Err(io::Error::other("the directory is shared among users")),
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_closed_to_others_unless_it_is_shared() {
        for (before, after) in [
            ([0o755, 0o644], [0o700, 0o644]),
            ([0o750, 0o644], [0o750, 0o644]),
            ([0o711, 0o644], [0o711, 0o600]),
            ([0o1777, 0o644], [0o1777, 0o644]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let paths = [dir.path().to_owned(), dir.path().join("file")];
            fs::write(&paths[1], "").unwrap();
            for (path, mode) in paths.iter().zip(before) {
                fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
            }
            protect(dir.path());
            assert_eq!(paths.map(|path| fs::metadata(path).unwrap().mode() & 0o7777), after);
        }
    }
}
