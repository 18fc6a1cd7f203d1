//! The requests and events of the local user or outer engine, and the node's timers.

use core::fmt;

use synod_engine::NodeId;
use synod_engine::quorum::Quorum;

use super::{Round, State, Vote, Zxid};

/// A request from the local user. Requests get no direct answer, so their tokens are ignored.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Request {
    /// Look for a leader in a new round, because there is none or the old one is unusable. Ends in
    /// [`Event::Elected`], unless another request comes first. Repeat the request while looking if
    /// the node's history or the voters change.
    Look {
        /// The last epoch that this node took part in. Ignored for a non-voter.
        epoch: u32,
        /// The last write in this node's history. Ignored for a non-voter.
        zxid: Zxid,
        /// The nodes that vote and may be elected. Two sets during a membership change.
        voters: Quorum,
    },
    /// Stop looking, and report this leader and its established epoch to looking nodes. All
    /// followers of one leader then report the same, regardless of how and in which round they
    /// found it.
    Settle {
        /// The leader to report.
        leader: NodeId,
        epoch: u32,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// The node has found a leader. The result is a suggestion: other nodes may have chosen another
    /// leader, and the chosen node may be dead. In that case the user must look again.
    Elected {
        /// This node's new state; never [`State::Looking`].
        state: State,
        /// The leader, which is this node if it is [`State::Leading`], and the standing it was
        /// elected for.
        vote: Vote,
        /// The round that elected it.
        round: Round,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Timer {
    /// A quorum has voted alike: no better vote came in the meantime.
    Finalize,
    /// Nothing happened: repeat the vote.
    Notify,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Elected { state, vote, round } = self;
        match state {
            State::Leading => write!(f, "leads, elected in round {round}"),
            State::Following | State::Observing | State::Looking => {
                write!(f, "is {state} {vote}, elected in round {round}")
            }
        }
    }
}
