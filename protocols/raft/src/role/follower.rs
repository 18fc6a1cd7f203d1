//! Follows a leader, or waits for one (§5.2, §5.3, §7).

use alloc::sync::Arc;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_consensus::{Batch, Index, Membership, Snapshot};
use synod_engine::{Instant, NodeId};
use synod_log::FollowerRequests;

use crate::state::{Context, State};
use crate::{AppendResult, EntryId, Message, Rules, Timer};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Follower {
    pub(crate) leader: Option<NodeId>,
    /// Time of the last message from the leader.
    last_contact: Option<Instant>,
    /// Whether this node hibernates with its leader. No election timer runs then.
    pub(crate) asleep: bool,
    /// The last index at which the log is known to match the leader's.
    shared: Index,
    /// The leader's commit index while it is beyond `shared`, and otherwise zero.
    early_commit: Index,
    /// The index that the next flush acknowledges.
    acknowledge: Option<Index>,
    pub(crate) requests: FollowerRequests,
}

impl Follower {
    /// A node before its first input.
    pub(crate) fn idle() -> Self {
        Self {
            leader: None,
            last_contact: None,
            asleep: false,
            shared: Index::ZERO,
            early_commit: Index::ZERO,
            acknowledge: None,
            requests: FollowerRequests::default(),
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

        // Only committed entries are known to match the new leader's log (Leader Completeness).
        Self { leader, shared: state.replica.commit, ..Self::idle() }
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
        let last_contact = self.last_contact?;
        let timeout = state.config.timing.election_timeout_min();

        // A hibernating leader is silent by design, so the contact does not age.
        Some(if self.asleep { timeout } else { timeout.saturating_sub(now.since(last_contact)) })
    }

    /// Resets the election timer. On expiry, a node that may not lead only forgets its leader.
    pub(crate) fn wait<R: Rules>(&self, state: &State<R>, context: &mut Context<'_, R>) {
        if state.may_lead() || self.leader.is_some() || self.requests.transfer.is_some() {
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
        self.last_contact = Some(context.now());
        self.asleep = false;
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
        // A node that stays awake times out, and its pre-vote wakes the leader.
        let is_complete = state.log.last() == last && state.replica.commit == last.index;
        if is_complete && !self.requests.has_proposals() {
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
        if self.leader != Some(peer) {
            return;
        }

        self.requests.link_closed(context, None);
        let had_contact = self.last_contact.take().is_some();
        if had_contact && state.may_lead() && state.rules().pre_vote() {
            self.asleep = false;

            // All followers see a crash at the same time, so the delay is still random (§5.2).
            let soon = state.config.timing.election_timeout_min() / 2;
            let timeout = context.random().duration(soon / 8, soon);
            context.set_timer(Timer::Election, timeout);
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

        // Dropping the append bounds the memory. The leader treats it as lost, and sends it again.
        if state.replica.applying_lags() {
            return;
        }

        let base = state.log.base();
        let last = state.log.last();

        // The consistency check: if the previous entry matches, so does the whole log before it
        // (§5.3). A compacted entry is committed, so it matches without a check.
        let is_compacted = previous.index < base.index;
        let disagrees = !state.log.holds(previous) && state.rules().consistency_check();
        if previous.index > last.index || (disagrees && !is_compacted) {
            // The hint lets the leader skip a whole term per round trip (end of §5.3).
            let hint_index = previous.index.min(last.index);
            let hint = state
                .log
                .first_of_epoch_at(hint_index)
                .expect("the index is between the log's base and its last entry");
            let result =
                AppendResult::Conflict { previous: previous.index, last: last.index, hint };

            // A rejection promises nothing, so the search for agreement needs no disk.
            context.send_now(leader, Message::AppendReply { term: state.term(), result });
            return;
        }

        let end = entries.as_ref().map_or(previous.index, Batch::last);
        if let Some(new_entries) = entries.and_then(|entries| state.log.lacking(&entries)) {
            if !state.log.may_store(&state.replica, &new_entries) {
                return;
            }
            let has_members = new_entries.members().is_some();
            state.store(context, new_entries);

            // The entry may have made this node a voter, which needs an election timer.
            if has_members {
                self.wait(state, context);
            }
        }

        // The append proves agreement only up to its own end. Later entries in this log may be left
        // over from another leader (figure 2).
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
        let term = state.term();
        let promise_ms = state.replica.promise_lease(context.now());

        // The reply does not wait for the disk, so a slow sync delays neither reads nor the
        // leader's quorum check. `message.rs` explains why that is safe.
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
        // An older snapshot would take the state machine back.
        if snapshot.index > state.replica.commit {
            if Some(snapshot.epoch) < state.log.epoch_at(state.replica.commit) {
                return;
            }
            state.install(context, snapshot, members);
            self.requests.snapshot_installed(&state.replica, context);
            self.requests.answer_reads(&state.replica, context);
            self.wait(state, context);
        }

        // A duplicate is acknowledged too, because the first reply may have been lost.
        self.shares(snapshot.index);
    }

    /// Acknowledges the entries accepted since the last flush, once they are durable. Also sends
    /// read-index requests and forwarded proposals.
    pub(crate) fn flush<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        if let Some(leader) = self.leader {
            self.requests.flush(&mut state.replica, context, leader, state.hard.term);
        }

        if let (Some(leader), Some(index)) = (self.leader, self.acknowledge.take()) {
            let result = AppendResult::Matches(index);
            let reply = Message::AppendReply { term: state.term(), result };

            // The leader commits on this reply, so the entries must survive a crash first (figure
            // 2).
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

        // Entries after `shared` may differ from those that the leader committed (figure 2).
        let commit = commit.max(self.early_commit);
        let to = commit.min(self.shared).min(last);

        // A heartbeat can overtake the entries that it commits, since it has its own lane. If its
        // index were forgotten, they would wait here for the next heartbeat.
        self.early_commit = if commit > to { commit } else { Index::ZERO };

        let own = &mut |last| self.requests.committed(last);
        state.log.commit_to(&mut state.replica, context, to, own);
        self.requests.answer_reads(&state.replica, context);
    }
}

/// Omits the time of the leader's last message: the node's fingerprint hashes its age instead.
impl Hash for Follower {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self { leader, last_contact: _, asleep, shared, early_commit, acknowledge, requests } =
            self;
        (leader, asleep, shared, early_commit, acknowledge, requests).hash(hasher);
    }
}
