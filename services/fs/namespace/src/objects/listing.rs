//! Lists the keys of a bucket in the order of their bytes, at a cost that follows the page.
//!
//! The order of names is not that of keys: the directory `a` sorts before the file `a.txt`, and its
//! keys after it. Each open directory therefore gives two sorted streams, its plain names and its
//! [labels](super::keys::label), and a heap merges the streams.

use alloc::boxed::Box;
use alloc::collections::BinaryHeap;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::ops::Bound::Included;

use super::keys::{AFTER_MARK, MARK, MIN_PIECE_BYTES};
use super::lookup::{self, is_all_hidden, is_working, summary};
use super::{MAX_KEY_BYTES, MAX_PAGE, ObjectAnswer, Page};
use crate::inode::{InodeError, Kind};
use crate::tables::{Context, Tree};
use crate::{InodeId, SNAPSHOTS};

/// The most entries without a key, such as symbolic links, that one answer passes over.
const MAX_SKIPPED: usize = 10_000;

/// The meaning of an entry for a listing. Among equal keys, entries are handled in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    PlainFile,
    /// An escaped file, or an empty directory.
    OtherObject,
    Directory,
    /// A special file, or the plain name of a directory.
    Skipped,
}

/// The entries of one directory that have not reached the heap.
struct Stream<'a> {
    /// The part of the key above the entries.
    base: String,
    has_labels: bool,
    /// The [arrival](Tree::tree_arrival_ms) of the directory.
    arrival_ms: u64,
    entries: Box<dyn Iterator<Item = (&'a str, InodeId)> + 'a>,
}

/// The next entry of a stream: its key, role and inode, and the stream's index.
type Head = (String, Role, InodeId, Option<usize>);

/// The entries of a bucket from one key on.
struct Merge<'a> {
    tree: &'a Tree,
    heap: BinaryHeap<Reverse<Head>>,
    streams: Vec<Stream<'a>>,
}

impl<'a> Merge<'a> {
    fn from(tree: &'a Tree, bucket: InodeId, first: &str) -> Self {
        let mut merge = Self { tree, heap: BinaryHeap::new(), streams: Vec::new() };

        // A directory whose label is a prefix of `first` sorts before it, and can hold later keys.
        let mut above = Vec::from([(bucket, 0)]);
        while let Some((directory, base_bytes)) = above.pop() {
            let (base, rest) = first.split_at(base_bytes);
            merge.open(directory, base, rest);
            let segment_bytes = rest.find('/').map_or(rest.len(), |slash| slash + 1);
            let pieces = MIN_PIECE_BYTES..segment_bytes.min(256);
            for bytes in pieces.chain([segment_bytes]).filter(|bytes| *bytes < rest.len()) {
                let Some(label) = rest.get(..bytes) else { continue };
                let found =
                    labels_from(tree, directory, label).take_while(|found| found.0 == label);
                let found = found.filter(|(_, id)| tree[*id].is_directory());
                above.extend(found.map(|(_, id)| (id, base_bytes + bytes)));
            }
        }
        merge
    }

    /// Adds the entries of a directory, from the name or label `first` on.
    fn open(&mut self, directory: InodeId, base: &str, first: &str) {
        let tree = self.tree;
        let from = |first| tree.children_from(directory, Included(first));
        let before_mark = from(first.min(MARK)).take_while(|(name, _)| *name < MARK);
        let names = before_mark.chain(from(first.max(AFTER_MARK)));
        let names = names.filter(|(name, id)| *name != SNAPSHOTS && !is_working(tree, name, *id));

        let arrival_ms = tree.tree_arrival_ms(directory);
        self.add(Stream {
            base: base.into(),
            has_labels: false,
            arrival_ms,
            entries: Box::new(names),
        });
        let labels = Box::new(labels_from(tree, directory, first));
        self.add(Stream { base: base.into(), has_labels: true, arrival_ms, entries: labels });
    }

    fn add(&mut self, stream: Stream<'a>) {
        self.streams.push(stream);
        self.advance(self.streams.len() - 1);
    }

    fn advance(&mut self, index: usize) {
        let stream = &mut self.streams[index];
        let Some((text, id)) = stream.entries.next() else { return };
        let role = match (self.tree.kind(id), stream.has_labels) {
            (Kind::File, false) => Role::PlainFile,
            (Kind::File, true) => Role::OtherObject,
            (Kind::Directory, true) if !self.tree.is_hidden(id) => Role::Directory,
            _ => Role::Skipped,
        };
        self.heap.push(Reverse(([&stream.base, text].concat(), role, id, Some(index))));
    }

    /// The next entry, with the arrival of its directory.
    fn pop(&mut self) -> Option<(String, Role, InodeId, u64)> {
        let Reverse((key, role, id, stream)) = self.heap.pop()?;
        let Some(index) = stream else {
            return Some((key, role, id, self.tree.tree_arrival_ms(id)));
        };
        self.advance(index);
        Some((key, role, id, self.streams[index].arrival_ms))
    }

    /// Adds the contents of a directory that was popped.
    fn descend(&mut self, key: String, directory: InodeId) {
        // An empty directory is an object. S3 clients can then see it, and delete it.
        if self.tree[directory].size == 0 && key.ends_with('/') {
            self.heap.push(Reverse((key, Role::OtherObject, directory, None)));
        } else {
            self.open(directory, &key, "");
        }
    }
}

impl Page {
    /// The common prefix under which a key that has the page's prefix is listed, if any.
    pub(super) fn common_prefix<'a>(&self, key: &'a str) -> Option<&'a str> {
        let found = key[self.prefix.len()..].find(&self.delimiter);
        let found = found.filter(|_| !self.delimiter.is_empty())?;
        Some(&key[..self.prefix.len() + found + self.delimiter.len()])
    }

    pub(super) fn limit(&self) -> usize {
        usize::from(self.max).clamp(1, MAX_PAGE)
    }
}

/// The labels of a directory from `first` on, without those of working files.
fn labels_from<'a>(
    tree: &'a Tree,
    directory: InodeId,
    first: &str,
) -> impl Iterator<Item = (&'a str, InodeId)> + use<'a> {
    tree.labels_from(directory, first)
        .filter(|(label, id)| !is_working(tree, label.trim_end_matches('/'), *id))
}

pub(crate) fn list(
    tree: &Tree,
    page: &Page,
    with_tags: bool,
    context: &Context,
) -> Result<ObjectAnswer, InodeError> {
    let bucket = lookup::bucket(tree, &page.bucket)?;
    let mut merge = Merge::from(tree, bucket, page.after.as_str().max(&page.prefix));
    let mut entries: Vec<(String, _)> = Vec::new();
    let mut skipped = 0;
    while let Some((key, role, id, arrival_ms)) =
        merge.pop().filter(|(key, ..)| key.starts_with(&page.prefix))
    {
        let last = entries.last().map_or(&page.after, |(last, _)| last).as_str();
        let entry = match (page.common_prefix(&key), role) {
            (Some(common), _) if !is_all_hidden(tree, id) => {
                // All keys with this prefix are passed in one step. A directory has not been
                // opened yet, so nothing of it is left in the merge.
                let beyond = [common, "\u{10ffff}"].concat();
                let is_whole_directory = role == Role::Directory && common == key;
                if beyond > key && !is_whole_directory {
                    merge = Merge::from(tree, bucket, &beyond);
                }
                (common > last).then(|| (common.into(), None))
            }
            (None, Role::Directory) => {
                merge.descend(key, id);
                continue;
            }
            (None, Role::PlainFile | Role::OtherObject) if key.len() <= MAX_KEY_BYTES => (*key
                > *last)
                .then(|| (key, Some(summary(tree, id, arrival_ms, with_tags, context)))),
            (None, _) if skipped >= MAX_SKIPPED && role == Role::Skipped => {
                return Ok(ObjectAnswer::List(entries, Some(key)));
            }
            _ => {
                skipped += 1;
                continue;
            }
        };
        if entry.is_some() && entries.len() == page.limit() {
            let last = entries.last().map(|(last, _)| last.clone());
            return Ok(ObjectAnswer::List(entries, last));
        }
        entries.extend(entry);
    }
    Ok(ObjectAnswer::List(entries, None))
}
