//! The settings of a job.

use alloc::sync::Arc;
use core::time::Duration;

use synod_engine::{NodeId, Without};

/// A job's tasks, timeouts and retry limits. Workers use only the node ids and the heartbeat.
#[derive(Clone, Debug)]
pub struct Config {
    pub node: NodeId,
    /// The coordinator's id. All other nodes are workers.
    pub coordinator: NodeId,
    /// The input size of each map task, in bytes.
    pub maps: Arc<[u64]>,
    /// Number of reduce tasks. With 0, the outputs of the maps are the result.
    pub reduces: u32,
    /// Whether map outputs outlive the worker that made them.
    pub storage: Storage,
    /// Maximum interval between a worker's reports.
    pub heartbeat_ms: u64,
    /// The silence after which a worker is declared dead. Its tasks are reissued and its results
    /// refused.
    pub silence_ms: u64,
    /// The job fails when one task has failed this often, as Hadoop's does.
    pub max_failures: u32,
    /// The job fails when this many workers were lost during one task, which may be killing them.
    pub max_deaths: u32,
    /// Whether a slow task gets a backup attempt once no task is waiting.
    pub backups: bool,
    /// Minimum running time before a task counts as slow.
    pub backup_after_ms: u64,
    /// The rules that a simulation has disabled.
    pub rules: Without,
}

/// The location of map outputs. Reduce outputs always outlive their worker.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Storage {
    /// Storage that all workers can read and that survives them: one machine, or a shared file
    /// system.
    Shared,
    /// The local storage of the worker that made them, which is lost with it.
    Own,
}

impl Config {
    /// The defaults for `node` of a job with these map tasks and this many reduce tasks.
    pub fn new(
        node: NodeId,
        coordinator: NodeId,
        maps: impl IntoIterator<Item = u64>,
        reduces: u32,
    ) -> Self {
        Self {
            node,
            coordinator,
            maps: maps.into_iter().collect(),
            reduces,
            storage: Storage::Shared,
            heartbeat_ms: 500,
            silence_ms: 10_000,
            max_failures: 4,
            max_deaths: 20,
            backups: true,
            backup_after_ms: 1_000,
            rules: Without::default(),
        }
    }

    pub(crate) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }
}
