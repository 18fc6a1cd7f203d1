//! The three roles of figure 4, each owning its data; the candidate campaigns twice, first for a
//! pre-vote.

mod candidate;
mod follower;
mod leader;

use synod_consensus::{Index, Request};
use synod_engine::{Input, NodeId};

use crate::state::{Context, State};
use crate::{Raft, Rules};

pub(crate) use candidate::{Campaign, Candidate, Phase};
pub(crate) use follower::Follower;
pub(crate) use leader::Leader;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    Follower(Follower),
    Candidate(Candidate),
    Leader(Leader),
}

impl Role {
    /// The last index that may be evicted from memory.
    pub(crate) fn evictable<R: Rules>(&self, state: &State<R>) -> Index {
        match self {
            Self::Leader(leader) => leader.evictable(state),
            Self::Follower(_) | Self::Candidate(_) => state.replica.applied,
        }
    }

    /// Ends hibernation on a request from the user or a peer, or when a link opens or closes.
    pub(crate) fn wake_for<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        input: &Input<Raft<R>>,
    ) {
        let wakes = match input {
            Input::Request { request, .. } => *request != Request::Compact,
            Input::Link { .. } => true,
            // Replies to the last heartbeat arrive after hibernation has begun, and must not end
            // it.
            Input::Message { message, .. } => !message.is_reply(),
            Input::Start
            | Input::Timer(_)
            | Input::Cancel(_)
            | Input::TaskDone { .. }
            | Input::Applied(_)
            | Input::Flush => false,
        };
        match self {
            Self::Follower(follower) if wakes => follower.wake(state, context),
            Self::Leader(leader) if wakes => leader.wake(state, context),
            Self::Follower(_) | Self::Candidate(_) | Self::Leader(_) => {}
        }
    }

    /// Whether a responsive follower is installing this node's snapshot.
    pub(crate) fn installs(&self) -> bool {
        match self {
            Self::Leader(leader) => leader.installs(),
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
    /// A follower in the same term.
    Follower { leader: Option<NodeId> },
    /// A candidate that asks for pre-votes, or for votes in the next term.
    Candidate(Campaign),
    /// The leader of the same term.
    Leader,
}
