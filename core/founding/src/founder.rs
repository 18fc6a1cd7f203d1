//! One node's part in the agreement, as acceptor and as proposer.

use alloc::vec::Vec;

use synod_engine::{FoundingId, NodeId, SmallMap, Sound};

use crate::{Answer, Ballot, Request, Rules, Stage, State};

/// A node in the agreement. After each call, the driver makes [`state`](Self::state) durable before
/// it uses the result.
#[derive(Clone, Debug)]
pub struct Founder<R = Sound> {
    pub state: State,
    /// Whether an operator has told this node to found a cluster.
    pub is_requested: bool,
    /// Whether the node's directory was restored from a backup. Matters only while it is pending.
    pub is_restored: bool,
    /// The peers that have answered with an existing cluster.
    witnesses: SmallMap<NodeId, Answer>,
    /// Whether every listed peer has answered a survey, or has had the time to.
    has_surveyed: bool,
    rules: R,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Send the request to these nodes, which may include the proposer. Pass the answers that arrive
    /// in time to [`Founder::count`].
    Ask(Request, Vec<NodeId>),
    /// The attempt is over. Unless the node is founded, survey again after a random pause.
    End,
}

impl<R: Rules> Founder<R> {
    pub fn new(state: State, rules: R) -> Self {
        Self {
            state,
            is_requested: false,
            is_restored: false,
            witnesses: SmallMap::new(),
            has_surveyed: false,
            rules,
        }
    }

    /// A peer whose cluster keeps this node from founding one.
    pub fn witness(&self) -> Option<NodeId> {
        let yields = self.state.stage == Stage::Pending && self.rules.yields_to_existing_cluster();
        self.witnesses.keys().next().copied().filter(|_| yields)
    }

    /// Whether the cluster is known to exist. The driver then withdraws the request to found it,
    /// which would otherwise take effect after a restart, while the witnesses are silent.
    pub fn knows_cluster(&self) -> bool {
        self.state.stage != Stage::Pending
            || self.witnesses.values().any(|answer| *answer != Answer::OtherCluster)
    }

    /// Answers the request of a node at the stage `proposer`.
    pub fn answer(&mut self, proposer: Stage, request: Request) -> Answer {
        // The proposer may be cut off from an existing cluster that this node can reach.
        if self.state.stage == Stage::Pending && (!self.has_surveyed || self.witness().is_some()) {
            return Answer::Abstains;
        }

        let state = &mut self.state;
        match request {
            _ if proposer != state.stage => {}
            Request::Survey => {}
            Request::Prepare(ballot) => state.promised = state.promised.max(ballot),
            Request::Accept(ballot, _) if ballot < state.promised => {}
            Request::Accept(ballot, id) => {
                state.promised = ballot;
                state.accepted = Some((ballot, id));
            }
        }
        if self.is_restored && state.stage == Stage::Pending {
            Answer::Restored(*state)
        } else {
            Answer::State(*state)
        }
    }

    /// Records the peers' answers to a survey. The survey `is_complete` if all listed peers have
    /// answered, or have had the time to start.
    pub fn surveyed(&mut self, answers: &SmallMap<NodeId, Answer>, is_complete: bool) {
        self.has_surveyed |= is_complete;

        // A silent witness may only be restarting, so it stays one. A cluster with another
        // configured id is being replaced on purpose once its nodes are stopped.
        self.witnesses.retain(|_, answer| *answer != Answer::OtherCluster);
        for (peer, answer) in answers {
            match answer {
                Answer::Abstains | Answer::State(State { stage: Stage::Pending, .. }) => {
                    self.witnesses.remove(peer)
                }
                Answer::Restored(_) if self.is_restored => self.witnesses.remove(peer),
                Answer::State(_) | Answer::Restored(_) | Answer::OtherCluster => {
                    self.witnesses.insert(*peer, *answer)
                }
            };

            // The vote proves that this directory took part in the peer's founding.
            if let (Answer::State(state), Some((_, id))) = (answer, self.state.accepted)
                && state.stage == Stage::Founded(id)
            {
                self.learn(id);
            }
        }
    }

    /// Records that `peer` has a past in this cluster, although it answers no survey.
    pub fn add_witness(&mut self, peer: NodeId) {
        self.witnesses.insert(peer, Answer::State(State::new(Stage::Unnamed)));
    }

    /// Counts the answers to `request`, including this node's own.
    ///
    /// A pending node needs a majority of `voters`. An unnamed node needs all of them: its cluster
    /// may be changing its members, so two majorities need not overlap.
    pub fn count(
        &mut self,
        request: Request,
        answers: &SmallMap<NodeId, Answer>,
        voters: &[NodeId],
        random: u64,
    ) -> Step {
        let stage = self.state.stage;
        let (needed, new_id) = match stage {
            Stage::Pending if !self.is_requested && self.rules.founds_only_on_request() => {
                return Step::End;
            }
            Stage::Pending if !self.has_surveyed || self.witness().is_some() => return Step::End,
            Stage::Pending => (voters.len() / 2 + 1, FoundingId::new(random)),
            Stage::Unnamed => (voters.len().max(1), FoundingId::upgraded(random)),
            Stage::Founded(_) => return Step::End,
        };

        let agrees = |state: &State| match request {
            Request::Survey => true,
            Request::Prepare(ballot) => state.promised == ballot,
            Request::Accept(ballot, id) => state.accepted == Some((ballot, id)),
        };
        // If a majority is restored, every later election includes a node with the data.
        let needs_restored = self.is_restored && stage == Stage::Pending;
        let votes = voters.iter().filter_map(|voter| {
            let ((Answer::State(state), false) | (Answer::Restored(state), true)) =
                (answers.get(voter)?, needs_restored)
            else {
                return None;
            };
            (state.stage == stage && agrees(state)).then_some((*voter, *state))
        });
        let (nodes, states): (Vec<_>, Vec<_>) = votes.unzip();
        if nodes.len() < needed {
            return Step::End;
        }

        // Only the nodes that agreed are asked again, so a silent one delays no later phase.
        match request {
            Request::Survey => {
                let highest = states.iter().map(|state| state.promised.round).max();
                let round = highest.unwrap_or(0).saturating_add(1);
                Step::Ask(Request::Prepare(Ballot { round, random }), nodes)
            }
            Request::Prepare(ballot) => {
                // An accepted id may have been chosen by a proposer that is unreachable now.
                let accepted = states.iter().filter_map(|state| state.accepted).max();
                let accepted = accepted.filter(|_| self.rules.adopts_accepted_id());
                Step::Ask(Request::Accept(ballot, accepted.map_or(new_id, |(_, id)| id)), nodes)
            }
            Request::Accept(_, id) => {
                self.learn(id);
                Step::End
            }
        }
    }

    fn learn(&mut self, id: FoundingId) {
        if self.state.stage.id().is_none() {
            self.state.stage = Stage::Founded(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets the first of these pending nodes propose, and returns whether it founds a cluster.
    fn founds(are_restored: [bool; 3]) -> bool {
        let voters = [1, 2, 3].map(NodeId);
        let mut nodes = are_restored.map(|is_restored| Founder {
            is_requested: true,
            is_restored,
            has_surveyed: true,
            ..Founder::new(State::new(Stage::Pending), Sound)
        });

        let mut step = Step::Ask(Request::Survey, voters.to_vec());
        while let Step::Ask(request, asked) = step {
            let mut answers = SmallMap::new();
            for (id, node) in voters.iter().zip(&mut nodes).filter(|(id, _)| asked.contains(id)) {
                answers.insert(*id, node.answer(Stage::Pending, request));
            }
            if request == Request::Survey {
                nodes[0].surveyed(&answers, true);
            }
            step = nodes[0].count(request, &answers, &voters, 7);
        }
        nodes[0].state.stage.id().is_some()
    }

    #[test]
    fn restored_and_empty_nodes_found_no_cluster_together() {
        assert!(!founds([true, false, false]));
        assert!(!founds([false, false, true]));
        assert!(founds([true, true, false]));
        assert!(founds([true; 3]) && founds([false; 3]));
    }
}
