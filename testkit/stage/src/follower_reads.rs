//! Scenarios of reads at a follower, which asks its leader for a read index. They are the same for
//! Raft and Multi-Paxos.

use std::time::Duration;

use synod_consensus::{Event, Index, Refusal, ReplicatedLog, Request};
use synod_engine::{Input, Invariants, LinkState, NodeId, Random, Token};
use synod_log::{ReadId, ReadResult, Timing};

use crate::outcomes::{ready, refused};
use crate::{Cluster, Node};

/// The nodes, timers and messages that the scenarios need from a protocol.
pub struct ReadScenarios<E: ReplicatedLog> {
    /// Creates a follower of `leader` in a group of three, which has committed index 1.
    pub follower: fn() -> Node<E>,
    /// Node 1 or 2.
    pub leader: u64,
    /// The timer that resends a read-index request.
    pub read_timer: E::Timer,
    pub election_timer: E::Timer,
    /// Returns the id of a message that is a read-index request.
    pub read_id: fn(&E::Message) -> Option<ReadId>,
    /// Creates the leader's reply to a read-index request.
    pub reply: fn(ReadId, ReadResult) -> E::Message,
    /// A heartbeat of the leader.
    pub heartbeat: E::Message,
    /// The leader's snapshot up to index 9.
    pub install: E::Message,
    /// A message of node 3 from a later epoch.
    pub later_epoch: E::Message,
}

/// Defines a test for each scenario of a [`ReadScenarios`] that needs only one node.
#[macro_export]
macro_rules! follower_read_tests {
    ($scenarios:expr) => {
        $crate::scenario_tests!(
            $scenarios;
            a_follower_asks_once_per_flush_for_any_number_of_reads
            a_read_is_ready_once_a_snapshot_reached_its_index
            an_answer_covers_only_its_request_and_earlier_ones
            a_repeated_request_covers_no_later_read
            an_answer_to_an_earlier_incarnation_is_ignored
            reads_end_when_the_leader_or_the_epoch_changes_or_the_link_closes
            reads_end_when_the_leader_answers_not_leader_or_busy
            reads_end_when_no_answer_comes_for_an_election_timeout
            a_cancelled_read_is_refused_once_and_never_ready
        );
    };
}

impl<E: ReplicatedLog> ReadScenarios<E> {
    /// The ids of the read-index requests sent to the leader.
    fn questions(&self, node: &mut Node<E>) -> Vec<ReadId> {
        node.sent_to(self.leader).iter().filter_map(self.read_id).collect()
    }

    /// The id of the only read-index request sent to the leader.
    pub fn question(&self, node: &mut Node<E>) -> ReadId {
        let questions = self.questions(node);
        assert_eq!(questions.len(), 1);
        questions[0]
    }

    fn reply(&self, node: &mut Node<E>, id: ReadId, result: ReadResult) {
        node.receive(self.leader, (self.reply)(id, result));
    }

    fn answer(&self, node: &mut Node<E>, id: ReadId, index: u64) {
        self.reply(node, id, ReadResult::Index(Index(index)));
    }

    /// Reads between two flushes share one request.
    pub fn a_follower_asks_once_per_flush_for_any_number_of_reads(&self) {
        let mut node = (self.follower)();
        for token in 0..100 {
            node.input(Input::Request { token: Token(token), request: Request::Read });
        }
        assert_eq!(node.sent.len(), 0, "not before the flush");
        node.input(Input::Flush);
        let due = node.timers[&self.read_timer];
        let id = self.question(&mut node);
        self.answer(&mut node, id, 1);
        assert_eq!(ready(&mut node), [(1, (0..100).collect())]);
        node.wait(Duration::from_millis(10));
        node.read(100);
        assert_eq!(node.timers[&self.read_timer], due, "a new request does not extend the timeout");
    }

    /// A snapshot delivers entries too.
    pub fn a_read_is_ready_once_a_snapshot_reached_its_index(&self) {
        let mut node = (self.follower)();
        node.read(7);
        let id = self.question(&mut node);
        self.answer(&mut node, id, 9);
        node.receive(self.leader, self.install.clone());
        assert!(matches!(node.events[..], [Event::Members(_), Event::Install(_), _]));
        assert_eq!(ready(&mut node), [(9, vec![7])]);
    }

    /// Answers may be late, duplicated or reordered.
    pub fn an_answer_covers_only_its_request_and_earlier_ones(&self) {
        let mut node = (self.follower)();
        node.read(7);
        let first = self.question(&mut node);
        node.read(8);
        let second = self.question(&mut node);
        self.answer(&mut node, first, 1);
        assert_eq!(ready(&mut node), [(1, vec![7])]);
        node.read(9);
        self.answer(&mut node, second, 1);
        self.answer(&mut node, second, 1);
        assert_eq!(ready(&mut node), [(1, vec![8])], "and a doubled answer for none");
        let third = self.question(&mut node);
        node.read(10);
        let fourth = self.question(&mut node);
        self.answer(&mut node, fourth, 1);
        assert_eq!(ready(&mut node), [(1, vec![9, 10])]);
        self.answer(&mut node, third, 0);
        assert_eq!(ready(&mut node), []);
    }

    /// raft PR #397 and etcd #21399: the answer to a request does not apply to later reads, however
    /// often the request is resent.
    pub fn a_repeated_request_covers_no_later_read(&self) {
        let mut node = (self.follower)();
        node.read(7);
        let first = self.question(&mut node);
        node.fire(self.read_timer);
        assert_eq!(self.questions(&mut node), [], "not before a heartbeat's time");
        node.fire(self.read_timer);
        assert_eq!(
            self.question(&mut node),
            first,
            "by its name: an answer may take longer than that"
        );
        node.read(8);
        let second = self.question(&mut node);
        assert!(first.number < second.number);
        self.answer(&mut node, first, 1);
        self.answer(&mut node, first, 1);
        assert_eq!(ready(&mut node), [(1, vec![7])]);
        self.answer(&mut node, second, 1);
        assert_eq!(ready(&mut node), [(1, vec![8])]);
        node.fire(self.read_timer);
        assert!(!node.timers.contains_key(&self.read_timer), "nothing waits");
    }

    /// The numbers of requests start again after a restart.
    pub fn an_answer_to_an_earlier_incarnation_is_ignored(&self) {
        let mut node = (self.follower)();
        node.read(7);
        let id = self.question(&mut node);
        node.reboot();
        node.reseed(99);
        node.receive(self.leader, self.heartbeat.clone());
        node.read(8);
        let after = self.question(&mut node);
        assert_eq!(after.number, id.number, "only the incarnation differs");
        self.answer(&mut node, id, 0);
        assert_eq!(ready(&mut node), []);
        self.answer(&mut node, after, 0);
        assert_eq!(ready(&mut node), [(0, vec![8])]);
    }

    /// Reads are refused whether they are answered, sent or still unsent.
    pub fn reads_end_when_the_leader_or_the_epoch_changes_or_the_link_closes(&self) {
        let asking = || {
            let mut node = (self.follower)();
            node.read(7);
            let id = self.question(&mut node);
            self.answer(&mut node, id, 9);
            node.read(8);
            node.input(Input::Request { token: Token(9), request: Request::Read });
            node
        };
        let all = |leader| [7, 8, 9].map(|token| (Token(token), not_leader(leader)));
        let mut node = asking();
        node.receive(3, self.later_epoch.clone());
        assert_eq!(refused(&mut node), all(None), "a later epoch");
        let mut node = asking();
        node.input(Input::Link { peer: NodeId(self.leader), state: LinkState::Closed });
        assert_eq!(refused(&mut node), all(None), "the link closed");
        let mut node = asking();
        node.fire(self.election_timer);
        assert_eq!(refused(&mut node), all(None), "no leader is heard");
        assert!(!node.timers.contains_key(&self.read_timer));
        node.read(10);
        assert_eq!(refused(&mut node), [(Token(10), not_leader(None))], "a candidate knows none");
        let mut node = asking();
        node.input(Input::Link { peer: NodeId(3), state: LinkState::Closed });
        assert_eq!(refused(&mut node), [], "the link to another");
    }

    /// A refusal ends only the reads of its request.
    pub fn reads_end_when_the_leader_answers_not_leader_or_busy(&self) {
        for (result, refusal) in
            [(ReadResult::NotLeader, not_leader(None)), (ReadResult::Busy, Refusal::Busy)]
        {
            let mut node = (self.follower)();
            node.read(7);
            let first = self.question(&mut node);
            node.read(8);
            let second = self.question(&mut node);
            self.reply(&mut node, first, result);
            self.reply(&mut node, first, result);
            assert_eq!(refused(&mut node), [(Token(7), refusal)]);
            self.answer(&mut node, second, 1);
            assert_eq!(ready(&mut node), [(1, vec![8])]);
        }
    }

    /// A learner has no election timeout that would reveal that its leader is gone.
    pub fn reads_end_when_no_answer_comes_for_an_election_timeout(&self) {
        let mut node = (self.follower)();
        node.read(7);
        let timeouts = (1..=100).find(|_| {
            node.timers.remove(&self.election_timer);
            node.fire(self.read_timer);
            !node.events.is_empty()
        });
        let timing = Timing::default();
        let heartbeats = timing.election_timeout_max_ms / timing.heartbeat_ms;
        assert!(
            (heartbeats..heartbeats + 3).contains(&timeouts.expect("the read ends")),
            "{timeouts:?}"
        );
        assert_eq!(refused(&mut node), [(Token(7), not_leader(Some(self.leader)))]);
        assert!(!node.timers.contains_key(&self.read_timer));
    }

    /// The other reads go on.
    pub fn a_cancelled_read_is_refused_once_and_never_ready(&self) {
        let mut node = (self.follower)();
        node.read(7);
        node.read(8);
        for _ in 0..2 {
            node.input(Input::Cancel(Token(7)));
        }
        assert_eq!(refused(&mut node), [(Token(7), Refusal::Cancelled)]);
        let id = *self.questions(&mut node).last().expect("the follower asks");
        self.answer(&mut node, id, 1);
        assert_eq!(ready(&mut node), [(1, vec![8])]);
    }

    /// Every read at every node ends once, and none is stale, despite lost, duplicated and late
    /// messages. The leader's answers arrive in any order. Returns the number of answered reads.
    pub fn assert_fresh_under_any_order<I: Invariants<E> + Default>(
        &self,
        seeds: u64,
        start: fn(u64) -> Cluster<E, I>,
    ) -> usize {
        let mut answered = 0;
        for seed in 0..seeds {
            let mut random = Random::new(seed);
            let mut cluster = start(3);
            cluster.elect(1);
            let mut floor = Vec::new();
            for token in 0..40 {
                match random.below(4) {
                    0 => cluster.at(1, |node| node.propose(1000 + token, "x")),
                    1 => cluster.at(random.between(2, 3), |node| node.fire(self.read_timer)),
                    _ => {
                        let node = random.between(1, 3);
                        floor.push((token, cluster.commits().into_iter().max().unwrap_or(0)));
                        cluster.at(node, |node| node.read(token));
                    }
                }
                for _ in 0..random.below(12) {
                    if cluster.network.is_empty() {
                        break;
                    }
                    let position = random.below(cluster.network.len() as u64) as usize;
                    if random.chance(200_000) {
                        let again = cluster.network[position].clone();
                        cluster.network.push(again);
                    }
                    cluster.deliver(position);
                }
            }
            cluster.run(Duration::from_secs(2));
            for id in 1..=3 {
                for (index, tokens) in ready(cluster.node(id)) {
                    for token in tokens {
                        let position = floor.iter().position(|(asked, _)| *asked == token);
                        let (_, at_least) = floor.swap_remove(position.expect("it ends once"));
                        assert!(index >= at_least, "seed {seed}: {token} at {index} of {at_least}");
                        answered += 1;
                    }
                }
            }
            cluster.assert_sound();
            assert_eq!(floor, [], "seed {seed}: with a leader that stays, every read is answered");
        }
        answered
    }

    /// Asserts that a late reply of the old leader answers no request once another node leads.
    /// `index` is the index that the first write of the second leader gets.
    pub fn assert_fresh_after_a_leader_change<I: Invariants<E> + Default>(
        mut cluster: Cluster<E, I>,
        is_reply: fn(&E::Message) -> bool,
        index: u64,
    ) {
        cluster.elect(1);
        cluster.at(3, |node| node.read(7));
        let mut late = None;
        cluster.settle_but(|envelope| {
            let is_late = is_reply(&envelope.message);
            if is_late {
                late = Some(envelope.message.clone());
            }
            is_late
        });
        cluster.isolate(&[1]);
        cluster.elect(2);
        cluster.at(2, |node| node.propose(1, "new"));
        cluster.settle();

        cluster.at(3, |node| node.read(8));
        cluster.at(3, |node| node.receive(1, late.expect("an answer of the first leader")));
        assert_eq!(ready(cluster.node(3)), []);
        cluster.settle();
        assert_eq!(ready(cluster.node(3)), [(index, vec![8])]);
        assert_eq!(refused(cluster.node(3)), [(Token(7), not_leader(None))]);
        cluster.assert_sound();
    }
}

fn not_leader(leader: Option<u64>) -> Refusal {
    Refusal::NotLeader { leader: leader.map(NodeId) }
}
