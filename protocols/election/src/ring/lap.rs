//! A node's state for the current round, which is the core of the algorithm.

use synod_consensus::Epoch;
use synod_engine::{NodeId, SmallSet};

use super::{Config, Variant};

/// The latest round that a node took part in.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Lap {
    pub(crate) round: Epoch,
    /// The candidates whose tokens this node has sent, including itself. No token is sent twice, so
    /// a dead node's token does not circulate forever.
    sent: SmallSet<NodeId>,
}

/// A node's reaction to a candidate's token.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Reaction {
    /// Whether the node passes the token on.
    pub(crate) passes: bool,
    /// Whether the node sends its own token.
    pub(crate) begins: bool,
}

impl Lap {
    /// The round of this number, in which nothing was sent yet.
    pub(crate) fn new(round: Epoch) -> Self {
        Self { round, sent: SmallSet::new() }
    }

    /// The highest candidate that was sent on here, this node included.
    pub(crate) fn best(&self) -> Option<NodeId> {
        self.sent.last().copied()
    }

    /// Decides how to react to another candidate's token of this round.
    pub(crate) fn evaluate<R>(&mut self, config: &Config<R>, candidate: NodeId) -> Reaction {
        let verdict = match config.variant {
            Variant::ChangRoberts => {
                let passes = candidate > config.node && Some(candidate) > self.best();
                Reaction { passes, begins: !passes && self.sent.is_empty() }
            }
            Variant::LeLann => Reaction {
                passes: !self.sent.contains(&candidate),
                begins: !self.sent.contains(&config.node),
            },
        };
        if verdict.passes {
            self.sent.insert(candidate);
        }
        if verdict.begins {
            self.begin(config.node);
        }
        verdict
    }

    /// Records that this node's own token is sent.
    pub(crate) fn begin(&mut self, node: NodeId) {
        self.sent.insert(node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(variant: Variant, candidates: &[u64]) -> alloc::vec::Vec<(bool, bool)> {
        let mut config = Config::new(NodeId(5), (1..=9).map(NodeId));
        config.variant = variant;
        let mut lap = Lap::new(Epoch(1));
        let evaluate = |candidate: &u64| {
            let Reaction { passes, begins } = lap.evaluate(&config, NodeId(*candidate));
            (passes, begins)
        };
        candidates.iter().map(evaluate).collect()
    }

    #[test]
    fn with_chang_roberts_a_lesser_candidate_is_replaced_once_and_stopped_from_then_on() {
        const STOPPED: (bool, bool) = (false, false);
        let found = judged(Variant::ChangRoberts, &[3, 4, 7, 6, 7, 9]);
        assert_eq!(found, [(false, true), STOPPED, (true, false), STOPPED, STOPPED, (true, false)]);
        assert_eq!(judged(Variant::ChangRoberts, &[7, 3]), [(true, false), STOPPED]);
    }

    #[test]
    fn with_lelann_every_token_passes_once_and_the_first_starts_participation() {
        let found = judged(Variant::LeLann, &[7, 3, 7]);
        assert_eq!(found, [(true, true), (true, false), (false, false)]);
    }
}
