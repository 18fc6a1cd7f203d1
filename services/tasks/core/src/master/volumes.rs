//! Places the instances that are bound to a volume. They have no choice of agent, so the allocator
//! does not see them.

use super::Master;
use crate::app::Phase;
use crate::registry::Change;
use crate::{AgentId, AppName, Obstacle, Rules, Slot};

impl<R: Rules> Master<R> {
    /// Binds an instance to the agent of its first task with a volume.
    pub(super) fn bind_to_volume(&mut self, name: &AppName, instance: u32, agent: &AgentId) {
        let app = &self.cluster.registry.apps[name];
        if app.spec.has_volume() && app.home(instance).is_none() {
            let home = self.cluster.admission(agent).info.home();
            assert!(home.is_some(), "only agents with volumes are suitable");
            self.record(Change::Home(name.clone(), instance, home));
        }
    }

    /// Takes the next step for each bound instance that needs a new task.
    pub(super) fn serve_bound_instances(&mut self, name: &AppName) {
        let app = self.cluster.registry.apps[name].clone();
        if app.extras.homes.is_empty() {
            return;
        }
        for instance in self.cluster.waiting_instances(&app) {
            // If no task could follow, as on a full disk, the old one keeps running.
            let Ok(agent) = self.cluster.agent_for(&app, instance).cloned() else { continue };
            if let Some(old) = app.replaceable(instance) {
                // An update that was replaced may have left another instance down.
                let current = &self.cluster.registry.apps[name];
                if !self.cluster.is_failing(old) && !self.may_lose_an_instance(current, false) {
                    continue;
                }
                // Two tasks must not use one folder, so the old one stops first.
                let old = Slot { phase: Phase::Stopping, ..old.clone() };
                self.set_instance(name, instance, &old, None);
                continue;
            }

            self.count(&agent);
            if self.cluster.placeable(&app.spec, &agent) == Err(Obstacle::Offered) {
                self.rescind_at(&agent);
                self.count(&agent);
            }
            if let Ok(resources) = self.cluster.placeable(&app.spec, &agent) {
                self.place(name, instance, &agent, resources);
            }
        }
    }
}
