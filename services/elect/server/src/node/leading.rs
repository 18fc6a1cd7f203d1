//! The decisions of an elected node: start its work, keep it running, or hand over.
//!
//! ```text
//!   Elected ───▶ Working ───▶ Resigning
//!      └─────────────────────────▲
//! ```
//!
//! A leadership never returns to an earlier stage. The command runs only once per epoch, because
//! the epoch could not distinguish a second run from the first one's in-flight work. A handover may
//! end the lease at any later time, so no work starts after an attempt.

use std::time::{Duration, Instant};

use synod_election::Leadership;
use synod_runtime::Disk;
use tracing::warn;

use super::Node;
use super::fitness::Failure;
use crate::address;
use crate::check::{Check, CheckState};
use crate::config::Error;
use crate::event::Event;
use crate::group::{Handover, Health};
use crate::successor::{Candidate, Reach, candidates};

/// Leader timeouts for which a better node must be ready before it preempts a working leader.
const PREEMPT_TIMEOUTS: u32 = 3;

/// Leader timeouts for which a node that was handed the leadership is not preferred again. An unfit
/// leader also waits this long before it tries a node that reports as unfit.
const RETRY_TIMEOUTS: u32 = 5;

/// Leader timeouts after which a leader that cannot hand over forces an election.
const STUCK_TIMEOUTS: u32 = 3;

/// Time that a new watchdog has to take the floating address.
const ADDRESS_START: Duration = Duration::from_secs(2);

/// Interval between checks that the floating address is present.
const ADDRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The state of one leadership of this node.
pub(super) struct Term {
    leadership: Leadership,
    stage: Stage,
    /// When the stage began. While resigning, when the work had stopped.
    since: Instant,
    /// The node that an operator chose to lead next.
    successor: Option<u64>,
    /// The requests for a handover that were last seen, and so are handled.
    handled: [Option<Handover>; 2],
    /// When the presence of the floating address was last checked.
    address_checked: Instant,
    /// The node that is about to preempt this one, and since when it has been ready.
    challenger: Option<(u64, Instant)>,
    /// The time since which the lease has been too short to start the command.
    short_since: Option<Instant>,
    /// The time of the last attempt to hand over.
    attempted: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Elected,
    Working,
    Resigning,
}

impl Term {
    fn new(leadership: Leadership) -> Self {
        Self {
            leadership,
            stage: Stage::Elected,
            since: Instant::now(),
            successor: None,
            handled: [None; 2],
            address_checked: Instant::now(),
            challenger: None,
            short_since: None,
            attempted: None,
        }
    }

    fn enter(&mut self, stage: Stage) {
        self.stage = stage;
        self.since = Instant::now();
    }
}

impl<F: FnMut(Event)> Node<'_, F> {
    /// Advances this node's own `leadership`, whose lease lasts `until` some time.
    pub(super) fn lead(
        &mut self,
        leadership: Leadership,
        until: Option<Instant>,
    ) -> Result<(), Error> {
        // The command of an earlier epoch must end first.
        if self.running.as_ref().is_some_and(|running| running.leadership != leadership) {
            return Ok(());
        }
        let current = self.term.take().filter(|term| term.leadership == leadership);
        let mut term = current.unwrap_or_else(|| Term::new(leadership));

        if term.stage != Stage::Resigning {
            self.obey_operator(&mut term);
        }
        if term.stage == Stage::Elected {
            self.start_or_pass(&mut term, until)?;
        }
        if term.stage == Stage::Working {
            self.work(&mut term);
        }
        if term.stage == Stage::Resigning {
            self.resign(&mut term);
        }
        self.term = Some(term);
        Ok(())
    }

    /// The nodes that could take over, best first. Empty without a replicated log.
    pub(super) fn candidates(&self) -> Vec<Candidate> {
        let Some(group) = self.participation.group() else { return Vec::new() };
        let period = self.config.timeout() * RETRY_TIMEOUTS;
        let was_tried = |node| self.handed_to.get(&node).is_some_and(|at| at.elapsed() < period);
        candidates(&group.handle.status(), &group.state.borrow(), was_tried)
    }

    /// Whether this node could work, but needs a new epoch that no handover brings about.
    pub(super) fn needs_new_election(&self) -> bool {
        let Some(term) = &self.term else { return false };
        let leads = self.reported == Some(Some(term.leadership));
        let is_alone = self.config.peers.len() == 1;
        let is_stuck = is_alone || term.since.elapsed() >= self.config.timeout() * STUCK_TIMEOUTS;
        self.config.algorithm.has_log() && leads && term.stage == Stage::Resigning && is_stuck
    }

    /// The latest request for a handover in the log.
    fn shared_handover(&self) -> Option<Handover> {
        self.participation.group()?.state.borrow().handover
    }

    /// Whether an operator chose this node. Priorities then do not move its leadership.
    fn was_chosen(&self) -> bool {
        self.previous.zip(self.shared_handover()).is_some_and(|(previous, request)| {
            request.epoch == previous.epoch.0 && request.to == self.config.id
        })
    }

    fn obey_operator(&self, term: &mut Term) {
        let requests = [self.control.local_handover(), self.shared_handover()];
        let handled = std::mem::replace(&mut term.handled, requests);
        let is_new = |request: &Handover| {
            request.epoch == term.leadership.epoch.0 && !handled.contains(&Some(*request))
        };
        let Some(request) = requests.into_iter().flatten().find(is_new) else { return };

        let is_target =
            |candidate: &Candidate| candidate.node == request.to && candidate.reach > Reach::Silent;
        if self.candidates().iter().any(is_target) {
            warn!("handing over to node {}, as requested", request.to);
            term.successor = Some(request.to);
            term.enter(Stage::Resigning);
        } else {
            warn!("not handing over to node {}: it does not answer", request.to);
        }
    }

    /// Starts the work of a new leader, unless another node should do it.
    fn start_or_pass(&mut self, term: &mut Term, until: Option<Instant>) -> Result<(), Error> {
        let own = *self.own.borrow();
        let timeout = self.config.timeout();
        let candidates = self.candidates();
        if !own.can_lead() {
            // Reports can be out of date, so every node gets its turn in the end.
            let wait = |best: &Candidate| match best.report.can_lead() {
                true if best.is_ready() => Duration::ZERO,
                true => timeout,
                false => timeout * RETRY_TIMEOUTS,
            };
            if candidates.first().is_some_and(|best| term.since.elapsed() >= wait(best)) {
                term.enter(Stage::Resigning);
            }
            return Ok(());
        }

        if !self.was_chosen() {
            let is_better = |other: &Candidate| other.is_ready() && other.report.outranks(own);
            if candidates.iter().any(is_better) && self.is_state_current() {
                term.enter(Stage::Resigning);
                return Ok(());
            }
            if self.may_find_better(term, &candidates) {
                return Ok(());
            }
        }

        // The pause bounds the rate of restarts if the command fails on all nodes.
        let Some(until) = until.filter(|_| !self.fitness.failed_within(timeout)) else {
            return Ok(());
        };
        // With less time left, the command would be stopped immediately.
        if until > Instant::now() + self.config.stop() || !self.has_duty() {
            term.enter(Stage::Working);
            return self.begin(term.leadership, until);
        }
        self.await_longer_lease(term);
        Ok(())
    }

    /// Whether the shared state has all updates that this node's log has.
    fn is_state_current(&self) -> bool {
        let log = self.participation.group().map(|group| group.handle.status().log);
        log.is_none_or(|log| log.applied == log.last)
    }

    /// Whether a new leader should wait a moment, because a better node may be about to answer.
    fn may_find_better(&self, term: &Term, candidates: &[Candidate]) -> bool {
        let own = *self.own.borrow();
        let timeout = self.config.timeout();

        // Nodes can report their priorities only once the group has its first leader.
        let is_starting =
            own.priority.is_some() && self.started.elapsed() < timeout * RETRY_TIMEOUTS;
        let lacks_reports = candidates.iter().any(|other| other.report.priority.is_none());
        if is_starting && lacks_reports && term.since.elapsed() < timeout / 2 {
            return true;
        }

        // The previous leader has probably failed, and clients should not wait for it.
        let previous = self.previous.map(|previous| previous.leader.0);
        let is_expected = |other: &Candidate| {
            let may_answer = other.reach > Reach::Silent || Some(other.node) != previous;
            other.report.outranks(own) && !other.was_tried && may_answer
        };

        // A command that has failed here would probably fail again, so a longer wait is worthwhile.
        let limit = if own.health == Health::Recovering { timeout } else { timeout / 5 };
        term.since.elapsed() < limit && candidates.iter().any(is_expected)
    }

    /// Hands over if the lease stays too short for the command. Followers promise only their own
    /// timeout, which may be shorter than this node's while the group's timeout is being changed.
    fn await_longer_lease(&self, term: &mut Term) {
        // Half a timeout covers five renewals.
        if term.short_since.get_or_insert_with(Instant::now).elapsed() < self.config.timeout() / 2 {
            return;
        }
        warn!(
            "the lease is too short for --stop-ms {}, so this node hands over; do the other nodes \
             have a shorter --timeout-ms?",
            self.config.stop_ms
        );
        term.enter(Stage::Resigning);
    }

    /// Decides whether a working leader goes on.
    fn work(&mut self, term: &mut Term) {
        if let (Some((failure, why)), Some(running)) = (self.fault(term), &mut self.running) {
            warn!("stepping aside, because {why}");
            self.fitness.record_failure(self.config, failure, running.started);
            running.stop();
        }

        let has_ended = self.has_duty() && self.running.is_none();
        let is_unfit = !self.own.borrow().can_lead();
        if has_ended || is_unfit || self.is_exiting || self.is_preempted(term) {
            term.enter(Stage::Resigning);
        }
    }

    /// The reason why the running work is useless, if there is one.
    fn fault(&self, term: &mut Term) -> Option<(Failure, String)> {
        let running = self.running.as_ref().filter(|running| !running.is_stopping())?;
        if let Some(CheckState::Failing(why)) = self.command_check.as_ref().map(Check::verdict) {
            return Some((Failure::Check, format!("--check-command fails: {why}")));
        }

        // Another program may remove an address, although the lease goes on.
        let addresses = &self.fitness.addresses;
        let has_started = !addresses.is_empty() && running.started.elapsed() >= ADDRESS_START;
        if !has_started || term.address_checked.elapsed() < ADDRESS_INTERVAL {
            return None;
        }
        term.address_checked = Instant::now();
        let ip = address::missing(addresses)?;
        Some((Failure::Ended, format!("{ip} is no longer on this machine")))
    }

    /// Whether a node of higher priority has been ready for long enough to take over.
    fn is_preempted(&self, term: &mut Term) -> bool {
        let own = *self.own.borrow();
        let preempts = |other: &Candidate| {
            let is_higher = other.report.outranks(own) && other.report.priority() > own.priority();
            is_higher && other.is_ready() && !other.report.never_preempts
        };
        let challenger = self.candidates().into_iter().find(preempts);
        let Some(Candidate { node, .. }) = challenger.filter(|_| !self.was_chosen()) else {
            term.challenger = None;
            return false;
        };

        // The wait must be uninterrupted, so that an unstable node does not take over.
        let waiting = term.challenger.filter(|(known, _)| *known == node);
        let (_, since) = *term.challenger.insert(waiting.unwrap_or((node, Instant::now())));
        let is_due = since.elapsed() >= self.config.timeout() * PREEMPT_TIMEOUTS;
        if is_due {
            warn!("handing over to node {node}, which has a higher priority");
        }
        is_due
    }

    /// Stops the work, and then hands over.
    fn resign(&mut self, term: &mut Term) {
        let is_unfit = !self.own.borrow().can_lead();
        if let Some(running) = &mut self.running {
            match self.options.planned_stop_ms.filter(|_| !is_unfit) {
                Some(limit_ms) => running.drain(Duration::from_millis(limit_ms)),
                None => running.stop(),
            }
            term.since = Instant::now();
            return;
        }

        if term.attempted.is_some_and(|at| at.elapsed() < self.config.timeout() / 2) {
            return;
        }

        // A successor that still saw this node as healthy would hand back. A transfer takes no
        // writes, so the report must be in the log first.
        if !self.is_report_shared() && term.since.elapsed() < self.config.timeout() / 2 {
            return;
        }

        // The next successor is chosen only after the last attempt has ended. A choice made earlier
        // could name the node that has just failed to take over.
        let best = || self.candidates().first().map(|candidate| candidate.node);
        let successor = term.successor.or_else(best);
        let campaign = self.participation.campaign();
        if campaign.is_some_and(|campaign| campaign.reelect_to(term.leadership, successor)) {
            term.successor = None;
            term.attempted = Some(Instant::now());
            self.handed_to.extend(successor.zip(term.attempted));
        }
    }

    /// Whether the log has this node's report. True if there is no log that could take it.
    fn is_report_shared(&self) -> bool {
        self.participation.group().is_none_or(|group| {
            let is_writable = group.handle.status().disk == Disk::Ample;
            !is_writable || group.state.borrow().report(self.config.id) == *self.own.borrow()
        })
    }
}
