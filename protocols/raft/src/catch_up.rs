//! Catch-up without a leader: a node that could get a majority, but whose log is behind, fetches
//! the missing entries before it campaigns again.
//!
//! **Why.** In the constrained partition of Omni-Paxos (EuroSys 2023, section 2), all nodes can
//! reach only one node, whose log is stale. That node could get a majority but may not lead
//! (§5.4.1). The nodes that may lead cannot get a majority. Plain Raft stalls until a link
//! recovers. It also stalls if the only up-to-date node has priority 0. The model is MongoDB's
//! catch-up. Pulled entries keep their original terms.
//!
//! **How.** A voter without a leader may refuse a pre-vote only because its own log is more up to
//! date. It then includes its last entry in the reply. A candidate whose pre-vote campaign failed
//! *pulls* from the best of these voters. It sends its last entry and an entry that both are known
//! to hold, initially its last committed one. The voter picks the later of the two that it holds,
//! and returns the entries after it, piece by piece. The candidate campaigns when its log ends as
//! the voter's did. It acknowledges nothing, and no other node changes state. Pulls are neither
//! served nor accepted while there is a leader, because the leader brings all nodes up to date.
//!
//! **Why it is safe.** Let L be the puller's log, which ends in term l. Let M be the sender's log
//! when it answered, at least as up to date as L: last(M) >= last(L), the comparison of §5.4.1. The
//! part of L that diverges from M is truncated. Two properties must hold.
//!
//! *No leader counts this node for a truncated entry.* A leader of term t commits by counting the
//! holders of some entry f of term t itself (§5.4.2). This node can be counted only if f is in L,
//! and then t <= l. Claim: M then holds f as well, or f is never committed by counting.
//!
//! * If both logs end in the same term, M holds last(L): that term's leader wrote both last
//!   entries, at most one per index, and L's is not after M's. By Log Matching L is a prefix of M,
//!   and nothing is truncated.
//! * Otherwise M ends in a later term u > l >= t, with an entry that the leader of u wrote. Suppose
//!   f was committed in term t, or a majority had it before u's leader was elected. By Leader
//!   Completeness that leader had f before its own entries, and by Log Matching M has f too. If
//!   not, a majority had by then promised to accept nothing more from the leader of t, so that
//!   leader never commits f.
//!
//! *No leader believes that this node still holds a truncated entry.* The leader of this node's own
//! term may still be active elsewhere, and t may be later than u. While that leader brought this
//! node up to date, the node may have acknowledged entries of L from before term t, and received
//! none of term t. The leader does not count this node for any commit yet. But its heartbeats state
//! how far the logs agree, and the node would commit up to there. The node therefore durably enters
//! the next term before it truncates, and then rejects the old leader. That is the rule
//! [`Rules::new_term_before_cut`]. An entry that is committed elsewhere may be truncated here, as
//! it may be by a leader of an earlier term in plain Raft. Invariant 7 states that this never
//! happens to a log that may have been counted.
//!
//! By Log Matching again, the entries that both logs hold are a common prefix, and the entries
//! after it are as some leader wrote them. The node's state is as if it had followed that leader.
//! This holds after every piece, so the node may crash between pieces, and the next piece may come
//! from another node or another log. M must be at least as up to date as L *when the piece is
//! accepted*. A late piece, arriving after the node has followed a leader, could truncate entries
//! that this leader counted. That is the rule [`Rules::catch_up_on_better_log_only`].
//!
//! A piece carries the sender's term, which is at least that of all its entries, and is valid only
//! in that term. No log therefore holds an entry of a later term than its node's.
//!
//! **Limits.** A voter sends nothing if the missing entries are compacted or only on disk. Only
//! leaders send snapshots and evicted entries.
//!
//! Next: `elections.rs`.

use alloc::vec::Vec;

use synod_consensus::{Batch, Index};
use synod_engine::{Context, NodeId};

use crate::role::{Becomes, Campaign, Phase, Role};
use crate::state::State;
use crate::{EntryId, Message, Raft, Rules};

impl<R: Rules> Raft<R> {
    /// Requests missing entries, if the failed campaign found a more up-to-date log.
    pub(crate) fn pull(&self, context: &mut Context<'_, Self>, better: Option<(EntryId, NodeId)>) {
        let log = &self.state.log;
        let commit = self.state.replica.commit;
        if let Some((_, from)) = better.filter(|(last, _)| *last > log.last()) {
            // The logs may diverge anywhere after the commit index, so that is the fallback.
            let epoch = log.epoch_at(commit).expect("committed entries are in the log");
            self.pull_behind(context, from, EntryId { index: commit, epoch });
        }
    }

    fn pull_behind(&self, context: &mut Context<'_, Self>, from: NodeId, shared: EntryId) {
        let term = self.state.term();
        let last = self.state.log.last();
        context.send(from, Message::Pull { term, last, shared });
    }

    /// Sends a piece of its own log to a node whose log is behind.
    pub(crate) fn pull_asked(
        &self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        last: EntryId,
        shared: EntryId,
    ) {
        let log = &self.state.log;

        // A shared entry implies a shared prefix (Log Matching). The later of the two saves more.
        let held = [last, shared].into_iter().find(|entry| log.holds(*entry));
        let Some(previous) = held.filter(|_| !self.has_live_leader(context.now())) else { return };
        let entries = piece(&self.state, previous.index.next());
        if !entries.is_empty() {
            let term = self.state.term();
            let last = log.last();
            context.send(from, Message::Pulled { term, previous, entries, last });
        }
    }

    /// Accepts a piece of a more up-to-date log. Conflicting entries are replaced, in a new term.
    /// Campaigns once the log is complete, and otherwise requests the next piece.
    pub(crate) fn pulled(
        &mut self,
        context: &mut Context<'_, Self>,
        from: NodeId,
        previous: EntryId,
        entries: Vec<Batch>,
        last: EntryId,
    ) {
        // A follower's log belongs to its leader. A candidate must keep the log that its voters
        // compared (§5.4.1).
        let is_waiting = match &self.role {
            Role::Follower(follower) => follower.leader.is_none(),
            Role::Candidate(candidate) => candidate.phase == Phase::PreVotes,
            Role::Leader(_) => false,
        };

        // The comparison is repeated for each piece, because a leader may have extended this log
        // since the request.
        let is_better =
            last > self.state.log.last() || !self.state.rules().catch_up_on_better_log_only();
        if !is_waiting || !is_better || !self.state.log.holds(previous) {
            return;
        }

        let mut end = previous;
        for batch in entries {
            end = EntryId { epoch: batch.epoch(), index: batch.last() };
            let Some(new_entries) = self.state.log.lacking(&batch) else { continue };

            // No correct node's log conflicts with a committed entry.
            if new_entries.first() <= self.state.replica.commit {
                return;
            }

            // This term's leader may believe that this node holds the entries about to be removed.
            // In a later term, its heartbeats are rejected.
            let cuts = new_entries.first() <= self.state.log.last().index;
            if cuts && self.state.rules().new_term_before_cut() {
                self.enter(context, self.state.term().next());
            }
            self.state.store(context, new_entries);
        }

        if end < last {
            self.pull_behind(context, from, end);
        } else if self.state.may_lead() {
            self.become_(context, Becomes::Candidate(Campaign::PreVote));
        }
    }
}

/// The entries from `first` on that fit into one message, in batches. Empty if they are not in
/// memory.
fn piece<R: Rules>(state: &State<R>, first: Index) -> Vec<Batch> {
    let mut room = state.config.bounds.max_append_bytes;
    let mut entries = Vec::new();
    if first <= state.log.evicted().index {
        return entries;
    }

    for batch in state.log.range(first, state.log.last().index) {
        if !entries.is_empty() && batch.size_bytes() > room {
            break;
        }

        let head = batch.head(room);
        let is_whole = head.last() == batch.last();
        room = room.saturating_sub(head.size_bytes());
        entries.push(head);
        if !is_whole {
            break;
        }
    }
    entries
}
