//! An operator who updates, scales, rolls back and drains at random, while the faults last.

use synod_tasks_core::{
    AppSpec, DrainConfig, MaintenanceOrder, Order, Resource, Resources, RolloutState,
};

use crate::world::Host;
use crate::{Program, settings};

/// The app that is updated.
pub(crate) const SERVICE: &str = "api";
pub(crate) const SERVICE_INSTANCES: u32 = 3;
/// Memory of an instance. It needs no CPU, all of which the frameworks take.
const SMALL_MIB: u64 = 50;
/// Only one instance of this size fits on a machine, so an update may have no room.
const LARGE_MIB: u64 = 550;

pub(crate) fn service(program: Program, instances: u32, build: u64, is_large: bool) -> AppSpec {
    let memory = Resource::scalar("mem", 1_000 * if is_large { LARGE_MIB } else { SMALL_MIB });
    let resources = Resources::from_iter([memory]);
    AppSpec { role: SERVICE.into(), resources, ..program.app(SERVICE, instances, build) }
}

impl Host<'_, '_> {
    fn below(&mut self, bound: u32) -> u32 {
        self.context.rng().below(bound.into()) as u32
    }

    /// The operator's orders for one tick of the leader.
    pub(crate) fn random_orders(&mut self) -> Vec<Order> {
        if !self.world.is_random {
            return Vec::new();
        }
        let Some(rollout) = self.observe_rollout() else {
            return vec![self.random_apply(Program::Good)];
        };
        // Most updates get the time to end, and some are interrupted.
        let is_busy = matches!(rollout, RolloutState::Updating | RolloutState::RollingBack);
        let order = if self.chance(if is_busy { 2 } else { 20 }) {
            let programs = [Program::Good, Program::Good, Program::Crashing, Program::Hanging];
            let program = programs[self.below(4) as usize];
            Some(self.random_apply(program))
        } else if self.chance(1) {
            self.context.reached("an app was scaled");
            Some(Order::Scale(SERVICE.into(), self.below(5)))
        } else if self.chance(1) && self.chance(50) {
            let to = self.chance(30).then(|| 1 + self.below(4));
            Some(Order::Rollback(SERVICE.into(), to))
        } else {
            self.random_drain()
        };
        Vec::from_iter(order)
    }

    fn random_apply(&mut self, program: Program) -> Order {
        if self.chance(30) {
            let faults = [None, None, Some(Program::Crashing), Some(Program::Hanging)];
            self.world.machines[1].fault = faults[self.below(4) as usize];
        }
        let instances = if self.chance(80) { SERVICE_INSTANCES } else { 1 + self.below(4) };
        // Few builds, so that some definitions are applied again.
        let spec = service(program, instances, self.below(3).into(), self.chance(40));
        Order::apply(spec.into(), settings(1 + self.below(3), self.below(2)))
    }

    /// Drains one agent, or reactivates it.
    fn random_drain(&mut self) -> Option<Order> {
        let (starts, ends, pick) = (self.chance(1), self.chance(5), self.below(3) as usize);
        let cluster = self.world.master(self.context.node()).cluster()?;
        let order = match cluster.agents.keys().find(|agent| cluster.is_deactivated(agent)) {
            Some(agent) if ends => MaintenanceOrder::Reactivate(agent.clone()),
            None if starts => {
                let agent = cluster.agents.keys().nth(pick)?.clone();
                self.context.reached("an agent was drained by request");
                MaintenanceOrder::Drain(agent, DrainConfig::default())
            }
            Some(_) | None => return None,
        };
        Some(Order::Maintenance(order))
    }

    /// The state of the service's update; `None` before its first apply.
    fn observe_rollout(&mut self) -> Option<RolloutState> {
        let cluster = self.world.master(self.context.node()).cluster()?;
        let rollout = cluster.rollout(cluster.registry.apps.get(&SERVICE.into())?)?;
        match (rollout.state, rollout.failed_task) {
            (RolloutState::Done, _) if rollout.fallback.is_some() => {
                self.context.reached("an update was completed under faults");
            }
            (RolloutState::RolledBack, Some(_)) => {
                self.context.reached("a failed update was rolled back");
            }
            (RolloutState::Updating, _) if rollout.since_ms < cluster.since_ms => {
                self.context.reached("a new master continued an update");
            }
            _ => {}
        }
        Some(rollout.state)
    }
}
