//! Atomic file writes, and detection of directories that were moved or removed.

use std::fs::{File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Replaces the contents of `path` by `bytes`, durably.
///
/// # Errors
/// Any I/O error. The file is never left partly written.
pub fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let part = path.with_extension("part");
    let mut file = File::create(&part)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    rename_durably(&part, path)
}

/// Makes the directory `path` and what is missing above it; durable when it returns.
pub(crate) fn make_durably(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing: Vec<&Path> = path.ancestors().take_while(|level| !level.exists()).collect();
    std::fs::create_dir_all(&path)?;
    missing
        .iter()
        .filter_map(|level| level.parent())
        .try_for_each(|dir| File::open(dir)?.sync_all())
}

/// Renames `from`, whose bytes are durable, to `to` in the same directory; durable when it returns.
pub(crate) fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to)?;
    let dir = to.parent().ok_or_else(|| io::Error::other("a file has a directory"))?;
    File::open(dir)?.sync_all()
}

/// Open handles of a node's directories. Writes are lost if a directory is removed, moved or
/// mounted over.
pub(crate) struct Home(Vec<(PathBuf, File)>);

impl Home {
    /// Opens the node's directory and its existing subdirectories for data.
    pub(crate) fn of(dir: &Path) -> io::Result<Self> {
        let places = [dir.to_owned(), dir.join("log"), dir.join("blobs")].into_iter();
        let places = places.filter(|place| place.exists());
        places
            .map(|place| File::open(&place).map(|file| (place, file)))
            .collect::<io::Result<_>>()
            .map(Self)
    }

    /// Describes the first directory that was removed or replaced, if any.
    pub(crate) fn lacks(&self) -> Option<String> {
        let id = |it: &Metadata| (it.dev(), it.ino());
        self.0.iter().find_map(|(place, file)| {
            let (there, ours) = (std::fs::metadata(place), file.metadata().ok()?);
            match there {
                Ok(there) if id(&there) == id(&ours) => None,
                Ok(_) => Some(format!("{} was replaced by another directory", place.display())),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    Some(format!("{} was removed", place.display()))
                }
                // Inconclusive. A real fault will show at the next write.
                Err(_) => None,
            }
        })
    }
}

/// Returns 64 random bits from the operating system.
pub(crate) fn random_u64() -> io::Result<u64> {
    let mut bytes = [0; 8];
    let mut filled = 0;
    while filled < bytes.len() {
        let flags = rustix::rand::GetRandomFlags::empty();
        filled += rustix::rand::getrandom(&mut bytes[filled..], flags)?;
    }
    Ok(u64::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_was_removed_moved_or_covered_is_missed() {
        let dir = tempfile::tempdir().unwrap();
        let (node, aside) = (dir.path().join("node"), dir.path().join("aside"));
        std::fs::create_dir_all(node.join("log")).unwrap();
        let home = Home::of(&node).unwrap();
        std::fs::write(node.join("log/1.wal"), "").unwrap();
        assert_eq!(home.lacks(), None);
        std::fs::rename(&node, &aside).unwrap();
        assert!(home.lacks().unwrap().ends_with("node was removed"));
        std::fs::create_dir(&node).unwrap();
        assert!(home.lacks().unwrap().contains("node was replaced"));
        std::fs::remove_dir(&node).unwrap();
        std::fs::rename(&aside, &node).unwrap();
        assert_eq!(home.lacks(), None);
        std::fs::remove_dir_all(node.join("log")).unwrap();
        assert!(home.lacks().unwrap().ends_with("log was removed"));
    }
}
