//! Synod's own working files: the drafts of files that are being written, and the folders of jobs.
//!
//! A working file has a name in the tree, because a user with rights to one folder can write no
//! other kind. S3 neither lists nor serves such a file, and stores nothing under such a name. No
//! result of applying a command depends on this module, so old logs replay to the same state.

use alloc::vec::Vec;

use crate::chunks::Rules;
use crate::objects::ETAG;
use crate::{InodeId, Namespace, Path};

/// The start of the name under which `fs put` and `fs cp` write a file, before 24 hexadecimal digits.
pub const PUT_PREFIX: &str = ".put-";
/// The start of the name under which WebHDFS writes a file, before 16 hexadecimal digits.
pub const UPLOAD_PREFIX: &str = ".synod-upload-";

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 86_400_000;

/// The kinds of names: a prefix, and the number of hexadecimal digits after it. A draft also has the
/// time without a write after which it is abandoned, unless it has an upload lock.
const KINDS: [(&str, usize, Option<u64>); 7] = [
    (UPLOAD_PREFIX, 16, Some(MINUTE_MS)),
    // `fs put` and `hadoop fs -put` hold no lock, and may read from a slow pipe.
    (PUT_PREFIX, 24, Some(DAY_MS)),
    (".copying-", 16, Some(DAY_MS)),
    // The marker by which `fs put -r` resumes, and the folder of a job.
    (".put-unfinished-", 16, None),
    (".job-", 16, None),
    // A crash of 0.1.6 or an earlier release can have left these.
    (".concat-", 16, Some(DAY_MS)),
    (".failed-upload-", 16, Some(DAY_MS)),
];

/// `None` for an ordinary name, and otherwise the last column of [`KINDS`].
fn kind_of(name: &str) -> Option<Option<u64>> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    KINDS.into_iter().find_map(|(prefix, count, idle_ms)| {
        let digits = name.strip_prefix(prefix)?;
        (digits.len() == count && digits.bytes().all(is_digit)).then_some(idle_ms)
    })
}

/// Whether this is the name of a file's draft.
#[must_use]
pub fn is_draft_name(name: &str) -> bool {
    kind_of(name).flatten().is_some()
}

/// Whether any segment of this key is the name of a working file.
#[must_use]
pub fn is_reserved_key(key: &str) -> bool {
    key.split('/').any(|name| kind_of(name).is_some())
}

impl<R: Rules> Namespace<R> {
    /// Whether the inode that has this name is a working file or folder.
    pub(crate) fn is_working(&self, name: &str, id: InodeId) -> bool {
        // Earlier releases accepted every key, and the objects of their users must stay.
        let is_from_s3 = || match self.inodes[&id].is_directory() {
            true => self.is_prefix(id),
            // The draft of `fs cp` has its source's entity tag, but only a put records no arrival.
            false => self.has_etag(id) && !self.arrivals.contains_key(&id),
        };
        kind_of(name).is_some() && !is_from_s3()
    }

    fn has_etag(&self, id: InodeId) -> bool {
        self.details.get(&id).is_some_and(|details| details.attribute(ETAG).is_some())
    }

    /// The drafts whose writers have died, as of this time since 1970.
    pub fn abandoned_drafts(&self, now_ms: u64) -> Vec<Path> {
        let abandoned = self.named_drafts.iter().filter_map(|(directory, name)| {
            let id = self.lookup((*directory, name))?;
            let written_ms = self.stored_ms(id, self.tree_arrival_ms(*directory));
            let is_idle = now_ms.saturating_sub(written_ms) > kind_of(name)??;
            let is_deletable = self.is_linked(*directory) && !self.inodes[&id].is_read_only;
            // A file with an entity tag may be a user's object.
            let is_abandoned = is_idle && !self.is_uploading(id) && !self.has_etag(id);
            (is_abandoned && is_deletable).then(|| self.path_of((*directory, name)).ok())?
        });
        abandoned.collect()
    }
}
