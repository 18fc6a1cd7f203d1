//! The looking role (phase 0): waits for the embedded election's result, or for a leader's ping.

use synod_consensus::{Epoch, MAX_MEMBERS};
use synod_engine::{NodeId, SmallMap};

/// A node without a leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Looking {
    /// The nodes that have already elected this one, each with its accepted epoch. Elections do not
    /// end on all nodes at once.
    pub(crate) infos: SmallMap<NodeId, Epoch>,
    /// Whether this node stays out of the election, which it would win without being able to lead.
    pub(crate) abstains: bool,
}

impl Looking {
    /// Records that `node` has elected this one.
    pub(crate) fn elected_by(&mut self, node: NodeId, accepted: Epoch) {
        if self.infos.len() < MAX_MEMBERS || self.infos.contains_key(&node) {
            self.infos.insert(node, accepted);
        }
    }
}
