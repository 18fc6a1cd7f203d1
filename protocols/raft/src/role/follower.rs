//! Follows a leader, or waits for one (§5.2, §5.3, §7).

mod forwarding;
mod reading;

use alloc::sync::Arc;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_consensus::{Batch, Event, Index, Membership, Refusal, Snapshot};
use synod_engine::{Instant, NodeId, Token};
use synod_log::{FollowerReads, Forwards, Transfer};

use crate::state::{Context, State};
use crate::{AppendResult, EntryId, Message, Rules, Timer};

/// The state of a follower.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Follower {
    pub(crate) leader: Option<NodeId>,
    /// Time of the last message from the leader.
    last_contact: Option<Instant>,
    /// Whether this node hibernates with its leader. No election timer runs then.
    pub(crate) asleep: bool,
    /// The last index at which the log is known to match the leader's.
    shared: Index,
    /// The index that the next flush acknowledges.
    acknowledge: Option<Index>,
    /// A transfer that this node started as leader, pending until the next leader is known (thesis
    /// §3.10).
    pub(crate) transfer: Option<Transfer>,
    reads: FollowerReads,
    forwards: Forwards,
}

impl Follower {
    /// A node before its first input.
    pub(crate) fn idle() -> Self {
        Self {
            leader: None,
            last_contact: None,
            asleep: false,
            shared: Index::ZERO,
            acknowledge: None,
            transfer: None,
            reads: FollowerReads::default(),
            forwards: Forwards::default(),
        }
    }

    /// Follows `leader`, if there is one.
    pub(crate) fn new<R: Rules>(
        state: &State<R>,
        context: &mut Context<'_, R>,
        leader: Option<NodeId>,
    ) -> Self {
        context.cancel_timer(Timer::Heartbeat);
        context.cancel_timer(Timer::Transfer);
        Self { leader, shared: state.commit, ..Self::idle() }
    }

    /// Whether a message from the leader arrived within the shortest election timeout (thesis
    /// §9.6).
    pub(crate) fn has_live_leader<R: Rules>(&self, state: &State<R>, now: Instant) -> bool {
        self.contact_valid_for(state, now).is_some_and(|left| !left.is_zero())
    }

    /// The remaining time for which the leader counts as live. `None` if no message from it arrived
    /// since it became leader, or since its link broke.
    pub(crate) fn contact_valid_for<R: Rules>(
        &self,
        state: &State<R>,
        now: Instant,
    ) -> Option<Duration> {
        let (last_contact, timeout) =
            (self.last_contact?, state.config.timing.election_timeout_min());
        Some(if self.asleep { timeout } else { timeout.saturating_sub(now.since(last_contact)) })
    }

    /// Resets the election timer. On expiry, a node that may not lead only forgets its leader.
    pub(crate) fn wait<R: Rules>(&self, state: &State<R>, context: &mut Context<'_, R>) {
        if state.may_lead() || self.leader.is_some() || self.transfer.is_some() {
            let timeout = state.election_timeout(context.random());
            context.set_timer(Timer::Election, timeout);
        }
    }

    /// Records a message from the leader and resets the election timer.
    pub(crate) fn record_contact<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        (self.last_contact, self.asleep) = (Some(context.now()), false);
        self.wait(state, context);
    }

    /// Handles `Rest` from a leader whose log ends with `last`. Hibernates if this node has the
    /// whole log, knows that it is committed, and has no pending forwarded proposals.
    pub(crate) fn rest<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        last: EntryId,
    ) {
        if state.log.last() == last && state.commit == last.index && self.forwards.is_empty() {
            self.asleep = true;
            context.cancel_timer(Timer::Election);
        }
    }

    /// Ends hibernation and restarts the election timer.
    pub(crate) fn wake<R: Rules>(&mut self, state: &State<R>, context: &mut Context<'_, R>) {
        if self.asleep {
            self.record_contact(state, context);
        }
    }

    /// Shortens the election timeout when the link to the leader breaks, since the leader has
    /// probably died. The pre-vote protects a leader that other nodes can still reach.
    pub(crate) fn link_closed<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
        peer: NodeId,
    ) {
        if self.leader == Some(peer) {
            context.emit_all_now(self.reads.refuse(None));
            context.emit_all_now(self.forwards.lose());
        }
        if self.leader == Some(peer) && self.last_contact.take().is_some() && state.may_lead() {
            self.asleep = false;
            let soon = state.config.timing.election_timeout_min() / 2;
            let timeout = context.random().duration(soon / 8, soon);
            context.set_timer(Timer::Election, timeout);
        }
    }

    /// Cancels a request of the local user.
    pub(crate) fn cancel<R: Rules>(&mut self, context: &mut Context<'_, R>, token: Token) {
        if let Some(transfer) = self.transfer.take_if(|transfer| transfer.is_for(token)) {
            context.emit_all_now(transfer.cancel());
        } else if self.reads.cancel(token) || self.forwards.cancel(token) {
            context.emit_now(Event::Refused { token, refusal: Refusal::Cancelled });
        }
    }

    /// AppendEntries, receiver's part (figure 2): accepts the entries if the logs agree before
    /// them. Ignores entries that would replace committed ones or make terms decrease, since no
    /// correct leader sends those.
    pub(crate) fn append<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        leader: NodeId,
        previous: EntryId,
        entries: Option<Batch>,
        commit: Index,
    ) {
        assert_eq!(self.leader, Some(leader), "a follower answers only its own leader");
        if state.applying_lags() {
            return;
        }
        let (base, last) = (state.log.base(), state.log.last());
        let is_compacted = previous.index < base.index;
        let disagrees = !state.log.holds(previous) && state.rules().consistency_check();
        if previous.index > last.index || disagrees && !is_compacted {
            let hint_index = previous.index.min(last.index);
            let hint = state
                .log
                .first_of_epoch_at(hint_index)
                .expect("the index is between the log's base and its last entry");
            let result =
                AppendResult::Conflict { previous: previous.index, last: last.index, hint };
            context.send(leader, Message::AppendReply { term: state.term(), result });
            return;
        }
        let end = entries.as_ref().map_or(previous.index, Batch::last);
        if let Some(new_entries) = entries.and_then(|entries| new_entries(state, &entries)) {
            let before = new_entries.first().previous().and_then(|index| state.log.epoch_at(index));
            let fits = new_entries.first() > state.commit && before <= Some(new_entries.epoch());
            if !fits {
                return;
            }
            let has_members = new_entries.members().is_some();
            state.store(context, new_entries);
            if has_members {
                self.wait(state, context);
            }
        }
        self.shares(end);
        self.commit(state, context, commit);
    }

    /// Confirms at once that the sender of a heartbeat is the leader, without acknowledging any
    /// entries. With leases, also promises not to vote for a while.
    pub(crate) fn confirm<R: Rules>(
        &self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        leader: NodeId,
        round: u64,
    ) {
        assert_eq!(self.leader, Some(leader), "a follower answers only its own leader");
        let (term, promise_ms) = (state.term(), state.promise(context.now()));
        context.send_now(leader, Message::HeartbeatReply { term, round, promise_ms });
    }

    /// Applies a heartbeat's commit index, as far as this node or the leader knows that the logs
    /// agree.
    pub(crate) fn learn_commit<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        commit: Index,
        matched: Index,
    ) {
        self.shared = self.shared.max(matched.min(state.log.last().index));
        self.commit(state, context, commit);
    }

    /// InstallSnapshot, receiver's part (figure 13). The snapshot's data is already durable here. A
    /// snapshot with an earlier term than the last committed entry is ignored, since no correct
    /// leader sends one.
    pub(crate) fn install<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        snapshot: Snapshot,
        members: Arc<Membership>,
    ) {
        if snapshot.index > state.commit {
            if Some(snapshot.epoch) < state.log.epoch_at(state.commit) {
                return;
            }
            state.install(context, snapshot, members);
            context.emit_all_now(self.forwards.passed(state.commit));
            context.emit_all_now(self.reads.ready(state.commit));
            self.wait(state, context);
        }
        self.shares(snapshot.index);
    }

    /// Acknowledges the entries accepted since the last flush, once they are durable. Also sends
    /// read-index requests and forwarded proposals.
    pub(crate) fn flush<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        self.ask_for_reads(state, context);
        self.send_forwards(state, context);
        if let (Some(leader), Some(index)) = (self.leader, self.acknowledge.take()) {
            let result = AppendResult::Matches(index);
            let reply = Message::AppendReply { term: state.term(), result };
            if state.rules().entries_are_durable() {
                context.send(leader, reply);
            } else {
                context.send_now(leader, reply);
            }
        }
    }

    /// Records that the log matches the leader's up to `index`.
    fn shares(&mut self, index: Index) {
        self.shared = self.shared.max(index);
        self.acknowledge = self.acknowledge.max(Some(index));
    }

    fn commit<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        commit: Index,
    ) {
        let last = state.log.last().index;
        let forwards = &mut self.forwards;
        let to = commit.min(self.shared).min(last);
        state.commit_to(context, to, |last| forwards.committed(last));
        context.emit_all_now(self.reads.ready(state.commit));
    }

    /// Leaves the follower role and ends all pending requests. A pending transfer is returned
    /// instead, since it may have succeeded.
    pub(crate) fn retire<R: Rules>(
        mut self,
        context: &mut Context<'_, R>,
        leader: Option<NodeId>,
    ) -> Option<Transfer> {
        if self.reads.is_timed() {
            context.cancel_timer(Timer::Read);
        }
        context.emit_all_now(self.reads.refuse(leader));
        if self.forwards.is_timed() {
            context.cancel_timer(Timer::Forward);
        }
        context.emit_all_now(self.forwards.end(leader));
        self.transfer
    }
}

/// Omits the time of the leader's last message: the node's fingerprint hashes its age instead.
impl Hash for Follower {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self {
            leader,
            last_contact: _,
            asleep,
            shared,
            acknowledge,
            transfer,
            reads,
            forwards,
        } = self;
        (leader, asleep, shared, acknowledge, transfer, reads, forwards).hash(hasher);
    }
}

/// The part of `entries` that the log lacks, from the first difference on (figure 2: "if an existing
/// entry conflicts with a new one, delete it and all that follow it").
pub(crate) fn new_entries<R: Rules>(state: &State<R>, entries: &Batch) -> Option<Batch> {
    let mut first = entries.first().max(state.log.base().index.next());
    while first <= entries.last() && state.log.epoch_at(first) == Some(entries.epoch()) {
        first = first.next();
    }
    entries.slice(first..=entries.last())
}
