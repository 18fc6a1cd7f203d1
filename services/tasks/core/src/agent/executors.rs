//! The agent's handling of executors: start, subscription, updates, shutdown and forced
//! termination.

mod restarts;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

use super::journal::{Change, TaskState};
use super::{Agent, Cause, Effect, ExecutorCall};
use crate::{
    BUILT_IN, Container, ContainerId, ExecutorId, ExecutorKind, FrameworkId, Json, Link, Refusal,
    Rules, State, Status, TaskId, TaskKey, ToExecutor, ToMaster,
};
use restarts::Restarts;

/// Time without a stream after which an executor is ended. pymesos pauses up to 15 s between
/// attempts.
pub const SUBSCRIBE_MS: u64 = 60_000;
/// Default time from TERM to KILL, which a task or its scheduler may override. Also the time that
/// an executor gets to shut down.
pub const GRACE_MS: u64 = 5_000;
/// Time beyond the grace period that a framework's executor gets to end a task.
const SLACK_MS: u64 = 10_000;
/// Maximum unacknowledged updates per task. Beyond it, only a terminal update is accepted.
const MAX_PENDING: usize = 64;

/// The volatile state of a container.
#[derive(Clone)]
pub(super) struct Run {
    link: Option<Link>,
    /// The time since which the executor has had no stream.
    disconnected_ms: u64,
    /// The cause of a requested end, and the deadline after which it is forced.
    end: Option<(Cause, u64)>,
    /// Whether the end was deliberate, so that the tasks count as killed and not as failed.
    is_shut_down: bool,
    /// The deadline for each task that the executor was asked to kill.
    kills: BTreeMap<TaskKey, u64>,
    restarts: Restarts,
}

impl Run {
    pub(super) fn takes_tasks(&self) -> bool {
        self.end.is_none()
    }
}

impl Agent {
    pub(super) fn run(&mut self, id: ContainerId) {
        let run = Run {
            link: None,
            disconnected_ms: self.now_ms,
            end: None,
            is_shut_down: false,
            kills: BTreeMap::new(),
            restarts: Restarts::default(),
        };
        self.runs.entry(id).or_insert(run);
        let container = self.state.containers[&id].0.clone();
        let mut resources = container.executor.resources.clone();
        self.state.live_in(id).for_each(|entry| resources.add(&entry.task.resources));
        self.effects.push(Effect::Run(container, resources));
    }

    /// Sends to an executor if it has a stream. Otherwise it catches up when it subscribes.
    pub(super) fn send_to_executor(&mut self, id: ContainerId, event: ToExecutor) {
        if let Some(link) = self.runs.get(&id).and_then(|run| run.link) {
            self.effects.push(Effect::Executor(link, event));
        }
    }

    pub fn container_of(&self, executor_key: &(FrameworkId, ExecutorId)) -> Option<ContainerId> {
        let (framework, executor) = executor_key;
        let mut containers = self.state.containers.values().map(|(container, _)| container);
        containers
            .find(|container| {
                container.framework == *framework && container.executor.id == *executor
            })
            .map(|container| container.id)
    }

    /// The `FrameworkInfo` of a container, and the `TaskInfo` of its first live task.
    pub fn infos(&self, id: ContainerId) -> Option<(Json, Option<Json>)> {
        let (_, framework) = self.state.containers.get(&id)?;
        Some((framework.clone(), self.state.live_in(id).next().map(|entry| entry.json.clone())))
    }

    pub(super) fn call(
        &mut self,
        link: Link,
        executor_key: &(FrameworkId, ExecutorId),
        call: ExecutorCall,
    ) {
        let (framework, executor) = executor_key;
        let result = match (self.container_of(executor_key), call) {
            (None, _) => Err(Refusal::Invalid(format!(
                "framework {framework} has no executor {executor} here"
            ))),
            (Some(id), ExecutorCall::Subscribe(tasks, updates)) => {
                self.effects.push(Effect::Reply(link, Ok(())));
                return self.subscribe(id, link, &tasks, updates);
            }
            (Some(id), ExecutorCall::Update(task, status)) => self.accept_update(id, task, status),
            (Some(_), ExecutorCall::Message(data)) => {
                let (framework, executor) = (framework.clone(), executor.clone());
                self.send_to_master(ToMaster::Message { framework, executor, data });
                Ok(())
            }
        };
        self.effects.push(Effect::Reply(link, result));
    }

    fn subscribe(
        &mut self,
        id: ContainerId,
        link: Link,
        known: &[TaskId],
        updates: Vec<(TaskId, Status)>,
    ) {
        let run = self.runs.get_mut(&id).expect("each container has a run");
        self.effects.extend(run.link.replace(link).map(Effect::Close));
        let is_open = run.takes_tasks();
        let (container, framework) = self.state.containers[&id].clone();
        self.send_to_executor(id, ToExecutor::Subscribed { container, framework });
        let ends = updates.iter().filter(|(_, status)| status.state.is_terminal());
        let ended: Vec<_> = ends.map(|(task, _)| task.clone()).collect();
        for (task, status) in updates {
            // A refused update is not acknowledged, so the executor sends it again.
            self.accept_update(id, task, status).ok();
        }
        if !is_open {
            return self.send_to_executor(id, ToExecutor::Shutdown);
        }
        // An executor lists a task until one of its updates is acknowledged, and by then that
        // update is on disk here. A staging task that is not listed therefore never reached the
        // executor. Nor did a restart, if the executor still repeats the end before it.
        let holds_end = self.runs[&id].restarts.holds_end();
        let is_known = |entry: &TaskState| {
            let task = &entry.task.key.1;
            let is_listed = known.contains(task) && !ended.contains(task);
            holds_end || is_listed && self.rules.known_tasks_are_not_launched()
        };
        let mut launches = BTreeMap::<_, Vec<_>>::new();
        for entry in self
            .state
            .live_in(id)
            .filter(|staging| staging.status.state == State::Staging && !is_known(staging))
        {
            let first = entry.group.as_ref().unwrap_or(&entry.task.key.1);
            launches.entry(first.clone()).or_default().push(entry.clone());
        }
        for group in launches.into_values() {
            if group.iter().any(|entry| entry.kill.is_some()) {
                let cause =
                    ("REASON_TASK_KILLED_DURING_LAUNCH", "it was killed before it ran".into());
                group.iter().for_each(|entry| self.declare(&entry.task.key, State::Killed, &cause));
            } else {
                let is_group = group[0].group.is_some();
                let tasks = group.into_iter().map(|entry| (entry.task, entry.json)).collect();
                self.send_to_executor(id, ToExecutor::Launch { tasks, is_group });
            }
        }
        let killed =
            self.state.live_in(id).filter_map(|entry| Some((entry.task.key.clone(), entry.kill?)));
        killed.collect::<Vec<_>>().iter().for_each(|(key, grace_ms)| self.kill(key, *grace_ms));
    }

    fn accept_update(
        &mut self,
        id: ContainerId,
        task: TaskId,
        status: Status,
    ) -> Result<(), Refusal> {
        let uuid = status.uuid.ok_or_else(|| Refusal::Invalid("an update needs a uuid".into()))?;
        if matches!(status.state, State::Staging | State::Unreachable | State::Unknown) {
            return Err(Refusal::Invalid("an executor may not report this state".into()));
        }
        let key = (self.state.containers[&id].0.framework.clone(), task);
        // Duplicates and updates after the task's end are acknowledged and dropped.
        let is_new = |entry: &&TaskState| {
            entry.task.container == id && entry.is_live() && !entry.seen.contains(&uuid)
        };
        let Some(entry) = self.state.tasks.get(&key).filter(is_new) else {
            self.send_to_executor(id, ToExecutor::Acknowledged { task: key.1, uuid });
            return Ok(());
        };
        let is_full = entry.pending.len() >= MAX_PENDING && &*key.0 != BUILT_IN;
        if is_full && !status.state.is_terminal() {
            return Err(Refusal::Conflict(format!("{MAX_PENDING} updates wait for the scheduler")));
        }
        if !self.hold_end(id, &key, &status) {
            self.record_update(id, &key, status);
        }
        Ok(())
    }

    /// Records a new update of a live task, and acknowledges it to the executor.
    fn record_update(&mut self, id: ContainerId, key: &TaskKey, mut status: Status) {
        let uuid = status.uuid.expect("every update has a uuid");
        if &*key.0 == BUILT_IN {
            let entry = &self.state.tasks[key];
            let restarts = status.restarts().max(entry.status.restarts());
            status = status.with_restarts(restarts);
            // The master needs only the latest status of an app's task, and an outage may last for
            // any number of restarts.
            if entry.pending.len() >= MAX_PENDING {
                self.record(Change::Acknowledged(key.clone()));
            }
        }
        self.update(key, status);
        self.send_to_executor(id, ToExecutor::Acknowledged { task: key.1.clone(), uuid });
    }

    /// A framework's executor cannot subscribe before its files have arrived, and cannot be asked to
    /// kill its tasks. So its timeout starts again, and it is destroyed once all tasks are killed.
    pub(super) fn fetching(&mut self, id: ContainerId) {
        let is_waiting = |run: &&mut Run| run.link.is_none() && run.takes_tasks();
        let Some(run) = self.runs.get_mut(&id).filter(is_waiting) else { return };
        run.disconnected_ms = self.now_ms;
        let is_killed =
            |entry: &TaskState| entry.kill.is_some() && entry.status.state == State::Staging;
        if self.state.live_in(id).all(is_killed) {
            let why = "it was killed while its files were fetched";
            self.destroy(id, ("REASON_TASK_KILLED_DURING_LAUNCH", why.into()));
        }
    }

    pub(super) fn lose_executor(&mut self, link: Link) {
        if let Some(run) = self.runs.values_mut().find(|run| run.link == Some(link)) {
            (run.link, run.disconnected_ms) = (None, self.now_ms);
        }
    }

    pub(super) fn kill(&mut self, key: &TaskKey, grace_ms: Option<u64>) {
        let Some(entry) = self.state.tasks.get(key).filter(|task| task.is_live()) else { return };
        let id = entry.task.container;
        if entry.kill != Some(grace_ms) {
            self.record(Change::Killed(key.clone(), grace_ms));
        }
        // The built-in executor knows the grace of each task, and keeps it.
        let is_custom = self.state.containers[&id].0.executor.kind == ExecutorKind::Custom;
        if let Some(run) = self.runs.get_mut(&id).filter(|run| is_custom && run.link.is_some()) {
            let by_ms = (self.now_ms + SLACK_MS).saturating_add(grace_ms.unwrap_or(GRACE_MS));
            run.kills.entry(key.clone()).or_insert(by_ms);
        }
        self.send_to_executor(id, ToExecutor::Kill { task: key.1.clone(), grace_ms });
    }

    pub(super) fn shut_down_all(
        &mut self,
        is_selected: impl Fn(&Container) -> bool,
        cause: &Cause,
    ) {
        let selected =
            self.state.containers.iter().filter(|(_, (container, _))| is_selected(container));
        for id in selected.map(|(id, _)| *id).collect::<Vec<_>>() {
            if let Some(run) = self.runs.get_mut(&id).filter(|run| run.takes_tasks()) {
                run.is_shut_down = true;
                // The executor gets one second more than its tasks, to report how they ended.
                run.end = Some((cause.clone(), self.now_ms + GRACE_MS + 1_000));
                self.send_to_executor(id, ToExecutor::Shutdown);
            }
        }
    }

    pub(super) fn destroy(&mut self, id: ContainerId, cause: Cause) {
        if let Some(run) = self.runs.get_mut(&id) {
            run.end = Some((cause, u64::MAX));
            self.effects.push(Effect::Destroy(id));
        }
    }

    pub(super) fn watch_executors(&mut self) {
        self.watch_restarts();
        let (now_ms, tasks) = (self.now_ms, &self.state.tasks);
        let mut overdue = Vec::new();
        for (id, run) in &mut self.runs {
            run.kills.retain(|key, _| tasks.get(key).is_some_and(TaskState::is_live));
            let cause = match (&run.end, run.kills.iter().find(|(_, by_ms)| now_ms >= **by_ms)) {
                (Some((cause, by_ms)), _) => (now_ms >= *by_ms).then(|| cause.clone()),
                (None, Some(((_, task), _))) => Some((
                    "REASON_EXECUTOR_TERMINATED",
                    format!("its executor did not kill {task}").into(),
                )),
                (None, None) => (run.link.is_none()
                    && now_ms >= run.disconnected_ms + SUBSCRIBE_MS)
                    .then(|| {
                        (
                            "REASON_EXECUTOR_REGISTRATION_TIMEOUT",
                            "its executor did not subscribe".into(),
                        )
                    }),
            };
            overdue.extend(cause.map(|cause| (*id, cause)));
        }
        overdue.into_iter().for_each(|(id, cause)| self.destroy(id, cause));
        let mut busy: Vec<_> = self
            .state
            .tasks
            .values()
            .filter(|entry| entry.is_live())
            .map(|entry| entry.task.container)
            .collect();
        busy.sort_unstable();
        let is_done = |container: &Container| {
            container.executor.kind != ExecutorKind::Custom
                && busy.binary_search(&container.id).is_err()
        };
        self.shut_down_all(
            is_done,
            &("REASON_EXECUTOR_TERMINATED", "its executor was done".into()),
        );
    }

    pub(super) fn exited(&mut self, id: ContainerId, status: i32, cause: Option<Cause>) {
        self.release_end(id);
        let Some(run) = self.runs.remove(&id) else { return };
        self.effects.extend(run.link.map(Effect::Close));
        let is_shut_down = run.is_shut_down;
        let cause = cause.or(run.end.map(|(cause, _)| cause)).unwrap_or_else(|| {
            let how = match (status, status & 0x7f) {
                (..0, _) => "ended".into(),
                (_, 0) => format!("ended with exit code {}", status >> 8),
                (_, signal) => format!("was killed by signal {signal}"),
            };
            ("REASON_EXECUTOR_TERMINATED", format!("its executor {how}").into())
        });
        let live = self
            .state
            .live_in(id)
            .map(|entry| (entry.task.key.clone(), is_shut_down || entry.kill.is_some()));
        for (key, is_killed) in live.collect::<Vec<_>>() {
            self.declare(&key, if is_killed { State::Killed } else { State::Failed }, &cause);
        }
        self.record(Change::Exited(id));
        self.send_to_master(ToMaster::Exited { container: id, status });
    }
}
