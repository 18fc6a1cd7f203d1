//! The files of ZooKeeper 3.5 to 3.9: its snapshots, and its transaction logs.
//!
//! ZooKeeper writes a snapshot while it goes on, so the file may contain some of the transactions after
//! the zxid in its name. [`Directory::read`] therefore replays the logs from that zxid on, in a way that gives the
//! same result whether or not a transaction is contained already.

mod digest;
mod snapshot;
#[cfg(test)]
mod tests;
mod transactions;

use std::path::{Path, PathBuf};
use std::{fs, io};

use synod_zookeeper_core::{Password, Session, State};

pub use snapshot::write_snapshot;

/// The folder in which ZooKeeper keeps its files.
pub const FOLDER: &str = "version-2";
/// The file in `dataDir` that holds the [`Directory::listing`] of synod's first start.
pub const LISTING_FILE: &str = "synod-origin-files";

/// The files in which the server of an ensemble keeps its epochs.
const CURRENT_EPOCH: &str = "currentEpoch";
const ACCEPTED_EPOCH: &str = "acceptedEpoch";
/// The first transaction of a standalone server, and that of an ensemble.
const FIRST_ZXIDS: [i64; 2] = [1, (1 << 32) + 1];
/// The highest zxid that is taken over. Later epochs and writes need room, or they would overflow.
const MAX_ZXID: i64 = 1 << 61;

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
    /// Logs in `dataDir`, and snapshots in `dataLogDir`, if the two differ.
    misplaced: Vec<(i64, PathBuf)>,
}

impl Directory {
    /// Lists the files in `dataDir` and `dataLogDir`, or in their folders `version-2`.
    pub fn list(data_dir: &Path, log_dir: Option<&Path>) -> Result<Self, Error> {
        let (snapshot_folder, log_folder) = (folder(data_dir), folder(log_dir.unwrap_or(data_dir)));
        let mut misplaced = Vec::new();
        if snapshot_folder.canonicalize().ok() != log_folder.canonicalize().ok() {
            misplaced = [list(&snapshot_folder, "log.")?, list(&log_folder, "snapshot.")?].concat();
        }
        Ok(Self {
            path: data_dir.into(),
            snapshots: list(&snapshot_folder, "snapshot.")?,
            logs: list(&log_folder, "log.")?,
            misplaced,
        })
    }

    fn files(&self) -> impl Iterator<Item = &(i64, PathBuf)> {
        self.snapshots.iter().chain(&self.logs).chain(&self.misplaced)
    }

    /// Whether ZooKeeper has stored no transaction here.
    pub fn is_empty(&self) -> bool {
        self.logs.is_empty() && self.files().all(|(zxid, _)| *zxid == 0)
    }

    pub fn has_snapshot(&self) -> bool {
        !self.snapshots.is_empty()
    }

    fn is_from_ensemble(&self) -> bool {
        folder(&self.path).join(CURRENT_EPOCH).exists()
    }

    /// Whether a server has run on `dataDir`. An export has only one snapshot, and no epochs.
    pub fn is_from_server(&self) -> bool {
        self.is_from_ensemble() || !matches!(self.snapshots[..], [] | [(1.., _)])
    }

    /// Whether the snapshots show that logs have existed. Only a follower gets a snapshot without a log.
    pub fn has_lost_logs(&self) -> bool {
        self.logs.is_empty() && self.snapshots.len() > 1 && !self.is_from_ensemble()
    }

    /// The names of all snapshots and logs, each on a line.
    pub fn listing(&self) -> String {
        let names = self.files().filter_map(|(_, path)| path.file_name()?.to_str());
        names.flat_map(|name| [name, "\n"]).collect()
    }

    /// Checks that no file of [`LISTING_FILE`] is gone, unless all are.
    /// Fails if one is. The rest may then look like a whole, older state.
    pub(crate) fn check_listing(&self) -> Result<(), Error> {
        let first = fs::read_to_string(self.path.join(LISTING_FILE)).unwrap_or_default();
        let listing = self.listing();
        match first.lines().find(|name| !listing.lines().any(|own| own == *name)) {
            Some(name) if !listing.is_empty() => Err(error(
                &self.path,
                format!(
                    "{name} is gone before its data was taken over; put it, or dataLogDir, back"
                ),
            )),
            _ => Ok(()),
        }
    }

    pub fn has_log(&self) -> bool {
        !self.logs.is_empty()
    }

    /// The highest zxid in the name of a file. It rises whenever ZooKeeper starts and writes.
    pub fn newest_name(&self) -> i64 {
        self.snapshots.iter().chain(&self.logs).map(|(zxid, _)| *zxid).max().unwrap_or(0)
    }

    /// Computes the state that ZooKeeper would start with. Changes no file. Also returns a warning for
    /// each damaged snapshot that was passed over.
    /// Fails if a file is in the wrong folder, no snapshot is intact, a later transaction is missing or
    /// damaged, the epochs are older than the data, or the zxid is above 2^61.
    pub fn read(&self) -> Result<(State, Vec<Error>), Error> {
        if let Some((_, path)) = self.misplaced.first() {
            let why =
                "it is in the wrong folder: snapshots belong in dataDir, and logs in dataLogDir";
            return Err(error(path, why));
        }
        let mut damaged = Vec::new();
        let mut intact = self.snapshots.iter().rev().filter_map(|(zxid, path)| {
            snapshot::read(path, *zxid).map_err(|why| damaged.push(error(path, why))).ok()
        });
        let mut state = match intact.next() {
            Some(state) => state,
            // Releases before 3.5 wrote no snapshot of the empty tree. The logs must then be complete.
            None if self.snapshots.is_empty()
                && self.logs.first().is_some_and(|(zxid, _)| FIRST_ZXIDS.contains(zxid)) =>
            {
                let mut state = State::default();
                state.zxid = 0;
                state
            }
            None => {
                return Err(damaged.pop().unwrap_or_else(|| {
                    error(&self.path, "it has no snapshot, and no log with the first transaction")
                }));
            }
        };

        // A log is named after its first transaction.
        let first = self.logs.iter().rposition(|(zxid, _)| *zxid <= state.zxid.saturating_add(1));
        let mut unverified = None;
        for (_, path) in &self.logs[first.unwrap_or(0)..] {
            transactions::replay(path, &mut state, &mut unverified)
                .map_err(|why| error(path, why))?;
        }
        if let Some((_, path)) = self.snapshots.last().filter(|(zxid, _)| *zxid > state.zxid) {
            let why = damaged.first().map_or("", |damage| &damage.reason);
            return Err(error(
                path,
                format!("{why}, and the logs end earlier, at 0x{:x}", state.zxid),
            ));
        }
        if state.zxid > MAX_ZXID {
            return Err(error(&self.path, format!("its zxid 0x{:x} is too high", state.zxid)));
        }
        check_epochs(&folder(&self.path), state.zxid)?;
        if state.tree.acls().any(|acl| **acl == snapshot::missing_acl()) {
            return Err(error(&self.path, "the snapshot lacks the ACL of a node"));
        }
        state.tree.add_system_nodes();
        state.tree.recount_quotas();
        Ok((state, damaged))
    }
}

/// Files that were copied from different servers or times have epochs that do not fit the data.
fn check_epochs(folder: &Path, zxid: i64) -> Result<(), Error> {
    let read = |name: &str| {
        let path = folder.join(name);
        match fs::read_to_string(&path) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(why) => Err(error(&path, why)),
            Ok(text) => {
                text.trim().parse().map(Some).map_err(|_| error(&path, "it holds no number"))
            }
        }
    };
    let too_old = |name: &str, epoch: i64| {
        Err(error(
            &folder.join(name),
            format!("it is older than the epoch {epoch} of the other files"),
        ))
    };

    let epoch = zxid >> 32;
    let mut current: i64 = read(CURRENT_EPOCH)?.unwrap_or(epoch);
    if current < epoch {
        // The server may have stopped while it replaced the file.
        let Some(next) = read(&format!("{CURRENT_EPOCH}.tmp"))? else {
            return too_old(CURRENT_EPOCH, epoch);
        };
        current = next;
    }
    if read(ACCEPTED_EPOCH)?.unwrap_or(epoch) < current {
        return too_old(ACCEPTED_EPOCH, current);
    }
    Ok(())
}

fn folder(dir: &Path) -> PathBuf {
    Some(dir.join(FOLDER)).filter(|folder| folder.symlink_metadata().is_ok()).unwrap_or(dir.into())
}

fn list(folder: &Path, prefix: &str) -> Result<Vec<(i64, PathBuf)>, Error> {
    let entries = match fs::read_dir(folder) {
        // A link without a target leads to a volume that is not mounted.
        Err(why) if why.kind() == io::ErrorKind::NotFound && !folder.is_symlink() => {
            return Ok(Vec::new());
        }
        entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>),
    };
    let file = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let digits = name.strip_prefix(prefix)?.trim_end_matches(".gz").trim_end_matches(".snappy");
        Some((i64::from_str_radix(digits, 16).ok()?, entry.path()))
    };
    let mut files =
        Vec::from_iter(entries.map_err(|why| error(folder, why))?.into_iter().filter_map(file));
    files.sort_unstable();
    Ok(files)
}

/// Whether the tree can hold a node at `path`, below its root. A node with an empty name would be
/// listed among its own children, and the tree's keys use NUL as a separator.
fn is_node_path(path: &str) -> bool {
    let is_name = |name: &str| !name.is_empty() && !name.contains('\0');
    path.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name))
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
