//! Looks up files together with their kind. A [`Status`] alone shows a symbolic link or a special
//! file as an empty file.

use synod_cli::exit::{Exit, Result};
use synod_fs_client::inode::{InodeError, Kind, Stat, Time};
use synod_fs_client::{Client, Error, File, Path, Status};
use tokio::sync::OnceCell;

use crate::show::one_line;
use crate::{About, failure};

/// A file or directory, as exactly as the cluster knows it.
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

/// Whether the cluster is at feature level 3. One command asks only once.
pub(crate) async fn is_extended(client: &Client) -> std::result::Result<bool, Error> {
    static ANSWER: OnceCell<bool> = OnceCell::const_new();
    ANSWER.get_or_try_init(|| client.is_extended()).await.copied()
}

/// Fails unless the cluster accepts operations on inodes. Older nodes would not answer at all.
pub(crate) async fn require_extended(client: &Client, path: &Path) -> Result<()> {
    match is_extended(client).await.about(path)? {
        true => Ok(()),
        false => Err(Error::from(InodeError::NotUpgraded)).about(path),
    }
}

/// The entry at `path`, which must exist.
pub(crate) async fn at(client: &Client, path: &Path) -> Result<Entry> {
    complete(client, path, client.status(path).await.about(path)?).await
}

/// The entry at `path`, if there is one.
pub(crate) async fn find(client: &Client, path: &Path) -> Result<Option<Entry>> {
    let Some(status) = client.find(path).await.about(path)? else { return Ok(None) };
    complete(client, path, status).await.map(Some)
}

async fn complete(client: &Client, path: &Path, status: Status) -> Result<Entry> {
    if !is_extended(client).await.about(path)? {
        return Ok(status.into());
    }
    match client.stat(path).await {
        // A user who may only write can see the status, and no more.
        Err(Error::Denied(_)) => Ok(status.into()),
        stat => stat.about(path).map(Entry::from),
    }
}

/// The entries of a directory, in the order of their names.
pub(crate) async fn list(client: &Client, directory: &Path) -> Result<Vec<(String, Entry)>> {
    if !is_extended(client).await.about(directory)? {
        let entries = client.list(directory).await.about(directory)?;
        return Ok(entries.into_iter().map(|(name, status)| (name, status.into())).collect());
    }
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
