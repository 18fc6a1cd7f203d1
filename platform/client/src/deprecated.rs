//! The former names of released items.

use synod_engine::NodeId;

use crate::{Nodes, Operator};

impl Operator {
    /// The former name of [`on_lag`](Self::on_lag).
    #[deprecated(note = "renamed to `on_lag`")]
    #[must_use]
    pub fn telling(self, lacks: impl FnMut(NodeId, u64) + Send + Sync + 'static) -> Self {
        self.on_lag(lacks)
    }
}

impl Nodes {
    /// The former name of [`is_responsive`](Self::is_responsive).
    #[deprecated(note = "renamed to `is_responsive`")]
    #[must_use]
    pub fn is_heard(&self, node: NodeId) -> bool {
        self.is_responsive(node)
    }
}
