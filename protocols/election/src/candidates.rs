//! The nodes that may lead, and the allocation of epochs to them.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use synod_consensus::Epoch;
use synod_engine::NodeId;

/// The nodes that may lead, ordered by id. All nodes must use the same set, because positions in
/// this order keep two nodes from taking the same epoch.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Candidates(Arc<[NodeId]>);

impl Candidates {
    pub fn new(nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let mut nodes: Vec<_> = nodes.into_iter().collect();
        nodes.sort_unstable();
        nodes.dedup();
        Self(nodes.into())
    }

    /// Whether `node` may lead.
    pub fn contains(&self, node: NodeId) -> bool {
        self.0.binary_search(&node).is_ok()
    }

    /// All candidates, in order.
    pub fn iter(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.0.iter().copied()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The candidates with lower ids than `node`, in order.
    pub fn below(&self, node: NodeId) -> &[NodeId] {
        &self.0[..self.0.partition_point(|other| *other < node)]
    }

    /// The candidates with higher ids than `node`, in order.
    pub fn above(&self, node: NodeId) -> &[NodeId] {
        &self.0[self.0.partition_point(|other| *other <= node)..]
    }

    pub fn others(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        self.iter().filter(move |other| *other != node)
    }

    /// The epoch that belongs to `node` in the block after `known`.
    ///
    /// Epochs come in blocks, with one epoch for each candidate in id order. A new leader takes its
    /// own epoch in the next block, so no two nodes ever take the same one. Among several
    /// successors of one leader, the highest id has the highest epoch.
    pub(crate) fn epoch_after(&self, known: Epoch, node: NodeId) -> Epoch {
        let size = self.0.len() as u64;
        let position = self.below(node).len() as u64;
        Epoch(self.block(known) * size + position + 1)
    }

    /// The number of the block that this epoch is in, from 1 on.
    pub(crate) fn block(&self, epoch: Epoch) -> u64 {
        epoch.0.div_ceil(self.0.len() as u64)
    }
}

impl fmt::Display for Candidates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epochs_increase_are_unique_and_follow_the_ids_within_a_block() {
        let candidates = Candidates::new([7, 2, 4, 2].map(NodeId));
        let after = |known| [2, 4, 7].map(|id| candidates.epoch_after(Epoch(known), NodeId(id)).0);
        assert_eq!(after(0), [1, 2, 3]);
        assert_eq!(after(1), [4, 5, 6]);
        assert_eq!(after(3), [4, 5, 6]);
        assert_eq!(after(4), [7, 8, 9]);
    }
}
