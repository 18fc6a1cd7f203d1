//! The files that have buffered changes.

use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use synod_fs_client::InodeId;
use synod_io::sync::lock;

use super::extents::Extents;
use crate::node::{Node, View};

/// The index of all buffers. A caller that changes a file's entry holds the file's data.
///
/// - A file is listed exactly while its view is dirty, even if the kernel has forgotten it.
/// - `bytes` is the sum over the extents of all files.
#[derive(Default)]
pub(super) struct Dirty {
    /// Each file, with the time of its first buffered change.
    files: Mutex<HashMap<InodeId, (Arc<Node>, Instant)>>,
    bytes: AtomicUsize,
}

impl Dirty {
    pub(super) fn mark(&self, node: &Arc<Node>) {
        if !std::mem::replace(&mut node.view().is_dirty, true) {
            lock(&self.files).insert(node.id, (node.clone(), Instant::now()));
        }
    }

    /// Returns the view still locked, so that the caller can update its attributes in the same step.
    pub(super) fn clear<'a>(&self, node: &'a Node) -> MutexGuard<'a, View> {
        lock(&self.files).remove(&node.id);
        let mut view = node.view();
        view.is_dirty = false;
        view
    }

    pub(super) fn reset_age(&self, node: &Node) {
        lock(&self.files).entry(node.id).and_modify(|(_, since)| *since = Instant::now());
    }

    /// The files that have had buffered changes for at least `age`.
    pub(super) fn older_than(&self, age: Duration) -> Vec<Arc<Node>> {
        let files = lock(&self.files);
        let due = files.values().filter(|(_, since)| since.elapsed() >= age);
        due.map(|(node, _)| node.clone()).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.files).is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Changes the extents of a file, and counts the difference.
    pub(super) fn change<T>(
        &self,
        extents: &mut Extents,
        change: impl FnOnce(&mut Extents) -> T,
    ) -> T {
        self.bytes.fetch_sub(extents.bytes(), Relaxed);
        let result = change(extents);
        self.bytes.fetch_add(extents.bytes(), Relaxed);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::node;

    #[test]
    fn a_file_and_its_bytes_are_counted_once_until_they_are_written_back() {
        let (dirty, file, mut extents) = (Dirty::default(), node(7), Extents::default());
        for offset in [0, 2] {
            dirty.mark(&file);
            dirty.change(&mut extents, |extents| extents.insert(offset, b"abcd"));
        }
        assert_eq!((dirty.older_than(Duration::ZERO).len(), dirty.bytes()), (1, 6));
        assert!(dirty.older_than(Duration::from_hours(1)).is_empty());

        dirty.change(&mut extents, Extents::take);
        assert!(!dirty.clear(&file).is_dirty && dirty.is_empty() && dirty.bytes() == 0);
    }
}
