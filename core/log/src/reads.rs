//! Linearizable reads without log entries: one round of confirmations that the leader still leads answers
//! all that wait (Raft's thesis §6.4, "ReadIndex"). A follower's side is [`FollowerReads`](crate::Questions).

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use synod_consensus::{Event, Index, Refusal};
use synod_engine::{NodeId, Token};

use crate::{ReadId, ReadResult};

/// The reads that a leader has not answered.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Reads {
    /// Not in a round yet.
    waiting: Readers,
    rounds: VecDeque<Round>,
    newest: u64,
    len: usize,
}

/// A read result and its recipient.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReadAnswer {
    /// An event for the leader's local user.
    User(Event),
    /// An answer to a follower's read-index request.
    Node {
        /// The follower.
        node: NodeId,
        id: ReadId,
        result: ReadResult,
    },
}

/// The readers that wait for the same index.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Readers {
    /// Reads of the leader's own user.
    tokens: Vec<Token>,
    /// Other nodes, each with its newest request. The answer also covers that node's earlier
    /// requests.
    nodes: Vec<(NodeId, ReadId)>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Round {
    number: u64,
    index: Index,
    readers: Readers,
}

impl Readers {
    fn is_empty(&self) -> bool {
        self.tokens.is_empty() && self.nodes.is_empty()
    }

    fn len(&self) -> usize {
        self.tokens.len() + self.nodes.len()
    }

    /// Answers all readers with the read index `index`.
    fn at(self, index: Index) -> impl Iterator<Item = ReadAnswer> {
        let Self { tokens, nodes } = self;
        let result = ReadResult::Index(index);
        let own = (!tokens.is_empty()).then_some(Event::ReadReady { index, tokens });
        let others = nodes.into_iter().map(move |(node, id)| ReadAnswer::Node { node, id, result });
        own.map(ReadAnswer::User).into_iter().chain(others)
    }
}

impl Reads {
    /// The number of pending reads. The requests of one node in one round count as one.
    pub fn count(&self) -> usize {
        self.len
    }

    /// Queues a local read for the next round.
    ///
    /// # Errors
    /// [`Refusal::Busy`] if `max_pending` reads are pending.
    pub fn ask(&mut self, token: Token, max_pending: usize) -> Result<(), Refusal> {
        if self.len >= max_pending {
            return Err(Refusal::Busy);
        }

        self.waiting.tokens.push(token);
        self.len += 1;
        Ok(())
    }

    /// Queues another node's read-index request for the next round.
    ///
    /// # Errors
    /// [`ReadResult::Busy`], to be sent to that node, if `max_pending` reads are pending.
    pub fn ask_for(
        &mut self,
        node: NodeId,
        id: ReadId,
        max_pending: usize,
    ) -> Result<(), ReadResult> {
        if self.len >= max_pending {
            return Err(ReadResult::Busy);
        }

        // An answer covers the earlier requests of the same run, so only the newest is kept.
        let same = |(asker, asked): &&mut (NodeId, ReadId)| {
            *asker == node && asked.incarnation == id.incarnation
        };
        if let Some((_, asked)) = self.waiting.nodes.iter_mut().find(same) {
            asked.number = asked.number.max(id.number);
        } else {
            self.waiting.nodes.push((node, id));
            self.len += 1;
        }
        Ok(())
    }

    /// Cancels a read. Returns whether it was pending.
    pub fn cancel(&mut self, token: Token) -> bool {
        let rounds = self.rounds.iter_mut().map(|round| &mut round.readers.tokens);
        let found = rounds.chain([&mut self.waiting.tokens]).any(|tokens| {
            let position = tokens.iter().position(|waiting| *waiting == token);
            position.map(|position| tokens.remove(position)).is_some()
        });
        if found {
            self.len -= 1;
            self.rounds.retain(|round| !round.readers.is_empty());
        }
        found
    }

    /// Opens a round for the reads that wait, at the commit index `index`; returns its number, or
    /// `None` if none waits.
    pub(crate) fn open_round(&mut self, index: Index) -> Option<u64> {
        if self.waiting.is_empty() {
            return None;
        }

        // Reads never join a round in progress, whose confirmations may be older than they are.
        self.newest += 1;
        let readers = core::mem::take(&mut self.waiting);
        self.rounds.push_back(Round { number: self.newest, index, readers });
        Some(self.newest)
    }

    /// Whether reads wait for a round.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Answers the reads that wait for a round, without one.
    pub(crate) fn without_round(
        &mut self,
        index: Index,
    ) -> impl Iterator<Item = ReadAnswer> + use<> {
        let readers = core::mem::take(&mut self.waiting);
        self.len -= readers.len();
        readers.at(index)
    }

    /// Answers the waiting requests of the nodes that `confirms` selects, without a round.
    pub(crate) fn confirmed_by_asker(
        &mut self,
        index: Index,
        confirms: impl Fn(NodeId) -> bool,
    ) -> impl Iterator<Item = ReadAnswer> {
        let nodes = self.waiting.nodes.extract_if(.., |(node, _)| confirms(*node)).collect();
        let readers = Readers { tokens: Vec::new(), nodes };
        self.len -= readers.len();

        // The requests count as a round, because a group hibernates if its rounds stop.
        self.newest += u64::from(!readers.is_empty());
        readers.at(index)
    }

    /// The newest round that reads wait for.
    pub(crate) fn open(&self) -> Option<u64> {
        self.rounds.back().map(|round| round.number)
    }

    /// Opens a round that no read waits for.
    pub(crate) fn open_empty_round(&mut self) -> u64 {
        self.newest += 1;
        self.newest
    }

    /// The newest round, for heartbeats to repeat.
    pub fn newest_round(&self) -> u64 {
        self.newest
    }

    /// Answers the reads of round `confirmed`, which a majority has confirmed, and of earlier
    /// rounds.
    pub fn confirmed(&mut self, confirmed: u64) -> impl Iterator<Item = ReadAnswer> {
        // A later round also started after the reads of earlier rounds arrived, so it confirms
        // them.
        let count = self.rounds.partition_point(|round| round.number <= confirmed);
        self.len -= self.rounds.range(..count).map(|round| round.readers.len()).sum::<usize>();
        self.rounds.drain(..count).flat_map(|round| round.readers.at(round.index))
    }

    /// Refuses all local reads when leadership ends. Followers learn of the change by other means.
    pub fn refuse(self, leader: Option<NodeId>) -> impl Iterator<Item = Event> {
        let rounds = self.rounds.into_iter().flat_map(|round| round.readers.tokens);
        let refusal = Refusal::NotLeader { leader };
        rounds.chain(self.waiting.tokens).map(move |token| Event::Refused { token, refusal })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(tokens: impl IntoIterator<Item = u64>) -> Reads {
        let mut reads = Reads::default();
        tokens.into_iter().for_each(|token| reads.ask(Token(token), 10).unwrap());
        reads
    }

    fn confirmed(reads: &mut Reads, round: u64) -> Vec<ReadAnswer> {
        reads.confirmed(round).collect()
    }

    fn own(index: u64, tokens: &[u64]) -> ReadAnswer {
        let tokens = tokens.iter().copied().map(Token).collect();
        ReadAnswer::User(Event::ReadReady { index: Index(index), tokens })
    }

    fn other(index: u64, incarnation: u64, number: u64) -> ReadAnswer {
        let (id, result) = (ReadId { incarnation, number }, ReadResult::Index(Index(index)));
        ReadAnswer::Node { node: NodeId(2), id, result }
    }

    #[test]
    fn one_round_answers_waiting_reads_but_not_later_ones() {
        let mut reads = asked([1, 2]);
        assert_eq!(reads.open_round(Index(5)), Some(1));
        reads.ask(Token(3), 10).unwrap();
        assert_eq!(confirmed(&mut reads, 1), [own(5, &[1, 2])]);
        assert_eq!(confirmed(&mut reads, 1), []);
        assert_eq!(reads.open_round(Index(6)), Some(2));
        assert_eq!(confirmed(&mut reads, 1), []);
        assert_eq!(reads.count(), 1);
        assert!(reads.cancel(Token(3)) && !reads.cancel(Token(3)));
        assert_eq!((reads.count(), reads.rounds.len()), (0, 0));
    }

    #[test]
    fn a_round_that_is_confirmed_answers_the_earlier_ones_too() {
        let mut reads = asked([1]);
        for (index, token) in [(5, 2), (6, 3), (7, 4)] {
            assert!(reads.open_round(Index(index)).is_some());
            reads.ask(Token(token), 10).unwrap();
        }
        assert_eq!(confirmed(&mut reads, 2), [own(5, &[1]), own(6, &[2])]);
        assert_eq!(reads.count(), 2);
        let refusal = Refusal::NotLeader { leader: None };
        let refused = [3, 4].map(|token| Event::Refused { token: Token(token), refusal });
        assert_eq!(reads.refuse(None).collect::<Vec<_>>(), refused);
    }

    /// A lease replaces the round.
    #[test]
    fn reads_that_are_answered_without_a_round_wait_no_more() {
        let mut reads = asked(1..=3);
        assert_eq!(reads.open_round(Index(5)), Some(1));
        reads.ask(Token(4), 10).unwrap();
        reads.ask_for(NodeId(2), ReadId { incarnation: 7, number: 1 }, 10).unwrap();
        let answers: Vec<_> = reads.without_round(Index(6)).collect();
        assert_eq!(answers, [own(6, &[4]), other(6, 7, 1)]);
        assert_eq!((reads.count(), reads.has_waiting()), (3, false), "those in the round");
    }

    #[test]
    fn the_newest_request_of_a_node_replaces_its_earlier_ones() {
        let mut reads = Reads::default();
        for (incarnation, number) in [(7, 2), (7, 3), (7, 1), (8, 1)] {
            reads.ask_for(NodeId(2), ReadId { incarnation, number }, 10).unwrap();
        }
        assert_eq!(reads.count(), 2);
        assert_eq!(reads.open_round(Index(5)), Some(1));
        assert_eq!(confirmed(&mut reads, 1), [other(5, 7, 3), other(5, 8, 1)]);
        assert_eq!(reads.count(), 0);
    }

    #[test]
    fn reads_are_bounded() {
        let mut reads = asked([1]);
        let id = ReadId { incarnation: 7, number: 1 };
        assert_eq!(reads.ask(Token(2), 1), Err(Refusal::Busy));
        assert_eq!(reads.ask_for(NodeId(2), id, 1), Err(ReadResult::Busy));
        assert_eq!((reads.ask_for(NodeId(2), id, 2), reads.count()), (Ok(()), 2));
    }
}
