//! The calls that clients send to a [`Replica`](super::Replica), and their answers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Change, Epoch, Index, Membership, Outcome, Role, StateMachine};
use synod_engine::NodeId;
use synod_replica::Answer as Ended;

use crate::Caller;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call<Q> {
    /// Replicate and apply this command.
    Write(Bytes),
    /// Answer this query from a state that includes everything committed before the request.
    Read(Q),
    Change(Vec<Change>),
    Transfer(Option<NodeId>),
    /// Answer this query from the local state, which may be stale.
    Stale(Q),
    /// Report the node's role and the membership.
    Ask,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<R, A> {
    /// The outcome of a write, with the state machine's response.
    Written(Outcome<R>),
    Read(Outcome<A>),
    Changed(Outcome<()>),
    Transferred(Outcome<()>),
    /// The result of a stale read.
    Stale {
        /// The node's start count. Between two restarts, its state never goes back.
        start_count: u32,
        /// The last entry in that state.
        applied: Index,
        answer: A,
    },
    Status {
        role: Role,
        leader: Option<NodeId>,
        epoch: Epoch,
        /// The members, as far as it knows.
        members: Arc<Membership>,
    },
}

/// The caller and time of a request.
#[derive(Clone, Copy)]
pub(super) struct Requester {
    pub(super) caller: Caller,
    /// Virtual time since the run began.
    pub(super) since: Duration,
    /// Whether the request is a leadership transfer. Other operations are membership changes.
    pub(super) transfers: bool,
}

impl Requester {
    /// Converts a replica's answer into the client's answer.
    pub(super) fn convert<S: StateMachine>(
        &self,
        answer: Ended<S>,
    ) -> Answer<S::Response, S::Answer> {
        match answer {
            Ended::Written(outcome) => Answer::Written(outcome),
            Ended::Read(outcome) => Answer::Read(outcome),
            Ended::Operated(outcome) if self.transfers => Answer::Transferred(outcome),
            Ended::Operated(outcome) => Answer::Changed(outcome),
        }
    }
}
