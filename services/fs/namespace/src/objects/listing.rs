//! Lists the keys of a bucket in the order of their bytes, at a cost that follows the page.
//!
//! The order of names is not that of keys: the directory `a` sorts before the file `a.txt`, and its
//! keys after it. Each open directory therefore gives two sorted streams, its plain names and its
//! [labels](super::keys::label), and a heap merges the streams.

use alloc::boxed::Box;
use alloc::collections::BinaryHeap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::ops::Bound::{Excluded, Included, Unbounded};

use super::keys::{AFTER_MARK, MARK, MIN_PIECE_BYTES};
use super::{MAX_KEY_BYTES, MAX_PAGE, ObjectAnswer, Page};
use crate::inode::Kind;
use crate::{InodeId, Namespace, SNAPSHOTS};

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
    /// The [arrival](Namespace::tree_arrival_ms) of the directory.
    arrival_ms: u64,
    entries: Box<dyn Iterator<Item = (&'a str, InodeId)> + 'a>,
}

/// The next entry of a stream: its key, role and inode, and the stream's index.
type Head = (String, Role, InodeId, Option<usize>);

/// The entries of a bucket from one key on.
struct Merge<'a> {
    state: &'a Namespace,
    heap: BinaryHeap<Reverse<Head>>,
    streams: Vec<Stream<'a>>,
}

impl<'a> Merge<'a> {
    fn from(state: &'a Namespace, bucket: InodeId, first: &str) -> Self {
        let mut merge = Self { state, heap: BinaryHeap::new(), streams: Vec::new() };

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
                    state.labels_from(directory, label).take_while(|found| found.0 == label);
                let found = found.filter(|(_, id)| state.inodes[id].is_directory());
                above.extend(found.map(|(_, id)| (id, base_bytes + bytes)));
            }
        }
        merge
    }

    /// Adds the entries of a directory, from the name or label `first` on.
    fn open(&mut self, directory: InodeId, base: &str, first: &str) {
        let state = self.state;
        let at = |name: &str| (directory, Arc::from(name));
        let before_mark = (Included(at(first.min(MARK))), Excluded(at(MARK)));
        let after_mark = (Included(at(first.max(AFTER_MARK))), Unbounded);
        let names = state.entries.range(before_mark).chain(state.entries.range(after_mark));
        let names = names
            .map_while(move |((parent, name), id)| (*parent == directory).then_some((&**name, *id)))
            .filter(|(name, id)| *name != SNAPSHOTS && !state.is_working(name, *id));

        let arrival_ms = state.tree_arrival_ms(directory);
        self.add(Stream {
            base: base.into(),
            has_labels: false,
            arrival_ms,
            entries: Box::new(names),
        });
        let labels = Box::new(state.labels_from(directory, first));
        self.add(Stream { base: base.into(), has_labels: true, arrival_ms, entries: labels });
    }

    fn add(&mut self, stream: Stream<'a>) {
        self.streams.push(stream);
        self.advance(self.streams.len() - 1);
    }

    fn advance(&mut self, index: usize) {
        let stream = &mut self.streams[index];
        let Some((text, id)) = stream.entries.next() else { return };
        let role = match (self.state.kind(id), stream.has_labels) {
            (Kind::File, false) => Role::PlainFile,
            (Kind::File, true) => Role::OtherObject,
            (Kind::Directory, true) if !self.state.is_hidden(id) => Role::Directory,
            _ => Role::Skipped,
        };
        self.heap.push(Reverse(([&stream.base, text].concat(), role, id, Some(index))));
    }

    /// The next entry, with the arrival of its directory.
    fn pop(&mut self) -> Option<(String, Role, InodeId, u64)> {
        let Reverse((key, role, id, stream)) = self.heap.pop()?;
        let Some(index) = stream else {
            return Some((key, role, id, self.state.tree_arrival_ms(id)));
        };
        self.advance(index);
        Some((key, role, id, self.streams[index].arrival_ms))
    }

    /// Adds the contents of a directory that was popped.
    fn descend(&mut self, key: String, directory: InodeId) {
        // An empty directory is an object. S3 clients can then see it, and delete it.
        if self.state.inodes[&directory].size == 0 && key.ends_with('/') {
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

impl Namespace {
    fn labels_from<'a>(
        &'a self,
        directory: InodeId,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, InodeId)> + use<'a> {
        let labels = self.labels.range((directory, Arc::from(first), InodeId(0))..);
        labels
            .map_while(move |(parent, label, id)| (*parent == directory).then_some((&**label, *id)))
            .filter(|(label, id)| !self.is_working(label.trim_end_matches('/'), *id))
    }

    pub(super) fn list(&self, bucket: InodeId, page: &Page, with_tags: bool) -> ObjectAnswer {
        let mut merge = Merge::from(self, bucket, page.after.as_str().max(&page.prefix));
        let mut entries: Vec<(String, _)> = Vec::new();
        let mut skipped = 0;
        while let Some((key, role, id, arrival_ms)) =
            merge.pop().filter(|(key, ..)| key.starts_with(&page.prefix))
        {
            let last = entries.last().map_or(&page.after, |(last, _)| last).as_str();
            let entry = match (page.common_prefix(&key), role) {
                (Some(common), _) if !self.is_all_hidden(id) => {
                    // All keys with this prefix are passed in one step. A directory has not been
                    // opened yet, so nothing of it is left in the merge.
                    let beyond = [common, "\u{10ffff}"].concat();
                    let is_whole_directory = role == Role::Directory && common == key;
                    if beyond > key && !is_whole_directory {
                        merge = Merge::from(self, bucket, &beyond);
                    }
                    (common > last).then(|| (common.into(), None))
                }
                (None, Role::Directory) => {
                    merge.descend(key, id);
                    continue;
                }
                (None, Role::PlainFile | Role::OtherObject) if key.len() <= MAX_KEY_BYTES => {
                    (*key > *last).then(|| (key, Some(self.summary(id, arrival_ms, with_tags))))
                }
                (None, _) if skipped >= MAX_SKIPPED && role == Role::Skipped => {
                    return ObjectAnswer::List(entries, Some(key));
                }
                _ => {
                    skipped += 1;
                    continue;
                }
            };
            if entry.is_some() && entries.len() == page.limit() {
                let last = entries.last().map(|(last, _)| last.clone());
                return ObjectAnswer::List(entries, last);
            }
            entries.extend(entry);
        }
        ObjectAnswer::List(entries, None)
    }
}
