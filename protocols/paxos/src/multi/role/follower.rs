//! Follows a leader, or waits for one. Accepts the leader's values in any order, and learns which
//! are chosen (*Paxos Made Simple* §2.2, §2.3, §3).

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use synod_consensus::{Batch, Index, Membership, Snapshot};
use synod_engine::{Instant, NodeId};
use synod_log::FollowerRequests;

use crate::multi::state::{Context, State};
use crate::multi::{Message, Rules, Timer};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Follower {
    pub(crate) leader: Option<NodeId>,
    /// Time of the last message from the leader.
    last_contact: Option<Instant>,
    /// This node has all values up to here: accepted in the leader's ballot, or known to be chosen.
    prefix: Index,
    /// Bytes of values accepted after a gap.
    gapped_bytes: usize,
    /// Whether the next flush acknowledges the prefix.
    acknowledges: bool,
    /// Runs after the prefix that the next flush also acknowledges, as first and last instance.
    beyond: Vec<(Index, Index)>,
    learning: Learning,
    pub(crate) requests: FollowerRequests,
}

/// The leader's reported progress, used to detect missing values.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Learning {
    /// The last instance that the leader knows to be chosen.
    chosen: Index,
    /// The last proposed instance as of the heartbeat before the last. It should have arrived by
    /// now.
    due: Index,
    /// The last proposed instance as of the last heartbeat.
    last: Index,
    /// The prefix at the last heartbeat; `None` before the first.
    prefix: Option<Index>,
    /// The first instance of the pending `Learn` request.
    asked: Option<Index>,
}

impl Follower {
    /// A node before its first input.
    pub(crate) fn idle() -> Self {
        Self {
            leader: None,
            last_contact: None,
            prefix: Index::ZERO,
            gapped_bytes: 0,
            acknowledges: false,
            beyond: Vec::new(),
            learning: Learning::default(),
            requests: FollowerRequests::default(),
        }
    }

    /// Follows `leader`, if there is one, whose ballot is promised.
    pub(crate) fn new<R: Rules>(
        state: &State<R>,
        context: &mut Context<'_, R>,
        leader: Option<NodeId>,
    ) -> Self {
        context.cancel_timer(Timer::Heartbeat);
        context.cancel_timer(Timer::Transfer);

        // Values from earlier ballots count only if they are known to be chosen.
        let mut follower = Self { leader, prefix: state.replica.commit, ..Self::idle() };
        follower.advance_prefix(state);
        follower
    }

    /// Whether a message from the leader arrived within the shortest election timeout.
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
        Some(timeout.saturating_sub(now.since(last_contact)))
    }

    /// Resets the election timer. On expiry, a node that may not lead forgets its leader and asks a
    /// peer for missed values.
    pub(crate) fn wait<R: Rules>(&self, state: &State<R>, context: &mut Context<'_, R>) {
        let timeout = state.election_timeout(context.random());
        context.set_timer(Timer::Election, timeout);
    }

    /// Whether this node has all values up to `last`, and no later one from its leader.
    pub(crate) fn has_exactly<R: Rules>(&self, state: &State<R>, last: Index) -> bool {
        // Values of earlier ballots may lie beyond the leader's last instance. They stay there until
        // the leader proposes as many, which never happens in an idle group.
        let mut beyond = state.slots.range(last.next(), state.slots.last());
        self.prefix == last && beyond.all(|run| run.epoch() < state.promised.epoch())
    }

    /// Records a message from the leader and resets the election timer.
    pub(crate) fn record_contact<R: Rules>(
        &mut self,
        state: &State<R>,
        context: &mut Context<'_, R>,
    ) {
        self.last_contact = Some(context.now());
        self.wait(state, context);
    }

    /// Shortens the election timeout when the link to the leader breaks, since the leader has
    /// probably died. Acceptors that can still reach the leader keep it.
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
        if had_contact && state.may_lead() {
            // All followers see a crash at the same time, so the delay is still random (§2.4).
            let soon = state.config.timing.election_timeout_min() / 2;
            let timeout = context.random().duration(soon / 8, soon);
            context.set_timer(Timer::Election, timeout);
        }
    }

    /// Phase 2, acceptor's part (§2.2): accepts the values even after a gap, as long as the bytes
    /// after a gap stay within the limit.
    pub(crate) fn accept<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        batch: &Batch,
        chosen: Index,
    ) {
        let first = batch.first();
        let last = batch.last();
        let follows = first <= self.prefix.next();

        // Values after a gap cannot be applied, and stay in memory. An acceptor may ignore any
        // request without harming safety (§2.2).
        let is_full = !follows && self.gapped_bytes > state.config.bounds.max_in_flight_bytes;
        if state.replica.applying_lags() || is_full {
            return;
        }

        state.accept(context, batch);
        if follows {
            self.advance_prefix(state);
        } else {
            self.gapped_bytes += batch.size_bytes();
            match self.beyond.last_mut() {
                Some((_, end)) if end.next() == first => *end = last,
                Some(_) | None => self.beyond.push((first, last)),
            }
        }

        // A duplicate is acknowledged too, because the first reply may have been lost.
        self.acknowledges = true;
        self.learn_chosen(state, context, chosen);
    }

    /// Handles a heartbeat's chosen index. A regular heartbeat also carries the leader's last
    /// instance, which reveals missing values.
    pub(crate) fn heartbeat<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        chosen: Index,
        prefix: Index,
        last: Option<Index>,
    ) {
        self.learn_chosen(state, context, chosen);
        let Some(last) = last else { return };

        // The leader knows of less than this node has, so an acknowledgement may have been lost.
        self.acknowledges |= prefix < self.prefix;

        // Heartbeats overtake values. A proposed value counts as missing only after a whole
        // interval in which the prefix did not advance.
        let learning = &mut self.learning;
        let is_stuck = learning.prefix.is_none_or(|before| before == self.prefix);
        learning.due = learning.last;
        learning.last = last;
        learning.prefix = Some(self.prefix);
        if is_stuck
            && self.prefix < learning.chosen.max(learning.due)
            && !state.replica.applying_lags()
        {
            self.ask(state, context);
        }
    }

    /// Confirms at once that the sender of a heartbeat is the leader, without acknowledging any
    /// values. With leases, also commits to promising no other ballot for a while.
    pub(crate) fn confirm<R: Rules>(
        &self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        leader: NodeId,
        round: u64,
    ) {
        assert_eq!(self.leader, Some(leader), "a follower answers only its own leader");
        let ballot = state.promised;
        let promise_ms = state.replica.promise_lease(context.now());

        // The reply does not wait for the disk, so a slow sync delays neither reads nor the
        // leader's quorum check. `message.rs` explains why that is safe.
        context.send_now(leader, Message::HeartbeatReply { ballot, round, promise_ms });
    }

    /// Handles chosen values that this node lacked.
    pub(crate) fn learned<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        values: Vec<Batch>,
        chosen: Index,
    ) {
        if state.replica.applying_lags() {
            return;
        }

        let known = state.learn(context, values);
        self.commit(state, context, known);

        // The learned values may have closed a gap, so that later acceptances join the prefix.
        self.advance_prefix(state);
        self.acknowledges = true;
        self.learn_chosen(state, context, chosen);
    }

    /// Installs a snapshot in place of missing values. Its data is already durable here.
    pub(crate) fn install<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        snapshot: Snapshot,
        members: Arc<Membership>,
    ) {
        // An older snapshot would take the state machine back.
        if snapshot.index > state.replica.commit {
            state.install(context, snapshot, members);
            self.requests.snapshot_installed(&state.replica, context);
            self.advance_prefix(state);
            self.learn_chosen(state, context, self.learning.chosen);
            self.wait(state, context);
        }
        self.acknowledges = true;
    }

    /// Acknowledges the values accepted since the last flush, once they are durable. Also requests
    /// read indices and missing values.
    pub(crate) fn flush<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>) {
        if let Some(leader) = self.leader {
            self.requests.flush(&mut state.replica, context, leader, state.promised.epoch());
        }

        // The next piece is requested as soon as the last one arrives, not at the next heartbeat.
        let learning = &self.learning;
        if learning.asked.is_some_and(|asked| asked <= self.prefix) {
            self.learning.asked = None;
            if self.prefix < self.learning.chosen.max(self.learning.due)
                && !state.replica.applying_lags()
            {
                self.ask(state, context);
            }
        }

        if core::mem::take(&mut self.acknowledges) {
            self.acknowledge(state, context);
        }
    }

    fn acknowledge<R: Rules>(&mut self, state: &State<R>, context: &mut Context<'_, R>) {
        let prefix = self.prefix;
        self.beyond.retain(|(_, last)| *last > prefix);
        let Some(leader) = self.leader else { return };
        let ballot = state.promised;
        let chosen = state.replica.commit;
        let mut send = |beyond| {
            let accepted = Message::Accepted { ballot, prefix, beyond, chosen };

            // The leader counts this reply towards a majority, so it must survive a crash (§2.5).
            if state.rules().accept_is_durable() {
                context.send(leader, accepted);
            } else {
                context.send_now(leader, accepted);
            }
        };
        if self.beyond.is_empty() {
            return send(None);
        }
        self.beyond.drain(..).for_each(|beyond| send(Some(beyond)));
    }

    /// Asks the leader for missing values.
    fn ask<R: Rules>(&mut self, state: &State<R>, context: &mut Context<'_, R>) {
        if let Some(leader) = self.leader {
            let ballot = state.promised;
            let from = self.prefix.next();
            self.learning.asked = Some(from);
            context.send_now(leader, Message::Learn { ballot, from });
        }
    }

    /// Advances `prefix` as far as the stored values allow.
    fn advance_prefix<R: Rules>(&mut self, state: &State<R>) {
        // The leader announces only an index, not the values. They are the same here only if this
        // node accepted them in the leader's ballot.
        let within = state.rules().chosen_in_own_ballot_only().then(|| state.promised.epoch());
        self.prefix = state.slots.contiguous(self.prefix.max(state.replica.commit), within);
        if self.prefix == state.slots.last() {
            self.gapped_bytes = 0;
        }
    }

    /// Applies the leader's chosen index, but only to values accepted in the leader's ballot
    /// (§2.3). A value accepted in another ballot may differ from the chosen one.
    fn learn_chosen<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        chosen: Index,
    ) {
        // The highest index counts, because a heartbeat can overtake the values that it announces.
        self.learning.chosen = self.learning.chosen.max(chosen);
        self.commit(state, context, self.learning.chosen.min(self.prefix));
    }

    fn commit<R: Rules>(&mut self, state: &mut State<R>, context: &mut Context<'_, R>, to: Index) {
        let members = state.replica.members.since();
        state.commit_to(context, to, |last| self.requests.committed(last));
        self.requests.answer_reads(&state.replica, context);

        // The leader proposes nothing more until the new members confirm that they know the change.
        if state.replica.members.since() > members {
            self.acknowledges = true;
            self.wait(state, context);
        }
    }
}

/// Omits the time of the leader's last message: the node's fingerprint hashes its age instead.
impl Hash for Follower {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self {
            leader,
            last_contact: _,
            prefix,
            gapped_bytes,
            acknowledges,
            beyond,
            learning,
            requests,
        } = self;
        (leader, prefix, gapped_bytes, acknowledges, beyond, learning).hash(hasher);
        requests.hash(hasher);
    }
}
