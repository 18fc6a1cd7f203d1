//! Every knob of a job.

use alloc::sync::Arc;
use core::time::Duration;

use synod_engine::{ConfigError, NodeId, Sound};

/// What a job is made of, and when patience ends. Workers read only the nodes and the heartbeat.
#[derive(Clone, Debug)]
pub struct Config<R = Sound> {
    /// This node.
    pub node: NodeId,
    /// The one that coordinates; all others work.
    pub coordinator: NodeId,
    /// One map task for each, with the size of its input in bytes.
    pub maps: Arc<[u64]>,
    /// How many reduce tasks there are; with none, the outputs of the maps are the result.
    pub reduces: u32,
    /// Whether what maps put out outlives the worker that made it.
    pub storage: Storage,
    /// A worker reports at least this often.
    pub heartbeat_ms: u64,
    /// A worker that was not heard for so long is dead: its tasks are issued again, its results refused.
    pub silence_ms: u64,
    /// The job fails when one task has failed this often, as Hadoop's does.
    pub max_failures: u32,
    /// The job fails when so many workers were lost at one task: it may be what kills them.
    pub max_deaths: u32,
    /// Whether a slow task gets a second copy once no task waits.
    pub backups: bool,
    /// A task is never called slow before this.
    pub backup_after_ms: u64,
    /// The rules it keeps.
    pub rules: R,
}

/// Where the outputs of map tasks are. Those of reduce tasks outlive every worker.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Storage {
    /// Where all workers find them, whoever dies: one machine, or a shared file system.
    Shared,
    /// On the worker that made them, and gone with it.
    Own,
}

impl Config<Sound> {
    /// The defaults for `node` of a job with these map tasks and this many reduce tasks.
    pub fn new(
        node: NodeId,
        coordinator: NodeId,
        maps: impl IntoIterator<Item = u64>,
        reduces: u32,
    ) -> Self {
        Self::with_rules(node, coordinator, maps, reduces, Sound)
    }
}

impl<R> Config<R> {
    /// The same, keeping `rules`.
    pub fn with_rules(
        node: NodeId,
        coordinator: NodeId,
        maps: impl IntoIterator<Item = u64>,
        reduces: u32,
        rules: R,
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
            rules,
        }
    }

    /// Checks the knobs against each other.
    ///
    /// # Errors
    /// [`ConfigError`], naming the knob.
    pub fn check(&self) -> Result<(), ConfigError> {
        ConfigError::among([
            (self.maps.len() > u32::MAX as usize, "maps must be fewer than 2^32"),
            (self.heartbeat_ms == 0, "heartbeat_ms must be above 0"),
            (
                self.silence_ms < 3 * self.heartbeat_ms,
                "silence_ms must be three heartbeats at least",
            ),
            (self.max_failures == 0, "max_failures must be above 0"),
            (self.max_deaths == 0, "max_deaths must be above 0"),
        ])
    }

    pub(crate) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn the_defaults_fit_each_other_and_a_contradiction_is_named() {
        let config = || Config::new(NodeId(1), NodeId(1), [1, 2], 3);
        assert_eq!(config().check(), Ok(()));
        let silence = Config { silence_ms: 1_000, ..config() };
        assert!(silence.check().unwrap_err().to_string().starts_with("silence_ms"));
    }
}
