//! The core's part in a comparison: asking for a round, leading one, and taking part in one.

use std::time::Duration;

use synod_consensus::Index;
use synod_engine::{Instant, NodeId, SmallSet, Sound};
use synod_replica::comparison::{Agreement, Standing, judge};
use tracing::{debug, error, info};

use super::lane::Step;
use super::message::{Digest, Digests, Message, RoundId};
use super::replace::Replacement;
use super::{Check, MIN_RETRY, START_TIMEOUT, Trust};
use crate::core::Core;

/// Interval between requests to the leader, until a round begins.
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between requests during a round, whose result may have been lost.
const JOINED_INTERVAL: Duration = Duration::from_secs(5);
/// Time for which the leader waits for digests, beyond a multiple of the time that its own has taken.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const SLOWER_FACTOR: u32 = 3;
/// The shortest pause after a digest, as a multiple of its duration. It bounds the cost of a short
/// interval with a large state.
const REST_FACTOR: u32 = 10;
/// The longest pause between the comparisons of a disputed replica.
const MAX_RETRY: Duration = Duration::from_hours(1);

/// A round that this node leads.
pub(super) struct Round {
    id: RoundId,
    index: Index,
    began: Instant,
    deadline: Instant,
    awaited: SmallSet<NodeId>,
    digests: Digests,
}

/// A round in which this node takes part.
pub(super) struct Joined {
    id: RoundId,
    leader: NodeId,
    index: Index,
    began: std::time::Instant,
    /// This node's digest, without the mark of a copy.
    digest: Option<Digest>,
    /// The duration of this node's digest.
    took: Duration,
}

impl Core {
    /// Asks the leader for a round.
    pub(super) fn request_round(&mut self, now: Instant, check: &mut Check) {
        let me = self.shared.net.me;
        let own = &self.groups[check.slot.0].own;
        let is_alone = own.members.contains(me) && self.other_replicas(check.slot).next().is_none();
        if is_alone || own.members.is_arbiter(me) {
            // A dispute ends when the other side is removed.
            self.end_dispute(check);
            check.is_source_disputed = false;
            self.end_copy(check, std::time::Instant::now());
            self.comparisons.board.end_dispute(check.slot);
            return self.give_up(now, check);
        }

        // A node that has just started has no links yet, and must not serve for that reason.
        let leader = own.leader.filter(|leader| *leader == me || self.is_connected(*leader));
        let has_peer = self.other_replicas(check.slot).any(|peer| self.is_connected(peer));
        let is_starting = own.trust == Trust::Unchecked && now < Instant::START + START_TIMEOUT;
        let is_joined = check.joined.as_ref().is_some_and(|round| Some(round.leader) == leader);
        check.due = Some(now + if is_joined { JOINED_INTERVAL } else { REQUEST_INTERVAL });
        match leader.filter(|_| has_peer && own.members.contains(me)) {
            _ if own.trust.is_wrong() => self.give_up(now, check),
            Some(leader) if leader == me => self.begin_round(now, check),
            Some(leader) => self.send_compare(leader, check.group, &Message::Request),
            None if is_starting => {}
            None => self.give_up(now, check),
        }
    }

    /// Ends an attempt for which no round can be held.
    fn give_up(&mut self, now: Instant, check: &mut Check) {
        self.comparisons.board.attempted(check.slot, std::time::Instant::now());
        check.asked = None;
        self.change_trust(now, check, Trust::Unchecked, Trust::Trusted);
        self.retry_later(now, check, Duration::ZERO);
    }

    fn end_dispute(&mut self, check: &Check) {
        if self.comparisons.board.is_disputed(check.slot) {
            self.input(check.slot).user.compare(Step::Unmark(check.dispute_marker.clone()));
        }
    }

    /// Gives the replica its vote back, unless it has copied a state since all agreed.
    fn end_copy(&mut self, check: &mut Check, agreed_at: std::time::Instant) {
        if check.copied_at.take_if(|copied_at| *copied_at < agreed_at).is_some() {
            self.input(check.slot).user.compare(Step::Unmark(check.copy_marker.clone()));
        }
    }

    pub(super) fn change_trust(&mut self, now: Instant, check: &Check, from: Trust, to: Trust) {
        if self.groups[check.slot.0].own.trust == from {
            self.set_trust(now, check.slot, to);
        }
    }

    /// Schedules the next comparison after one without agreement.
    pub(super) fn retry_later(&self, now: Instant, check: &mut Check, rest: Duration) {
        // An alarm must end by itself, even on a node without an interval.
        let is_disputed = self.comparisons.board.is_disputed(check.slot);
        let longest = check.schedule.interval.or(is_disputed.then_some(MAX_RETRY));
        check.due = longest.map(|longest| now + check.retry.min(longest).max(rest));
        check.retry = (2 * check.retry).min(MAX_RETRY);
    }

    /// Begins a round if this node leads, and none is under way.
    pub(super) fn begin_round(&mut self, now: Instant, check: &mut Check) {
        let me = self.shared.net.me;
        let group = &self.groups[check.slot.0];
        let Some(status) = group.log.status() else { return };
        if check.round.is_some() || group.own.leader != Some(me) {
            return;
        }

        // No member has applied more than the leader's log holds. The message also precedes all later
        // entries, so each member learns of the index before it passes it.
        let index = status.last;
        let id = RoundId(synod_io::random::u64());
        let peers = self.other_replicas(check.slot).filter(|peer| self.is_connected(*peer));
        let mut awaited = SmallSet::from_iter(peers);
        for peer in &awaited {
            self.send_compare(*peer, check.group, &Message::Begin { round: id, index });
        }

        awaited.insert(me);
        let deadline = now + REPORT_TIMEOUT;
        let digests = Digests::new();
        check.round = Some(Round { id, index, began: now, deadline, awaited, digests });
        self.join_round(now, check, me, id, index);
    }

    pub(super) fn join_round(
        &mut self,
        now: Instant,
        check: &mut Check,
        leader: NodeId,
        id: RoundId,
        index: Index,
    ) {
        // A former leader's own digest is replaced now, so its round could never end.
        check.round.take_if(|round| round.id != id);

        let began = std::time::Instant::now();
        check.joined =
            Some(Joined { id, leader, index, began, digest: None, took: Duration::ZERO });
        check.due = check.due.max(Some(now + JOINED_INTERVAL));
        self.input(check.slot).user.compare(Step::Digest { round: id, index });
    }

    /// Passes this node's digest to the leader of the round.
    pub(super) fn report_digest(
        &mut self,
        now: Instant,
        check: &mut Check,
        round: RoundId,
        digest: Option<Digest>,
        took: Duration,
    ) {
        let Some(joined) = check.joined.as_mut().filter(|joined| joined.id == round) else {
            return;
        };
        joined.took = took;
        joined.digest = digest;

        let digest = if check.copied_at.is_some() { digest.map(Digest::of_copy) } else { digest };
        match joined.leader {
            me if me == self.shared.net.me => self.take_report(now, check, me, round, digest),
            leader => self.send_compare(leader, check.group, &Message::Report { round, digest }),
        }
    }

    pub(super) fn take_report(
        &mut self,
        now: Instant,
        check: &mut Check,
        from: NodeId,
        id: RoundId,
        digest: Option<Digest>,
    ) {
        let Some(round) = check.round.as_mut().filter(|round| round.id == id) else { return };
        if round.awaited.remove(&from) {
            round.digests.extend(digest.map(|digest| (from, digest)));
            round.deadline = now + REPORT_TIMEOUT + SLOWER_FACTOR * now.since(round.began);
            self.advance_round(now, check);
        }
    }

    /// Ends the round that this node leads, if no further digest is to be expected.
    pub(super) fn advance_round(&mut self, now: Instant, check: &mut Check) {
        let me = self.shared.net.me;
        let committed = self.groups[check.slot.0].own.committed;
        let has_ended = |round: &mut Round| {
            round.awaited.retain(|node| *node == me || self.is_connected(*node));

            // A digest takes as long as the size of the state requires, but it always ends.
            let is_hashing = round.awaited.contains(&me) && committed >= round.index;
            round.awaited.is_empty() || now >= round.deadline && !is_hashing
        };
        let Some(Round { id, digests, .. }) = check.round.take_if(has_ended) else { return };

        let result = Message::Result { round: id, digests: digests.clone() };
        for peer in self.other_replicas(check.slot) {
            self.send_compare(peer, check.group, &result);
        }
        self.take_result(now, check, id, &digests);
    }

    /// The verdict on this node's replica, whose digest is `own`.
    fn compare_digests(&self, check: &Check, own: Option<Digest>, digests: &Digests) -> Agreement {
        let members = &self.groups[check.slot.0].own.members;
        let me = self.shared.net.me;
        let reports = own.map(|own| own.comparable(digests)).unwrap_or_default();

        // All running replicas may be equal, and have too few votes. A copy then stays one, and a dispute
        // stays open: a member that is switched off may have the right state on its disk.
        let has_answered = |node: NodeId| {
            reports.contains_key(&node) || digests.get(&node) == Some(&Digest::SWITCHED_OFF)
        };
        let is_complete =
            reports.contains_key(&me) && self.other_replicas(check.slot).all(has_answered);
        let is_disputed = self.comparisons.board.is_disputed(check.slot);
        match judge(me, members, &reports, Sound) {
            Agreement::Inconclusive if is_complete && !is_disputed => Agreement::Agrees,
            verdict => verdict,
        }
    }

    /// Judges this node's replica, and schedules the next round.
    pub(super) fn take_result(
        &mut self,
        now: Instant,
        check: &mut Check,
        id: RoundId,
        digests: &Digests,
    ) {
        let Some(joined) = check.joined.take_if(|joined| joined.id == id) else { return };
        let Joined { index, began, digest, took, .. } = joined;
        let verdict = self.compare_digests(check, digest, digests);
        let board = self.comparisons.board.clone();
        let service = board.service(check.slot);
        debug!(%service, %index, ?verdict, ?took, "replicas compared");

        // The ports read the verdict on other threads, so a wrong replica must never count as trusted.
        if !matches!(verdict, Agreement::Differs(_)) {
            self.change_trust(now, check, Trust::Unchecked, Trust::Trusted);
        }

        if verdict == Agreement::Unanimous {
            self.end_copy(check, began);
        }

        if verdict != Agreement::Inconclusive && check.copied_at < Some(began) {
            check.is_source_disputed = false;
        }

        let rest = REST_FACTOR * took;
        match verdict {
            Agreement::Unanimous | Agreement::Agrees => {
                if board.is_disputed(check.slot) {
                    info!(%service, %index, "the replica agrees with a majority again");
                }
                self.end_dispute(check);
                check.kept.set_failure(None);
                board.judged(check.slot, Standing::Agrees);
                check.retry = MIN_RETRY;
                check.due = check.schedule.interval.map(|interval| now + interval.max(rest));
            }
            Agreement::Differs(majority) => {
                let why = format!("that is {} at entry {index}", list(&majority));
                board.judged(check.slot, Standing::Differs);
                check.replacement = Some(Replacement::new(majority));
                check.due = None;
                self.reject(now, check, &why);
                self.input(check.slot).user.compare(Step::Unmark(check.dispute_marker.clone()));
            }
            Agreement::Disputed(others) => {
                error!(
                    %service,
                    "the replica differs from that of {} at entry {index}, and no majority agrees; nothing is replaced",
                    list(&others)
                );
                let mark = Step::Mark(check.dispute_marker.clone(), others.clone());
                self.input(check.slot).user.compare(mark);
                board.judged(check.slot, Standing::Disputed(others));
                self.retry_later(now, check, rest);
            }
            Agreement::Inconclusive => self.retry_later(now, check, rest),
        }
        board.attempted(check.slot, began);

        // A snapshot that has arrived during the round needs a round of its own.
        if check.copied_at > Some(began) {
            self.retry_later(now, check, rest);
        }

        // An operator who has asked during the round may mean a later state.
        check.asked.take_if(|asked| *asked <= began);
        if check.asked.is_some() {
            check.due = Some(now);
        }
    }
}

fn list(nodes: &[NodeId]) -> String {
    Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ")
}
