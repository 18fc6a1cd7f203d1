//! The leader duties of the map: they run a [`Planner`], and propose its maps.

use alloc::vec::Vec;
use core::convert::Infallible;
use core::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, StateMachine};
use synod_engine::{Instant, NodeId};
use synod_replica::{Duties, InteractiveDuties, Orders};

use crate::{HostStatus, Map, Members, Planner, PlannerConfig};

/// Time for which a proposed map counts as in flight.
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(500);

/// Proposes the next map, one at a time.
#[derive(Debug)]
pub struct MapDuties {
    planner: Planner,
    /// The time at which the map in flight was proposed.
    proposed_at: Option<Instant>,
}

/// A message from the leader's server to its [`MapDuties`].
#[derive(Debug)]
pub enum DutyInput {
    /// The status that has just arrived from a host.
    Status(NodeId, HostStatus),
    /// Asks for a plan with these members and settings.
    Plan(Members, PlannerConfig),
}

impl Duties<Map> for MapDuties {
    type Timer = ();

    /// No fence is needed, because the log accepts one successor per map.
    fn begin(_: Epoch) -> Option<Bytes> {
        None
    }

    fn has_begun(_: &Map, _: Epoch) -> bool {
        true
    }

    fn start(_: &Map, orders: &mut Orders<()>) -> Self {
        Self { planner: Planner::new(PlannerConfig::default(), orders.now()), proposed_at: None }
    }

    fn applied(&mut self, _: &<Map as StateMachine>::Response, _: &mut Orders<()>) {
        self.proposed_at = None;
    }

    fn fired(&mut self, _: &Map, (): (), _: &mut Orders<()>) {}
}

impl InteractiveDuties<Map> for MapDuties {
    type Input = DutyInput;
    type Output = Infallible;

    fn receive(&mut self, map: &Map, input: DutyInput, orders: &mut Orders<()>) {
        let now = orders.now();
        match input {
            DutyInput::Status(node, status) => self.planner.observe(node, status, now),
            DutyInput::Plan(members, config) => {
                self.planner.config = config;
                self.proposed_at.take_if(|at| now.since(*at) >= PROPOSAL_TIMEOUT);
                if self.proposed_at.is_none()
                    && let Some(next) = self.planner.plan(map, &members, now)
                {
                    self.proposed_at = Some(now);
                    orders.propose(next.command());
                }
            }
        }
    }

    fn flush(&mut self, _: &Map, _: &mut Orders<()>, _: &mut Vec<Infallible>) {}
}
