//! Synod's own working files: the drafts of files that are being written, and the folders of jobs.
//!
//! A working file has a name in the tree, because a user with rights to one folder can write no
//! other kind. S3 neither lists nor serves such a file, and stores nothing under such a name. No
//! result of applying a command depends on this module, so old logs replay to the same state.

/// The start of the name under which `fs put` and `fs cp` write a file, before 24 hexadecimal digits.
pub const PUT_PREFIX: &str = ".put-";
/// The start of the name under which WebHDFS writes a file, before 16 hexadecimal digits.
pub const UPLOAD_PREFIX: &str = ".synod-upload-";

/// Time without a write after which an upload's draft is abandoned, unless it has an upload lock.
pub(crate) const IDLE_MS: u64 = 60_000;

/// The kinds of names: a prefix, and the number of hexadecimal digits after it.
const KINDS: [(&str, usize); 5] = [
    (UPLOAD_PREFIX, 16),
    (PUT_PREFIX, 24),
    // The draft of `job hadoop fs -put`, the marker by which `fs put -r` resumes, and a job's folder.
    (".copying-", 16),
    (".put-unfinished-", 16),
    (".job-", 16),
];

pub(crate) fn is_working_name(name: &str) -> bool {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    KINDS.into_iter().any(|(prefix, count)| {
        let digits = name.strip_prefix(prefix);
        digits.is_some_and(|digits| digits.len() == count && digits.bytes().all(is_digit))
    })
}

/// Whether this is the name of a draft of WebHDFS.
pub fn is_upload_name(name: &str) -> bool {
    name.starts_with(UPLOAD_PREFIX) && is_working_name(name)
}

/// Whether any segment of this key is the name of a working file.
pub fn is_reserved_key(key: &str) -> bool {
    key.split('/').any(is_working_name)
}
