//! The vote rules, shared by the election among primaries and the election among hosts.

use core::time::Duration;

use synod_engine::quorum::Voters;
use synod_engine::{NodeId, Random, SmallSet};

use super::{Cause, Rules};

/// A vote request, as one voter sees it.
pub(super) struct Ballot {
    /// Whether the receiver of the request is a voter.
    pub(super) is_voter: bool,
    /// The round of the request. A voter has one vote per round.
    pub(super) round: u64,
    /// The round of the voter's last vote.
    pub(super) last_round: u64,
    /// Whether the candidate knows the same leader as the voter.
    pub(super) is_current: bool,
    pub(super) cause: Cause,
    /// Whether the voter agrees that this candidate may replace the leader as failed.
    pub(super) agrees_on_failure: bool,
}

impl Ballot {
    pub(super) fn is_granted(&self, rules: impl Rules) -> bool {
        (self.is_voter || !rules.primaries_vote())
            && (self.round > self.last_round || !rules.one_vote_per_epoch())
            && self.is_current
            && (self.cause != Cause::Failed || self.agrees_on_failure)
    }
}

pub(super) fn is_elected(voters: &Voters, votes: &SmallSet<NodeId>, rules: impl Rules) -> bool {
    let is_majority = if rules.primaries_vote() {
        voters.is_quorum(|voter| votes.contains(&voter))
    } else {
        votes.len() >= voters.majority()
    };
    is_majority || !rules.majority_elects()
}

/// Whether a majority of the voters suspects a primary (`FAIL`), as far as `node` knows.
pub(super) fn has_failed(
    voters: &Voters,
    node: NodeId,
    suspects: impl Fn(NodeId) -> bool,
    rules: impl Rules,
) -> bool {
    if rules.majority_misses() { voters.is_quorum(suspects) } else { suspects(node) }
}

/// The random delay before the most up-to-date candidate stands.
pub(super) fn first_turn(stand: Duration, random: &mut Random) -> Duration {
    random.duration(stand, 2 * stand)
}

/// The further delay of a candidate that has `rank` better candidates before it.
pub(super) fn rank_delay(stand: Duration, rank: u32) -> Duration {
    2 * stand * rank
}
