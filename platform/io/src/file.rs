//! Atomic file replacement, and durable changes to directories.
//!
//! New contents go to a temporary file in the same directory, which is then renamed. Readers see
//! the old contents or the new ones, never a mix. A *durable* change also survives a power loss.
//!
//! Windows ignores modes: a new file has the permissions of its directory.

use std::fs::{self, File};
use std::io::{self, Write};
#[cfg(unix)]
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// The mode of an ordinary file. The umask decides who may access it.
pub const DEFAULT_MODE: u32 = 0o666;
/// The mode of a file that only its owner may access.
pub const PRIVATE_MODE: u32 = 0o600;

/// Whether a process holds an exclusive lock on the file.
pub fn is_locked(path: &Path) -> bool {
    File::open(path).is_ok_and(|lock| lock.try_lock_shared().is_err())
}

/// Replaces the contents of `path` atomically and durably. Only one writer at a time may do so.
/// Errors: any I/O error. The file is never left partly written.
pub fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut replacement = Replacement::create(path, DEFAULT_MODE)?;
    replacement.write_all(bytes)?;
    replacement.commit().map(drop)
}

/// Like [`write_durably`], but does not wait for the disk. A power loss may damage the file.
/// Errors: any I/O error. The file is then unchanged.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut replacement = Replacement::create(path, DEFAULT_MODE)?;
    replacement.write_all(bytes)?;
    replacement.commit_without_sync().map(drop)
}

/// Creates a file for writing. The umask applies to `mode`.
/// Fails if the file exists, or any other I/O error.
#[cfg_attr(windows, expect(unused_variables))]
pub fn create_new(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    options.mode(mode);
    options.write(true).create_new(true).open(path)
}

/// The new contents of a file, while they are written. Dropping this value discards them.
#[derive(Debug)]
pub struct Replacement {
    temporary: NamedTempFile,
    target: PathBuf,
}

impl Replacement {
    /// Starts to replace a file that has only one writer at a time. The umask applies to `mode`.
    ///
    /// The temporary file is `path` plus `.new`, so killed processes leave at most one behind.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        let temporary = path.with_added_extension("new");
        let name = temporary.file_name().ok_or(io::ErrorKind::InvalidFilename)?;
        // A leftover file would keep its old mode. If it cannot be removed, the next step fails.
        fs::remove_file(&temporary).ok();
        Self::open(tempfile::Builder::new().prefix(name).rand_bytes(0), path, mode)
    }

    /// Like [`Replacement::create`], with a hidden, random name for the temporary file. Use this
    /// in a user's directory, and where several writers may race.
    pub fn create_unique(path: &Path, mode: u32) -> io::Result<Self> {
        Self::open(tempfile::Builder::new().prefix(".synod-"), path, mode)
    }

    #[cfg_attr(windows, expect(unused_variables))]
    fn open(builder: &mut tempfile::Builder<'_, '_>, path: &Path, mode: u32) -> io::Result<Self> {
        #[cfg(unix)]
        builder.permissions(fs::Permissions::from_mode(mode));
        let temporary = builder.tempfile_in(parent(path))?;
        Ok(Self { temporary, target: path.to_owned() })
    }

    /// The temporary file, for seeking, truncating or changing its permissions.
    pub fn file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Changes the path that a commit replaces. It must be in the same directory.
    pub fn set_target(&mut self, path: &Path) {
        path.clone_into(&mut self.target);
    }

    /// Replaces the target durably. Returns the new file, still open for reading and writing.
    /// Errors: any I/O error. The target has the old contents or, if only the last sync failed, the new ones.
    pub fn commit(self) -> io::Result<File> {
        self.file().sync_all()?;
        let file = self.temporary.persist(&self.target)?;
        sync_parent(&self.target)?;
        Ok(file)
    }

    /// Like [`Replacement::commit`], but does not wait for the disk.
    /// Fails if the rename fails. The target is then unchanged.
    pub fn commit_without_sync(self) -> io::Result<File> {
        Ok(self.temporary.persist(&self.target)?)
    }
}

impl Write for Replacement {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file().flush()
    }
}

/// Renames a file within its directory, durably. The caller has already synced its contents.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Creates a directory and its missing ancestors, durably.
pub fn create_dir_durably(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing: Vec<&Path> = path.ancestors().take_while(|level| !level.exists()).collect();
    fs::create_dir_all(&path)?;
    missing.into_iter().try_for_each(sync_parent)
}

/// Makes the creation, renaming and removal of entries in `dir` durable. Does nothing on Windows.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    // Windows does not open a directory as a file.
    if cfg!(windows) { Ok(()) } else { File::open(dir)?.sync_all() }
}

pub(crate) fn sync_parent(path: &Path) -> io::Result<()> {
    sync_dir(parent(path))
}

/// The directory that contains `path`. For a bare file name this is the working directory.
fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    fn count(dir: &Path) -> usize {
        fs::read_dir(dir).unwrap().count()
    }

    #[test]
    fn the_target_changes_only_at_the_commit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        write_durably(&path, b"old").unwrap();
        let mut replacement = Replacement::create(&path, DEFAULT_MODE).unwrap();
        replacement.write_all(b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        replacement.commit().unwrap().write_all(b"er").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"newer");
        assert_eq!(count(dir.path()), 1);
    }

    #[test]
    fn a_dropped_or_failed_replacement_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a/b");
        create_dir_durably(&path).unwrap();
        drop(Replacement::create(&path, DEFAULT_MODE).unwrap());
        assert!(write_atomically(&path, b"a directory cannot be replaced").is_err());
        assert_eq!(count(&dir.path().join("a")), 1);
    }

    #[test]
    fn a_leftover_file_passes_on_neither_contents_nor_mode() {
        let dir = tempfile::tempdir().unwrap();
        let (path, leftover) = (dir.path().join("node.key"), dir.path().join("node.key.new"));
        fs::write(&leftover, b"leftover").unwrap();
        fs::set_permissions(&leftover, fs::Permissions::from_mode(0o644)).unwrap();
        let file = Replacement::create(&path, PRIVATE_MODE).unwrap().commit().unwrap();
        let metadata = file.metadata().unwrap();
        assert_eq!((metadata.len(), metadata.permissions().mode() & 0o777), (0, 0o600));
        assert_eq!(count(dir.path()), 1);
    }

    #[test]
    fn unique_replacements_do_not_disturb_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let (path, other) = (dir.path().join("backup"), dir.path().join("other"));
        let [mut first, mut second] =
            [(); 2].map(|()| Replacement::create_unique(&path, DEFAULT_MODE).unwrap());
        first.write_all(b"first").unwrap();
        second.write_all(b"second").unwrap();
        second.set_target(&other);
        first.commit().unwrap();
        second.commit().unwrap();
        assert_eq!(
            [path, other].map(|path| fs::read_to_string(path).unwrap()),
            ["first", "second"]
        );
    }

    #[test]
    fn a_bare_name_is_in_the_working_directory() {
        sync_parent(Path::new("name")).unwrap();
    }
}
