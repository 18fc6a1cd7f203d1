//! The file, pipe or folder that a backup is written to.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use synod_http::backup::format::MAGIC;
use synod_io::file::{PRIVATE_MODE, Replacement};

use crate::folder::{Summary, Writer};
use crate::saved::{self, Saved};

pub(crate) enum Destination {
    /// A file that only its owner may read. It gets its name at the end, and is removed on failure.
    File(Replacement),
    /// Standard output, without line buffering.
    Pipe(File),
    Folder(Box<Writer>),
}

impl Destination {
    pub(crate) fn folder(writer: Writer) -> Self {
        Self::Folder(writer.into())
    }

    pub(crate) fn open(path: &Path, is_piped: bool) -> io::Result<Self> {
        if is_piped {
            return Ok(Self::Pipe(io::stdout().as_fd().try_clone_to_owned()?.into()));
        }
        if path.is_dir() {
            return Err(io::Error::other("a folder is not a backup; --keep COUNT adds one to it"));
        }
        if path.exists() && !is_backup_or_empty(path)? {
            return Err(io::Error::other("the file exists and is not a backup"));
        }
        Replacement::create_unique(path, PRIVATE_MODE).map(Self::File)
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::File(file) => file.write_all(bytes),
            Self::Pipe(pipe) => pipe.write_all(bytes),
            Self::Folder(writer) => writer.add(bytes),
        }
    }

    /// Discards what was written. Returns `false` for a pipe, where that is impossible.
    pub(crate) fn clear(&mut self) -> io::Result<bool> {
        match self {
            Self::File(file) => file.file().set_len(0).and_then(|()| file.file().rewind())?,
            Self::Pipe(_) => return Ok(false),
            Self::Folder(writer) => writer.clear(),
        }
        Ok(true)
    }

    /// Makes the backup durable, and returns its name.
    ///
    /// An incomplete backup never replaces the backup at `path`, which may hold the last copy of
    /// what is missing. It gets the suffix `.incomplete`, and replaces only an incomplete backup there.
    pub(crate) fn keep(self, path: &Path, saved: &Saved) -> io::Result<PathBuf> {
        let mut name = path.to_owned();
        let mut file = match self {
            Self::File(file) => file,
            Self::Pipe(_) => return Ok(name),
            Self::Folder(writer) => return writer.commit(Summary::of(saved)),
        };
        if !saved.missing.is_empty() && path.metadata().is_ok_and(|old| old.len() > 0) {
            name.as_mut_os_string().push(".incomplete");
            while name.exists() && !(name.is_file() && saved::is_incomplete(&name)) {
                name.as_mut_os_string().push(".incomplete");
            }
        }
        file.set_target(&name);
        file.commit().map(|_| name)
    }
}

fn is_backup_or_empty(path: &Path) -> io::Result<bool> {
    if !path.symlink_metadata()?.is_file() {
        return Ok(false);
    }
    let mut begin = Vec::new();
    File::open(path)?.take(MAGIC.len() as u64).read_to_end(&mut begin)?;
    Ok(begin.is_empty() || begin == MAGIC)
}
