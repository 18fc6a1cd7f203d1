//! The directory's record of each group's service and log.
//!
//! ```text
//!   groups.toml    the format, and of each group that has a name its number, its service and its log; of one that is
//!                  switched off also the snapshots that were there when it was
//! ```
//!
//! The file is written at startup, before any data of a new group is durable. It is absent if the
//! directory comes from a release with one kind of group, or has only unnamed groups. A node may
//! start without a listed group, whose records and snapshots then stay. Its records are not read,
//! so all snapshots that no other group needs are kept for it.
//!
//! Next: [`crate::startup::recovery`], which uses it.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use synod_engine::{GroupId, SmallMap, SmallSet};

use crate::api::groups::Groups;
use crate::{IdentityError, Lock, SealedFile};

/// The version of the file that is written; the only one read.
const FORMAT: u32 = 1;

pub(crate) const FILE: &str = "groups.toml";

/// The service and log of a group in a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct GroupKind {
    pub service: String,
    /// The name of the replicated log that the group runs on.
    pub log: String,
    /// Whether the directory was last started with this group.
    pub is_on: bool,
}

impl GroupKind {
    /// The name in place of a log, for an engine that is no log and writes records. Recovery from
    /// one survivor leaves its records alone, and a checkup verifies only their checksums.
    pub const NO_LOG: &str = "none";
}

impl Lock {
    /// Lists the named groups of the locked directory.
    ///
    /// # Errors
    /// [`IdentityError`]; nothing in the directory was changed.
    pub fn groups(&self) -> Result<SmallMap<GroupId, GroupKind>, IdentityError> {
        let kind = |(group, row): (GroupId, Row)| {
            let Row { service, log, blobs, .. } = row;
            (group, GroupKind { service, log, is_on: blobs.is_none() })
        };
        Ok(Kinds::read(self.dir())?.groups.into_iter().map(kind).collect())
    }
}

/// A name for a group that contradicts the file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NameConflict {
    #[error("{group} is {} on {} there, not {} on {}", .stored[0], .stored[1], .given[0], .given[1])]
    Kind { group: GroupId, stored: [String; 2], given: [String; 2] },
    #[error("{service} is {stored} there, not {given}")]
    Group { service: String, stored: GroupId, given: GroupId },
}

/// The contents of `groups.toml`.
#[derive(Debug)]
pub(crate) struct Kinds {
    file: SealedFile,
    groups: SmallMap<GroupId, Row>,
    is_changed: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    format: u32,
    #[serde(default, rename = "group")]
    groups: Vec<Row>,
}

#[derive(Deserialize)]
struct Version {
    format: u32,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    id: u32,
    service: String,
    log: String,
    /// Of a group that is switched off: snapshots that its records may need, in hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    blobs: Option<SmallSet<String>>,
}

impl Kinds {
    /// Reads the file in `dir`. The list decides which snapshots are kept, so the log's copy
    /// takes precedence. Without either, there are no groups.
    pub(crate) fn read(dir: &Path) -> Result<Self, IdentityError> {
        let path = dir.join(FILE);
        let file = SealedFile::of_log(dir, FILE);
        let text = file
            .read_or_copy(is_intact)
            .map_err(|error| IdentityError::unread(path.clone(), error))?;
        let Some(text) = text else {
            return Ok(Self { file, groups: SmallMap::new(), is_changed: false });
        };
        let damaged = |why: String| IdentityError::Damaged { file: path.clone(), why };
        let version: Version = toml::from_str(&text).map_err(|error| damaged(error.to_string()))?;
        if version.format != FORMAT {
            let why = format!(
                "it has format {}, and this version reads format {FORMAT}; run the version that wrote it",
                version.format
            );
            return Err(damaged(why));
        }
        let written: Written = toml::from_str(&text).map_err(|error| damaged(error.to_string()))?;
        let groups = written.groups.into_iter().map(|row| (GroupId(row.id), row)).collect();
        Ok(Self { file, groups, is_changed: false })
    }

    /// Registers `group` as this service on this log.
    ///
    /// # Errors
    /// If that contradicts the file.
    pub(crate) fn name(
        &mut self,
        group: GroupId,
        service: &str,
        log: &str,
    ) -> Result<(), NameConflict> {
        if let Some(row) = self.groups.get(&group) {
            let stored = [row.service.clone(), row.log.clone()];
            let given = [service, log].map(str::to_owned);
            return if stored == given {
                Ok(())
            } else {
                Err(NameConflict::Kind { group, stored, given })
            };
        }
        if let Some(row) = self.groups.values().find(|row| row.service == service) {
            let stored = GroupId(row.id);
            return Err(NameConflict::Group { service: service.into(), stored, given: group });
        }
        let row = Row { id: group.0, service: service.into(), log: log.into(), blobs: None };
        self.groups.insert(group, row);
        self.is_changed = true;
        Ok(())
    }

    /// Whether a group is a replicated log. Unnamed groups are taken for logs.
    pub(crate) fn is_log(&self, group: GroupId) -> bool {
        self.groups.get(&group).is_none_or(|row| row.log != GroupKind::NO_LOG)
    }

    /// Whether the directory was last started with `service`.
    pub(crate) fn is_on(&self, service: &str) -> bool {
        self.groups.values().any(|row| row.service == service && row.blobs.is_none())
    }

    /// The service that a group is, if it has a name.
    pub(crate) fn service(&self, group: GroupId) -> Option<&str> {
        self.groups.get(&group).map(|row| &*row.service)
    }

    /// Durably records which groups are hosted. A group that was just switched off keeps the
    /// `spare` blobs, which no hosted group needs.
    pub(crate) fn settle(&mut self, hosted: &Groups, spare: &SmallSet<u64>) -> io::Result<()> {
        for (group, row) in &mut self.groups {
            let is_on = hosted.slot(*group).is_some();
            if is_on != row.blobs.is_none() {
                row.blobs = (!is_on).then(|| spare.iter().copied().map(name).collect());
                self.is_changed = true;
            }
        }
        if !std::mem::take(&mut self.is_changed) {
            if let Ok(Some(text)) = self.file.read_or_copy(is_intact) {
                self.file.update(&text);
            }
            return Ok(());
        }
        let written = Written { format: FORMAT, groups: self.groups.values().cloned().collect() };
        let text = toml::to_string(&written).map_err(io::Error::other)?;
        self.file.write(&text)
    }

    /// Whether a group that is switched off may need this blob.
    pub(crate) fn keeps(&self, blob: u64) -> bool {
        let mut kept = self.groups.values().filter_map(|row| row.blobs.as_ref());
        kept.any(|blobs| blobs.contains(&name(blob)))
    }
}

fn is_intact(text: &str) -> bool {
    toml::from_str::<Written>(text).is_ok()
}

fn name(blob: u64) -> String {
    format!("{blob:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const KV: GroupId = GroupId(0);
    const QUEUE: GroupId = GroupId(1);

    fn hosted(groups: &[GroupId]) -> Groups {
        Groups::new(groups.to_vec()).unwrap()
    }

    #[test]
    fn a_group_cannot_change_its_service_or_log() {
        let dir = tempfile::tempdir().unwrap();
        let mut kinds = Kinds::read(dir.path()).unwrap();
        kinds.name(KV, "kv", "raft").unwrap();
        kinds.settle(&hosted(&[KV]), &SmallSet::new()).unwrap();
        let mut kinds = Kinds::read(dir.path()).unwrap();
        kinds.name(KV, "kv", "raft").unwrap();
        let why = kinds.name(KV, "queue", "raft").unwrap_err();
        assert_eq!(why.to_string(), "g0 is kv on raft there, not queue on raft");
        assert!(kinds.name(KV, "kv", "zab").is_err());
        assert_eq!(
            kinds.name(QUEUE, "kv", "raft").unwrap_err().to_string(),
            "kv is g0 there, not g1"
        );
        assert_eq!((kinds.service(KV), kinds.service(QUEUE)), (Some("kv"), None));
    }

    #[test]
    fn blobs_of_a_disabled_group_are_kept_until_it_is_enabled() {
        let dir = tempfile::tempdir().unwrap();
        let read = || Kinds::read(dir.path()).unwrap();
        let mut kinds = read();
        kinds.name(KV, "kv", "raft").unwrap();
        kinds.name(QUEUE, "queue", "raft").unwrap();
        kinds.settle(&hosted(&[KV, QUEUE]), &[7].into()).unwrap();
        assert!(!kinds.keeps(7), "both groups are asked what they need");
        read().settle(&hosted(&[KV]), &[7, 1 << 63].into()).unwrap();
        read().settle(&hosted(&[KV]), &[7, 8].into()).unwrap();
        let kinds = read();
        assert!(kinds.keeps(7) && kinds.keeps(1 << 63) && !kinds.keeps(8), "8 came later");
        read().settle(&hosted(&[KV, QUEUE]), &[7].into()).unwrap();
        assert!(!read().keeps(7));
    }

    #[test]
    fn a_missing_or_foreign_file_costs_a_disabled_group_no_blob() {
        let [own, other] = [7, 8].map(|blob| {
            let dir = tempfile::tempdir().unwrap();
            std::fs::create_dir(dir.path().join("log")).unwrap();
            let mut kinds = Kinds::read(dir.path()).unwrap();
            kinds.name(QUEUE, "queue", "raft").unwrap();
            kinds.settle(&hosted(&[KV]), &[blob].into()).unwrap();
            dir
        });
        std::fs::rename(other.path().join(FILE), own.path().join(FILE)).unwrap();
        assert!(Kinds::read(own.path()).unwrap().keeps(7));
        assert!(Kinds::read(other.path()).unwrap().keeps(8));
    }

    #[test]
    fn a_damaged_file_and_one_of_another_version_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        for text in ["format = 2", "format = 1\ncolour = 3", "noise"] {
            std::fs::write(dir.path().join(FILE), text).unwrap();
            assert!(
                matches!(Kinds::read(dir.path()), Err(IdentityError::Damaged { .. })),
                "{text}"
            );
        }
    }
}
