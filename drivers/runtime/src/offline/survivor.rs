//! Reads the directories of stopped survivors, and gives one of them a new log and cluster id.
//!
//! The caller knows the records' types, and decides what the new log holds. That log is written to
//! a subfolder and then takes the place of the old one, so an interrupted recovery can be repeated.

mod damaged;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use synod_consensus::{Epoch, Index};
use synod_engine::{Blob, ClusterId, GroupId, SmallMap, SmallSet};
use synod_io::file::{Replacement, create_dir_durably, rename_durably, sync_dir, write_durably};
use synod_wal::{Entry, Kind, Log, Options};

use super::log_switch::{self, NEW_LOG};
use crate::api::groups::Groups;
use crate::blobs::{Store, file};
use crate::force::{ForceError, failed};
use crate::private::give_to_owner_of;
use crate::resources::disk::Room;
use crate::startup::recovery::log_options;
use crate::storage::commit_marks;
use crate::storage::group_kinds::{self, Kinds};
use crate::volumes::{MARKER_FILE, Volumes, files_in};
use crate::{FreeSpace, Frozen, GroupKind, Identity, Limits, Lock, repair};

pub use {super::snapshot_parts::SnapshotParts, damaged::Remains};

const WORK_DIR: &str = "recovering";
/// The place of the old log, if an earlier release was interrupted while it replaced it.
const OLD_LOG: &str = "recovering/old";
/// The id of the lost cluster, which the other survivors still have.
const OLD_CLUSTER: &str = "recovering/cluster";
/// The id that a directory had before its first recovery. A program of `synod-sdk` derives it from its name.
const FIRST_CLUSTER: &str = "first-cluster";

/// The cluster that `dir` belonged to before its first recovery, if it names no service.
pub fn first_cluster(dir: &Path) -> Option<ClusterId> {
    fs::read_to_string(dir.join(FIRST_CLUSTER)).ok()?.parse().ok().map(ClusterId)
}

/// The file in `dir` that marks a replica as differing from the majority. Its snapshot may hold a wrong state.
/// The file of the group `except` does not count.
pub fn rejection_marker(dir: &Path, except: Option<GroupId>) -> Option<PathBuf> {
    let ignored = except.map(|group| dir.join(format!("rejected-{}", group.0)));
    let entries = dir.read_dir().into_iter().flatten().flatten();
    entries
        .filter(|entry| Some(entry.path()) != ignored)
        .find(|entry| entry.file_name().to_string_lossy().starts_with("rejected-"))
        .map(|entry| entry.path())
}

/// The locked directory of a stopped node, with its live records.
#[derive(Debug)]
pub struct Survivor {
    lock: Lock,
    identity: Identity,
    kinds: SmallMap<GroupId, GroupKind>,
    entries: Vec<Entry>,
    damage: damaged::Damage,
}

/// The new contents of one group's log.
#[derive(Debug)]
pub struct NewLog<'a> {
    pub group: GroupId,
    /// The survivor that has the group's name and snapshot.
    pub source: &'a Survivor,
    /// The snapshot that the first record names.
    pub blob: Option<Blob>,
    /// A checkpoint that keeps nothing, and the records after it.
    pub records: Vec<Vec<u8>>,
}

impl Survivor {
    /// Locks and reads `dir`.
    /// Fails if the node runs, or its log is damaged or missing. Nothing was changed.
    pub fn read(dir: &Path) -> Result<Self, ForceError> {
        let lock = Lock::take_existing(dir)?;
        let log = dir.join("log");
        if !log.exists() && dir.join(OLD_LOG).exists() {
            // An earlier recovery was interrupted between its two renames.
            rename_durably(&dir.join(OLD_LOG), &log).map_err(failed(&log))?;
        }
        log_switch::finish(dir).map_err(failed(&log))?;
        check_volumes(&lock)?;

        let (Some(identity), Some(recovered)) = (lock.read()?, Log::examine(&log)?) else {
            return Err(ForceError::Refused(format!("{} has no log", dir.display())));
        };
        let damage = damaged::Damage::default();
        Ok(Self { kinds: lock.groups()?, lock, identity, entries: recovered.entries, damage })
    }

    pub fn dir(&self) -> &Path {
        self.lock.dir()
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The cluster that the node belonged to before any unfinished recovery.
    pub fn cluster(&self) -> ClusterId {
        let noted = fs::read_to_string(self.dir().join(OLD_CLUSTER)).ok();
        noted.and_then(|text| text.parse().ok()).map_or(self.identity.cluster, ClusterId)
    }

    /// The service and log of `group`, if it has a name.
    pub fn kind(&self, group: GroupId) -> Option<&GroupKind> {
        self.kinds.get(&group)
    }

    /// The records of each replicated log, in order.
    pub fn logs(&self) -> SmallMap<GroupId, Vec<&[u8]>> {
        let mut logs = SmallMap::<_, Vec<_>>::new();
        for entry in self.entries.iter().filter(|entry| self.is_log(entry.group)) {
            logs.entry(entry.group).or_default().push(entry.payload.as_slice());
        }
        logs
    }

    fn is_log(&self, group: GroupId) -> bool {
        self.kind(group).is_none_or(|kind| kind.log != GroupKind::NO_LOG)
    }

    /// Replaces all replicated logs, and gives the directory a new cluster id. Returns its identity.
    /// Fails with [`ForceError`]. The directory has either all old logs or all new ones.
    pub fn refound(&self, logs: &[NewLog<'_>]) -> Result<Identity, ForceError> {
        let dir = self.dir();
        let refused = |path: &Path, why| ForceError::Refused(format!("{}: {why}", path.display()));
        let mut kinds = Kinds::read(dir)?;
        for NewLog { group, source, blob, .. } in logs {
            if let Some(GroupKind { service, log, .. }) = source.kind(*group) {
                kinds.name(*group, service, log).map_err(|why| refused(dir, why.to_string()))?;
            }
            if let Some(blob) = *blob {
                let path = source.blob_path(blob);
                repair::check(&path, blob).map_err(|why| refused(&path, why.to_string()))?;
            }
        }

        let identity = self.identity.refounded(ClusterId(synod_io::random::u64()));
        self.prepare(logs, kinds).and_then(|()| self.switch(&identity)).map_err(failed(dir))?;
        Ok(identity)
    }

    /// Writes the snapshot of a state that keeps itself on disk. A start removes it unless the log names it.
    pub fn write_empty_snapshot(&self) -> Result<Blob, ForceError> {
        let write = || {
            let room = Room::new(FreeSpace::default(), &Limits::default());
            let (store, _) = Store::open(&self.dir().join("blobs"), room, |_| true)?;
            let empty = Frozen::of(&(), Index::ZERO, Epoch(0));
            let (blob, _) = file::write(&store, &empty, &AtomicBool::new(false))?;
            self.give_to_node(&self.blob_path(blob)).map(|()| blob)
        };
        write().map_err(failed(self.dir()))
    }

    fn blob_path(&self, blob: Blob) -> PathBuf {
        self.dir().join(format!("blobs/{:016x}", blob.id))
    }

    /// Writes the new log and all that it needs. The node could still start on its old log.
    fn prepare(&self, logs: &[NewLog<'_>], mut kinds: Kinds) -> io::Result<()> {
        let dir = self.dir();
        for leftover in [NEW_LOG, OLD_LOG].map(|name| dir.join(name)) {
            if leftover.exists() {
                fs::remove_dir_all(leftover)?;
            }
        }
        create_dir_durably(&dir.join(NEW_LOG))?;
        create_dir_durably(&dir.join(WORK_DIR))?;
        write_durably(&dir.join(OLD_CLUSTER), self.cluster().0.to_string().as_bytes())?;
        if self.kinds.is_empty() && first_cluster(dir).is_none() {
            write_durably(&dir.join(FIRST_CLUSTER), self.cluster().0.to_string().as_bytes())?;
            self.give_to_node(&dir.join(FIRST_CLUSTER))?;
        }

        for NewLog { source, blob, .. } in logs.iter().filter(|log| log.source.dir() != dir) {
            let Some(blob) = *blob else { continue };
            let mut copy = Replacement::create(&self.blob_path(blob), 0o600)?;
            io::copy(&mut File::open(source.blob_path(blob))?, &mut copy)?;
            copy.commit()?;
            self.give_to_node(&self.blob_path(blob))?;
        }

        // All groups are switched on. The next start then notes the new snapshots of those that the
        // node does not host.
        let groups = logs.iter().map(|log| log.group).chain(self.kinds.keys().copied());
        if let Some(groups) = Groups::new(BTreeSet::from_iter(groups).into_iter().collect()) {
            kinds.settle(&groups, &SmallSet::new())?;
            self.give_to_node(&dir.join(group_kinds::FILE))?;
        }

        self.write_log(logs)?;
        for file in fs::read_dir(dir.join(NEW_LOG))? {
            self.give_to_node(&file?.path())?;
        }
        self.give_to_node(&dir.join(NEW_LOG))
    }

    fn write_log(&self, logs: &[NewLog<'_>]) -> io::Result<()> {
        let kept = self.entries.iter().filter(|entry| !self.is_log(entry.group));
        let mut records =
            Vec::from_iter(kept.map(|entry| (entry.group, entry.kind, &entry.payload)));
        for log in logs {
            for (position, record) in log.records.iter().enumerate() {
                let kind = if position == 0 { Kind::Checkpoint { keeps: 0 } } else { Kind::Fact };
                records.push((log.group, kind, record));
            }
        }

        // The disk must hold both logs for a moment, so the segments are small. The node continues
        // with its configured size.
        let largest = records.iter().map(|(_, _, record)| record.len() as u64).max().unwrap_or(0);
        let log_segment_bytes = (largest + (1 << 20)).next_multiple_of(4 << 20);
        let limits = Limits { log_segment_bytes, ..Limits::default() };
        let options = Options { reserve_bytes: 0, ..log_options(&limits) };
        let (mut log, _) =
            Log::open(&self.dir().join(NEW_LOG), options).map_err(io::Error::other)?;
        let mut batch = log.batch();
        for (group, kind, record) in records {
            batch.append(group, kind, record).map_err(io::Error::other)?;
        }
        log.sync(&mut batch).map_err(io::Error::other)
    }

    fn switch(&self, identity: &Identity) -> io::Result<()> {
        let dir = self.dir();
        // The marks name positions in the old log.
        if commit_marks::file(dir).exists() {
            fs::remove_file(commit_marks::file(dir))?;
        }

        // The new id is durable before the new log is in place. Otherwise a crash could leave a node
        // that commits alone and is still accepted by the old cluster.
        identity.write(dir)?;
        self.give_to_node(&dir.join("identity.toml"))?;
        for name in files_in(&dir.join("log"))? {
            self.give_to_node(&dir.join("log").join(name))?;
        }
        self.give_to_node(&dir.join("log").join(MARKER_FILE))?;
        log_switch::commit(dir)?;
        fs::remove_dir_all(dir.join(WORK_DIR))?;
        sync_dir(dir)
    }

    /// Gives a new file to the node's user, because root may run the recovery.
    fn give_to_node(&self, path: &Path) -> io::Result<()> {
        give_to_owner_of(&self.dir().join("log"), path)
    }
}

/// Refuses a directory whose log or snapshots are not mounted, or are another node's.
fn check_volumes(lock: &Lock) -> Result<(), ForceError> {
    let Some(identity) = lock.read()? else { return Ok(()) };
    let checked = Volumes::new(lock.dir(), Vec::new()).check(&identity);
    checked.map_err(|fault| failed(lock.dir())(fault.into()))
}
