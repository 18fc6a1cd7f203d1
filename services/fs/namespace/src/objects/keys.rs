//! The names that stand for a key, and the labels by which names sort as keys.
//!
//! A segment of a key is a name, if it can be one. Otherwise it is *escaped*: the name is `.s3~` and
//! the segment, with `%25` for `%` and `%00` for NUL. A directory's name then ends with `%2F`. A long
//! segment takes several names, of which all but the last are directories that end with `%`.
//!
//! A file is also escaped while a directory needs its name, as for the keys `a` and `a/b`.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

use crate::inode::Kind;
use crate::{InodeId, Namespace, Path, SNAPSHOTS};

/// The beginning of every escaped name.
pub(super) const MARK: &str = ".s3~";
/// The first text that sorts after every escaped name.
pub(super) const AFTER_MARK: &str = ".s3\u{7f}";
/// The most bytes of a segment in one name. The mark and `%2F` take the rest.
const PIECE_BYTES: usize = 248;
/// The fewest bytes of a segment that fill a name: each can take three.
pub(super) const MIN_PIECE_BYTES: usize = PIECE_BYTES / 3 - 1;

/// Whether the segment is its own name.
pub(super) fn is_plain(segment: &str) -> bool {
    Path::check_name(segment).is_ok() && !segment.starts_with(MARK) && segment != SNAPSHOTS
}

/// The escaped names of a segment, of which the last has this `ending`.
pub(super) fn escape(segment: &str, ending: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut name = String::from(MARK);
    for character in segment.chars() {
        let mut buffer = [0; 4];
        let text = match character {
            '%' => "%25",
            '\0' => "%00",
            other => other.encode_utf8(&mut buffer),
        };
        if name.len() + text.len() > MARK.len() + PIECE_BYTES {
            names.push(core::mem::replace(&mut name, MARK.into()) + "%");
        }
        name.push_str(text);
    }
    names.push(name + ending);
    names
}

/// The part of a key that an escaped name stands for. `None` if the name is not escaped.
pub(super) fn unescape(name: &str) -> Option<String> {
    let text = name.strip_prefix(MARK)?;
    let text = text.strip_suffix('%').unwrap_or(text);
    Some(text.replace("%2F", "/").replace("%00", "\0").replace("%25", "%"))
}

/// The name under which a file keeps its key while a directory has its plain `name`.
pub(crate) fn displaced_name(name: &str) -> Option<String> {
    let [escaped] = escape(name, "").try_into().ok()?;
    is_plain(name).then_some(escaped)
}

/// The inverse of [`displaced_name`].
pub(crate) fn plain_name(name: &str) -> Option<String> {
    unescape(name).filter(|plain| displaced_name(plain).as_deref() == Some(name))
}

/// The names of a key's directories, and the key's last segment.
pub(super) fn split(key: &str) -> (Vec<String>, &str) {
    let mut segments = key.split('/');
    let last = segments.next_back().unwrap_or_default();
    let names = segments.flat_map(|segment| match is_plain(segment) {
        true => vec![segment.into()],
        false => escape(segment, "%2F"),
    });
    (names.collect(), last)
}

/// The text that an entry adds to a key. `None` if that is its name, or if it has no key.
pub(crate) fn label(name: &str, is_directory: bool) -> Option<Arc<str>> {
    let of_directory = || (is_directory && name != SNAPSHOTS).then(|| format!("{name}/"));
    unescape(name).or_else(of_directory).map(Into::into)
}

impl Namespace {
    /// The inode at the end of these names.
    pub(super) fn follow(&self, from: InodeId, names: &[String]) -> Option<InodeId> {
        names.iter().try_fold(from, |directory, name| self.lookup((directory, name)))
    }

    /// The file or empty directory that has this key.
    pub(super) fn find_object(&self, bucket: InodeId, key: &str) -> Option<InodeId> {
        let (names, last) = split(key);
        let directory = self.follow(bucket, &names)?;
        let inode = &self.inodes[&directory];
        if last.is_empty() && directory != bucket && inode.is_directory() && inode.size == 0 {
            return Some(directory);
        }

        let is_file = |id: &InodeId| self.kind(*id) == Kind::File;
        let plain = is_plain(last).then(|| self.lookup((directory, last))).flatten();
        plain.filter(is_file).or_else(|| self.follow(directory, &escape(last, "")).filter(is_file))
    }

    /// Whether a key names a [working file](crate::working), or leads through a working folder.
    pub(super) fn is_working_key(&self, bucket: InodeId, key: &str) -> bool {
        let (names, last) = split(key);
        let mut directory = bucket;
        for name in names.iter().map(String::as_str).chain([last]) {
            let Some(id) = self.lookup((directory, name)) else { break };
            if self.is_working(name, id) {
                return true;
            }
            directory = id;
        }
        false
    }

    /// The [arrival](Self::tree_arrival_ms) of the directory that holds a key.
    pub(super) fn arrival_above(&self, key: &super::Key) -> u64 {
        self.way_to(key).last().map_or(0, |directory| self.tree_arrival_ms(*directory))
    }

    /// The inodes on the way to a key, as far as they exist. The bucket is the first.
    pub(crate) fn way_to(&self, key: &super::Key) -> Vec<InodeId> {
        let mut way = Vec::from_iter(self.find(&key.bucket));
        for name in split(&key.name).0 {
            let Some(next) = way.last().and_then(|last| self.lookup((*last, &name))) else { break };
            way.push(next);
        }
        way
    }
}
