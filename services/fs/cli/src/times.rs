//! The times that `put -r` and `get -r` keep.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};
use synod_fs_client::inode::{Time, Update};
use synod_fs_client::{Client, Error, Path};

use crate::entry::Entry;

/// The times that a copy gets from its original.
#[derive(Clone, Copy)]
pub(crate) struct Times {
    accessed: Time,
    modified: Time,
}

impl From<&Metadata> for Times {
    fn from(metadata: &Metadata) -> Self {
        Self {
            accessed: Time { seconds: metadata.atime(), nanos: metadata.atime_nsec() as u32 },
            modified: Time { seconds: metadata.mtime(), nanos: metadata.mtime_nsec() as u32 },
        }
    }
}

impl From<&Entry> for Times {
    fn from(entry: &Entry) -> Self {
        Self { accessed: entry.accessed, modified: entry.modified }
    }
}

impl Times {
    /// Whether `copy` has this time of modification. The uploads of early releases kept only
    /// milliseconds since 1970.
    pub(crate) fn has_time_of(&self, copy: &Entry) -> bool {
        let rounded = (self.modified.seconds >= 0).then(|| Time::from_ms(self.modified.to_ms()));
        copy.modified == self.modified || Some(copy.modified) == rounded
    }

    pub(crate) fn as_update(&self) -> Update {
        let mut update = Update::default();
        (update.accessed, update.modified) = (Some(self.accessed), Some(self.modified));
        update
    }

    /// Gives the times and `mode` to a file or directory of the cluster.
    pub(crate) async fn set(&self, client: &Client, path: &Path, mode: u16) -> Result<(), Error> {
        let mut update = self.as_update();
        update.mode = Some(mode);
        client.update(path, update).await.map(drop)
    }

    /// Gives the times to a local entry, and does not follow a symbolic link.
    pub(crate) fn set_locally(&self, local: &std::path::Path) -> io::Result<()> {
        let [last_access, last_modification] = [self.accessed, self.modified]
            .map(|time| Timespec { tv_sec: time.seconds, tv_nsec: time.nanos.into() });
        let times = Timestamps { last_access, last_modification };
        Ok(utimensat(CWD, local, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }
}
