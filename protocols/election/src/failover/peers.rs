//! Failure detection from the heartbeats of peers.

use alloc::vec::Vec;

use synod_engine::{NodeId, SmallMap};

use super::Progress;

/// The latest heartbeat of each peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Peers(SmallMap<NodeId, PeerState>);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum PeerState {
    Alive {
        progress: Progress,
        misses: Vec<NodeId>,
    },
    /// The peer timed out, and its last heartbeat no longer counts.
    Silent,
}

impl Peers {
    pub(crate) fn record_heartbeat(
        &mut self,
        node: NodeId,
        progress: Progress,
        misses: Vec<NodeId>,
    ) {
        self.0.insert(node, PeerState::Alive { progress, misses });
    }

    /// Records that a peer timed out.
    pub(crate) fn silent(&mut self, node: NodeId) {
        self.0.insert(node, PeerState::Silent);
    }

    /// Whether a heartbeat from `node` arrived within the timeout.
    pub(crate) fn is_alive(&self, node: NodeId) -> bool {
        matches!(self.0.get(&node), Some(PeerState::Alive { .. }))
    }

    /// A live peer's position in its shard's data.
    pub(crate) fn progress(&self, node: NodeId) -> Option<Progress> {
        match self.0.get(&node)? {
            PeerState::Alive { progress, .. } => Some(*progress),
            PeerState::Silent => None,
        }
    }

    /// Whether `node` is live and reports `primary` as suspected.
    pub(crate) fn reports_missing(&self, node: NodeId, primary: NodeId) -> bool {
        match self.0.get(&node) {
            Some(PeerState::Alive { misses, .. }) => misses.contains(&primary),
            Some(PeerState::Silent) | None => false,
        }
    }

    /// Whether this node suspects a primary, because it timed out or reports that it does not lead.
    pub(crate) fn misses(&self, primary: NodeId) -> bool {
        self.0.get(&primary) == Some(&PeerState::Silent) || self.reports_missing(primary, primary)
    }
}
