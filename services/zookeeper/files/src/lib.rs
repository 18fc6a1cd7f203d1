//! The files of ZooKeeper 3.5 to 3.9: its snapshots, and its transaction logs.
//!
//! ZooKeeper writes a snapshot while it goes on, so the file may contain some of the transactions after
//! the zxid in its name. [`Directory::read`] therefore replays the logs from that zxid on, in a way that gives the
//! same result whether or not a transaction is contained already.

mod snapshot;
#[cfg(test)]
mod tests;
mod transactions;

use std::path::{Path, PathBuf};
use std::{fs, io};

use synod_zookeeper_core::{Password, Session, State};

pub use snapshot::write_snapshot;

/// The folder in which ZooKeeper keeps its files.
const FOLDER: &str = "version-2";

/// A file or directory that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct Error {
    path: PathBuf,
    reason: String,
}

fn error(path: &Path, reason: impl std::fmt::Display) -> Error {
    Error { path: path.into(), reason: reason.to_string() }
}

/// The files of one server, each with the zxid in its name, oldest first.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    snapshots: Vec<(i64, PathBuf)>,
    logs: Vec<(i64, PathBuf)>,
}

impl Directory {
    /// Lists the files in `dataDir` and `dataLogDir`, or in their folders `version-2`.
    ///
    /// # Errors
    /// If a directory exists and cannot be read.
    pub fn list(data_dir: &Path, log_dir: Option<&Path>) -> Result<Self, Error> {
        let snapshots = list(data_dir, "snapshot.")?;
        Ok(Self {
            path: data_dir.into(),
            snapshots,
            logs: list(log_dir.unwrap_or(data_dir), "log.")?,
        })
    }

    /// Whether ZooKeeper has stored no transaction here.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.logs.is_empty() && self.snapshots.iter().all(|(zxid, _)| *zxid == 0)
    }

    /// Whether there is a transaction log.
    #[must_use]
    pub fn has_log(&self) -> bool {
        !self.logs.is_empty()
    }

    /// The highest zxid in the name of a file. It rises whenever ZooKeeper starts and writes.
    #[must_use]
    pub fn newest_name(&self) -> i64 {
        self.snapshots.iter().chain(&self.logs).map(|(zxid, _)| *zxid).max().unwrap_or(0)
    }

    /// Computes the state that ZooKeeper would start with. Changes no file. Also returns a warning for
    /// each damaged snapshot that was passed over.
    ///
    /// # Errors
    /// If no snapshot is intact, or a later transaction is missing or damaged.
    pub fn read(&self) -> Result<(State, Vec<Error>), Error> {
        let mut damaged = Vec::new();
        let mut intact = self.snapshots.iter().rev().filter_map(|(zxid, path)| {
            snapshot::read(path, *zxid).map_err(|why| damaged.push(error(path, why))).ok()
        });
        let mut state = match intact.next() {
            Some(state) => state,
            // Releases before 3.5 wrote no snapshot of the empty tree. The logs must then be complete.
            None if self.snapshots.is_empty() && self.has_log() => {
                let mut state = State::default();
                state.zxid = 0;
                state
            }
            None => {
                return Err(damaged
                    .pop()
                    .unwrap_or_else(|| error(&self.path, "it has no snapshot")));
            }
        };

        // A log is named after its first transaction.
        let first = self.logs.iter().rposition(|(zxid, _)| *zxid <= state.zxid.saturating_add(1));
        for (_, path) in &self.logs[first.unwrap_or(0)..] {
            transactions::replay(path, &mut state).map_err(|why| error(path, why))?;
        }
        if state.tree.acls().any(|acl| **acl == snapshot::missing_acl()) {
            return Err(error(&self.path, "the snapshot lacks the ACL of a node"));
        }
        state.tree.add_system_nodes();
        state.tree.recount_quotas();
        Ok((state, damaged))
    }
}

fn list(dir: &Path, prefix: &str) -> Result<Vec<(i64, PathBuf)>, Error> {
    let folder = Some(dir.join(FOLDER)).filter(|folder| folder.exists()).unwrap_or(dir.into());
    let entries = match fs::read_dir(&folder) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>),
    };
    let file = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let digits = name.strip_prefix(prefix)?.trim_end_matches(".gz").trim_end_matches(".snappy");
        Some((i64::from_str_radix(digits, 16).ok()?, entry.path()))
    };
    let mut files =
        Vec::from_iter(entries.map_err(|why| error(&folder, why))?.into_iter().filter_map(file));
    files.sort();
    Ok(files)
}

/// A session of ZooKeeper. Its password is not stored: ZooKeeper derives it from the id, with Java's
/// generator of random numbers. Deriving it here too lets clients keep their sessions.
fn session(id: i64, timeout_ms: i32) -> Session {
    const SECRET: u64 = 0xB341_5C00;
    const MULTIPLIER: u64 = 0x5_DEEC_E66D;

    let mut seed = id.cast_unsigned() ^ SECRET ^ MULTIPLIER;
    let mut password = Password::default();
    for word in password.chunks_mut(4) {
        seed = seed.wrapping_mul(MULTIPLIER).wrapping_add(11);
        word.copy_from_slice(&((seed >> 16) as u32).to_le_bytes());
    }
    Session::new(timeout_ms, password)
}
