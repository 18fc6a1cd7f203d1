//! Starts a service's leader duties after an election, and stops them when leadership ends.

use core::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, StateMachine};
use synod_engine::Instant;

use crate::{Duties, Orders};

/// Interval at which the begin command is proposed again until it is applied.
const BEGIN_AGAIN: Duration = Duration::from_secs(1);

/// The state of the leader duties on this node.
pub(crate) enum Reign<S: StateMachine, D: Duties<S>> {
    /// This node does not lead, or a later leader's begin command was applied.
    Over,
    /// This node leads, but its begin command is not applied yet.
    Begins { epoch: Epoch, again: Option<Instant> },
    /// The duties are running.
    On { duties: D, orders: Orders<D::Timer> },
}

impl<S: StateMachine, D: Duties<S>> Reign<S, D> {
    fn epoch(&self) -> Option<Epoch> {
        match self {
            Self::Over => None,
            Self::Begins { epoch, .. } => Some(*epoch),
            Self::On { orders, .. } => Some(orders.epoch()),
        }
    }

    /// Sets the epoch in which this node leads; `None` if it does not lead.
    pub(crate) fn lead(&mut self, epoch: Option<Epoch>, state: &S) {
        if !D::EXIST || epoch == self.epoch() {
            return;
        }
        *self = epoch.map_or(Self::Over, |epoch| Self::Begins { epoch, again: None });
        self.follow(state);
    }

    /// Starts or stops the duties after a state change, according to the epoch that the state
    /// accepts.
    pub(crate) fn follow(&mut self, state: &S) {
        match self {
            Self::Begins { epoch, .. } if D::has_begun(state, *epoch) => {
                let mut orders = Orders::new(*epoch);
                let duties = D::start(state, &mut orders);
                *self = Self::On { duties, orders };
            }
            Self::On { orders, .. } if !D::has_begun(state, orders.epoch()) => *self = Self::Over,
            Self::Over | Self::Begins { .. } | Self::On { .. } => {}
        }
    }

    /// Restarts the duties after the state was replaced.
    pub(crate) fn restart(&mut self, state: &S) {
        if let Some(epoch) = self.epoch() {
            *self = Self::Begins { epoch, again: None };
            self.follow(state);
        }
    }

    pub(crate) fn applied(&mut self, response: &S::Response) {
        if let Self::On { duties, orders } = self {
            duties.applied(response, orders);
        }
    }

    pub(crate) fn asked(&mut self, state: &S, query: &S::Query) -> Option<S::Answer> {
        match self {
            Self::On { duties, orders } => duties.asked(state, query, orders),
            Self::Over | Self::Begins { .. } => None,
        }
    }

    /// Fires due timers and passes on proposals. Returns the time of the next call.
    pub(crate) fn attend(
        &mut self,
        now: Instant,
        state: &S,
        propose: impl FnMut(Bytes),
    ) -> Option<Instant> {
        match self {
            Self::Over => None,
            Self::Begins { epoch, again } => {
                if again.is_none_or(|again| again <= now) {
                    D::begin(*epoch).into_iter().for_each(propose);
                    *again = Some(now + BEGIN_AGAIN);
                }
                *again
            }
            Self::On { duties, orders } => {
                orders.settle(now);
                while let Some(timer) = orders.take_due(now) {
                    duties.fired(state, timer, orders);
                }
                orders.settle(now);
                orders.proposals().for_each(propose);
                orders.next()
            }
        }
    }
}
