//! Proposals that a follower forwards to its leader, so that a user can propose at
//! any node.
//!
//! A follower numbers its forwarded proposals within a *lane*: a sequence whose id it picks at
//! random when it first forwards to a leader. The leader accepts each number of a lane once. It
//! answers with the log index of each proposal before it sends the entries. The follower completes
//! a proposal when it sees that index committed.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;
use synod_consensus::{Event, Index, Refusal};
use synod_engine::{NodeId, Random, SmallMap, Token};

use crate::{Bounds, Forwarded};

/// Heartbeat intervals after which an answer is considered lost.
const TIMEOUT_HEARTBEATS: u32 = 20;
/// Bytes counted for each pending proposal in addition to its command.
const OVERHEAD_BYTES: usize = 64;
/// Maximum number of lanes per follower that a leader remembers in one term. A follower starts a
/// new lane after a restart or a failed campaign. The least recently used lane is evicted, so a
/// duplicate is accepted only if its follower has used this many other lanes since, in the same
/// term.
const MAX_LANES: usize = 64;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Forwards {
    /// The lane id, chosen at random at the first send.
    lane: Option<u64>,
    next: u64,
    gathered: VecDeque<(Token, Bytes)>,
    unanswered: VecDeque<Unanswered>,
    /// Total bytes of `gathered` and `unanswered`.
    size_bytes: usize,
    placed: BTreeMap<Index, Token>,
    /// Whether the timer that ages unanswered proposals is running.
    is_timed: bool,
}

/// A proposal that was sent to the leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Unanswered {
    number: u64,
    token: Token,
    size_bytes: usize,
    /// Heartbeat intervals since the proposal was sent.
    age: u32,
}

/// Proposals to send together: the lane, the number of the first, and the commands.
pub type Parcel = (u64, u64, Vec<Bytes>);

impl Forwards {
    pub fn is_empty(&self) -> bool {
        self.size_bytes == 0 && self.placed.is_empty()
    }

    /// Queues a local proposal for forwarding.
    ///
    /// # Errors
    /// [`Refusal::TooLarge`], or [`Refusal::Busy`] while too many bytes are pending.
    pub fn gather(&mut self, token: Token, command: Bytes, bounds: &Bounds) -> Result<(), Refusal> {
        bounds.admit(&command)?;
        if self.size_bytes > bounds.max_forwarded_bytes {
            return Err(Refusal::Busy);
        }

        self.size_bytes += command.len() + OVERHEAD_BYTES;
        self.gathered.push_back((token, command));
        Ok(())
    }

    /// Cancels a proposal. Returns whether it was still unsent, in which case it never takes
    /// effect.
    pub fn cancel(&mut self, token: Token) -> bool {
        let position = self.gathered.iter().position(|(gathered, _)| *gathered == token);
        let cancelled = position.and_then(|position| self.gathered.remove(position));
        if let Some((_, command)) = &cancelled {
            self.size_bytes -= command.len() + OVERHEAD_BYTES;
        }
        cancelled.is_some()
    }

    /// Removes and returns the next proposals to send, about `max_bytes` in total.
    pub fn parcel(&mut self, random: &mut Random, max_bytes: usize) -> Option<Parcel> {
        if self.gathered.is_empty() {
            return None;
        }

        // Numbers start again after a restart. A random lane keeps the leader from taking them for
        // duplicates.
        let lane = *self.lane.get_or_insert_with(|| random.bits());
        let first = self.next;
        let mut commands = Vec::new();
        let mut size_bytes = 0;

        // The first command is always taken, or one above `max_bytes` would never be sent.
        while let Some((_, command)) = self.gathered.front()
            && (commands.is_empty() || size_bytes + command.len() + OVERHEAD_BYTES <= max_bytes)
            && let Some((token, command)) = self.gathered.pop_front()
        {
            let cost = command.len() + OVERHEAD_BYTES;

            let number = self.next;
            self.unanswered.push_back(Unanswered { number, token, size_bytes: cost, age: 0 });
            self.next = number + 1;
            size_bytes += cost;
            commands.push(command);
        }
        Some((lane, first, commands))
    }

    /// Handles the leader's answers to the proposals from number `first` on. Returns events for
    /// refused proposals, and for those whose answer came too late because entries up to `commit`
    /// were already reported.
    pub fn answered(
        &mut self,
        lane: u64,
        first: u64,
        answers: Vec<Answer>,
        commit: Index,
    ) -> impl Iterator<Item = Event> + use<> {
        let mut refused = Vec::new();
        let mut late = Vec::new();

        // The numbers of another lane belong to other proposals.
        let answers = if self.lane == Some(lane) { answers } else { Vec::new() };
        for (number, answer) in (first..).zip(answers) {
            let position =
                self.unanswered.binary_search_by_key(&number, |proposal| proposal.number);
            // A proposal that is missing was answered before, or has timed out.
            let Some(proposal) =
                position.ok().and_then(|position| self.unanswered.remove(position))
            else {
                continue;
            };
            self.size_bytes -= proposal.size_bytes;
            match answer {
                Ok(index) if index > commit => {
                    late.extend(self.placed.insert(index, proposal.token));
                }
                // The entry was reported without its token, so the user cannot get the result.
                Ok(_) => late.push(proposal.token),
                Err(refusal) => refused.push(Event::Refused { token: proposal.token, refusal }),
            }
        }
        refused.into_iter().chain(late.into_iter().map(unknown))
    }

    /// Removes and returns the proposals up to `last`, which are committed.
    pub fn committed(&mut self, last: Index) -> Vec<(Index, Token)> {
        let rest = self.placed.split_off(&last.next());
        core::mem::replace(&mut self.placed, rest).into_iter().collect()
    }

    /// Ends the proposals up to `last` with an unknown outcome, because a snapshot replaced their
    /// entries.
    pub fn passed(&mut self, last: Index) -> impl Iterator<Item = Event> + use<> {
        self.committed(last).into_iter().map(|(_, token)| unknown(token))
    }

    /// Returns whether the caller must start the aging timer: proposals are unanswered and the
    /// timer is not running.
    pub(crate) fn starts_timer(&mut self) -> bool {
        !self.unanswered.is_empty() && !core::mem::replace(&mut self.is_timed, true)
    }

    /// Whether the aging timer is running.
    pub fn is_timed(&self) -> bool {
        self.is_timed
    }

    /// Handles the aging timer, which fires after one heartbeat interval. Ends the proposals whose
    /// answer has timed out.
    pub(crate) fn heartbeat_passed(&mut self) -> impl Iterator<Item = Event> + use<> {
        self.is_timed = false;
        self.unanswered.iter_mut().for_each(|proposal| proposal.age += 1);
        self.lose_first(
            self.unanswered.partition_point(|proposal| proposal.age > TIMEOUT_HEARTBEATS),
        )
    }

    /// Ends all unanswered proposals with an unknown outcome, after the leader or the link to it
    /// was lost.
    pub fn lose(&mut self) -> impl Iterator<Item = Event> + use<> {
        self.lose_first(self.unanswered.len())
    }

    fn lose_first(&mut self, count: usize) -> impl Iterator<Item = Event> + use<> {
        let lost: Vec<_> = self.unanswered.drain(..count).collect();
        self.size_bytes -= lost.iter().map(|proposal| proposal.size_bytes).sum::<usize>();
        lost.into_iter().map(|proposal| unknown(proposal.token))
    }

    /// Ends all proposals when the node stops following this leader. Unsent ones are refused. Sent
    /// ones have an unknown outcome.
    pub fn end(&mut self, leader: Option<NodeId>) -> impl Iterator<Item = Event> + use<> {
        let Self { gathered, unanswered, placed, .. } = core::mem::take(self);
        let refusal = Refusal::NotLeader { leader };
        let refused = move |(token, _)| Event::Refused { token, refusal };
        let sent =
            unanswered.into_iter().map(|proposal| proposal.token).chain(placed.into_values());
        gathered.into_iter().map(refused).chain(sent.map(unknown))
    }
}

fn unknown(token: Token) -> Event {
    Event::Unknown { token }
}

/// The result of a forwarded proposal: its index in the leader's log, or the reason for refusal.
pub type Answer = Result<Index, Refusal>;

/// Answers for one follower: its id, the lane, the first proposal's number, and each result.
pub type Receipt = (NodeId, u64, u64, Vec<Answer>);

/// A leader's record of the numbers accepted in each lane, and of the answers not yet sent.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Lanes {
    /// The lanes of each follower, most recently used last.
    used: SmallMap<NodeId, VecDeque<Lane>>,
    answers: Vec<(Forwarded, Answer)>,
}

/// A lane, and the lowest number that it still accepts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Lane {
    name: u64,
    next: u64,
}

impl Lanes {
    /// Records `count` proposals from `peer` in `lane`, numbered from `first`. Returns `false` if
    /// they, or later ones, were already accepted.
    pub fn take(&mut self, peer: NodeId, lane: u64, first: u64, count: u64) -> bool {
        let used = self.used.entry(peer).or_default();
        let position = used.iter().rposition(|used_lane| used_lane.name == lane);

        // One number per lane is enough to reject all duplicates. The price is that a message that
        // was overtaken is rejected too, and its proposals time out.
        if position.is_some_and(|position| first < used[position].next) {
            return false;
        }

        match position {
            Some(position) => drop(used.remove(position)),
            None if used.len() >= MAX_LANES => drop(used.pop_front()),
            None => {}
        }

        used.push_back(Lane { name: lane, next: first.saturating_add(count) });
        true
    }

    /// Queues a refusal of a forwarded proposal.
    pub fn refuse(&mut self, forwarded: Forwarded, refusal: Refusal) {
        self.answers.push((forwarded, Err(refusal)));
    }

    /// Returns the answers to send to followers: the queued refusals, and the indices in `placed`.
    pub fn receipts(
        &mut self,
        placed: impl Iterator<Item = (Forwarded, Index)>,
    ) -> impl Iterator<Item = Receipt> {
        let mut answers = core::mem::take(&mut self.answers);
        answers.extend(placed.map(|(forwarded, index)| (forwarded, Ok(index))));

        // Sorting makes consecutive numbers of a lane adjacent, so that they share one message.
        answers.sort_by_key(|(forwarded, _)| *forwarded);
        let mut answers = answers.into_iter().peekable();
        core::iter::from_fn(move || {
            let (Forwarded { from, lane, number: first }, answer) = answers.next()?;
            let mut run = vec![answer];
            while let Some((_, answer)) = answers.next_if(|(next, _)| {
                *next == Forwarded { from, lane, number: first + run.len() as u64 }
            }) {
                run.push(answer);
            }
            Some((from, lane, first, run))
        })
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn refused(token: u64, refusal: Refusal) -> Event {
        Event::Refused { token: Token(token), refusal }
    }

    fn ended(token: u64) -> Event {
        unknown(Token(token))
    }

    fn all(events: impl Iterator<Item = Event>) -> Vec<Event> {
        events.collect()
    }

    fn forwards(tokens: u64) -> Forwards {
        let mut forwards = Forwards::default();
        for token in (1..=tokens).map(Token) {
            forwards.gather(token, Bytes::from_static(b"12345678"), &Bounds::default()).unwrap();
        }
        forwards
    }

    #[test]
    fn oversized_or_excess_proposals_are_refused() {
        let mut forwards = forwards(2);
        let mut gather = |max_command_bytes, max_forwarded_bytes| {
            let command = Bytes::from_static(b"12345678");
            let bounds = Bounds { max_command_bytes, max_forwarded_bytes, ..Bounds::default() };
            forwards.gather(Token(3), command, &bounds)
        };
        assert_eq!(gather(7, 143), Err(Refusal::TooLarge { max_bytes: 7 }));
        assert_eq!((gather(8, 143), gather(8, 144)), (Err(Refusal::Busy), Ok(())));
    }

    #[test]
    fn parcels_are_bounded_numbered_and_each_proposal_ends_once() {
        let mut random = Random::new(1);
        let mut forwards = forwards(5);
        assert!(forwards.cancel(Token(2)) && !forwards.cancel(Token(2)));
        let (lane, first, commands) = forwards.parcel(&mut random, 150).unwrap();
        assert_eq!((first, commands.len()), (0, 2));
        let (again, first, commands) = forwards.parcel(&mut random, 1).unwrap();
        assert_eq!((again, first, commands.len()), (lane, 2, 1));
        assert_eq!(forwards.size_bytes, 4 * 72);
        let answers = vec![Ok(Index(7)), Err(Refusal::Busy)];
        let answered = all(forwards.answered(lane, 0, answers.clone(), Index(3)));
        assert_eq!(answered, [refused(3, Refusal::Busy)]);
        assert_eq!(all(forwards.answered(lane, 0, answers, Index(3))), [], "doubled");
        assert_eq!(all(forwards.answered(lane + 1, 2, vec![Ok(Index(9))], Index(3))), []);
        assert_eq!(forwards.committed(Index(6)), []);
        assert_eq!(forwards.committed(Index(7)), [(Index(7), Token(1))]);
        assert!(forwards.starts_timer() && !forwards.starts_timer());
        let mut pass = || (all(forwards.heartbeat_passed()), forwards.starts_timer());
        assert!((0..TIMEOUT_HEARTBEATS).all(|_| pass() == (vec![], true)), "not before its time");
        assert_eq!(pass(), (vec![ended(4)], false));
        let not_leader = Refusal::NotLeader { leader: Some(NodeId(2)) };
        assert_eq!(all(forwards.end(Some(NodeId(2)))), [refused(5, not_leader)]);
    }

    #[test]
    fn an_answer_that_comes_after_the_commit_leaves_it_unknown() {
        let mut forwards = forwards(2);
        let (lane, _, _) = forwards.parcel(&mut Random::new(1), 1000).unwrap();
        let answers = vec![Ok(Index(4)), Ok(Index(5))];
        assert_eq!(all(forwards.answered(lane, 0, answers, Index(4))), [ended(1)]);
        assert_eq!((all(forwards.lose()), forwards.size_bytes), (vec![], 0));
        assert_eq!(all(forwards.end(None)), [ended(2)]);
    }

    #[test]
    fn a_lost_link_or_lost_entries_leave_forwarded_proposals_unknown() {
        let mut forwards = forwards(3);
        let (lane, _, _) = forwards.parcel(&mut Random::new(1), 150).unwrap();
        let answered = forwards.answered(lane, 0, vec![Ok(Index(4))], Index(3));
        assert_eq!(all(answered), []);
        assert_eq!((all(forwards.lose()), forwards.size_bytes), (vec![ended(2)], 72));
        assert_eq!(
            (all(forwards.passed(Index(3))), all(forwards.passed(Index(4)))),
            (vec![], vec![ended(1)])
        );
        assert!(!forwards.is_empty(), "one was not sent yet");
    }

    #[test]
    fn answers_to_consecutive_numbers_are_sent_together() {
        let forwarded = |from, lane, number| Forwarded { from: NodeId(from), lane, number };
        let mut lanes = Lanes::default();
        lanes.refuse(forwarded(2, 7, 1), Refusal::Busy);
        lanes.refuse(forwarded(2, 7, 5), Refusal::Busy);
        let placed = [(2, 7, 2), (3, 7, 3), (2, 7, 0)];
        let placed = placed
            .into_iter()
            .zip(10..)
            .map(|((from, lane, number), index)| (forwarded(from, lane, number), Index(index)));
        let receipts: Vec<_> = lanes.receipts(placed).collect();
        let busy = Err(Refusal::Busy);
        let first = vec![Ok(Index(12)), busy, Ok(Index(10))];
        let (second, third) = (vec![busy], vec![Ok(Index(11))]);
        let expected =
            [(NodeId(2), 7, 0, first), (NodeId(2), 7, 5, second), (NodeId(3), 7, 3, third)];
        assert_eq!(receipts, expected);
        assert_eq!(lanes.receipts([].into_iter()).count(), 0, "once");
    }

    #[test]
    fn a_lane_is_accepted_in_order_without_duplicates() {
        let mut lanes = Lanes::default();
        let mut take = |peer, lane, first, count| lanes.take(NodeId(peer), lane, first, count);
        assert!(take(2, 7, 0, 3));
        assert!(!take(2, 7, 0, 3));
        assert!(take(2, 7, 5, 1), "what was between is lost, or late");
        assert!(!take(2, 7, 3, 2));
        assert!(take(3, 7, 0, 1), "another follower's lane");
    }

    #[test]
    fn the_least_recently_used_lane_is_forgotten() {
        let mut lanes = Lanes::default();
        let mut take = |lane, first| lanes.take(NodeId(2), lane, first, 1);
        (0..MAX_LANES as u64).for_each(|lane| assert!(take(lane, 0)));
        assert!(take(0, 1));
        assert!(take(99, 0), "one more");
        for lane in [0, 2, 99] {
            assert!(!take(lane, 0), "{lane} is remembered");
        }
        assert!(take(1, 0));
    }
}
