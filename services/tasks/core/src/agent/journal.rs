//! The agent's durable records and the state that they build.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    AgentId, Container, ContainerId, Json, Launch, Report, Source, State, Status, Task, TaskId,
    TaskKey,
};

/// Number of update uuids kept per task, to detect duplicates.
const MAX_SEEN: usize = 128;

/// A fact in the journal.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record(pub(super) Fact);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Fact {
    /// The full state, which replaces all earlier records.
    Checkpoint(Arc<Ledger>),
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
}

/// A task, until its end is acknowledged.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Held {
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

impl Held {
    pub(super) fn is_live(&self) -> bool {
        !self.status.state.is_terminal()
    }

    pub(super) fn report(&self) -> Report {
        let pending = self.pending.front().cloned();
        Report { task: self.task.clone(), status: self.status.clone(), pending }
    }
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Ledger {
    pub(super) id: Option<AgentId>,
    pub(super) cluster: Option<u64>,
    pub(super) starts: u64,
    /// The containers, each with its `FrameworkInfo`.
    pub(super) containers: BTreeMap<ContainerId, (Arc<Container>, Json)>,
    pub(super) tasks: BTreeMap<TaskKey, Held>,
}

impl Ledger {
    pub(super) fn apply(&mut self, fact: Fact) {
        match fact {
            Fact::Checkpoint(ledger) => *self = Arc::unwrap_or_clone(ledger),
            Fact::Named(id) => {
                *self = Self { id: Some(id), starts: self.starts, ..Self::default() }
            }
            Fact::Started => self.starts += 1,
            Fact::Admitted(cluster) => self.cluster = Some(cluster),
            Fact::Launched { launch, at_ms, is_started } => {
                if is_started {
                    let container = launch.container.clone();
                    self.containers.insert(container.id, (container, launch.framework.clone()));
                }
                let first = launch.tasks.first().filter(|_| launch.is_group);
                for (task, json) in launch.tasks.iter().cloned() {
                    let held = Held {
                        task,
                        json,
                        group: first.map(|(first, _)| first.key.1.clone()),
                        status: Arc::new(Status::new(State::Staging, Source::Agent, at_ms)),
                        pending: VecDeque::new(),
                        seen: VecDeque::new(),
                        kill: None,
                    };
                    self.tasks.entry(held.task.key.clone()).or_insert(held);
                }
            }
            Fact::Updated(key, status) => {
                let Some(held) = self.tasks.get_mut(&key) else { return };
                held.seen.truncate(MAX_SEEN - 1);
                held.seen.push_front(status.uuid.unwrap_or_default());
                held.status = Arc::new(status.brief());
                held.pending.push_back(status);
            }
            Fact::Acknowledged(key) => {
                let Some(held) = self.tasks.get_mut(&key) else { return };
                held.pending.pop_front();
                if held.pending.is_empty() && !held.is_live() {
                    self.tasks.remove(&key);
                }
            }
            Fact::Killed(key, grace_ms) => {
                self.tasks.entry(key).and_modify(|held| held.kill = Some(grace_ms));
            }
            Fact::Exited(container) => drop(self.containers.remove(&container)),
        }
    }

    /// The tasks of a container that have not ended.
    pub(super) fn live_in(&self, container: ContainerId) -> impl Iterator<Item = &Held> {
        self.tasks.values().filter(move |it| it.task.container == container && it.is_live())
    }
}
