//! The agent's durable records and the state that they build.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::ports::Resting;
use crate::{
    AgentId, Container, ContainerId, Json, Launch, Report, Source, State, Status, Task, TaskId,
    TaskKey,
};

/// Number of update uuids kept per task, to detect duplicates.
const MAX_SEEN: usize = 128;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record(pub(super) Change);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Change {
    /// The full state, which replaces all earlier records.
    Checkpoint(Arc<DurableState>),
    /// The agent starts over under this id.
    Named(AgentId),
    Started,
    Admitted(u64),
    Launched {
        launch: Arc<Launch>,
        at_ms: u64,
        is_started: bool,
    },
    Updated(TaskKey, Arc<Status>),
    Acknowledged(TaskKey),
    Killed(TaskKey, Option<u64>),
    Exited(ContainerId),
    /// Freed ports rest from now on, and these do now.
    StartResting(Vec<u32>),
    /// The rest of these ports is over.
    Rested(Vec<u32>),
    /// A `Checkpoint` with the field that its encoding skips.
    RestingCheckpoint(Arc<DurableState>, Resting),
}

/// A task, until its end is acknowledged.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TaskState {
    pub(super) task: Arc<Task>,
    pub(super) json: Json,
    /// The first task of its group.
    pub(super) group: Option<TaskId>,
    pub(super) status: Arc<Status>,
    pub(super) pending: VecDeque<Arc<Status>>,
    pub(super) seen: VecDeque<u128>,
    /// Set if a kill was requested, with its optional grace period.
    pub(super) kill: Option<Option<u64>>,
}

impl TaskState {
    pub(super) fn is_live(&self) -> bool {
        !self.status.state.is_terminal()
    }

    pub(super) fn report(&self) -> Report {
        let pending = self.pending.front().cloned();
        Report { task: self.task.clone(), status: self.status.clone(), pending }
    }
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct DurableState {
    pub(super) id: Option<AgentId>,
    pub(super) cluster: Option<u64>,
    pub(super) starts: u64,
    /// The containers, each with its `FrameworkInfo`.
    pub(super) containers: BTreeMap<ContainerId, (Arc<Container>, Json)>,
    pub(super) tasks: BTreeMap<TaskKey, TaskState>,
    /// `None` until a master has asked for rests.
    #[serde(skip)]
    pub(super) resting: Option<Resting>,
}

impl DurableState {
    pub(super) fn apply(&mut self, change: Change) {
        match change {
            Change::Checkpoint(state) => *self = Arc::unwrap_or_clone(state),
            Change::Named(id) => {
                let resting = self.resting.take();
                *self = Self { id: Some(id), starts: self.starts, resting, ..Self::default() };
            }
            Change::Started => self.starts += 1,
            Change::Admitted(cluster) => self.cluster = Some(cluster),
            Change::Launched { launch, at_ms, is_started } => {
                if is_started {
                    let container = launch.container.clone();
                    self.containers.insert(container.id, (container, launch.framework.clone()));
                }
                let first = launch.tasks.first().filter(|_| launch.is_group);
                for (task, json) in launch.tasks.iter().cloned() {
                    let entry = TaskState {
                        task,
                        json,
                        group: first.map(|(first, _)| first.key.1.clone()),
                        status: Arc::new(Status::new(State::Staging, Source::Agent, at_ms)),
                        pending: VecDeque::new(),
                        seen: VecDeque::new(),
                        kill: None,
                    };
                    self.tasks.entry(entry.task.key.clone()).or_insert(entry);
                }
            }
            Change::Updated(key, status) => {
                let Some(entry) = self.tasks.get_mut(&key) else { return };
                entry.seen.truncate(MAX_SEEN - 1);
                entry.seen.push_front(status.uuid.unwrap_or_default());
                entry.status = Arc::new(status.brief());
                entry.pending.push_back(status);
                if let Some(resting) = &mut self.resting {
                    resting.extend(entry.freed_ports());
                }
            }
            Change::Acknowledged(key) => {
                let Some(entry) = self.tasks.get_mut(&key) else { return };
                entry.pending.pop_front();
                if entry.pending.is_empty() && !entry.is_live() {
                    self.tasks.remove(&key);
                }
            }
            Change::Killed(key, grace_ms) => {
                self.tasks.entry(key).and_modify(|entry| entry.kill = Some(grace_ms));
            }
            Change::Exited(container) => drop(self.containers.remove(&container)),
            Change::StartResting(ports) => {
                self.resting = Some(ports.into_iter().map(|port| (port, "".into())).collect());
            }
            Change::Rested(ports) => {
                let Some(resting) = &mut self.resting else { return };
                ports.iter().for_each(|port| drop(resting.remove(port)));
            }
            Change::RestingCheckpoint(state, resting) => {
                *self = Self { resting: Some(resting), ..Arc::unwrap_or_clone(state) };
            }
        }
    }

    /// The tasks of a container that have not ended.
    pub(super) fn live_in(&self, container: ContainerId) -> impl Iterator<Item = &TaskState> {
        self.tasks
            .values()
            .filter(move |entry| entry.task.container == container && entry.is_live())
    }
}
