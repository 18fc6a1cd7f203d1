//! The modes of copies. They follow `cp`, so a copy does not open a private file to other users.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::sync::LazyLock;

use rustix::fs::Mode;
use rustix::process::umask;

/// On a folder, this bit keeps users from removing each other's entries.
const STICKY: u32 = 0o1000;

static UMASK: LazyLock<u32> = LazyLock::new(|| {
    // The mask can only be read by setting it. A file that another thread creates meanwhile is private.
    let mask = umask(Mode::RWXG | Mode::RWXO);
    umask(mask);
    #[allow(clippy::useless_conversion, reason = "a mode has 16 bits on some systems")]
    mask.as_raw_mode().into()
});

/// The mode of a new copy: its source's, less the umask. The copy has another owner, so it gets no
/// set-id bits.
pub fn of_new(source: u32) -> u32 {
    source & (0o777 | STICKY) & !*UMASK
}

/// The mode of an entry of a copied tree that exists already. The group and others get only the
/// rights that they have both there and at the source.
pub fn of_merged(source: u32, existing: u32) -> u32 {
    source & (existing | 0o700) & 0o777 | (source | existing) & STICKY
}

/// Gives `file` the owner and group of the file that it replaces, as far as this user may, and then
/// `mode`. A service can thus still read its file.
/// Fails if the mode cannot be set.
pub fn take_over(file: &File, uid: u32, gid: u32, mode: u32) -> io::Result<()> {
    // Users other than root may choose only among their own groups, and cannot give a file away.
    let has_group = file.metadata()?.gid() == gid || fchown(file, None, Some(gid)).is_ok();
    fchown(file, Some(uid), None).ok();
    // Another group gets no more than all other users.
    set(file, if has_group { mode } else { mode & (!0o070 | (mode & 0o007) << 3) })
}

/// Sets the mode of an open file or folder.
/// Fails if the mode differs, and cannot be changed.
pub fn set(file: &File, mode: u32) -> io::Result<()> {
    // Only the owner may set the mode, even to the same value.
    if file.metadata()?.mode() & 0o7777 == mode {
        return Ok(());
    }
    file.set_permissions(Permissions::from_mode(mode))
}
