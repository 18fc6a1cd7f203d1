//! Folders of the host: read before the guest starts, and brought up to date whenever it syncs and
//! when it has ended.

mod apply;
mod versions;
mod writer;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use synod_vm_core::{Folder, INODE_BYTES, Item};

use crate::error::cannot;
use crate::{Error, Result};

pub(crate) use apply::write;
pub(crate) use versions::Versions;
pub(crate) use writer::{Writer, forget_written_entries, written_entries};

/// Reads everything below `root`, and subtracts its size from `room_bytes`. Symbolic links are
/// copied, not followed. Devices, sockets and pipes are skipped, as are names that are not UTF-8,
/// which WASI cannot represent.
pub fn read(root: &Path, name: &str, room_bytes: &mut u64) -> Result<Folder> {
    let mut folder = Folder { name: name.to_owned(), ..Folder::default() };
    let mut directories = vec![String::new()];
    while let Some(prefix) = directories.pop() {
        let directory = root.join(&prefix);
        for entry in fs::read_dir(&directory).map_err(cannot("read", &directory))? {
            let entry = entry.map_err(cannot("read", &directory))?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let (path, on_host) = (format!("{prefix}{name}"), entry.path());
            let failed = cannot("read", &on_host);
            let metadata = entry.metadata().map_err(&failed)?;
            let size = INODE_BYTES + if metadata.is_dir() { 0 } else { metadata.len() };
            *room_bytes = room_bytes.checked_sub(size).ok_or_else(|| {
                let root = root.display();
                Error::Usage(format!("{root} does not fit on the guest's disk; raise --disk-mib"))
            })?;
            let item = if metadata.is_dir() {
                directories.push(format!("{path}/"));
                Item::Directory
            } else if metadata.is_file() {
                Item::File(fs::read(&on_host).map_err(&failed)?.into())
            } else if let Some(target) =
                fs::read_link(&on_host).ok().as_deref().and_then(Path::to_str)
            {
                Item::Symlink(target.to_owned())
            } else {
                continue;
            };
            if !metadata.is_symlink() {
                folder.modes.insert(path.clone(), mode(&metadata));
            }
            folder.items.insert(path, (item, modified_ns(&metadata)));
        }
    }
    Ok(folder)
}

pub(crate) fn too_many_changes() -> Error {
    Error::File("the guest's folders were not written: with every hard link counted as a file, they exceed twice the size of its disk".into())
}

fn modified_ns(metadata: &fs::Metadata) -> u64 {
    nanoseconds(metadata.mtime(), metadata.mtime_nsec() as u64)
}

fn nanoseconds(seconds: i64, fraction_ns: u64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000_000_000).saturating_add(fraction_ns)
}

/// The permission bits to keep. A file that a guest can change loses set-user-id and set-group-id.
fn mode(metadata: &fs::Metadata) -> u32 {
    metadata.mode() & if metadata.is_dir() { 0o7777 } else { 0o777 }
}
