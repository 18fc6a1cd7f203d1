//! Puts one file into the sandbox. This runs on a thread with the rights of the task's user.

use std::fs::{self, File};
use std::io::{self, Seek};
use std::path::Path;

use synod_archive::{Destination, Format};
use synod_tasks_client::files::{Unpacking, Uri};

use super::cache;

/// Opens a file of the agent's machine, and checks its digest if the task names one.
pub(super) fn open_local(path: &Path, uri: &Uri) -> io::Result<File> {
    // Opening a pipe would block.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut file = File::open(path)?;
    if uri.sha256.is_some() {
        cache::check(cache::digest(&mut file)?, uri.sha256)?;
    }
    Ok(file)
}

/// Copies or unpacks `file`. As in Mesos, an archive that is not cached is also copied.
pub(super) fn install(sandbox: &mut Destination, uri: &Uri, mut file: File) -> io::Result<()> {
    let mode = if uri.is_executable { 0o755 } else { 0o644 };
    if uri.unpacking == Unpacking::Copy || !uri.is_cached {
        sandbox.write(&uri.name, mode, &file)?;
        file.rewind()?;
    }
    match uri.unpacking {
        Unpacking::Copy => Ok(()),
        Unpacking::Archive => sandbox.unpack(file, &uri.extract_to),
        Unpacking::Gzip => {
            let contents = Format::Gzip.decompress(file);
            sandbox.write(&uri.name.with_extension(""), mode, contents).map(drop)
        }
    }
}
