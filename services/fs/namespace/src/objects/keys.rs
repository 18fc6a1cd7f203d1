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

use crate::{Path, SNAPSHOTS};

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
