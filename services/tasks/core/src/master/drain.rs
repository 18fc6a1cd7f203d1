//! Nodes that drain or leave.
//!
//! A draining agent gets no new tasks. The allocator gives each of its app instances a new task
//! elsewhere, which takes over the instance's slot. The old task keeps running until the new one
//! serves (`Cluster::is_wanted`). Tasks of frameworks are killed, and their schedulers start them
//! again. A new master derives all this from the slots and from the agents' reports, so the
//! registry records nothing about a drain.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Master;
use crate::{AgentId, App, BUILT_IN, Nodes, Obstacle, Rules, Standing, TaskKey, ToAgent};

impl<R: Rules> Master<R> {
    pub(super) fn follow_nodes(&mut self, nodes: &Arc<Nodes>) {
        let were_draining = self.draining_agents();
        self.cluster.nodes = nodes.clone();
        let agents = self.cluster.agents.keys();
        let left = agents.filter(|id| nodes.has_left(&self.cluster.admission(id).info));
        for id in left.cloned().collect::<Vec<_>>() {
            self.mark(&id, Standing::Gone);
        }
        // A cancelled drain may leave tasks whose slots have moved on.
        were_draining.iter().for_each(|id| self.kill_unwanted(id));
        self.drain();
        self.needs_allocation = true;
    }

    fn draining_agents(&self) -> Vec<AgentId> {
        if self.cluster.nodes.draining.is_empty() {
            return Vec::new();
        }
        self.cluster.agents.keys().filter(|id| self.cluster.is_draining(id)).cloned().collect()
    }

    /// Takes the next step of every drain.
    pub(super) fn drain(&mut self) {
        let draining = self.draining_agents();
        for id in &draining {
            if self.cluster.admission(id).standing == Standing::Unreachable {
                // The agent's tasks cannot be stopped, and the operator wants them elsewhere.
                self.mark(id, Standing::Gone);
                continue;
            }
            self.rescind_at(id);
            self.kill_unwanted(id);
            let agent = self.cluster.agents[id].clone();
            for container in agent.containers.keys().copied() {
                let mut live = agent.tasks.values().filter(|report| report.is_live());
                if !live.any(|report| report.task.container == container) {
                    self.send_to_agent(id, ToAgent::Shutdown(container));
                }
            }
        }
        if !draining.is_empty() {
            let apps = self.cluster.registry.apps.values();
            let blocked: Vec<_> = apps.filter_map(|app| self.blocked_by_quota(app)).collect();
            blocked.iter().for_each(|(agent, key)| self.kill(key, Some(agent), None));
        }
    }

    fn kill_unwanted(&mut self, id: &AgentId) {
        let Some(agent) = self.cluster.agents.get(id).cloned() else { return };
        let live = agent.tasks.iter().filter(|(_, report)| report.is_live());
        for (key, _) in live.filter(|(key, _)| !agent.kills.contains_key(*key)) {
            let is_wanted = match &*key.0 {
                BUILT_IN => self.cluster.is_wanted(id, key),
                _ => !self.cluster.is_draining(id),
            };
            if !is_wanted {
                self.kill(key, Some(id), None);
            }
        }
    }

    /// A task that must stop first, because the quota of its role has no room for a second one. One at a time: the
    /// next only after all instances serve again.
    fn blocked_by_quota(&self, app: &App) -> Option<(AgentId, TaskKey)> {
        let cluster = &self.cluster;
        cluster.registry.quotas.get(&app.spec.role)?;
        let instance = (0..app.instances).find(|instance| cluster.must_move(app, *instance))?;
        let is_steady = (0..app.instances).all(|instance| match app.slots.get(&instance) {
            Some(slot) if slot.end.is_none() => cluster.is_serving(slot),
            Some(_) | None => app.due_ms(instance).is_none(),
        });
        let placements = || cluster.agents.keys().map(|agent| cluster.placeable(&app.spec, agent));
        let is_blocked = placements().any(|placement| matches!(placement, Err(Obstacle::Quota(_))))
            && placements().all(|placement| placement.is_err())
            && !self.is_moving(app);
        let slot = &app.slots[&instance];
        (is_steady && is_blocked).then(|| (slot.agent.clone(), slot.task.key.clone()))
    }

    /// Whether a replaced task of the app's role still counts against the quota.
    fn is_moving(&self, app: &App) -> bool {
        self.draining_agents().iter().any(|id| {
            let tasks = self.cluster.agents[id].tasks.values();
            let mut own =
                tasks.filter(|report| report.is_live() && report.task.role == app.spec.role);
            own.any(|report| self.cluster.slot_of(&report.task.key).is_none())
        })
    }
}
