//! Detection of directories that were moved or removed.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Open handles of a node's directories. Writes are lost if a directory is removed, moved or
/// mounted over.
pub(crate) struct Home(Vec<(PathBuf, File)>);

impl Home {
    /// Opens the node's directory and its existing subdirectories for data.
    pub(crate) fn of(dir: &Path) -> io::Result<Self> {
        let paths = [dir.to_owned(), dir.join("log"), dir.join("blobs")].into_iter();
        let paths = paths.filter(|path| path.exists());
        paths
            .map(|path| File::open(&path).map(|file| (path, file)))
            .collect::<io::Result<_>>()
            .map(Self)
    }

    /// Describes the first directory that was removed or replaced, if any.
    pub(crate) fn lacks(&self) -> Option<String> {
        let id = |metadata: &Metadata| (metadata.dev(), metadata.ino());
        self.0.iter().find_map(|(path, file)| {
            let there = std::fs::metadata(path);
            let ours = file.metadata().ok()?;
            match there {
                Ok(there) if id(&there) == id(&ours) => None,
                Ok(_) => Some(format!("{} was replaced by another directory", path.display())),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    Some(format!("{} was removed", path.display()))
                }
                // Inconclusive. A real fault will show at the next write.
                Err(_) => None,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_moved_or_replaced_directory_is_detected() {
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
