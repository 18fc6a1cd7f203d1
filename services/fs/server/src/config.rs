//! `fs.toml`, in a node's data directory. The file is optional, and so is each key.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use synod_error::{ErrorMessage, bail};
use synod_fs_namespace::Policy;

use crate::StorageOptions;

const FILE: &str = "fs.toml";
const MAX_FILE_BYTES: usize = 64 << 10;

/// The settings of one node; `docs/use/fs.md` explains each.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) dir: PathBuf,
    #[serde(skip)]
    pub(crate) node_dir: PathBuf,
    pub(crate) host: Option<String>,
    pub(crate) rack: Option<String>,
    pub(crate) capacity_bytes: Option<u64>,
    pub(crate) reserve_bytes: Option<u64>,
    pub(crate) scrub_bytes_per_s: u64,
    pub(crate) scrub_pause_ms: u64,
    silence_ms: u64,
    repair_bytes_per_s: u64,
    trash_ms: u64,
}

impl Default for Config {
    fn default() -> Self {
        let Policy { silence_ms, repair_bytes_per_s, trash_ms } = Policy::default();
        Self {
            dir: "chunks".into(),
            node_dir: PathBuf::new(),
            host: None,
            rack: None,
            capacity_bytes: None,
            reserve_bytes: None,
            scrub_bytes_per_s: 8 << 20,
            scrub_pause_ms: 60_000,
            silence_ms,
            repair_bytes_per_s,
            trash_ms,
        }
    }
}

impl Config {
    /// Reads the settings of the node whose data is in `dir`.
    pub(crate) fn read(dir: &Path) -> Result<Self, String> {
        let bounded = |file: File| io::read_to_string(file.take(MAX_FILE_BYTES as u64 + 1));
        let config = match File::open(dir.join(FILE)).and_then(bounded) {
            Ok(text) if text.len() > MAX_FILE_BYTES => Err("it is longer than 64 KiB".into()),
            Ok(text) => toml::from_str(&text).map_err(|error| error.to_string()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error.to_string()),
        };
        let config = config.and_then(|config: Self| Ok(config.checked()?));
        let config =
            config.map_err(|why| format!("{FILE}: {}; nothing was changed", why.trim_end()))?;
        Ok(Self { dir: dir.join(&config.dir), node_dir: dir.to_owned(), ..config })
    }

    /// The settings of the disk with this `index` of a storage node, which has no `fs.toml`.
    pub(crate) fn of_disk(options: &StorageOptions, index: usize) -> Self {
        let (dir, capacity_bytes) = options.disks[index].clone();
        let (host, rack) = (options.host.clone(), options.rack.clone());
        let reserve_bytes = options.reserve_bytes;
        Self { dir, host, rack, capacity_bytes, reserve_bytes, ..Self::default() }
    }

    fn checked(self) -> Result<Self, ErrorMessage> {
        for (key, value, least) in [
            ("silence_ms", self.silence_ms, 1_000),
            ("repair_bytes_per_s", self.repair_bytes_per_s, 1_024),
            ("scrub_bytes_per_s", self.scrub_bytes_per_s, 1_024),
        ] {
            if value < least {
                bail!("{key} must be {least} at least");
            }
        }
        for (key, name) in [("host", &self.host), ("rack", &self.rack)] {
            if name.as_ref().is_some_and(|name| !(1..=255).contains(&name.len())) {
                bail!("{key} must have 1 to 255 bytes");
            }
        }
        Ok(self)
    }

    /// The settings that the node applies while it leads.
    pub(crate) fn policy(&self) -> Policy {
        let Self { silence_ms, repair_bytes_per_s, trash_ms, .. } = *self;
        Policy { silence_ms, repair_bytes_per_s, trash_ms }
    }
}
