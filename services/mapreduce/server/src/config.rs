//! `jobs.toml`, in the directory of a node. The file is optional, and so is each key.

use std::io::ErrorKind;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use serde::Deserialize;

const FILE: &str = "jobs.toml";

#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) worker: bool,
    /// Maximum number of attempts at a time. The default is one per core.
    pub(crate) slots: Option<NonZeroU16>,
    /// The port at which other workers fetch map output. With the default, 0, the node chooses.
    pub(crate) port: u16,
    /// Whether a worker that can isolate programs does so.
    pub(crate) switch_user: bool,
    /// The names of further variables that programs inherit from the node.
    pub(crate) pass_env: Vec<String>,
    /// Maximum memory of an attempt. The default is the machine's memory divided by the slots.
    pub(crate) memory_bytes: Option<u64>,
    /// The parent cgroups of attempts. The default is that of the cluster manager's agent.
    pub(crate) cgroups: Option<Vec<PathBuf>>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            worker: true,
            slots: None,
            port: 0,
            switch_user: true,
            pass_env: Vec::new(),
            memory_bytes: None,
            cgroups: None,
        }
    }
}

impl Config {
    /// Reads the settings in `dir`.
    pub(crate) fn read(dir: &Path) -> Result<Self, String> {
        let path = dir.join(FILE);
        let config = match std::fs::read_to_string(&path) {
            Ok(text) => toml::from_str(&text).map_err(|error| error.to_string()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error.to_string()),
        };
        let config = config.and_then(|config: Self| {
            crate::worker::check_limits(config.memory_bytes, &config.pass_env)?;
            Ok(config)
        });
        config.map_err(|why| format!("{}: {why}", path.display()))
    }
}
