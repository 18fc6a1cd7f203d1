//! The record of the survivors that `synod recover` was given, and whose data has not arrived yet.
//!
//! Each is an empty file `survivor-ID` in the recovered node's directory. The node can list and delete
//! such a file even if another user has run the command.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use synod_engine::NodeId;

const PREFIX: &str = "survivor-";

/// Durably records in `dir` that `node` is expected to join.
pub fn record(dir: &Path, node: NodeId) -> io::Result<()> {
    File::create(dir.join(format!("{PREFIX}{}", node.0)))?;
    File::open(dir)?.sync_all()
}

/// The survivors that are recorded in `dir`, each with its file.
pub fn recorded(dir: &Path) -> Vec<(NodeId, PathBuf)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let survivors = entries.filter_map(|entry| {
        let id = entry.file_name().to_str()?.strip_prefix(PREFIX)?.parse().ok()?;
        Some((NodeId(id), entry.path()))
    });
    survivors.collect()
}
