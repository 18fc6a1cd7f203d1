//! Failure detection from the heartbeats of peers.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_engine::NodeId;

use super::Progress;

/// The latest heartbeat of each peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Peers(BTreeMap<NodeId, Word>);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Word {
    Heard {
        progress: Progress,
        misses: Vec<NodeId>,
    },
    /// The peer timed out, and its last heartbeat no longer counts.
    Silent,
}

impl Peers {
    /// Records a heartbeat.
    pub(crate) fn heard(&mut self, node: NodeId, progress: Progress, misses: Vec<NodeId>) {
        self.0.insert(node, Word::Heard { progress, misses });
    }

    /// Records that a peer timed out.
    pub(crate) fn silent(&mut self, node: NodeId) {
        self.0.insert(node, Word::Silent);
    }

    /// Whether a heartbeat from `node` arrived within the timeout.
    pub(crate) fn hears(&self, node: NodeId) -> bool {
        matches!(self.0.get(&node), Some(Word::Heard { .. }))
    }

    /// A live peer's position in its shard's data.
    pub(crate) fn progress(&self, node: NodeId) -> Option<Progress> {
        match self.0.get(&node)? {
            Word::Heard { progress, .. } => Some(*progress),
            Word::Silent => None,
        }
    }

    /// Whether `node` is live and reports `primary` as suspected.
    pub(crate) fn says_missed(&self, node: NodeId, primary: NodeId) -> bool {
        match self.0.get(&node) {
            Some(Word::Heard { misses, .. }) => misses.contains(&primary),
            Some(Word::Silent) | None => false,
        }
    }

    /// Whether this node suspects a primary, because it timed out or reports that it does not lead.
    pub(crate) fn misses(&self, primary: NodeId) -> bool {
        self.0.get(&primary) == Some(&Word::Silent) || self.says_missed(primary, primary)
    }
}
