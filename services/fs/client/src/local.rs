//! The replicas of a chunk server in this process. A front end of that node reads them without a
//! connection, which saves two copies of the bytes and two checksums.

use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use synod_engine::NodeId;
use synod_fs_namespace::chunks::{Fault, Handle, Stamp};
use synod_io::sync::lock;

/// The ids of a cluster and of one of its nodes.
pub(crate) type ServerId = (u64, NodeId);

static OFFERED: Mutex<Vec<(ServerId, Weak<dyn LocalReplicas>)>> = Mutex::new(Vec::new());

/// A chunk server's directory.
pub trait LocalReplicas: Send + Sync + 'static {
    /// Reads and verifies a range. Blocks on the disk.
    fn read(&self, handle: Handle, stamp: Stamp, range: Range<u32>) -> Result<Bytes, Fault>;

    /// Offers the replicas to the clients whose options name this cluster and this node. No
    /// permission is checked: such a client is a part of the node.
    fn offer(self: &Arc<Self>, server: ServerId)
    where
        Self: Sized,
    {
        let replicas: Weak<Self> = Arc::downgrade(self);
        let mut offered = lock(&OFFERED);
        offered.retain(|(other, replicas)| *other != server && replicas.strong_count() > 0);
        offered.push((server, replicas));
    }
}

pub(crate) fn find(server: ServerId) -> Option<Arc<dyn LocalReplicas>> {
    lock(&OFFERED).iter().find(|(other, _)| *other == server)?.1.upgrade()
}
