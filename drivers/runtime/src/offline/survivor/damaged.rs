//! Survivors whose logs or snapshots may be damaged, for a merge of what is intact in each.

use std::io;
use std::path::{Path, PathBuf};

use synod_consensus::Index;
use synod_engine::{GroupId, SmallMap, SmallSet};
use synod_io::file::{Replacement, create_dir_durably, rename_durably, sync_dir};
use synod_wal::salvage::salvage;
use synod_wal::{Entry, Kind};

use super::{NewLog, OLD_LOG, SnapshotParts, Survivor, check_volumes, log_switch};
use crate::force::{ForceError, failed};
use crate::storage::{commit_marks, group_kinds};
use crate::volumes::files_in;
use crate::{Identity, Lock, repair};

/// The damage in a survivor's log, and the commit marks that help to judge it.
#[derive(Debug, Default)]
pub(super) struct Damage {
    holes: Vec<(PathBuf, u64)>,
    may_lack_tail: bool,
    marks: SmallMap<GroupId, (Index, u64)>,
}

/// The intact records of one group on one node.
#[derive(Clone, Debug, Default)]
pub struct Remains<'a> {
    /// The records with their positions, live or not. A gap in the positions stands for lost ones.
    pub records: Vec<(u64, &'a [u8])>,
    /// Whether records after the last of these may be lost.
    pub may_lack_tail: bool,
    /// An index that the node knew to be committed, and the position of its last record then.
    pub mark: Option<(Index, u64)>,
}

impl Survivor {
    /// Reads what is intact in the locked directory. Changes nothing, except that it completes an
    /// interrupted switch of logs.
    /// Fails if the identity or the list of groups is unusable, or a file cannot be opened.
    pub fn salvage(lock: Lock) -> Result<Self, ForceError> {
        let dir = lock.dir();
        log_switch::finish(dir).map_err(failed(dir))?;
        if !dir.join(OLD_LOG).exists() {
            check_volumes(&lock)?;
        }
        Self::read_remains(lock)
    }

    fn read_remains(lock: Lock) -> Result<Self, ForceError> {
        let dir = lock.dir();
        let nameless = || ForceError::Refused(format!("{} has no identity", dir.display()));
        let identity = lock.read()?.ok_or_else(nameless)?;

        // An earlier recovery may have been interrupted between its two renames.
        let log = [dir.join("log"), dir.join(OLD_LOG)].into_iter().find(|log| log.exists());
        let found = salvage(&log.unwrap_or_else(|| dir.join("log")))?;
        let marks = commit_marks::read(dir, identity.incarnation);
        let damage = Damage { holes: found.holes, may_lack_tail: found.may_lack_tail, marks };

        let kinds = lock.groups()?;
        let mut survivor = Self { kinds, lock, identity, entries: found.entries, damage };
        survivor.keep_replayable_records();
        Ok(survivor)
    }

    /// Reduces the records of engines that are no logs to the live ones. An engine that has lost one
    /// starts empty, which the new cluster id makes safe: no other node has such records to merge.
    fn keep_replayable_records(&mut self) {
        let mut oldest_live = SmallMap::new();
        for records in self.entries.chunk_by(|one, next| one.group == next.group) {
            let group = records[0].group;
            if self.is_log(group) {
                continue;
            }
            let kept_from = |entry: &Entry| match entry.kind {
                Kind::Checkpoint { keeps } => entry.position.saturating_sub(keeps),
                Kind::Fact => 0,
            };
            let first = records.iter().map(kept_from).fold(1, u64::max);
            let live = records.iter().filter(|entry| entry.position >= first);
            let is_whole = live.zip(first..).all(|(entry, position)| entry.position == position);
            oldest_live.insert(group, if is_whole { first } else { u64::MAX });
        }
        self.entries.retain(|entry| oldest_live.get(&entry.group) <= Some(&entry.position));
    }

    /// The log that the last repair of this directory moved aside, if it is of the same cluster.
    /// Errors: as [`salvage`](Self::salvage).
    pub fn before_repair(&self) -> Result<Option<Self>, ForceError> {
        // Earlier releases left no identity there, so the cluster of such files is unknown.
        let aside = repair::last_aside(self.dir());
        if !aside.join("identity.toml").exists() {
            return Ok(None);
        }
        let lock = Lock::observe(&aside)?;
        let is_related = lock.read()?.is_some_and(|old| old.cluster == self.cluster());
        is_related.then(|| Self::read_remains(lock)).transpose()
    }

    /// The file and the offset of each part of the log that cannot be read.
    pub fn holes(&self) -> &[(PathBuf, u64)] {
        &self.damage.holes
    }

    /// The replicated logs that have a record here, or may have had one.
    pub fn log_groups(&self) -> SmallSet<GroupId> {
        let named = self.kinds.keys().copied().filter(|_| self.damage.may_lack_tail);
        let groups = self.entries.iter().map(|entry| entry.group).chain(named);
        groups.filter(|group| self.is_log(*group)).collect()
    }

    /// The intact records of `group`.
    pub fn remains(&self, group: GroupId) -> Remains<'_> {
        let entries = self.entries.iter().filter(|entry| entry.group == group);
        Remains {
            records: entries.map(|entry| (entry.position, entry.payload.as_slice())).collect(),
            may_lack_tail: self.damage.may_lack_tail,
            mark: self.damage.marks.get(&group).copied(),
        }
    }

    /// Like [`refound`](Self::refound), with the `snapshots` that the new logs name. Also returns the
    /// directory that keeps the old log and snapshots.
    /// Fails with [`ForceError`]. The directory has either all old logs or all new ones.
    pub fn refound_merged(
        &self,
        logs: &[NewLog<'_>],
        snapshots: &[SnapshotParts],
    ) -> Result<(Identity, PathBuf), ForceError> {
        self.restore_folders().map_err(failed(self.dir()))?;
        let aside = self.keep_aside().map_err(failed(self.dir()))?;
        for parts in snapshots {
            let path = self.blob_path(parts.blob);
            if repair::check(&path, parts.blob).is_err() {
                self.write_snapshot(parts, &path).map_err(failed(&path))?;
            }
        }
        Ok((self.refound(logs)?, aside))
    }

    fn restore_folders(&self) -> io::Result<()> {
        let dir = self.dir();
        if !dir.join("log").exists() && dir.join(OLD_LOG).exists() {
            rename_durably(&dir.join(OLD_LOG), &dir.join("log"))?;
        }
        for folder in ["log", "blobs"].map(|name| dir.join(name)) {
            if !folder.exists() {
                create_dir_durably(&folder)?;
                super::give_to_owner_of(&dir.join("identity.toml"), &folder)?;
            }
        }
        Ok(())
    }

    /// Keeps the files of the old cluster. They are linked, not moved, so that the directory is
    /// complete at every moment, and an interrupted merge can be repeated.
    fn keep_aside(&self) -> io::Result<PathBuf> {
        let dir = self.dir();
        let aside = repair::next_aside(dir);
        create_dir_durably(&aside)?;
        repair::keep_identity(dir, &aside)?;
        self.give_to_node(&aside)?;
        for folder in ["log", "blobs"] {
            let kept = aside.join(folder);
            create_dir_durably(&kept)?;
            self.give_to_node(&kept)?;
            for name in files_in(&dir.join(folder))? {
                repair::link_or_copy(&dir.join(folder).join(&name), &kept.join(&name))?;
            }
            sync_dir(&kept)?;
        }
        repair::link_or_copy(&dir.join(group_kinds::FILE), &aside.join(group_kinds::FILE))?;
        sync_dir(&aside)?;
        Ok(aside)
    }

    fn write_snapshot(&self, parts: &SnapshotParts, path: &Path) -> io::Result<()> {
        let mut file = Replacement::create(path, 0o600)?;
        parts.write_to(&mut file)?;
        file.commit()?;
        self.give_to_node(path)
    }
}
