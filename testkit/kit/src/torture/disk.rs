//! A private disk for each node: a loop-mounted image file, if the system permits mounting. The
//! disk can be filled or frozen without affecting other files.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

/// Beside the 256 MiB that a node keeps free by default, room for its log and snapshots. The file is sparse.
const SIZE_BYTES: u64 = 1 << 30;

/// The file system's smallest unit of allocation.
const BLOCK_BYTES: u64 = 4096;

/// A mounted file system. Unmounted on drop.
#[derive(Debug)]
pub(crate) struct Disk {
    mount: PathBuf,
}

impl Disk {
    /// Creates a file system in the file `image` and mounts it at `mount`.
    pub(crate) fn make(image: &Path, mount: &Path) -> Result<Self, String> {
        let file = File::create_new(image).map_err(|error| error.to_string())?;
        file.set_len(SIZE_BYTES).map_err(|error| error.to_string())?;
        run("mkfs.ext4", &["-q".as_ref(), image])?;
        Self::open(image, mount)
    }

    /// Mounts the file system in the file `image` at `mount`.
    pub(crate) fn open(image: &Path, mount: &Path) -> Result<Self, String> {
        std::fs::create_dir_all(mount).map_err(|error| error.to_string())?;
        // A killed earlier run may have left the disk mounted and frozen. Otherwise these commands
        // fail.
        run("fsfreeze", &["-u".as_ref(), mount]).ok();
        run("umount", &[mount]).ok();
        run("mount", &["-o".as_ref(), "loop".as_ref(), image, mount])?;
        let disk = Self { mount: mount.to_owned() };
        disk.free();
        Ok(disk)
    }

    /// Allocates all free space to a ballast file, without writing data.
    pub(crate) fn fill(&self) -> io::Result<()> {
        let ballast = File::create(self.ballast())?;
        let (mut reserved, mut piece) = (0, SIZE_BYTES);
        while piece >= BLOCK_BYTES {
            match fallocate(&ballast, FallocateFlags::empty(), reserved, piece) {
                Ok(()) => reserved += piece,
                Err(Errno::NOSPC) => piece /= 2,
                Err(other) => return Err(other.into()),
            }
        }
        Ok(())
    }

    /// Releases the space taken by `fill`.
    pub(crate) fn free(&self) {
        // The ballast file exists only while the disk is full.
        let Ok(ballast) = File::options().write(true).open(self.ballast()) else { return };

        // Removal alone frees nothing while a child that another thread is starting has the file open.
        // And ext4 reuses blocks only once its journal is committed.
        ballast.set_len(0).and_then(|()| ballast.sync_all()).ok();
        std::fs::remove_file(self.ballast()).ok();
    }

    /// Blocks all writes and syncs until `thaw`.
    pub(crate) fn freeze(&self) -> Result<(), String> {
        run("fsfreeze", &["-f".as_ref(), &self.mount])
    }

    /// Unblocks writes and syncs.
    pub(crate) fn thaw(&self) -> Result<(), String> {
        run("fsfreeze", &["-u".as_ref(), &self.mount])
    }

    fn ballast(&self) -> PathBuf {
        self.mount.join("ballast")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Thaw in case the disk is frozen. Unmount lazily in case a process still uses it.
        self.thaw().ok();
        run("umount", &["-l".as_ref(), &self.mount]).ok();
    }
}

/// Runs a program of the system.
fn run(program: &str, arguments: &[&Path]) -> Result<(), String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => {
            let message = String::from_utf8_lossy(&output.stderr);
            Err(format!(
                "{program}: {}",
                message.lines().next().unwrap_or("failed without a message")
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_can_be_full_and_empty_again_where_one_can_be_made() {
        let dir = tempfile::tempdir().unwrap();
        let disk = match Disk::make(&dir.path().join("image"), &dir.path().join("disk")) {
            Ok(disk) => disk,
            Err(why) => return synod_skip::skipped(&why),
        };
        let other = dir.path().join("disk/other");
        disk.fill().unwrap();
        assert!(std::fs::write(&other, [7; 8_192]).is_err());
        let _inherited = File::open(disk.ballast()).unwrap();
        disk.free();
        std::fs::write(&other, [7; 8_192]).unwrap();
        drop(disk);
        assert!(!other.exists(), "the disk is unmounted");
    }
}
