//! Stops the tasks of apps. A task leaves the address list when the registry no longer wants it, and
//! is killed `unlist_ms` after the log has applied that change. A new master that finds such a task
//! waits for the whole delay again.

use super::Master;
use crate::{AgentId, Report, Rules, State, TaskKey, UpdateSettings};

/// A task that has left the address list.
pub(super) struct Unlisted {
    agent: AgentId,
    key: TaskKey,
    delay_ms: u64,
}

impl<R: Rules> Master<R> {
    /// Kills a live task of an app, after clients have had time to stop using it.
    pub(super) fn stop_task(&mut self, agent: &AgentId, key: &TaskKey) {
        let report = self.cluster.agents.get(agent).and_then(|view| view.tasks.get(key));
        let Some(report) = report.filter(|report| report.is_live()) else { return };
        if self.cluster.is_stopping(agent, key) {
            return;
        }
        let has_address = report.task.resources.ports().next().is_some();
        let has_run = report.status.state != State::Staging || report.status.restarts() > 0;
        let may_have_clients = has_address && has_run;
        let app = self.cluster.instance_of(key);
        let settings = app.map_or_else(UpdateSettings::default, |(app, _)| app.settings());
        self.agent(agent).stopping.insert(key.clone());
        if may_have_clients && settings.unlist_ms > 0 && self.rules.unlisting_precedes_term() {
            let (agent, key, delay_ms) = (agent.clone(), key.clone(), settings.unlist_ms);
            self.unlisted.push(Unlisted { agent, key, delay_ms });
        } else {
            self.kill(key, Some(agent), None);
        }
    }

    /// Starts the delay of tasks whose removal from the list is visible to clients from `now_ms`.
    pub(super) fn schedule_kills(
        &mut self,
        tasks: impl IntoIterator<Item = Unlisted>,
        now_ms: u64,
    ) {
        for Unlisted { agent, key, delay_ms } in tasks {
            self.due_kills.insert((now_ms + delay_ms, agent, key));
        }
    }

    pub(super) fn send_due_kills(&mut self) {
        while self.due_kills.first().is_some_and(|(at_ms, ..)| *at_ms <= self.cluster.now_ms) {
            let (_, agent, key) = self.due_kills.pop_first().expect("the queue has an entry");
            let report = self.cluster.agents.get(&agent).and_then(|view| view.tasks.get(&key));
            if report.is_some_and(Report::is_live) {
                self.kill(&key, Some(&agent), None);
            }
        }
    }
}
