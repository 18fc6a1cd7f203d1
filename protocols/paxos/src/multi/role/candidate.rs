//! Phase 1, for all instances from the first that is not known to be chosen (*Paxos Made Simple*
//! §2.2, §3): gets a ballot promised, and finds out what may have been chosen.
//!
//! The candidate promises its own ballot last, once that completes a majority. Until then it can
//! still return to a leader that was only briefly silent. Accepted values arrive in pieces,
//! requested one by one. Values that an acceptor knows to be chosen are learned from it first
//! (`serving.rs`).

use alloc::vec::Vec;

use synod_consensus::{Batch, Index};
use synod_engine::quorum::{Outcome, Tally};
use synod_engine::{NodeId, SmallMap, SmallSet};

use crate::Ballot;
use crate::multi::role::Becomes;
use crate::multi::slots::Slots;
use crate::multi::state::{Context, State};
use crate::multi::{Message, Rules, Timer};

/// The replies that a candidate has received.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Candidate {
    pub(crate) ballot: Ballot,
    /// The old leader's ballot, if this is a leadership transfer.
    pub(crate) handover: Option<Ballot>,
    /// The first instance in the `Prepare`.
    from: Index,
    reports: SmallMap<NodeId, Report>,
    /// The values that other acceptors reported: for each instance, the one of the highest ballot.
    pub(crate) gathered: Slots,
    refusals: Tally,
    /// Whether this node has promised its own ballot.
    has_promised: bool,
    /// The first instance of the pending `Learn` request.
    learning: Option<Index>,
}

/// The progress of one acceptor's report.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Report {
    /// The next instance to request, or `None` once the report is complete.
    next: Option<Index>,
    /// The last instance that the acceptor knows to be chosen.
    chosen: Index,
}

/// One piece of an acceptor's report: the contents of a `Promise`.
pub(crate) struct Answer {
    pub(crate) from: Index,
    pub(crate) accepted: Vec<Batch>,
    pub(crate) next: Option<Index>,
    pub(crate) chosen: Index,
}

impl Candidate {
    /// Opens phase 1.
    pub(crate) fn new<R: Rules>(
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        handover: Option<Ballot>,
    ) -> Self {
        let timeout = state.election_timeout(context.random());
        context.set_timer(Timer::Election, timeout);
        context.set_timer(Timer::Heartbeat, state.config.timing.heartbeat());

        // One `Prepare` covers all instances that are not known to be chosen (§3).
        let ballot = state.next_ballot();
        let from = state.replica.commit.next();
        let candidate = Self {
            ballot,
            handover,
            from,
            reports: SmallMap::new(),
            gathered: Slots::default(),
            refusals: Tally::default(),
            has_promised: false,
            learning: None,
        };

        candidate.ask(state, context);
        candidate
    }

    /// The nodes that promised this ballot, including `last`.
    pub(crate) fn promised_by(&self, last: Option<NodeId>) -> Vec<NodeId> {
        let known = self.reports.keys().copied();
        let promised: SmallSet<NodeId> = known.chain(last).collect();
        promised.into_iter().collect()
    }

    /// Sends `Prepare` to every voter whose report is incomplete.
    fn ask<R: Rules>(&self, state: &State<R>, context: &mut Context<'_, R>) {
        let ballot = self.ballot;
        let handover = self.handover;
        for peer in state.replica.other_voters() {
            let next = self.reports.get(&peer).map_or(Some(self.from), |report| report.next);
            if let Some(from) = next {
                // The ballot is not durable yet. Nothing is proposed in it before this node's own
                // promise is.
                context.send_now(peer, Message::Prepare { ballot, from, handover });
            }
        }
    }

    /// Resends unanswered requests. Runs once per heartbeat interval.
    pub(crate) fn ask_again<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
    ) {
        context.set_timer(Timer::Heartbeat, state.config.timing.heartbeat());
        self.ask(state, context);
        self.learning = None;
        self.learn(state, context);
    }

    /// Handles a refusal from an acceptor that has a live leader or promised another ballot.
    pub(crate) fn refused<R: Rules>(&mut self, state: &State<R>, from: NodeId) -> Becomes {
        self.refusals.record(from, false);
        match state.quorum().outcome(&self.refusals) {
            Outcome::Lost => Becomes::Follower { leader: None },
            Outcome::Won | Outcome::Open => Becomes::Same,
        }
    }

    /// Handles a promise (§2.2, phase 1b), with one piece of the acceptor's values.
    pub(crate) fn promised<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
        node: NodeId,
        answer: Answer,
    ) -> Becomes {
        let Answer { from, accepted, next, chosen } = answer;
        if !state.quorum().contains(node) {
            return Becomes::Same;
        }

        let report = Report { next: Some(self.from), chosen: Index::ZERO };
        let report = self.reports.entry(node).or_insert(report);

        // A report with a missing piece could hide a chosen value, so pieces count only in order.
        if report.next != Some(from) {
            return Becomes::Same;
        }

        *report = Report { next, chosen: report.chosen.max(chosen) };
        for batch in accepted {
            gather(&mut self.gathered, &batch, Keep::under(state.rules()));
        }

        if let Some(from) = next
            && node != state.me()
        {
            let ballot = self.ballot;
            let handover = self.handover;
            context.send_now(node, Message::Prepare { ballot, from, handover });
        }
        self.advance(state, context)
    }

    /// Takes the next step of phase 1: promises its own ballot, learns chosen values, or becomes
    /// leader.
    pub(crate) fn advance<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        // The values learned in this phase may have removed this node.
        if !state.may_lead() {
            return Becomes::Follower { leader: None };
        }

        let rules = state.rules();

        // Its own promise makes this node refuse the current leader. It is therefore made only once
        // it completes a majority.
        let promised = |node| node == state.me() || self.reports.contains_key(&node);
        if !self.has_promised && (state.quorum().is_quorum(promised) || !rules.majority_promises())
        {
            self.has_promised = true;
            self.promise_itself(state, context);
        }

        // Only the complete reports of a majority reveal every value that may be chosen (§2.2,
        // P2c).
        let has_reported =
            |node| self.reports.get(&node).is_some_and(|report| report.next.is_none());
        let is_complete = state.quorum().is_quorum(has_reported) || !rules.majority_promises();

        // Reports omit chosen values. Leading before they are learned would treat their instances
        // as free. This node's own report shows that its ballot is durable (§2.5).
        if is_complete && has_reported(state.me()) && self.known(state).is_none() {
            return Becomes::Leader;
        }

        self.learn(state, context);
        Becomes::Same
    }

    /// Promises the candidate's own ballot. A held message to itself makes the promise count once
    /// it is durable.
    fn promise_itself<R: Rules>(&self, state: &mut State<R>, context: &mut Context<'_, R>) {
        assert_eq!(self.ballot.proposer, state.me(), "a candidate prepares its own ballot");

        state.promise(context, self.ballot);
        let accepted = Vec::new();
        let next = None;
        let chosen = state.replica.commit;
        let ballot = self.ballot;
        let from = self.from;
        context.send(state.me(), Message::Promise { ballot, from, accepted, next, chosen });
    }

    /// The acceptor with the highest chosen index, if that exceeds this node's.
    fn known<R: Rules>(&self, state: &State<R>) -> Option<NodeId> {
        let more = self.reports.iter().filter(|(_, report)| report.chosen > state.replica.commit);
        more.max_by_key(|(_, report)| report.chosen).map(|(node, _)| *node)
    }

    /// Requests missing chosen values. Waits until this node has promised its own ballot, because
    /// learned values are accepted in that ballot.
    fn learn<R: Rules>(&mut self, state: &State<R>, context: &mut Context<'_, R>) {
        let from = state.replica.commit.next();
        if state.promised == self.ballot
            && self.learning != Some(from)
            && !state.replica.applying_lags()
            && let Some(node) = self.known(state)
        {
            self.learning = Some(from);
            context.send(node, Message::Learn { ballot: self.ballot, from });
        }
    }

    /// Continues after learning chosen values. If they changed the membership, also asks the new
    /// members.
    pub(crate) fn learned<R: Rules>(
        &mut self,
        state: &mut State<R>,
        context: &mut Context<'_, R>,
    ) -> Becomes {
        if state.replica.members.since() >= self.from {
            self.ask(state, context);
        }
        self.advance(state, context)
    }
}

/// The value that phase 1 keeps when several are reported for an instance.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keep {
    /// The value of the highest ballot (§2.2, P2c).
    Highest,
    /// The first reported value: an injected bug.
    First,
}

impl Keep {
    pub(crate) fn under(rules: impl Rules) -> Self {
        if rules.highest_accepted_is_adopted() { Self::Highest } else { Self::First }
    }
}

/// Merges `batch` into `gathered`, which keeps one value for each instance.
pub(crate) fn gather(gathered: &mut Slots, batch: &Batch, keep: Keep) {
    let mut from = batch.first();
    while let Some(part) = gathered.lacking(batch, from) {
        from = part.last().next();
        if keep == Keep::Highest {
            gathered.put(part);
        } else {
            for index in (part.first().0..=part.last().0).map(Index) {
                if gathered.epoch_at(index).is_none() {
                    gathered.put(part.slice(index..=index).expect("the index is in the batch"));
                }
            }
        }
    }
}
