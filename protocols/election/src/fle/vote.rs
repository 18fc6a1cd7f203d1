//! The election's basic types: votes, rounds and node states.

use core::fmt;

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;

use super::Zxid;

/// A vote for a candidate, with the candidate's history. Votes are ordered by epoch, then zxid,
/// then id; the greatest wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Vote {
    /// The last epoch that the candidate took part in ("peer epoch"): ZAB's current epoch.
    pub epoch: u32,
    /// The last write in the candidate's history.
    pub zxid: Zxid,
    /// The candidate. Breaks ties.
    pub leader: NodeId,
}

impl Vote {
    /// The candidate's epoch and zxid, which measure how recent its history is.
    pub const fn standing(&self) -> (u32, Zxid) {
        (self.epoch, self.zxid)
    }
}

/// A round of an election ("logical clock", "election epoch"). Votes of different rounds are
/// independent. Rounds are not persisted.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Round(pub u64);

impl Round {
    pub(crate) const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum State {
    /// Does not know the leader.
    Looking,
    /// A voter that follows a leader.
    Following,
    Leading,
    /// A non-voter that knows the leader.
    Observing,
}

impl fmt::Display for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (epoch {}, zxid {})", self.leader, self.epoch, self.zxid)
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Looking => "looking",
            Self::Following => "following",
            Self::Leading => "leading",
            Self::Observing => "observing",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_epoch_decides_then_the_zxid_then_the_id() {
        let vote =
            |epoch, counter, id| Vote { epoch, zxid: Zxid::new(1, counter), leader: NodeId(id) };
        assert!(vote(2, 1, 1) > vote(1, 9, 9));
        assert!(vote(1, 2, 1) > vote(1, 1, 9));
        assert!(vote(1, 1, 2) > vote(1, 1, 1));
    }
}
