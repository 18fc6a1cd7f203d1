//! Scenarios of proposals at a follower, which forwards them to its leader. They are the same for Raft
//! and Multi-Paxos.

use std::time::Duration;

use synod_consensus::{ReplicatedLog, Request};
use synod_engine::{Input, Invariants, LinkState, Token};

use crate::Cluster;
use crate::outcomes::{effects, endings};

/// The cluster and the messages that the scenarios need from a protocol.
pub struct ForwardScenarios<E: ReplicatedLog, I> {
    /// Creates three nodes that forward proposals. Node 1 leads.
    pub group: fn() -> Cluster<E, I>,
    /// The index that the first proposal gets.
    pub first_index: u64,
    /// A heartbeat of node 3 from a later epoch.
    pub later_leader: E::Message,
    /// Returns the first number and the count of the proposals that a message forwards or answers.
    pub parcel: fn(&E::Message) -> Option<(u64, usize)>,
}

/// Defines a test for each scenario of a [`ForwardScenarios`].
#[macro_export]
macro_rules! forwarding_tests {
    ($scenarios:expr) => {
        $crate::scenario_tests!(
            $scenarios;
            a_followers_proposal_is_forwarded_and_reported_committed_locally
            a_late_parcel_is_ignored_after_later_ones
            losing_leader_link_or_answer_leaves_sent_proposals_unknown
            proposals_forwarded_together_are_answered_together
        );
    };
}

impl<E: ReplicatedLog, I: Invariants<E> + Default> ForwardScenarios<E, I> {
    fn committed(&self, proposal: u64) -> [String; 1] {
        [format!("committed at {}", self.first_index + proposal)]
    }

    /// Only the node that proposed learns the outcome.
    pub fn a_followers_proposal_is_forwarded_and_reported_committed_locally(&self) {
        let mut cluster = (self.group)();
        cluster.at(2, |node| node.propose(7, "x"));
        cluster.at(3, |node| node.propose(8, "y"));
        cluster.settle();
        assert_eq!(endings(&cluster.nodes[&2], 7), self.committed(0));
        assert_eq!(endings(&cluster.nodes[&3], 8), self.committed(1));
        assert_eq!(endings(&cluster.nodes[&1], 7), [""; 0], "the leader's user asked for nothing");
        cluster.assert_sound();
    }

    /// The leader cannot distinguish a late parcel from a duplicate.
    pub fn a_late_parcel_is_ignored_after_later_ones(&self) {
        let mut cluster = (self.group)();
        cluster.at(2, |node| node.propose(1, "first"));
        cluster.at(2, |node| node.propose(2, "second"));
        cluster.network.reverse();
        cluster.settle();
        assert_eq!(endings(&cluster.nodes[&2], 2).len(), 1);
        assert_eq!(["first", "second"].map(|command| effects(&cluster.nodes[&1], command)), [0, 1]);
        cluster.run(Duration::from_secs(2));
        assert_eq!(endings(&cluster.nodes[&2], 1), ["unknown"], "no answer came");
    }

    /// The proposal may still arrive, and then takes effect at most once.
    pub fn losing_leader_link_or_answer_leaves_sent_proposals_unknown(&self) {
        let check = |lose: &dyn Fn(&mut Cluster<E, I>)| {
            let mut cluster = (self.group)();
            cluster.at(2, |node| node.propose(7, "x"));
            let forward = std::mem::take(&mut cluster.network);
            lose(&mut cluster);
            assert_eq!(endings(&cluster.nodes[&2], 7), ["unknown"]);
            cluster.network.extend(forward);
            cluster.run(Duration::from_secs(2));
            assert_eq!(endings(&cluster.nodes[&2], 7), ["unknown"], "once");
            assert!(effects(&cluster.nodes[&1], "x") <= 1);
        };
        check(&|cluster| cluster.at(2, |node| node.link(1, LinkState::Closed)));
        check(&|cluster| cluster.at(2, |node| node.receive(3, self.later_leader.clone())));
        check(&|cluster| cluster.campaign(2));
    }

    /// Proposals made together take one message to the leader and one back.
    pub fn proposals_forwarded_together_are_answered_together(&self) {
        let mut cluster = (self.group)();
        cluster.at(2, |node| {
            for token in [1, 2, 3].map(Token) {
                node.input(Input::Request { token, request: Request::Propose("x".into()) });
            }
            node.input(Input::Flush);
        });
        let mut parcels = Vec::new();
        cluster.settle_but(|envelope| {
            parcels.extend((self.parcel)(&envelope.message));
            false
        });
        assert_eq!(parcels, [(0, 3), (0, 3)]);
        for token in 1..=3 {
            assert_eq!(endings(&cluster.nodes[&2], token), self.committed(token - 1));
        }
    }
}
