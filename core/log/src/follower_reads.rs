//! Follower reads. Once per flush, a follower sends its leader one read-index request (a
//! *question*) for all waiting reads (Raft's thesis §6.4, last paragraph).
//!
//! Only a request sent after a read arrived may answer that read. Each request therefore has an id
//! that is unique across the node's incarnations. An answer applies to the reads of that request
//! and of earlier ones, never later ones. A request that may be lost is resent with the same id,
//! and the answer to either copy counts, so an answer that takes longer than a heartbeat is still
//! useful. Duplicate answers have no effect. The leader's side is [`Reads`](crate::Reads).

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};
use synod_consensus::{Event, Index, Refusal};
use synod_engine::{NodeId, Random, Token};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ReadId {
    /// A random value chosen once per run of the node, so that answers meant for another run are
    /// ignored.
    pub incarnation: u64,
    /// The request's sequence number within that run.
    pub number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum ReadResult {
    /// The read index: no later entry was committed when the request arrived.
    Index(Index),
    /// Too many reads wait at the leader.
    Busy,
    NotLeader,
}

/// Generates the request ids of one run of a node.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct ReadIds {
    newest: Option<ReadId>,
}

impl ReadIds {
    /// Returns an id that was never used, in this run or another.
    fn next(&mut self, random: &mut Random) -> ReadId {
        // The counter is not durable. Without the random part, an answer to a previous run could
        // give a new read an outdated index.
        let newest =
            self.newest.get_or_insert_with(|| ReadId { incarnation: random.bits(), number: 0 });
        newest.number += 1;
        *newest
    }
}

/// The pending reads of a follower's local user.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct FollowerReads {
    /// Reads that wait for the next flush.
    waiting: Vec<Token>,
    /// Requests that were sent, in id order.
    asked: VecDeque<Question>,
    /// Reads that wait for the commit index to reach their read index.
    answered: VecDeque<(Index, Vec<Token>)>,
    len: usize,
    /// Whether the next flush resends the newest request, which may be lost.
    asks_again: bool,
    /// Consecutive heartbeats with a pending request and no answer.
    silence: u64,
    /// Whether the retry timer is running.
    is_timed: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Question {
    id: ReadId,
    tokens: Vec<Token>,
    /// Whether the request was already sent when the timer last fired.
    is_old: bool,
}

impl FollowerReads {
    /// Queues a read.
    /// Fails with [`Refusal::Busy`] if `max_pending` reads are pending.
    pub fn ask(&mut self, token: Token, max_pending: usize) -> Result<(), Refusal> {
        if self.len >= max_pending {
            return Err(Refusal::Busy);
        }

        self.waiting.push(token);
        self.len += 1;
        Ok(())
    }

    /// Returns the next request to send, for all waiting reads, or `None` if none is needed. Its
    /// answer also covers earlier requests, so it serves as their retry.
    pub fn next(&mut self, ids: &mut ReadIds, random: &mut Random) -> Option<ReadId> {
        let asks_again = core::mem::take(&mut self.asks_again);

        // A retry keeps its id, so a slow answer to the first copy still counts.
        if self.waiting.is_empty() {
            return self.asked.back().filter(|_| asks_again).map(|question| question.id);
        }

        // New reads need a new id: the leader may have answered an earlier request before they
        // arrived.
        let id = ids.next(random);
        let tokens = core::mem::take(&mut self.waiting);
        self.asked.push_back(Question { id, tokens, is_old: false });
        Some(id)
    }

    /// Handles the leader's answer to request `id`. An index applies to the reads of that request
    /// and of earlier ones, or of all requests if the rule `fresh` is off. A refusal ends only the
    /// reads of this request.
    pub fn answered(&mut self, id: ReadId, result: ReadResult, fresh: bool) -> Vec<Event> {
        let refusal = match result {
            ReadResult::Index(index) => {
                // The leader chose the index after this request was sent, and so after all earlier
                // ones. A later request may follow a write that the index does not cover.
                self.assign_index(index, |asked| {
                    !fresh || asked.incarnation == id.incarnation && asked.number <= id.number
                });
                return Vec::new();
            }
            ReadResult::Busy => Refusal::Busy,
            ReadResult::NotLeader => Refusal::NotLeader { leader: None },
        };

        // A refusal concerns only this request. The leader may still answer the others.
        self.silence = 0;
        let position = self.asked.iter().position(|question| question.id == id);
        let question = position.and_then(|position| self.asked.remove(position));
        let tokens = question.map_or_else(Vec::new, |question| question.tokens);
        self.len -= tokens.len();
        tokens.into_iter().map(|token| Event::Refused { token, refusal }).collect()
    }

    /// Gives the read index `index` to the oldest requests, as long as it `covers` them.
    fn assign_index(&mut self, index: Index, covers: impl Fn(ReadId) -> bool) {
        let mut tokens = Vec::new();
        while let Some(question) = self.asked.pop_front_if(|question| covers(question.id)) {
            self.silence = 0;
            if tokens.is_empty() {
                tokens = question.tokens;
            } else {
                tokens.extend(question.tokens);
            }
        }

        if !tokens.is_empty() {
            self.answered.push_back((index, tokens));
        }
    }

    /// Completes the reads whose read index is at most `commit`, the last index reported as
    /// committed.
    pub fn ready(&mut self, commit: Index) -> impl Iterator<Item = Event> {
        core::iter::from_fn(move || {
            let (index, tokens) = self.answered.pop_front_if(|(index, _)| *index <= commit)?;
            self.len -= tokens.len();
            Some(Event::ReadReady { index, tokens })
        })
    }

    /// Returns whether the caller must start the retry timer: requests are pending and the timer is
    /// not running.
    pub(crate) fn starts_timer(&mut self) -> bool {
        let is_asking = !(self.asked.is_empty() && self.waiting.is_empty());
        is_asking && !core::mem::replace(&mut self.is_timed, true)
    }

    /// Whether the retry timer is running.
    pub fn is_timed(&self) -> bool {
        self.is_timed
    }

    /// Handles the retry timer, which fires after one heartbeat interval. If a request was pending
    /// for the whole interval, the next flush resends. After `timeout_heartbeats` heartbeats without any
    /// answer, all reads are refused.
    pub(crate) fn heartbeat_passed(
        &mut self,
        timeout_heartbeats: u64,
        leader: Option<NodeId>,
    ) -> impl Iterator<Item = Event> + use<> {
        self.is_timed = false;
        self.silence = if self.asked.is_empty() { 0 } else { self.silence + 1 };

        // A request sent just before the timer fired is not overdue. Only one that has seen the
        // timer fire twice is resent.
        self.asks_again = self.asked.front().is_some_and(|question| question.is_old);
        self.asked.iter_mut().for_each(|question| question.is_old = true);

        let gives_up = self.silence >= timeout_heartbeats;
        gives_up.then(|| self.refuse(leader)).into_iter().flatten()
    }

    /// Cancels a read. Returns whether it was pending.
    pub fn cancel(&mut self, token: Token) -> bool {
        let asked = self.asked.iter_mut().map(|question| &mut question.tokens);
        let answered = self.answered.iter_mut().map(|(_, tokens)| tokens);
        let found = asked.chain(answered).chain([&mut self.waiting]).any(|tokens| {
            let position = tokens.iter().position(|waiting| *waiting == token);
            position.map(|position| tokens.remove(position)).is_some()
        });
        if found {
            self.len -= 1;
            self.asked.retain(|question| !question.tokens.is_empty());
            self.answered.retain(|(_, tokens)| !tokens.is_empty());
        }
        found
    }

    /// Refuses all reads, because the leader is lost.
    pub fn refuse(&mut self, leader: Option<NodeId>) -> impl Iterator<Item = Event> + use<> {
        // The engine's timer keeps running, so its flag must survive the reset.
        let Self { waiting, asked, answered, .. } =
            core::mem::replace(self, Self { is_timed: self.is_timed, ..Self::default() });
        let answered = answered.into_iter().flat_map(|(_, tokens)| tokens);
        let asked = asked.into_iter().flat_map(|question| question.tokens);
        let refusal = Refusal::NotLeader { leader };
        answered.chain(asked).chain(waiting).map(move |token| Event::Refused { token, refusal })
    }
}

impl fmt::Display for ReadResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Index(index) => write!(f, "{index}"),
            Self::Busy => write!(f, "busy"),
            Self::NotLeader => write!(f, "not the leader"),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    const INCARNATION: u64 = 9;

    fn id(number: u64) -> ReadId {
        ReadId { incarnation: INCARNATION, number }
    }

    /// Sends a request for the waiting reads.
    fn ask(questions: &mut FollowerReads, number: u64) {
        let mut ids = ReadIds { newest: Some(id(number - 1)) };
        assert_eq!(questions.next(&mut ids, &mut Random::new(1)), Some(id(number)));
    }

    /// Sends one request for each token.
    fn asked(tokens: impl IntoIterator<Item = u64>) -> FollowerReads {
        let mut questions = FollowerReads::default();
        for token in tokens {
            questions.ask(Token(token), 10).unwrap();
            ask(&mut questions, token);
        }
        questions
    }

    fn ready(questions: &mut FollowerReads, commit: u64) -> Vec<Event> {
        questions.ready(Index(commit)).collect()
    }

    fn reads(index: u64, tokens: &[u64]) -> Vec<Event> {
        let tokens = tokens.iter().copied().map(Token).collect();
        vec![Event::ReadReady { index: Index(index), tokens }]
    }

    fn refused(tokens: impl IntoIterator<Item = u64>, refusal: Refusal) -> Vec<Event> {
        let refused = |token| Event::Refused { token: Token(token), refusal };
        tokens.into_iter().map(refused).collect()
    }

    fn at(index: u64) -> ReadResult {
        ReadResult::Index(Index(index))
    }

    #[test]
    fn read_ids_count_up_within_one_incarnation() {
        let (mut ids, mut random) = (ReadIds::default(), Random::new(1));
        let mut next = || {
            let mut questions = FollowerReads::default();
            assert_eq!(questions.next(&mut ids, &mut random), None, "nothing waits");
            questions.ask(Token(1), 1).unwrap();
            questions.next(&mut ids, &mut random).unwrap()
        };
        let (first, second) = (next(), next());
        assert_eq!(second, ReadId { number: first.number + 1, ..first });
    }

    #[test]
    fn an_answer_covers_its_request_and_earlier_ones_of_the_same_incarnation() {
        let mut questions = asked(1..=3);
        questions.answered(ReadId { incarnation: 8, number: 3 }, at(5), true);
        assert_eq!(ready(&mut questions, 99), []);
        questions.answered(id(2), at(5), true);
        assert_eq!(ready(&mut questions, 4), []);
        assert_eq!(ready(&mut questions, 5), reads(5, &[1, 2]));
        questions.answered(id(2), at(6), true);
        assert_eq!((ready(&mut questions, 99), questions.len), (vec![], 1));
    }

    /// Lets one heartbeat interval pass, in which no read ends. Returns the request sent next, if
    /// any.
    fn pass(questions: &mut FollowerReads) -> Option<ReadId> {
        assert!(questions.starts_timer() && !questions.starts_timer());
        assert_eq!(questions.heartbeat_passed(9, None).collect::<Vec<_>>(), []);
        questions.next(&mut ReadIds { newest: Some(id(6)) }, &mut Random::new(1))
    }

    #[test]
    fn an_unanswered_request_is_repeated_with_the_same_id() {
        let mut questions = asked(1..=2);
        assert_eq!(pass(&mut questions), None, "it may have been asked a moment ago");
        assert_eq!(pass(&mut questions), Some(id(2)));
        assert_eq!(pass(&mut questions), Some(id(2)));
        questions.answered(id(2), at(5), true);
        assert_eq!(ready(&mut questions, 99), reads(5, &[1, 2]));
        questions.answered(id(2), at(6), true);
        assert_eq!((ready(&mut questions, 99), questions.len), (vec![], 0), "the other copy");
        assert!(!questions.starts_timer(), "nothing is asked");
    }

    /// If a round trip takes longer than a heartbeat, every answer arrives after its request was
    /// resent.
    #[test]
    fn an_answer_that_comes_after_heartbeats_counts_for_its_reads_and_for_no_later_ones() {
        let mut questions = asked(1..=1);
        assert_eq!((pass(&mut questions), pass(&mut questions)), (None, Some(id(1))));
        questions.ask(Token(2), 10).unwrap();
        assert_eq!(pass(&mut questions), Some(id(7)), "one question for both");
        questions.answered(id(1), at(5), true);
        assert_eq!(ready(&mut questions, 99), reads(5, &[1]));
        questions.answered(id(7), at(6), true);
        assert_eq!((ready(&mut questions, 99), questions.len), (reads(6, &[2]), 0));
    }

    #[test]
    fn unanswered_reads_time_out() {
        let mut questions = asked([1]);
        let pass = |questions: &mut FollowerReads| {
            questions.heartbeat_passed(3, Some(NodeId(2))).collect::<Vec<_>>()
        };
        assert_eq!((pass(&mut questions), pass(&mut questions)), (vec![], vec![]));
        let not_leader = Refusal::NotLeader { leader: Some(NodeId(2)) };
        assert_eq!(pass(&mut questions), refused([1], not_leader));
        assert_eq!((pass(&mut questions), questions.len), (vec![], 0));
    }

    #[test]
    fn each_read_ends_once() {
        let mut questions = asked(1..=4);
        questions.answered(id(1), at(5), true);
        questions.ask(Token(5), 5).unwrap();
        assert_eq!(questions.ask(Token(6), 5), Err(Refusal::Busy));
        assert!(questions.cancel(Token(2)) && !questions.cancel(Token(2)));
        let busy = refused([3], Refusal::Busy);
        assert_eq!(questions.answered(id(3), ReadResult::Busy, true), busy);
        assert_eq!(questions.answered(id(3), ReadResult::NotLeader, true), []);
        assert_eq!(questions.len, 3);
        let not_leader = Refusal::NotLeader { leader: None };
        assert_eq!(questions.refuse(None).collect::<Vec<_>>(), refused([1, 4, 5], not_leader));
        assert_eq!((questions.len, questions.refuse(None).count()), (0, 0));
    }
}
