//! A private disk for each node: a loop-mounted image file, if the system permits mounting. The
//! disk can be filled, frozen or cut off without affecting other files.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use synod_error::{Context, ErrorMessage, message};

/// Beside the 256 MiB that a node keeps free by default, room for its log and snapshots. The file is sparse.
const SIZE_BYTES: u64 = 1 << 30;

/// The file system's smallest unit of allocation.
const BLOCK_BYTES: u64 = 4096;

/// Mount options with which ext4 keeps as little as it may of what is in the page cache. Direct
/// writes, such as the log's, survive without a sync.
const LOSES_CACHED_WRITES: &str = "loop,commit=600,data=writeback,noauto_da_alloc";

/// Mount options with which direct writes pass through the journal, and are lost with it. But a sync
/// of one file then saves all others, so power cuts alternate between the two.
const LOSES_DIRECT_WRITES: &str = "loop,commit=600,data=journal";

/// Shuts down the file system at the first argument without flushing its journal. The assertion must
/// stay: after a failed mount, the call would shut down the file system of the host.
const SHUT_DOWN: &str = r#"
import fcntl, os, struct, sys
fd = os.open(sys.argv[1], os.O_RDONLY)
dev = os.fstat(fd).st_dev
backing = f"/sys/dev/block/{os.major(dev)}:{os.minor(dev)}/loop/backing_file"
assert open(backing).read().strip() == os.path.abspath(sys.argv[2])
fcntl.ioctl(fd, 0x8004587D, struct.pack("I", 2))
os.close(fd)
"#;

/// A mounted file system. Unmounted on drop.
#[derive(Debug)]
pub(crate) struct Disk {
    image: PathBuf,
    mount: PathBuf,
    /// Whether the last `remount` used `LOSES_CACHED_WRITES`.
    loses_cached_writes: AtomicBool,
}

impl Disk {
    /// Creates a file system in the file `image` and mounts it at `mount`.
    pub(crate) fn make(image: &Path, mount: &Path) -> Result<Self, ErrorMessage> {
        let file = File::create_new(image).map_err(ErrorMessage::new)?;
        file.set_len(SIZE_BYTES).map_err(ErrorMessage::new)?;
        run("mkfs.ext4", &["-q".as_ref(), image])?;
        Self::open(image, mount)
    }

    /// Mounts the file system in the file `image` at `mount`.
    pub(crate) fn open(image: &Path, mount: &Path) -> Result<Self, ErrorMessage> {
        std::fs::create_dir_all(mount).map_err(ErrorMessage::new)?;
        // A killed earlier run may have left the disk mounted and frozen. Otherwise these commands
        // fail.
        run("fsfreeze", &["-u".as_ref(), mount]).ok();
        run("umount", &[mount]).ok();
        run("mount", &["-o".as_ref(), "loop".as_ref(), image, mount])?;
        let disk = Self {
            image: image.to_owned(),
            mount: mount.to_owned(),
            loses_cached_writes: AtomicBool::new(false),
        };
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
    pub(crate) fn freeze(&self) -> Result<(), ErrorMessage> {
        run("fsfreeze", &["-f".as_ref(), &self.mount])
    }

    /// Unblocks writes and syncs.
    pub(crate) fn thaw(&self) -> Result<(), ErrorMessage> {
        run("fsfreeze", &["-u".as_ref(), &self.mount])
    }

    /// Prepares the unused disk for power cuts, and makes one to see that they work.
    pub(crate) fn try_power_cut(&self) -> Result<(), ErrorMessage> {
        self.remount()?;
        self.cut_power()?;
        self.restore_power()
    }

    /// Discards all that was not synced, and fails all further I/O.
    pub(crate) fn cut_power(&self) -> Result<(), ErrorMessage> {
        // In the other mode, any sync of the running node would save this file.
        if self.loses_cached_writes.load(Ordering::Relaxed) {
            std::fs::write(self.unsynced_file(), "not synced").map_err(ErrorMessage::new)?;
        }
        // With -I, no variable of the environment can switch assertions off.
        run(
            "python3",
            &["-I".as_ref(), "-c".as_ref(), SHUT_DOWN.as_ref(), &self.mount, &self.image],
        )
    }

    /// Mounts the disk again after a cut, and checks that the cut has lost unsynced data.
    pub(crate) fn restore_power(&self) -> Result<(), ErrorMessage> {
        self.remount()?;
        let has_survived = self.unsynced_file().metadata().is_ok_and(|file| file.len() > 0);
        // The file is usually gone.
        std::fs::remove_file(self.unsynced_file()).ok();
        if has_survived { Err("a file that was not synced has survived".into()) } else { Ok(()) }
    }

    fn remount(&self) -> Result<(), ErrorMessage> {
        // A child that another thread is starting may have a file open for a moment.
        let unmount = || run("umount", &[&self.mount]);
        (0..50).fold(unmount(), |result, _| {
            result.or_else(|_| {
                std::thread::sleep(Duration::from_millis(100));
                unmount()
            })
        })?;
        let loses_cached_writes = !self.loses_cached_writes.fetch_not(Ordering::Relaxed);
        let options = if loses_cached_writes { LOSES_CACHED_WRITES } else { LOSES_DIRECT_WRITES };
        run("mount", &["-o".as_ref(), options.as_ref(), &self.image, &self.mount])
    }

    fn unsynced_file(&self) -> PathBuf {
        self.mount.join("unsynced")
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
pub(super) fn run(program: &str, arguments: &[&Path]) -> Result<(), ErrorMessage> {
    let output = Command::new(program).args(arguments).output();
    let output = output.context(program)?;
    match output.status.success() {
        true => Ok(()),
        false => {
            let message = String::from_utf8_lossy(&output.stderr);
            Err(message!(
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
    #[ignore = "ci: needs root"]
    fn a_disk_can_be_full_and_empty_again_where_one_can_be_made() {
        let dir = tempfile::tempdir().unwrap();
        let disk = match Disk::make(&dir.path().join("image"), &dir.path().join("disk")) {
            Ok(disk) => disk,
            Err(why) => return synod_skip::skipped(&why.to_string()),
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

    #[test]
    #[ignore = "ci: needs root"]
    #[cfg(target_os = "linux")]
    fn a_power_cut_loses_what_was_not_synced_and_needs_the_right_image() {
        use std::io::Write;

        use rustix::fs::{Mode, OFlags};

        #[repr(align(4096))]
        struct Block([u8; 4096]);

        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().canonicalize().unwrap();
        let made = Disk::make(&dir.join("image"), &dir.join("disk"));
        let mut disk = match made.and_then(|disk| run("python3", &["-V".as_ref()]).map(|()| disk)) {
            Ok(disk) => disk,
            Err(why) => return synod_skip::skipped(&why.to_string()),
        };
        disk.try_power_cut().unwrap();
        let file = dir.join("disk/file");
        synod_io::file::write_durably(&file, b"synced").unwrap();

        // The log writes directly into blocks that exist.
        let segment = dir.join("disk/segment");
        synod_io::file::write_durably(&segment, &[0; 4096]).unwrap();
        let direct = rustix::fs::open(&segment, OFlags::WRONLY | OFlags::DIRECT, Mode::empty());
        let block = Block([7; 4096]);
        File::from(direct.unwrap()).write_all(&block.0).unwrap();
        std::fs::write(dir.join("disk/unsynced"), "lost").unwrap();
        disk.cut_power().unwrap();
        disk.restore_power().unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), b"synced");
        assert!(std::fs::read(&segment).unwrap() == [0; 4096], "the direct write has survived");
        assert_eq!(std::fs::read(dir.join("disk/unsynced")).unwrap_or_default(), b"");

        // The guard refuses, so the disk goes on working, and the unsynced file shows that there was no cut.
        let image = std::mem::replace(&mut disk.image, dir.join("another image"));
        assert!(disk.cut_power().is_err());
        disk.image = image;
        assert!(disk.restore_power().unwrap_err().to_string().contains("has survived"));
    }
}
