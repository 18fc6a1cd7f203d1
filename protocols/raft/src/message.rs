//! The messages between Raft nodes.
//!
//! # Messages that are sent immediately, and why that is safe
//!
//! Every message is held until the sender's records are durable, except these:
//!
//! * **Append** and **Heartbeat** reveal entries that the leader may not have on disk yet. The
//!   leader does not count itself until it has them (its own acknowledgement is a held message to
//!   itself). They also reveal its term, which is already durable because its vote requests were
//!   held.
//! * **HeartbeatReply** states that its sender had seen no higher term *when it answered*. A read
//!   relies on a majority of such replies: a later leader needs a later vote from one of their
//!   senders. That stays true if the sender then forgets the term, so nothing needs to be durable.
//!   A lease promise survives a restart without any record: see `lease.rs`.
//! * An **AppendReply** with a conflict promises nothing, and goes to the leader of the sender's
//!   term. It only changes which entries the leader sends next.
//! * **Rest** reveals no more than a heartbeat, plus that the leader is idle.
//! * **TimeoutNow** promises nothing and reveals no more than an append. Its receiver makes its own
//!   term and vote durable before it campaigns.
//! * **ReadIndex** states as much as a heartbeat reply, and counts as one for the sender's own
//!   reads. It goes to the leader of the sender's term, which already knows that term.
//! * **ReadIndexReply** states that an index was committed and current, which a majority's replies
//!   and disks guarantee. Its term is durable, because the sender leads it. (A reply from a
//!   non-leader is held.)
//! * **Forward** promises nothing, and goes to the leader of the sender's term. **Forwarded** gives
//!   the assigned indices, which reveals no more than the append that follows.
//! * **PreVote** and **PreVoteReply** promise nothing: they refer to a possible future term. (A
//!   refusal carries the sender's actual term, so it is held.)

mod display;

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_consensus::{Batch, Index, Membership, Payload, Snapshot};
use synod_engine::{Blob, Class};
use synod_log::{Answer, EntryId, ReadId, ReadResult};

use crate::Term;

/// Upper bound on indices in messages. No real log comes near it, and larger values could overflow.
const LAST_INDEX: Index = Index(1 << 62);

/// A message between nodes. Each carries the sender's term (§5.1), except that a pre-vote carries
/// the proposed term.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Asks whether the receiver would vote for the sender in `term`. Sent to all voters when the
    /// leader is silent (thesis §9.6).
    PreVote {
        /// The term that an election would be held in.
        term: Term,
        /// The last entry of the sender's log.
        last: EntryId,
    },
    PreVoteReply {
        /// The term that was asked about if granted, else the sender's own.
        term: Term,
        /// Whether the sender would vote for the candidate.
        granted: bool,
        /// The sender's last entry, if its log is more up to date and it has no live leader.
        better: Option<EntryId>,
    },
    /// RequestVote: from a candidate to all (§5.2).
    Vote {
        term: Term,
        /// The last entry of the candidate's log (§5.4.1).
        last: EntryId,
        /// Whether the campaign is a leadership transfer. If so, nodes with a live leader may vote
        /// too (thesis §4.2.3).
        transfer: bool,
    },
    /// Answer to `Vote`. A candidate sends its own vote to itself in this form.
    VoteReply {
        term: Term,
        /// Whether the sender votes for the candidate.
        granted: bool,
    },
    /// AppendEntries: from the leader to a follower (§5.3).
    Append {
        term: Term,
        /// The entry before the new ones.
        previous: EntryId,
        /// The new entries, or `None` to probe how far the logs agree.
        entries: Option<Batch>,
        commit: Index,
    },
    /// Answer to `Append` and `Install`. A leader acknowledges its own disk writes to itself in
    /// this form.
    AppendReply {
        term: Term,
        /// The extent to which the logs agree.
        result: AppendResult,
    },
    /// AppendEntries without entries: shows that the leader is alive (§5.2) and carries its commit
    /// index.
    Heartbeat {
        term: Term,
        /// The leader's commit index. Applies only as far as the follower knows that the logs
        /// agree.
        commit: Index,
        /// The last index that the follower acknowledged in this term. Restores that knowledge on a
        /// follower that restarted or lost a campaign. This is safe because the follower truncates
        /// none of these entries before it leaves the term.
        matched: Index,
        /// The read confirmation round to answer (thesis §6.4), or `None` if no reply is needed.
        round: Option<u64>,
    },
    /// Answer to a `Heartbeat` that asks for one.
    HeartbeatReply {
        term: Term,
        /// The round answered.
        round: u64,
        /// Time for which the follower promises not to vote, by its own clock. 0 if leases are off.
        promise_ms: u64,
    },
    /// Asks the target of a leadership transfer to campaign at once (thesis §3.10).
    TimeoutNow {
        term: Term,
        /// The leader's last entry. The message applies only if the receiver's log ends with this
        /// entry, so a late copy is ignored once the follower has received more.
        last: EntryId,
    },
    /// Requests the index that reads must wait for. A follower or learner sends one to its leader
    /// for all its waiting reads (thesis §6.4).
    ReadIndex {
        term: Term,
        /// The id of the request, echoed in the reply.
        id: ReadId,
    },
    ReadIndexReply {
        term: Term,
        id: ReadId,
        /// The read index, or the reason for refusal.
        result: ReadResult,
    },
    /// Proposals of a follower's user.
    Forward {
        term: Term,
        /// The lane: the follower's randomly chosen sequence id.
        lane: u64,
        /// The number of the first proposal.
        first: u64,
        commands: Vec<Bytes>,
    },
    /// Answer to all or part of a `Forward`. Sent before the entries.
    Forwarded {
        term: Term,
        /// The lane of the `Forward` that this message answers.
        lane: u64,
        /// The number of the first proposal.
        first: u64,
        /// The result of each proposal.
        answers: Vec<Answer>,
    },
    /// Announces that the idle leader hibernates, and lets its followers do the same.
    Rest {
        term: Term,
        /// The leader's last entry, which is committed.
        last: EntryId,
    },
    /// Requests missing entries. Sent after a failed campaign to a node whose log is more up to
    /// date. See the private module `catch_up`.
    Pull {
        term: Term,
        /// The last entry of the sender's log.
        last: EntryId,
        /// An entry that both hold: one that is committed, or was in the last piece.
        shared: EntryId,
    },
    /// Answer to `Pull`: a piece of the sender's log. It commits and acknowledges nothing.
    Pulled {
        /// The sender's term, at least that of all entries.
        term: Term,
        /// The entry before `entries`: one of the two that the `Pull` named.
        previous: EntryId,
        /// Some entries, without a gap.
        entries: Vec<Batch>,
        /// The last entry of the sender's log.
        last: EntryId,
    },
    /// InstallSnapshot: for a follower that lacks entries which the leader has compacted (§7). The
    /// snapshot's bytes travel along as an attachment.
    Install {
        term: Term,
        snapshot: Snapshot,
        /// The membership as of the snapshot.
        members: Arc<Membership>,
    },
}

/// The result of an append: how far the follower's log agrees with the leader's.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum AppendResult {
    /// The logs agree up to this index, and those entries are durable.
    Matches(Index),
    /// The follower does not hold the entry before the new ones.
    Conflict {
        /// The index of the rejected append's `previous` entry.
        previous: Index,
        /// The follower's last index.
        last: Index,
        /// The follower's first entry of the term that it has at `previous`, or at `last` if its
        /// log is too short (end of §5.3).
        hint: EntryId,
    },
}

impl Message {
    pub fn term(&self) -> Term {
        match self {
            Self::PreVote { term, .. }
            | Self::PreVoteReply { term, .. }
            | Self::Vote { term, .. }
            | Self::VoteReply { term, .. }
            | Self::Append { term, .. }
            | Self::AppendReply { term, .. }
            | Self::Heartbeat { term, .. }
            | Self::HeartbeatReply { term, .. }
            | Self::TimeoutNow { term, .. }
            | Self::Rest { term, .. }
            | Self::ReadIndex { term, .. }
            | Self::ReadIndexReply { term, .. }
            | Self::Forward { term, .. }
            | Self::Forwarded { term, .. }
            | Self::Pull { term, .. }
            | Self::Pulled { term, .. }
            | Self::Install { term, .. } => *term,
        }
    }

    pub(crate) fn is_reply(&self) -> bool {
        match self {
            Self::PreVoteReply { .. }
            | Self::VoteReply { .. }
            | Self::AppendReply { .. }
            | Self::HeartbeatReply { .. }
            | Self::ReadIndexReply { .. }
            | Self::Forwarded { .. }
            | Self::Pulled { .. } => true,
            Self::PreVote { .. }
            | Self::Vote { .. }
            | Self::Append { .. }
            | Self::Heartbeat { .. }
            | Self::TimeoutNow { .. }
            | Self::Rest { .. }
            | Self::ReadIndex { .. }
            | Self::Forward { .. }
            | Self::Pull { .. }
            | Self::Install { .. } => false,
        }
    }

    /// Whether the message is internally consistent, so that a correct node could have sent it.
    /// Decoding does not check this.
    pub(crate) fn is_well_formed(&self) -> bool {
        match self {
            Self::Append { term, previous, entries: Some(entries), .. } => {
                // Terms never decrease along a log, and no entry is newer than the leader that
                // sends it.
                entries.first().previous() == Some(previous.index)
                    && (previous.epoch..=*term).contains(&entries.epoch())
            }
            Self::Append { term, previous, entries: None, .. } => previous.epoch <= *term,
            Self::AppendReply { result: AppendResult::Conflict { previous, last, .. }, .. } => {
                (*previous).max(*last) < LAST_INDEX
            }
            Self::Install { term, snapshot, members } => {
                snapshot.index < LAST_INDEX && snapshot.epoch <= *term && !members.is_empty()
            }
            Self::Forward { first, commands, .. } => !commands.is_empty() && *first < LAST_INDEX.0,
            Self::Forwarded { first, answers, .. } => {
                *first < LAST_INDEX.0 && answers.iter().flatten().all(|index| *index < LAST_INDEX)
            }
            Self::TimeoutNow { term, last }
            | Self::Rest { term, last }
            | Self::Vote { term, last, .. } => last.epoch <= *term,
            // A pre-vote names the next term, which has no entries yet.
            Self::PreVote { term, last } => last.epoch < *term,
            Self::ReadIndexReply { result: ReadResult::Index(index), .. } => *index < LAST_INDEX,
            Self::Pull { term, last, shared } => {
                last.epoch <= *term && shared.epoch <= last.epoch && shared.index <= last.index
            }
            Self::Pulled { term, previous, entries, last } => {
                is_a_piece(*previous, entries, *last)
                    && last.epoch <= *term
                    && last.index < LAST_INDEX
            }
            Self::PreVoteReply { .. }
            | Self::VoteReply { .. }
            | Self::AppendReply { result: AppendResult::Matches(_), .. }
            | Self::Heartbeat { .. }
            | Self::HeartbeatReply { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { result: ReadResult::Busy | ReadResult::NotLeader, .. } => true,
        }
    }
}

impl synod_engine::Message for Message {
    fn class(&self) -> Class {
        // Entries and snapshots have their own lanes, so that heartbeats and votes never wait
        // behind them. `Forwarded` shares the lane of the entries, which must not overtake it.
        match self {
            Self::Append { .. }
            | Self::AppendReply { .. }
            | Self::Forward { .. }
            | Self::Forwarded { .. }
            | Self::Pulled { .. } => Class::Ordered { lane: 1 },
            Self::Install { .. } => Class::Ordered { lane: 2 },
            Self::PreVote { .. }
            | Self::PreVoteReply { .. }
            | Self::Vote { .. }
            | Self::VoteReply { .. }
            | Self::Heartbeat { .. }
            | Self::HeartbeatReply { .. }
            | Self::TimeoutNow { .. }
            | Self::Rest { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { .. }
            | Self::Pull { .. } => Class::Ordered { lane: 0 },
        }
    }

    fn attachment(&self) -> Option<Blob> {
        if let Self::Install { snapshot, .. } = self { Some(snapshot.blob) } else { None }
    }

    /// Only replies and read-index requests count in quorums. A leader is followed regardless of its
    /// incarnation, because a majority elected it as it is now.
    fn counts(&self) -> bool {
        match self {
            Self::PreVoteReply { .. }
            | Self::VoteReply { .. }
            | Self::AppendReply { .. }
            | Self::HeartbeatReply { .. }
            | Self::ReadIndex { .. } => true,
            Self::PreVote { .. }
            | Self::Vote { .. }
            | Self::Append { .. }
            | Self::Heartbeat { .. }
            | Self::TimeoutNow { .. }
            | Self::Rest { .. }
            | Self::ReadIndexReply { .. }
            | Self::Forward { .. }
            | Self::Forwarded { .. }
            | Self::Pull { .. }
            | Self::Pulled { .. }
            | Self::Install { .. } => false,
        }
    }

    /// A heartbeat that asks for no reply only announces a commit, as the next append does too.
    fn is_deferrable(&self) -> bool {
        matches!(self, Self::Heartbeat { round: None, .. })
    }

    /// Exempts a new leader's no-op, without which nothing could be committed or read. Also exempts
    /// a membership change, which may add a node with free disk space.
    fn fills_disk(&self) -> bool {
        match self {
            Self::Append { entries: Some(entries), .. } => {
                entries.payloads().iter().any(|payload| matches!(payload, Payload::Command(_)))
            }
            Self::Install { .. } | Self::Pulled { .. } | Self::Forward { .. } => true,
            Self::Append { entries: None, .. }
            | Self::AppendReply { .. }
            | Self::Forwarded { .. }
            | Self::Heartbeat { .. }
            | Self::HeartbeatReply { .. }
            | Self::TimeoutNow { .. }
            | Self::Rest { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { .. }
            | Self::Pull { .. }
            | Self::PreVote { .. }
            | Self::PreVoteReply { .. }
            | Self::Vote { .. }
            | Self::VoteReply { .. } => false,
        }
    }
}

/// Whether `entries` follow `previous` without a gap, have non-decreasing terms, and fit a log that
/// ends with `last`.
fn is_a_piece(previous: EntryId, entries: &[Batch], last: EntryId) -> bool {
    let mut end = previous;
    for batch in entries {
        if batch.first().previous() != Some(end.index) || batch.epoch() < end.epoch {
            return false;
        }
        end = EntryId { epoch: batch.epoch(), index: batch.last() };
    }
    end > previous && end.epoch <= last.epoch && end.index <= last.index
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use synod_engine::Message as _;

    use super::*;

    #[test]
    fn a_full_disk_still_takes_the_no_op_that_a_new_leader_commits_by() {
        let append = |payload| Message::Append {
            term: Term::default(),
            previous: EntryId::default(),
            entries: Some(Batch::new(Index(1), Term::default(), vec![payload])),
            commit: Index::ZERO,
        };
        assert!(!append(Payload::Noop).fills_disk());
        assert!(append(Payload::Command(Bytes::new())).fills_disk());
    }

    /// A reply that relies on an earlier promise counts only from the incarnation that made the
    /// promise. A leader is followed regardless of its incarnation.
    #[test]
    fn replies_count_in_quorums_and_requests_do_not() {
        let (term, last, commit) = (Term::default(), EntryId::default(), Index::ZERO);
        let answers = [
            Message::PreVoteReply { term, granted: true, better: None },
            Message::VoteReply { term, granted: true },
            Message::AppendReply { term, result: AppendResult::Matches(commit) },
            Message::HeartbeatReply { term, round: 0, promise_ms: 0 },
        ];
        assert!(answers.iter().all(Message::counts));
        let others = [
            Message::PreVote { term, last },
            Message::Vote { term, last, transfer: false },
            Message::Append { term, previous: last, entries: None, commit },
            Message::Heartbeat { term, commit, matched: commit, round: None },
            Message::TimeoutNow { term, last },
            Message::Rest { term, last },
            Message::Pull { term, last, shared: last },
        ];
        assert!(!others.iter().any(Message::counts));
    }
}
