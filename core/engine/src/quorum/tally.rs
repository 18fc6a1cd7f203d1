//! Counting votes, each voter once.

use crate::{NodeId, SmallMap};

use crate::quorum::Voters;

/// The votes received so far. A voter's first answer counts.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Tally(SmallMap<NodeId, bool>);

/// The result of a vote.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Outcome {
    /// A majority granted.
    Won,
    /// Too many voters refused for a majority to be possible.
    Lost,
    /// Not decided yet.
    Open,
}

impl Tally {
    /// Records a node's answer. Further answers from that node are ignored.
    pub fn record(&mut self, node: NodeId, granted: bool) {
        self.0.entry(node).or_insert(granted);
    }

    /// The nodes that granted their vote.
    pub fn granted(self) -> impl Iterator<Item = NodeId> {
        self.0.into_iter().filter(|(_, granted)| *granted).map(|(node, _)| node)
    }

    /// The result among `voters`. Answers from other nodes are not counted.
    #[must_use]
    pub fn outcome(&self, voters: &Voters) -> Outcome {
        if voters.is_quorum(|node| self.0.get(&node) == Some(&true)) {
            return Outcome::Won;
        }

        // A silent voter may still grant its vote, so only refusals can lose an election.
        let refused = voters.iter().filter(|node| self.0.get(node) == Some(&false)).count();
        let possible = voters.len() - refused;
        if possible < voters.majority() { Outcome::Lost } else { Outcome::Open }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_voters_and_duplicate_answers_do_not_count() {
        let voters = Voters::new([1, 2, 3].map(NodeId));
        let mut tally = Tally::default();
        tally.record(NodeId(1), true);
        tally.record(NodeId(9), true);
        tally.record(NodeId(2), false);
        tally.record(NodeId(2), true);
        assert_eq!(tally.outcome(&voters), Outcome::Open);
        tally.record(NodeId(3), true);
        assert_eq!(tally.outcome(&voters), Outcome::Won);
    }

    #[test]
    fn an_election_is_lost_once_no_majority_can_grant() {
        let voters = Voters::new([1, 2, 3, 4].map(NodeId));
        let mut tally = Tally::default();
        tally.record(NodeId(1), false);
        assert_eq!(tally.outcome(&voters), Outcome::Open);
        tally.record(NodeId(2), false);
        assert_eq!(tally.outcome(&voters), Outcome::Lost);
    }
}
