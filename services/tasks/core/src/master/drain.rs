//! Agents that drain, and nodes that leave.
//!
//! A draining agent gets no new tasks. Each of its app instances gets a new task elsewhere, and the
//! old task keeps running until the new one is ready (`instances`). Tasks of frameworks are killed,
//! and their schedulers start them again.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::Master;
use crate::{BUILT_IN, Nodes, Rules, Standing, ToAgent};

impl<R: Rules> Master<R> {
    pub(super) fn follow_nodes(&mut self, nodes: &Arc<Nodes>) {
        self.cluster.nodes = nodes.clone();
        let agents = self.cluster.agents.keys();
        let left = agents.filter(|id| nodes.has_left(&self.cluster.admission(id).info));
        for id in left.cloned().collect::<Vec<_>>() {
            self.mark(&id, Standing::Gone);
        }
        self.drain();
        self.needs_allocation = true;
    }

    /// Takes the next step of every drain.
    pub(super) fn drain(&mut self) {
        if self.cluster.nodes.draining.is_empty() && self.cluster.registry.maintenance.is_idle() {
            return;
        }
        let draining = self.cluster.agents.keys().filter(|id| self.cluster.is_draining(id));
        for id in &draining.cloned().collect::<Vec<_>>() {
            if self.cluster.admission(id).standing == Standing::Unreachable {
                if !self.cluster.is_drained(id) {
                    // The agent's tasks cannot be stopped, and the operator wants them elsewhere.
                    self.mark(id, Standing::Gone);
                }
                continue;
            }
            self.rescind_at(id);
            let agent = self.cluster.agents[id].clone();
            let live = || agent.tasks.values().filter(|report| report.is_live());
            for key in live().map(|report| &report.task.key) {
                if &*key.0 != BUILT_IN && !agent.kills.contains_key(key) {
                    self.kill(key, Some(id), None);
                }
            }
            for container in agent.containers.keys().copied() {
                if !live().any(|report| report.task.container == container) {
                    self.send_to_agent(id, ToAgent::Shutdown(container));
                }
            }
        }
    }
}
