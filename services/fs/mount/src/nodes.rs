//! The table of the inodes that the kernel knows.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt::Display;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use fuser::{Errno, INodeNo, Notifier};
use synod_fs_client::InodeId;
use synod_fs_client::inode::Stat;
use synod_io::sync::lock;

use crate::errno::Result;
use crate::node::Node;

/// The inodes that the kernel knows, and the way to drop its caches of them.
///
/// - An inode has one [`Node`], from its first lookup until the kernel has forgotten all lookups.
/// - The root has the kernel's number 1, and is never forgotten.
pub(crate) struct Nodes {
    /// The id of the mounted directory. It changes when another takes the place of a deleted one.
    root: AtomicU64,
    is_deletion_logged: AtomicBool,
    /// Each node, with the number of lookups that the kernel has not forgotten.
    table: Mutex<HashMap<InodeId, (Arc<Node>, u64)>>,
    kernel: OnceLock<Notifier>,
}

impl Nodes {
    pub(crate) fn new(root: Stat) -> Self {
        let root = Node::new(root, Instant::now());
        Self {
            root: root.id.0.into(),
            is_deletion_logged: false.into(),
            table: Mutex::new([(root.id, (root, 1))].into()),
            kernel: OnceLock::new(),
        }
    }

    pub(crate) fn attach(&self, kernel: Notifier) {
        self.kernel.get_or_init(|| kernel);
    }

    pub(crate) fn root(&self) -> InodeId {
        InodeId(self.root.load(Relaxed))
    }

    /// Makes the directory that is at the mounted `path` now the root.
    pub(crate) fn move_root(&self, path: impl Display, stat: Stat, asked_at: Instant) -> Arc<Node> {
        let root = self.remember(stat, asked_at);
        if self.root.swap(root.id.0, Relaxed) != root.id.0 {
            tracing::warn!(
                "{path} was deleted, and the mount now shows the directory that took its place"
            );
        }
        root
    }

    /// Logs once that nothing is at the mounted `path`.
    pub(crate) fn log_deleted_root(&self, path: impl Display) {
        if !self.is_deletion_logged.swap(true, Relaxed) {
            tracing::error!("the mounted directory {path} has been deleted");
        }
    }

    /// The kernel's number for an inode. The root of a mount always has the number 1.
    pub(crate) fn number(&self, id: InodeId) -> INodeNo {
        if id == self.root() { INodeNo::ROOT } else { INodeNo(id.0) }
    }

    pub(crate) fn id(&self, number: INodeNo) -> InodeId {
        if number == INodeNo::ROOT { self.root() } else { InodeId(number.0) }
    }

    pub(crate) fn get(&self, number: INodeNo) -> Result<Arc<Node>> {
        self.known(self.id(number)).ok_or(Errno::ESTALE)
    }

    pub(crate) fn known(&self, id: InodeId) -> Option<Arc<Node>> {
        lock(&self.table).get(&id).map(|(node, _)| node.clone())
    }

    /// Counts a lookup of the inode, which the caller must then report to the kernel.
    pub(crate) fn remember(&self, stat: Stat, asked_at: Instant) -> Arc<Node> {
        match lock(&self.table).entry(stat.status.id) {
            Entry::Vacant(entry) => entry.insert((Node::new(stat, asked_at), 1)).0.clone(),
            Entry::Occupied(entry) => {
                let (node, lookups) = entry.into_mut();
                *lookups += 1;
                node.view().learn(stat, asked_at);
                node.clone()
            }
        }
    }

    pub(crate) fn forget(&self, number: INodeNo, count: u64) {
        if let Entry::Occupied(mut entry) = lock(&self.table).entry(self.id(number)) {
            entry.get_mut().1 = entry.get().1.saturating_sub(count);
            if entry.get().1 == 0 && number != INodeNo::ROOT {
                entry.remove();
            }
        }
    }

    /// Makes the kernel ask for the attributes again.
    pub(crate) fn invalidate_attributes(&self, id: InodeId) {
        if let Some(kernel) = self.kernel.get() {
            // This fails only if the kernel has nothing cached.
            kernel.inval_inode(self.number(id), -1, 0).ok();
        }
    }

    /// Makes the kernel drop its pages too. That waits for requests, so the caller must hold no lock.
    pub(crate) async fn invalidate_pages(&self, id: InodeId) {
        let (Some(kernel), number) = (self.kernel.get().cloned(), self.number(id)) else { return };
        tokio::task::spawn_blocking(move || kernel.inval_inode(number, 0, 0)).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::stat;

    #[test]
    fn a_node_lasts_until_all_lookups_are_forgotten_and_the_root_for_ever() {
        let nodes = Nodes::new(stat(5));
        let [first, second] = [(); 2].map(|()| nodes.remember(stat(7), Instant::now()));
        assert!(Arc::ptr_eq(&first, &second));
        nodes.forget(INodeNo(7), 1);
        assert!(nodes.get(INodeNo(7)).is_ok());
        nodes.forget(INodeNo(7), 1);
        assert_eq!(nodes.get(INodeNo(7)).err(), Some(Errno::ESTALE));

        nodes.move_root("/", stat(9), Instant::now());
        nodes.forget(INodeNo::ROOT, 100);
        assert_eq!(nodes.get(INodeNo::ROOT).unwrap().id, InodeId(9));
    }
}
