//! Restarts the crashed task of an app while no master answers.
//!
//! ```text
//!                                    ┌─ the master answers ─▶ the end is reported as usual
//!  the executor reports an end ─▶ held
//!                                    └─ the pause is over ──▶ Staging, and the task is launched again
//! ```
//!
//! The task keeps its id, container and ports, and no master ever learns of the end. For the masters
//! it has therefore run all along: they start no copy that they would not have started anyway, and
//! their kills still apply. The executor has the task's files and secrets, which the cluster could not
//! supply now.
//!
//! A held end is not in the journal. The executor repeats it until the agent acknowledges it.

use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::agent::journal::Change;
use crate::agent::{Agent, PING_MS};
use crate::app::MAX_PAUSE_MS;
use crate::task::RestartPermit;
use crate::{
    ContainerId, Json, Launch, Restart, Source, State, Status, TaskKey, ToExecutor, ToMaster,
};

/// Pause before the first restart. It outlasts an election, because a master can choose a better
/// machine.
const FIRST_PAUSE_MS: u64 = 2_000;

/// The volatile state of the restarts in one container.
#[derive(Clone, Default)]
pub(super) struct Restarts {
    /// The end that awaits a decision, and the time of its arrival.
    held: Option<(TaskKey, Status, u64)>,
    /// The number of the last connection on which a master has sent the permit.
    connection: Option<u64>,
    /// The time of the last message from such a master. Unknown after a restart of the agent.
    contact_ms: Option<u64>,
    /// The time of the last restart, and the pause that preceded it.
    last: Option<(u64, u64)>,
}

impl Restarts {
    pub(super) fn holds_end(&self) -> bool {
        self.held.is_some()
    }

    /// The pause doubles with each early end, as that of the master does.
    fn pause_ms(&self, ended_ms: u64) -> u64 {
        match self.last {
            Some((at_ms, pause_ms)) if ended_ms < at_ms + MAX_PAUSE_MS => {
                MAX_PAUSE_MS.min(2 * pause_ms)
            }
            _ => FIRST_PAUSE_MS,
        }
    }
}

impl Agent {
    pub(in crate::agent) fn runs_app(&self, id: ContainerId) -> bool {
        self.state.containers.get(&id).is_some_and(|(container, _)| container.is_of_app())
    }

    /// Handles the master's answer to the report of an app's task.
    pub(in crate::agent) fn receive_permit(&mut self, id: ContainerId, permit: Json) {
        let Some(run) = self.runs.get_mut(&id) else { return };
        run.restarts.connection = Some(self.connections);
        run.restarts.contact_ms = Some(self.now_ms);
        self.release_end(id);

        // The permit is stored as the container's `FrameworkInfo`, which an app does not use. A launch
        // without tasks replaces only that.
        let (container, known) = self.state.containers[&id].clone();
        if known != permit {
            let (framework, tasks) = (permit, Vec::new());
            let launch = Launch { container, is_new: false, framework, tasks, is_group: false };
            let (launch, at_ms) = (Arc::new(launch), self.now_ms);
            self.record(Change::Launched { launch, at_ms, is_started: true });
        }
    }

    /// Ends the restarts until a master admits the agent again. A master that refuses the agent
    /// replaces its tasks, and cannot stop them.
    pub(in crate::agent) fn revoke_permits(&mut self) {
        let never = RestartPermit { restart: Restart::Never, within_ms: None };
        for (id, (container, permit)) in self.state.containers.clone() {
            if RestartPermit::of(&container, &permit).is_some() {
                self.receive_permit(id, never.json());
            }
        }
    }

    /// Holds back a new update if it is an end that may lead to a restart. Returns whether it did.
    pub(super) fn hold_end(&mut self, id: ContainerId, key: &TaskKey, end: &Status) -> bool {
        if self.runs[&id].restarts.holds_end() {
            // The executor has repeated the end. It sends nothing after it.
            return true;
        }
        if !end.state.is_terminal() || !self.may_restart(id, key, end) {
            return false;
        }
        let run = self.runs.get_mut(&id).expect("each container has a run");
        run.restarts.held = Some((key.clone(), end.clone(), self.now_ms));
        // An open link proves nothing, since its master may just have died. A live master answers
        // every report.
        self.send_to_master(ToMaster::Report(self.state.tasks[key].report()));
        true
    }

    fn may_restart(&self, id: ContainerId, key: &TaskKey, end: &Status) -> bool {
        let (container, permit) = &self.state.containers[&id];
        let Some(RestartPermit { restart, within_ms }) = RestartPermit::of(container, permit)
        else {
            return false;
        };
        let run = &self.runs[&id];
        // The masters on the other side of a partition may have replaced the task by now.
        let is_replaced = within_ms.is_some_and(|within_ms| {
            run.restarts.contact_ms.is_none_or(|at_ms| self.now_ms >= at_ms + within_ms)
        });
        (restart == Restart::Always || end.state != State::Finished)
            && !is_replaced
            && run.takes_tasks()
            && self.state.tasks[key].kill.is_none()
    }

    /// Reports the held end of a container's task, which leaves the restart to a master.
    pub(super) fn release_end(&mut self, id: ContainerId) {
        let held = self.runs.get_mut(&id).and_then(|run| run.restarts.held.take());
        if let Some((key, end, _)) = held {
            self.record_update(id, &key, end);
        }
    }

    /// Decides on the held ends.
    pub(super) fn watch_restarts(&mut self) {
        let mut held = Vec::new();
        for (id, run) in &mut self.runs {
            let restarts = &mut run.restarts;
            let contact_ms =
                self.last_received_ms.filter(|_| restarts.connection == Some(self.connections));
            restarts.contact_ms = contact_ms.or(restarts.contact_ms);
            held.extend(restarts.held.clone().map(|end| (*id, end, contact_ms)));
        }

        for (id, (key, end, ended_ms), contact_ms) in held {
            let run = &self.runs[&id];
            let pause_ms = run.restarts.pause_ms(ended_ms);
            // A master whose queue is full drops the permit, but not its other messages.
            let has_master = contact_ms.is_some_and(|at_ms| at_ms > ended_ms + PING_MS);
            let is_due = self.now_ms >= ended_ms + pause_ms;
            if has_master || !self.may_restart(id, &key, &end) {
                self.release_end(id);
            } else if is_due && contact_ms.is_none() && run.link.is_some() {
                self.restart(id, &key, &end, pause_ms);
            }
        }
    }

    fn restart(&mut self, id: ContainerId, key: &TaskKey, end: &Status, pause_ms: u64) {
        let restarts = &mut self.runs.get_mut(&id).expect("each container has a run").restarts;
        (restarts.held, restarts.last) = (None, Some((self.now_ms, pause_ms)));

        // The new status takes the place of the end, under its uuid. A repeated end is then a duplicate.
        let entry = &self.state.tasks[key];
        assert!(entry.is_live(), "no master knows of the end of a task that is restarted");
        let why = end.message.as_deref().unwrap_or("no reason was given");
        let status = Status {
            message: Some(format!("its agent restarts it without a master: {why}").into()),
            healthy: Some(false),
            uuid: end.uuid,
            ..Status::new(State::Staging, Source::Agent, self.now_ms)
        };
        let status = status.with_restarts(entry.status.restarts().saturating_add(1));
        let tasks = Vec::from([(entry.task.clone(), entry.json.clone())]);
        self.record_update(id, key, status);
        self.send_to_executor(id, ToExecutor::Launch { tasks, is_group: false });
    }
}
