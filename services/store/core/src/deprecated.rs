//! The former names of released items.

use synod_engine::NodeId;

use crate::{DiskIncarnation, Ring};

impl Ring {
    /// The former name of [`incarnation`](Self::incarnation).
    #[deprecated(note = "renamed to `incarnation`")]
    #[must_use]
    pub fn life(&self, node: NodeId) -> Option<DiskIncarnation> {
        self.incarnation(node)
    }
}
