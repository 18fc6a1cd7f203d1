//! Agents that drain, and nodes that leave.
//!
//! A draining agent gets no new tasks. Each of its app instances gets a new task elsewhere, and the
//! old task keeps running until the new one is ready (`apps`). Tasks of frameworks are killed,
//! and their schedulers start them again.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Master;
use crate::maintenance::MaintenanceChange;
use crate::registry::Change;
use crate::{AgentId, BUILT_IN, Drain, DrainState, Nodes, Report, Standing, ToAgent};

impl Master {
    pub(super) fn follow_nodes(&mut self, nodes: &Arc<Nodes>) {
        self.cx.cluster.nodes = nodes.clone();
        let agents = self.cx.cluster.agents.keys();
        let left = agents.filter(|id| nodes.has_left(&self.cx.cluster.admission(id).info));
        for id in left.cloned().collect::<Vec<_>>() {
            self.mark(&id, Standing::Gone);
        }
        self.drain();
        self.cx.needs_allocation = true;
    }

    /// Takes the next step of every drain.
    pub(super) fn drain(&mut self) {
        if self.cx.cluster.nodes.draining.is_empty()
            && self.cx.cluster.registry.maintenance.is_idle()
        {
            return;
        }
        let draining = self.cx.cluster.agents.keys().filter(|id| self.cx.cluster.is_draining(id));
        for id in &draining.cloned().collect::<Vec<_>>() {
            if self.cx.cluster.admission(id).standing == Standing::Unreachable {
                if !self.cx.cluster.is_drained(id) {
                    // The agent's tasks cannot be stopped, and the operator wants them elsewhere.
                    self.mark(id, Standing::Gone);
                }
                continue;
            }
            self.cx.rescind_at(id);
            let agent = self.cx.cluster.agents[id].clone();
            let live = || agent.tasks.values().filter(|report| report.is_live());
            for key in live().map(|report| &report.task.key) {
                if &*key.0 != BUILT_IN && !agent.tasks.kills().contains_key(key) {
                    self.tasks.kill(&mut self.cx, key, Some(id), None);
                }
            }
            for container in agent.containers.keys().copied() {
                if !live().any(|report| report.task.container == container) {
                    self.cx.send_to_agent(id, ToAgent::Shutdown(container));
                }
            }
        }
    }

    /// Takes the next step of each requested drain.
    pub(super) fn watch_maintenance(&mut self) {
        let maintenance = self.cx.cluster.registry.maintenance.clone();
        for (id, drain) in &maintenance.deactivated {
            if !self.cx.cluster.registry.agents.contains_key(id) {
                self.cx.record(Change::Maintenance(MaintenanceChange::Reactivate(id.clone())));
            }
            let Some(drain) = *drain else { continue };
            if !self.cx.cluster.agents.contains_key(id) {
                continue;
            }
            if drain.state == DrainState::Draining && self.cx.cluster.is_vacant(id) {
                let drained = Some(Drain { state: DrainState::Drained, ..drain });
                self.cx.record(Change::Maintenance(MaintenanceChange::Deactivate(
                    id.clone(),
                    drained,
                )));
            }
            if drain.config.marks_gone && self.cx.cluster.is_drained(id) {
                self.mark(id, Standing::Gone);
            } else if let Some(max_grace_ms) = drain.config.max_grace_ms {
                self.cap_grace(id, max_grace_ms);
            }
        }
    }

    /// Repeats the pending kills of an agent with a grace period of `max_grace_ms`. Only executors
    /// know the grace periods of their tasks, and a second kill can shorten one but not extend it.
    fn cap_grace(&mut self, id: &AgentId, max_grace_ms: u64) {
        let kills = self.cx.cluster.agents[id].tasks.kills().iter();
        let uncapped = kills.filter(|(_, grace_ms)| grace_ms.is_none_or(|ms| ms > max_grace_ms));
        for key in uncapped.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            if self.cx.cluster.agents[id].tasks.get(&key).is_some_and(Report::is_live) {
                self.tasks.kill(&mut self.cx, &key, Some(id), Some(max_grace_ms));
            }
        }
    }
}
