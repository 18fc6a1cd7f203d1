//! Synod's own working files: the drafts of files that are being written, and the folders of jobs.
//!
//! A working file has a name in the tree, because a user with rights to one folder can write no
//! other kind. S3 neither lists nor serves such a file, and stores nothing under such a name. No
//! result of applying a command depends on this module, so old logs replay to the same state.

use alloc::vec::Vec;

use crate::objects::ETAG;
use crate::{InodeId, Namespace, Path};

/// The start of the name under which `fs put` and `fs cp` write a file, before 24 hexadecimal digits.
pub const PUT_PREFIX: &str = ".put-";
/// The start of the name under which WebHDFS writes a file, before 16 hexadecimal digits.
pub const UPLOAD_PREFIX: &str = ".synod-upload-";

/// Time without a write after which an upload's draft is abandoned, unless it has an upload lock.
const IDLE_MS: u64 = 60_000;

/// The kinds of names: a prefix, and the number of hexadecimal digits after it.
const KINDS: [(&str, usize); 5] = [
    (UPLOAD_PREFIX, 16),
    (PUT_PREFIX, 24),
    // The draft of `job hadoop fs -put`, the marker by which `fs put -r` resumes, and a job's folder.
    (".copying-", 16),
    (".put-unfinished-", 16),
    (".job-", 16),
];

fn is_working_name(name: &str) -> bool {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    KINDS.into_iter().any(|(prefix, count)| {
        let digits = name.strip_prefix(prefix);
        digits.is_some_and(|digits| digits.len() == count && digits.bytes().all(is_digit))
    })
}

/// Whether this is the name of a draft of WebHDFS.
#[must_use]
pub fn is_upload_name(name: &str) -> bool {
    name.starts_with(UPLOAD_PREFIX) && is_working_name(name)
}

/// Whether any segment of this key is the name of a working file.
#[must_use]
pub fn is_reserved_key(key: &str) -> bool {
    key.split('/').any(is_working_name)
}

impl Namespace {
    /// Whether the inode that has this name is a working file or folder.
    pub(crate) fn is_working(&self, name: &str, id: InodeId) -> bool {
        // Earlier releases accepted every key, and the objects of their users must stay.
        let is_from_s3 = || match self.inodes[&id].is_directory() {
            true => self.is_prefix(id),
            // The draft of `fs cp` has its source's entity tag, but only a put records no arrival.
            false => self.has_etag(id) && !self.arrivals.contains_key(&id),
        };
        is_working_name(name) && !is_from_s3()
    }

    fn has_etag(&self, id: InodeId) -> bool {
        self.details.get(&id).is_some_and(|details| details.attribute(ETAG).is_some())
    }

    /// The drafts of WebHDFS whose writers have died, as of this time since 1970. Other drafts have no
    /// lock, so a dead writer looks like one that is paused or waits for its pipe.
    pub fn abandoned_drafts(&self, now_ms: u64) -> Vec<Path> {
        let abandoned = self.named_drafts.iter().filter_map(|(directory, name)| {
            let id = self.lookup((*directory, name))?;
            let written_ms = self.stored_ms(id, self.tree_arrival_ms(*directory));
            let is_idle = now_ms.saturating_sub(written_ms) > IDLE_MS;
            let is_deletable = self.is_linked(*directory) && !self.inodes[&id].is_read_only;
            // A file with an entity tag may be a user's object.
            let is_abandoned = is_idle && !self.is_uploading(id) && !self.has_etag(id);
            (is_abandoned && is_deletable).then(|| self.path_of((*directory, name)).ok())?
        });
        abandoned.collect()
    }
}
