//! Reads the files of etcd 3.4 to 3.6: a snapshot, or the data directory of a stopped member.
//! Nothing in them is changed.
//!
//! ```text
//!  member/snap/db ──▶ bolt ──▶ database ──┐
//!  member/wal/*.wal ──▶ wal ──────────────┴─▶ replay ──▶ a store, and users
//!  member/snap/*.snap ──▶ membership ◀── wal
//! ```
//!
//! The database holds the state up to its *consistent index*. The log has the entries after that.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use serde::{Deserialize, Serialize};
use synod_cluster::directory::ETCD_DIR;
use synod_kv_core::Store;
use synod_rights::{Change, Rights};

use bolt::Bolt;
use database::Database;
pub use membership::Member;
use membership::Membership;
pub use transfer::copy_users;
use wal::Log;

mod bolt;
pub(crate) mod database;
pub(crate) mod keys;
mod membership;
pub(crate) mod password;
mod records;
mod replay;
#[cfg(test)]
mod tests;
mod transfer;
mod users;
mod wal;

/// The reason why etcd's files cannot be read. Each variant names the file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {0}: {1}")]
    Io(PathBuf, io::Error),
    /// A running etcd has locked the file.
    #[error("{0} is in use; stop etcd first")]
    InUse(PathBuf),
    #[error("{0} is damaged: {1}")]
    Damaged(PathBuf, String),
    /// The file is intact, but holds something that synod cannot keep.
    #[error("{0}: {1}")]
    Unsupported(PathBuf, String),
}

impl Error {
    fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| Self::Io(path.to_owned(), error)
    }

    fn damaged(path: &Path, why: impl fmt::Display) -> Self {
        Self::Damaged(path.to_owned(), why.to_string())
    }

    fn unsupported(path: &Path, why: impl fmt::Display) -> Self {
        Self::Unsupported(path.to_owned(), why.to_string())
    }
}

/// The keys, leases and users of an etcd.
pub struct Contents {
    /// The keys and leases. The history starts at the database's revision.
    pub store: Store,
    /// The users and roles.
    pub rights: Rights,
    /// A line for the operator about each thing that was left out.
    pub notes: Vec<String>,
    /// Whether the alarm CORRUPT was raised. Alarms are not kept.
    pub is_corrupt: bool,
    /// The changes that give a new cluster etcd's users.
    pub(crate) users: Vec<Change>,
}

/// The end of a member's log. Of two members, the one with the greater position is more up to date.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Position {
    term: u64,
    index: u64,
}

pub struct Directory {
    /// etcd's id of the cluster.
    pub cluster: u64,
    /// etcd's id of this member.
    pub own_id: u64,
    /// The members by id, as of the last entry of the log.
    pub members: BTreeMap<u64, Member>,
    /// The end of the log.
    pub position: Position,
    /// Whether `etcdutl snapshot restore` made the directory, and no leader has written to it since.
    pub is_restored: bool,
    /// The state after the last entry of the log.
    pub contents: Contents,
    has_v2_keys: bool,
}

impl Directory {
    /// Whether etcd's last snapshot has keys of the v2 API. They are left out.
    pub fn has_v2_keys(&self) -> bool {
        self.has_v2_keys
    }
}

/// Reads a file of `etcdctl snapshot save`, or a copy of `member/snap/db`.
pub fn read_snapshot(path: &Path) -> Result<Contents, Error> {
    let bolt = Bolt::open(path)?;
    bolt.verify_checksum()?;
    Database::read(&bolt)?.into_contents(path)
}

/// Reads the data directory `dir`, whose log is in `wal_dir` if that is given.
///
/// All entries of the log are applied. A member may not have learned that its last ones were
/// committed, so each may have been acknowledged.
pub fn read_directory(dir: &Path, wal_dir: Option<&Path>) -> Result<Directory, Error> {
    let snap_dir = dir.join(ETCD_DIR).join("snap");
    let wal_dir = wal_dir.map_or_else(|| dir.join(ETCD_DIR).join("wal"), Path::to_owned);
    let path = snap_dir.join("db");
    // The open file keeps its lock, so etcd cannot start before the log is read.
    let bolt = Bolt::open(&path)?;
    let mut database = Database::read(&bolt)?;
    let log = Log::read(&wal_dir, database.applied.index)?;
    let (snapshot, mut membership) = Membership::read(&snap_dir, &log)?;

    // A member that stopped while it installed a leader's snapshot has not renamed that file yet.
    let received = snap_dir.join(format!("{:016x}.snap.db", snapshot.index));
    if database.applied.index < snapshot.index && received.exists() {
        database = Database::read(&Bolt::open(&received)?)?;
    }
    // etcd commits the database before it takes a snapshot, so this one is from another time or member.
    if database.applied.index < snapshot.index {
        let (own, needed) = (database.applied.index, snapshot.index);
        let why = format!("its consistent index is {own}, but the log has a snapshot at {needed}");
        return Err(Error::damaged(&path, why));
    }

    for entry in log.entries_after(snapshot.index, snapshot)? {
        membership.apply(entry).map_err(|why| Error::damaged(&wal_dir, why))?;
    }
    for entry in log.entries_after(database.applied.index, snapshot)? {
        database.replay(entry).map_err(|why| {
            Error::unsupported(&wal_dir, format!("entry {} cannot be applied: {why}", entry.index))
        })?;
    }

    let position = log.end(snapshot, database.applied)?;
    let is_restored = snapshot.index > 0 && position.term == 1;
    if is_restored && database.lacks_users {
        let why = "it was restored from the snapshot of an earlier synod, whose users etcd's tools \
                   do not keep; use `synod restore SNAPSHOT --data-dir DIR` instead";
        return Err(Error::unsupported(dir, why));
    }
    let mut contents = database.into_contents(&path)?;
    let Membership { members, has_v2_keys, .. } = membership;
    if has_v2_keys {
        contents.notes.push("the keys of etcd's v2 API are left out".into());
    }
    let (cluster, own_id) = (log.metadata.cluster, log.metadata.member);
    Ok(Directory { cluster, own_id, members, position, is_restored, contents, has_v2_keys })
}

/// A number that changes whenever etcd runs on the data directory `dir`, or its files are
/// replaced. `None` if it has no database.
pub fn fingerprint(dir: &Path) -> Result<Option<u64>, Error> {
    let path = dir.join(ETCD_DIR).join("snap/db");
    path.exists().then(|| Bolt::open(&path)?.fingerprint()).transpose()
}
