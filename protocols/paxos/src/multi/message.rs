//! The messages between Multi-Paxos nodes.
//!
//! # Messages that are sent immediately, and why that is safe
//!
//! Every message is held until the sender's records are durable, except these:
//!
//! * **Prepare** reveals a ballot in which nothing is proposed until its proposer has durably
//!   promised it. If the proposer crashes first, it may request the same ballot after the restart.
//!   It gets the same answers, because an acceptor that promised accepts nothing lower in between.
//! * **Accept** and **Heartbeat** reveal a ballot that the leader has durably promised, and values
//!   that it may not have on disk yet. The leader does not count itself until it has them (its own
//!   acceptance is a held message to itself). It never uses the ballot after a crash, so the ballot
//!   cannot get a second value.
//! * **HeartbeatReply** states that its sender had promised no higher ballot *when it answered*. A
//!   read relies on a majority of such replies: a later leader needs a later promise from one of
//!   their senders. That stays true if the sender then forgets its promise, so nothing needs to be
//!   durable. A lease promise survives a restart without any record.
//! * **TakeOver** promises nothing, and reveals no more than an accept does.
//! * **ReadIndex** states as much as a heartbeat reply, and counts as one for the sender's own
//!   reads.
//! * **Learn** and **Forward** promise nothing. Learned values count only if the requester's
//!   promise still covers the ballot of its request.
//! * **Learned** carries chosen values, which are permanent: a majority has them on disk.
//! * **ReadIndexReply** states that an index was chosen and current, which a majority's replies and
//!   disks guarantee. **Forwarded** gives the assigned indices, which reveals no more than the
//!   accept that follows. (From a non-leader, both are held.)

mod display;

pub(crate) use self::display::InBallot;

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::{Batch, Index, Membership, Payload, Snapshot};
use synod_engine::{Blob, Class};
use synod_log::{Answer, ReadId, ReadResult};

use crate::Ballot;

/// Upper bound on indices in messages. No real log comes near it, and larger values could overflow.
const LAST_INDEX: Index = Index(1 << 62);

/// A message between nodes. Each is valid only in the ballot that it carries.
///
/// `Learned` and `Install` are exceptions: chosen values are permanent, so they are valid in later
/// ballots too.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Phase 1a, of all instances from one on at once (§2.2, §3): from a node without a leader to the
    /// voters. Answered by `Promise` or `Refused`.
    Prepare {
        ballot: Ballot,
        /// The first instance of interest. In a repeated request, the first that is not reported
        /// yet.
        from: Index,
        /// The old leader's ballot, if this is a leadership transfer. An acceptor that has promised
        /// nothing higher may then promise despite its live leader.
        handover: Option<Ballot>,
    },
    /// Phase 1b (§2.2): the acceptor will accept nothing below this ballot. Carries one piece of
    /// its accepted values that are not known to be chosen. The proposer requests the next piece.
    Promise {
        /// The ballot that was asked about.
        ballot: Ballot,
        /// The first instance that was asked about.
        from: Index,
        /// The accepted values from `from` on. The epoch of each batch is its ballot.
        accepted: Vec<Batch>,
        /// The first instance of the next piece, or `None` if this is the last piece.
        next: Option<Index>,
        /// The last instance that the sender knows to be chosen.
        chosen: Index,
    },
    /// Rejects a proposer, because the acceptor has promised a higher ballot or has a live leader
    /// (§2.5).
    Refused {
        /// The ballot that is refused.
        ballot: Ballot,
        /// The highest ballot that the sender has promised.
        promised: Ballot,
    },
    /// Phase 2a (§2.2): from the leader to a follower. Its ballot is the epoch of the batch.
    Accept {
        /// The values, with their instances.
        batch: Batch,
        /// The last instance that the leader knows to be chosen.
        chosen: Index,
    },
    /// Phase 2b (§2.2): from a follower, and from the leader's own disk, to the leader.
    Accepted {
        /// The ballot in which the sender accepted the values.
        ballot: Ballot,
        /// The sender has all values up to this instance, either accepted in this ballot or known
        /// to be chosen.
        prefix: Index,
        /// The first and last instance of a further run accepted in this ballot, after a gap.
        beyond: Option<(Index, Index)>,
        /// The last instance that the sender knows to be chosen. That knowledge is durable for
        /// membership changes.
        chosen: Index,
    },
    /// Shows that the leader is alive, and carries its chosen index.
    Heartbeat {
        ballot: Ballot,
        /// The last instance that the leader knows to be chosen.
        chosen: Index,
        /// The follower's prefix as known to the leader. A follower that has more acknowledges
        /// again.
        prefix: Index,
        /// At a regular heartbeat, the last instance that a value was proposed for.
        last: Option<Index>,
        /// The confirmation round to answer, or `None` if no reply is needed.
        round: Option<u64>,
    },
    /// Answer to a `Heartbeat` that asks for one.
    HeartbeatReply {
        /// The ballot that the sender has promised.
        ballot: Ballot,
        /// The round answered.
        round: u64,
        /// Time for which the follower promises no other ballot, by its own clock. 0 if leases are
        /// off.
        promise_ms: u64,
    },
    /// Requests the values from an instance on (§2.3). A follower sends it to its leader, and a
    /// candidate to an acceptor that knows more chosen values. A node that has no leader and may
    /// not lead sends it to any peer. Answered by `Learned` or `Install`, or by `Refused` if the
    /// receiver has promised a higher ballot.
    Learn {
        /// The ballot that its sender has promised.
        ballot: Ballot,
        /// The first instance.
        from: Index,
    },
    /// Answer to `Learn`: chosen values, without a gap.
    Learned {
        /// The ballot of the request. The sender had promised no higher one.
        ballot: Ballot,
        /// The chosen values, in log order.
        values: Vec<Batch>,
        /// The last instance that the sender knows to be chosen.
        chosen: Index,
    },
    /// Answer to `Learn` if the values are compacted. The snapshot's data is sent as an attachment.
    Install {
        /// The ballot of the request. The sender had promised no higher one.
        ballot: Ballot,
        snapshot: Snapshot,
        /// The membership as of the snapshot.
        members: Arc<Membership>,
    },
    /// Asks the target of a leadership transfer to prepare its own ballot at once.
    TakeOver {
        ballot: Ballot,
        /// The last instance that the leader proposed. The message applies only if the receiver has
        /// exactly these values, so a late copy is ignored once it has received more.
        last: Index,
    },
    /// Requests the index that reads must wait for. A follower or learner sends one to its leader
    /// for all its waiting reads.
    ReadIndex {
        /// The ballot that the sender has promised.
        ballot: Ballot,
        /// The id of the request, echoed in the reply.
        id: ReadId,
    },
    ReadIndexReply {
        /// The ballot of the request.
        ballot: Ballot,
        id: ReadId,
        /// The read index, or the reason for refusal.
        result: ReadResult,
    },
    /// Proposals of a follower's user.
    Forward {
        /// The ballot of the leader that the sender follows.
        ballot: Ballot,
        /// The lane: the follower's randomly chosen sequence id.
        lane: u64,
        /// The number of the first proposal.
        first: u64,
        commands: Vec<Bytes>,
    },
    /// Answer to all or part of a `Forward`. Sent before the values.
    Forwarded {
        ballot: Ballot,
        /// The lane of the `Forward` that this message answers.
        lane: u64,
        /// The number of the first proposal.
        first: u64,
        /// The result of each proposal.
        answers: Vec<Answer>,
    },
}

impl Message {
    pub fn ballot(&self) -> Ballot {
        match self {
            Self::Accept { batch, .. } => Ballot::of(batch.epoch()),
            Self::Prepare { ballot, .. }
            | Self::Promise { ballot, .. }
            | Self::Refused { ballot, .. }
            | Self::Accepted { ballot, .. }
            | Self::Heartbeat { ballot, .. }
            | Self::HeartbeatReply { ballot, .. }
            | Self::Learn { ballot, .. }
            | Self::Learned { ballot, .. }
            | Self::Install { ballot, .. }
            | Self::TakeOver { ballot, .. }
            | Self::ReadIndex { ballot, .. }
            | Self::ReadIndexReply { ballot, .. }
            | Self::Forward { ballot, .. }
            | Self::Forwarded { ballot, .. } => *ballot,
        }
    }

    /// Whether only the ballot's own proposer sends this kind of message.
    pub(crate) fn is_of_proposer(&self) -> bool {
        match self {
            Self::Prepare { .. }
            | Self::Accept { .. }
            | Self::Heartbeat { .. }
            | Self::TakeOver { .. } => true,
            Self::Promise { .. }
            | Self::Refused { .. }
            | Self::Accepted { .. }
            | Self::HeartbeatReply { .. }
            | Self::Learn { .. }
            | Self::Learned { .. }
            | Self::Install { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { .. }
            | Self::Forward { .. }
            | Self::Forwarded { .. } => false,
        }
    }

    /// Whether the message is internally consistent, so that a correct node could have sent it.
    /// Decoding does not check this.
    pub(crate) fn is_well_formed(&self) -> bool {
        match self {
            Self::Promise { ballot, from, accepted, next, chosen } => {
                is_in_order(*from, accepted)
                    && accepted.iter().all(|batch| batch.epoch() < ballot.epoch())
                    && next.is_none_or(|next| {
                        accepted
                            .last()
                            .is_some_and(|batch| batch.last() < next && next < LAST_INDEX)
                    })
                    && *chosen < LAST_INDEX
            }
            Self::Accept { batch, .. } => batch.last() < LAST_INDEX,
            Self::Learned { values, chosen, .. } => {
                let follows = |pair: &[Batch]| pair[0].last().next() == pair[1].first();
                values.windows(2).all(follows)
                    && values.last().is_none_or(|batch| batch.last() <= *chosen)
                    && *chosen < LAST_INDEX
            }
            Self::Install { snapshot, members, .. } => {
                snapshot.index < LAST_INDEX && !members.is_empty()
            }
            Self::Prepare { from, .. } | Self::Learn { from, .. } => {
                (Index(1)..LAST_INDEX).contains(from)
            }
            Self::Forward { first, commands, .. } => !commands.is_empty() && *first < LAST_INDEX.0,
            Self::Forwarded { first, answers, .. } => {
                *first < LAST_INDEX.0 && answers.iter().flatten().all(|index| *index < LAST_INDEX)
            }
            Self::ReadIndexReply { result: ReadResult::Index(index), .. } => *index < LAST_INDEX,
            Self::Accepted { beyond, .. } => beyond.is_none_or(|(first, last)| first <= last),
            Self::Refused { .. }
            | Self::Heartbeat { .. }
            | Self::HeartbeatReply { .. }
            | Self::TakeOver { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { result: ReadResult::Busy | ReadResult::NotLeader, .. } => true,
        }
    }
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        // Values and snapshots have their own lanes, so that heartbeats never wait behind them.
        // `Forwarded` shares the lane of the values, which must not overtake it.
        match self {
            Self::Promise { .. }
            | Self::Accept { .. }
            | Self::Accepted { .. }
            | Self::Learned { .. }
            | Self::Forward { .. }
            | Self::Forwarded { .. } => Class::Ordered { lane: 1 },
            Self::Install { .. } => Class::Ordered { lane: 2 },
            Self::Prepare { .. }
            | Self::Refused { .. }
            | Self::Heartbeat { .. }
            | Self::HeartbeatReply { .. }
            | Self::Learn { .. }
            | Self::TakeOver { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { .. } => Class::Ordered { lane: 0 },
        }
    }

    fn attachment(&self) -> Option<Blob> {
        if let Self::Install { snapshot, .. } = self { Some(snapshot.blob) } else { None }
    }

    /// Only an acceptor's replies and read-index requests count in quorums. Chosen values are valid
    /// from any sender.
    fn counts(&self) -> bool {
        match self {
            Self::Promise { .. }
            | Self::Accepted { .. }
            | Self::HeartbeatReply { .. }
            | Self::ReadIndex { .. } => true,
            Self::Prepare { .. }
            | Self::Refused { .. }
            | Self::Accept { .. }
            | Self::Heartbeat { .. }
            | Self::Learn { .. }
            | Self::Learned { .. }
            | Self::Install { .. }
            | Self::TakeOver { .. }
            | Self::ReadIndexReply { .. }
            | Self::Forward { .. }
            | Self::Forwarded { .. } => false,
        }
    }

    /// Exempts the no-ops that fill gaps, without which a new leader could get nothing chosen. Also
    /// exempts a membership change, which may add a node with free disk space.
    fn fills_disk(&self) -> bool {
        match self {
            Self::Accept { batch, .. } => {
                batch.payloads().iter().any(|payload| matches!(payload, Payload::Command(_)))
            }
            Self::Learned { .. } | Self::Install { .. } | Self::Forward { .. } => true,
            Self::Prepare { .. }
            | Self::Promise { .. }
            | Self::Refused { .. }
            | Self::Accepted { .. }
            | Self::Heartbeat { .. }
            | Self::HeartbeatReply { .. }
            | Self::Learn { .. }
            | Self::TakeOver { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { .. }
            | Self::Forwarded { .. } => false,
        }
    }
}

/// Whether `runs` start at `from` or later, are in order, and do not overlap.
fn is_in_order(from: Index, runs: &[Batch]) -> bool {
    let mut next = from;
    runs.iter().all(|run| {
        let fits = run.first() >= next && run.last() < LAST_INDEX;
        next = run.last().next();
        fits
    })
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use synod_engine::{Message as _, NodeId};

    use super::*;

    const BALLOT: Ballot = Ballot { round: 7, proposer: NodeId(1) };

    /// One value at this instance, accepted in the ballot of this round.
    fn value(index: u64, round: u64) -> Batch {
        Batch::new(Index(index), Ballot { round, ..BALLOT }.epoch(), vec![Payload::Noop])
    }

    fn promise(accepted: Vec<Batch>, next: Option<u64>, chosen: u64) -> Message {
        let (from, next, chosen) = (Index(5), next.map(Index), Index(chosen));
        Message::Promise { ballot: BALLOT, from, accepted, next, chosen }
    }

    fn learned(values: Vec<Batch>, chosen: u64) -> Message {
        Message::Learned { ballot: BALLOT, values, chosen: Index(chosen) }
    }

    fn forward(first: u64, commands: usize) -> Message {
        let commands = vec![Bytes::new(); commands];
        Message::Forward { ballot: BALLOT, lane: 1, first, commands }
    }

    fn forwarded(first: u64, index: u64) -> Message {
        let answers = vec![Ok(Index(index))];
        Message::Forwarded { ballot: BALLOT, lane: 1, first, answers }
    }

    fn accepted(first: u64, last: u64) -> Message {
        let (prefix, chosen) = (Index(0), Index(0));
        let beyond = Some((Index(first), Index(last)));
        Message::Accepted { ballot: BALLOT, prefix, beyond, chosen }
    }

    fn learn(from: u64) -> Message {
        Message::Learn { ballot: BALLOT, from: Index(from) }
    }

    fn read(index: u64) -> Message {
        let result = ReadResult::Index(Index(index));
        Message::ReadIndexReply { ballot: BALLOT, id: ReadId { incarnation: 1, number: 1 }, result }
    }

    #[test]
    fn inconsistent_or_unbounded_messages_are_malformed() {
        let (end, most) = (LAST_INDEX.0, LAST_INDEX.0 - 1);
        let pairs = [
            (promise(vec![value(5, 6), value(7, 2)], Some(8), most), "gaps are fine"),
            (promise(vec![], None, 0), "nothing"),
            (learned(vec![value(5, 3), value(6, 9)], 6), "in any ballots"),
            (learned(vec![], most), "nothing"),
            (Message::Accept { batch: value(most, 7), chosen: Index(0) }, "the last there may be"),
            (forward(end - 1, 1), "one"),
            (forwarded(end - 1, most), "one"),
            (accepted(5, 5), "one"),
            (learn(1), "all"),
            (learn(most), "the last there may be"),
            (read(most), "the last there may be"),
        ];
        for (message, what) in pairs {
            assert!(message.is_well_formed(), "{message}: {what}");
        }
        let nonsense = [
            (promise(vec![value(4, 6)], None, 0), "from before what was asked about"),
            (promise(vec![value(7, 6), value(6, 6)], None, 0), "out of order"),
            (promise(vec![value(5, 7)], None, 0), "accepted in the ballot that is asked for"),
            (promise(vec![value(5, 6)], Some(5), 0), "the next piece is the same"),
            (promise(vec![], Some(5), 0), "a next piece of nothing"),
            (promise(vec![value(5, 6)], Some(end), 0), "beyond all bounds"),
            (promise(vec![], None, end), "beyond all bounds"),
            (learned(vec![value(5, 6), value(7, 6)], 9), "a gap"),
            (learned(vec![value(5, 6)], 4), "not known to be chosen"),
            (learned(vec![], end), "beyond all bounds"),
            (Message::Accept { batch: value(end, 7), chosen: Index(0) }, "beyond all bounds"),
            (forward(0, 0), "nothing"),
            (forward(end, 1), "beyond all bounds"),
            (forwarded(end, 1), "beyond all bounds"),
            (forwarded(0, end), "beyond all bounds"),
            (accepted(5, 4), "the end before the beginning"),
            (learn(0), "there is no such instance"),
            (learn(end), "beyond all bounds"),
            (read(end), "beyond all bounds"),
        ];
        for (message, what) in nonsense {
            assert!(!message.is_well_formed(), "{message}: {what}");
        }
    }

    /// An acceptor's replies count in a majority, so they must come from the voter's current
    /// incarnation.
    #[test]
    fn acceptor_replies_count_in_quorums() {
        let reply = Message::HeartbeatReply { ballot: BALLOT, round: 1, promise_ms: 0 };
        let id = ReadId { incarnation: 9, number: 1 };
        let request = Message::ReadIndex { ballot: BALLOT, id };
        for message in [promise(vec![], None, 0), accepted(1, 1), reply, request] {
            assert!(message.counts(), "{message}");
        }
        for message in [learn(1), learned(vec![], 0), read(1), forward(0, 1), forwarded(0, 1)] {
            assert!(!message.counts(), "{message}");
        }
    }

    #[test]
    fn values_are_shown_with_their_ballot_and_a_promise_that_binds_with_its_time() {
        let both = Batch::new(Index(5), BALLOT.epoch(), vec![Payload::Noop; 2]);
        let shown = learned(vec![value(4, 3), both], 6).to_string();
        assert_eq!(shown, "Learned 7.n1: 4@3.n1 5..6@7.n1, chosen to 6");
        let reply = |promise_ms| Message::HeartbeatReply { ballot: BALLOT, round: 1, promise_ms };
        assert_eq!(reply(0).to_string(), "HeartbeatReply 7.n1 round 1");
        assert_eq!(reply(300).to_string(), "HeartbeatReply 7.n1 round 1 for 300 ms");
    }
}
