//! Looks up files together with their kind. A [`Status`] alone shows a symbolic link or a special
//! file as an empty file.

use synod_cli::exit::{Exit, Result};
use synod_fs_client::inode::{Kind, Stat, Time};
use synod_fs_client::{Client, Error, File, Path, Refusal, Status};

use crate::show::one_line;
use crate::{About, failure};

/// A file or directory. One in the trash has only the details of its [`Status`].
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) status: Status,
    pub(crate) kind: Kind,
    /// The permission bits with setuid, setgid and sticky.
    pub(crate) mode: u16,
    pub(crate) accessed: Time,
    pub(crate) modified: Time,
}

impl From<Status> for Entry {
    fn from(status: Status) -> Self {
        Self {
            kind: if status.is_directory() { Kind::Directory } else { Kind::File },
            mode: status.access.mode,
            accessed: Time::from_ms(status.accessed_ms),
            modified: Time::from_ms(status.modified_ms),
            status,
        }
    }
}

impl From<Stat> for Entry {
    fn from(stat: Stat) -> Self {
        let Stat { status, kind, mode, accessed, modified, .. } = stat;
        Self { status, kind, mode, accessed, modified }
    }
}

/// The entry at `path`, which must exist.
pub(crate) async fn at(client: &Client, path: &Path) -> Result<Entry> {
    client.stat(path).await.about(path).map(Entry::from)
}

pub(crate) async fn find(client: &Client, path: &Path) -> Result<Option<Entry>> {
    match client.stat(path).await {
        Err(Error::Refused(Refusal::NotFound)) => Ok(None),
        stat => stat.about(path).map(|stat| Some(stat.into())),
    }
}

/// The entries of a directory, in the order of their names.
pub(crate) async fn list(client: &Client, directory: &Path) -> Result<Vec<(String, Entry)>> {
    let mut entries: Vec<(String, Entry)> = Vec::new();
    loop {
        let after = entries.last().map_or("", |(name, _)| name);
        let (_, page) = client.entries_after(directory, after).await.about(directory)?;
        if page.is_empty() {
            return Ok(entries);
        }
        entries.extend(page.into_iter().map(|(name, stat)| (name, stat.into())));
    }
}

/// Opens a file, and fails for a symbolic link or a special file.
pub(crate) async fn open_regular(client: &Client, path: &Path) -> Result<File> {
    let file = client.open(path).await.about(path)?;
    if file.length() > 0 {
        return Ok(file);
    }
    match at(client, path).await?.kind {
        Kind::File => Ok(file),
        kind => Err(failure(Exit::NotDone, path, format!("is {}", in_words(&kind)))),
    }
}

/// Names a kind for messages, such as `a named pipe`.
pub(crate) fn in_words(kind: &Kind) -> String {
    match kind {
        Kind::File => "a file".into(),
        Kind::Directory => "a directory".into(),
        Kind::Symlink(target) => {
            format!("a symbolic link to {}", one_line(String::from_utf8_lossy(target)))
        }
        Kind::Fifo => "a named pipe".into(),
        Kind::Socket => "a socket".into(),
        Kind::BlockDevice(_) => "a block device".into(),
        Kind::CharDevice(_) => "a character device".into(),
    }
}
