//! The roles that a node has in addition to acceptor. Each role owns its data.

pub(crate) mod candidate;
mod follower;
mod leader;

use synod_consensus::Index;
use synod_engine::NodeId;

use crate::Ballot;
use crate::multi::Rules;
use crate::multi::state::State;

pub(crate) use candidate::{Answer as CandidateAnswer, Candidate};
pub(crate) use follower::Follower;
pub(crate) use leader::Leader;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    /// Follows a leader, or waits for one.
    Follower(Follower),
    /// Has a ballot of its own, in phase 1.
    Candidate(Candidate),
    /// Has a ballot of its own, in phase 2.
    Leader(Leader),
}

impl Role {
    /// The last instance that may be evicted from memory.
    pub(crate) fn evictable<R: Rules>(&self, state: &State<R>) -> Index {
        match self {
            Self::Leader(leader) => leader.evictable(state),
            Self::Follower(_) | Self::Candidate(_) => state.replica.applied,
        }
    }

    /// Whether a responsive follower is installing this node's snapshot.
    pub(crate) fn installs<R: Rules>(&self, state: &State<R>) -> bool {
        match self {
            Self::Leader(leader) => leader.installs(state),
            Self::Follower(_) | Self::Candidate(_) => false,
        }
    }
}

/// The role change that a handler requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub(crate) enum Becomes {
    /// The role stays.
    Same,
    /// A follower in the promised ballot.
    Follower {
        /// The leader of that ballot, if known.
        leader: Option<NodeId>,
    },
    /// A candidate with a new ballot.
    Candidate {
        /// The old leader's ballot, if this is a leadership transfer.
        handover: Option<Ballot>,
    },
    /// The leader of its ballot.
    Leader,
}
