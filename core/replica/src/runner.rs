//! Starts a service's leader duties after an election, and stops them when leadership ends.

use core::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, StateMachine};
use synod_engine::Instant;

use crate::{Duties, Orders};

/// Interval at which the begin command is proposed again until it is applied.
const BEGIN_AGAIN: Duration = Duration::from_secs(1);

/// Identifies one run of the duties on a node, from [`Duties::start`] to their end. An epoch has
/// several runs if the duties are [restarted](Orders::restart) or a snapshot is installed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Run {
    epoch: Epoch,
    number: u64,
}

impl Run {
    /// The epoch in which the node leads.
    pub fn epoch(self) -> Epoch {
        self.epoch
    }
}

/// The leader duties on this node.
pub(crate) struct DutyRunner<S: StateMachine, D: Duties<S>> {
    phase: Phase<S, D>,
    runs: u64,
    now: Instant,
}

enum Phase<S: StateMachine, D: Duties<S>> {
    /// This node does not lead, or a later leader's begin command was applied.
    Over,
    /// This node leads, but its begin command is not applied yet.
    Begins { epoch: Epoch, again: Option<Instant> },
    /// The duties are running.
    On { duties: D, orders: Orders<D::Timer> },
}

impl<S: StateMachine, D: Duties<S>> DutyRunner<S, D> {
    pub(crate) fn new() -> Self {
        Self { phase: Phase::Over, runs: 0, now: Instant::START }
    }

    fn epoch(&self) -> Option<Epoch> {
        match &self.phase {
            Phase::Over => None,
            Phase::Begins { epoch, .. } => Some(*epoch),
            Phase::On { orders, .. } => Some(orders.epoch()),
        }
    }

    pub(crate) fn run(&self) -> Option<Run> {
        let Phase::On { orders, .. } = &self.phase else { return None };
        Some(Run { epoch: orders.epoch(), number: self.runs })
    }

    pub(crate) fn duties(&self) -> Option<&D> {
        let Phase::On { duties, .. } = &self.phase else { return None };
        Some(duties)
    }

    pub(crate) fn running(&mut self) -> Option<(&mut D, &mut Orders<D::Timer>)> {
        let Phase::On { duties, orders } = &mut self.phase else { return None };
        orders.set_time(self.now);
        Some((duties, orders))
    }

    pub(crate) fn set_time(&mut self, now: Instant) {
        self.now = now;
    }

    /// Sets the epoch in which this node leads; `None` if it does not lead.
    pub(crate) fn lead(&mut self, epoch: Option<Epoch>, state: &S) {
        if !D::EXIST || epoch == self.epoch() {
            return;
        }

        // A new leader's state may still lack entries of its predecessors, so the duties do not
        // start with the election.
        self.phase = epoch.map_or(Phase::Over, |epoch| Phase::Begins { epoch, again: None });
        self.follow(state);
    }

    /// Starts or stops the duties after a state change, according to the epoch that the state
    /// accepts.
    pub(crate) fn follow(&mut self, state: &S) {
        match &self.phase {
            // The begin command follows all earlier entries in the log. Once it is applied, the
            // state is current and rejects the commands of earlier leaders.
            Phase::Begins { epoch, .. } if D::has_begun(state, *epoch) => {
                let mut orders = Orders::new(*epoch, self.now);
                let duties = D::start(state, &mut orders);
                self.phase = Phase::On { duties, orders };
                self.runs += 1;
            }
            // A successor's begin command was applied, so the state rejects this run's commands.
            Phase::On { orders, .. } if !D::has_begun(state, orders.epoch()) => {
                self.phase = Phase::Over;
            }
            Phase::Over | Phase::Begins { .. } | Phase::On { .. } => {}
        }
    }

    /// Ends the current run and starts a new one from `state`.
    pub(crate) fn restart(&mut self, state: &S) {
        if let Some(epoch) = self.epoch() {
            self.phase = Phase::Begins { epoch, again: None };
            self.follow(state);
        }
    }

    pub(crate) fn applied(&mut self, response: &S::Response) {
        if let Some((duties, orders)) = self.running() {
            duties.applied(response, orders);
        }
    }

    pub(crate) fn asked(&mut self, state: &S, query: &S::Query) -> Option<S::Answer> {
        let (duties, orders) = self.running()?;
        duties.asked(state, query, orders)
    }

    /// Fires due timers, calls `flush` and passes on proposals. Returns the time of the next call.
    pub(crate) fn attend(
        &mut self,
        now: Instant,
        state: &S,
        flush: impl FnOnce(&mut D, &S, &mut Orders<D::Timer>),
        propose: impl FnMut(Bytes),
    ) -> Option<Instant> {
        self.now = now;

        // The log may refuse or lose the begin command, and the duties get no answers. The command
        // is therefore repeated until it shows in the state.
        if let Phase::Begins { epoch, again } = &mut self.phase {
            if again.is_none_or(|again| again <= now) {
                D::begin(*epoch).into_iter().for_each(propose);
                *again = Some(now + BEGIN_AGAIN);
            }
            return *again;
        }

        let (duties, orders) = self.running()?;
        orders.settle(now);
        while let Some(timer) = orders.take_due(now) {
            duties.fired(state, timer, orders);
        }

        // Timers that were set just now get their deadlines only after the loop above. A timer
        // without delay therefore cannot keep that loop running.
        flush(duties, state, orders);
        orders.settle(now);
        orders.proposals().for_each(propose);
        if !orders.is_restarting() {
            return orders.next();
        }

        // The new run may have proposals and timers already, so the next call is due at once.
        self.restart(state);
        Some(now)
    }
}
