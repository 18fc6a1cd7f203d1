//! The folders of a node that hold durable data. Each may be a disk of its own.
//!
//! A disk that is not mounted leaves an empty folder, which looks like a new disk. Each folder
//! therefore has a [`Marker`], and the node records which folders it has marked:
//!
//! | the folder has | recorded | not recorded |
//! |---|---|---|
//! | the node's marker, or a damaged one | used | used |
//! | its marker from before the volume was copied elsewhere | old copy | used |
//! | data, but no marker, as an earlier release leaves it | used; a service's other folder is an old copy | used |
//! | neither | missing | new, unless an earlier release has run its service |
//! | another marker | foreign | foreign; a service may take over a disk of its own founding |
//!
//! A file counts as lost only if it is missing from a folder that is used.

mod fault;
mod files;

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use rustix::fs::{Access, access};
use synod_engine::{ClusterId, FoundingId, NodeId};
use synod_io::fault::{FaultKind, LOST_AND_FOUND};
use synod_io::file::create_dir_durably;
use tracing::warn;

use crate::private::give_to_owner_of;
use crate::storage::group_kinds::Kinds;
use crate::{AnyNode, Founding, Identity, NodeConfig, StartError};
use fault::Cause;
pub use fault::VolumeFault;
pub use files::{MARKER_FILE, Marker};
use files::{Record, Row};

const LOG: &str = "log";
const BLOBS: &str = "blobs";

/// A folder with durable data.
#[derive(Clone, Debug)]
pub struct Volume {
    name: &'static str,
    path: PathBuf,
    is_data: fn(&str) -> bool,
    is_given_up: bool,
    service: Option<&'static str>,
}

/// The contents of a volume's folder.
struct Contents {
    /// The marker, if it is intact.
    marker: Option<Marker>,
    has_marker: bool,
    has_data: bool,
}

impl Volume {
    /// The `name` is unique within a node, and never changes. `is_data` recognises an entry of the
    /// folder that holds data, by its file name.
    pub fn new(name: &'static str, path: PathBuf, is_data: fn(&str) -> bool) -> Self {
        Self { name, path, is_data, is_given_up: false, service: None }
    }

    /// Names the service whose data the volume holds.
    pub fn used_by(self, service: &'static str) -> Self {
        Self { service: Some(service), ..self }
    }

    /// Lets the volume start empty if the operator has renamed its folder to `path`.
    pub fn unless_moved_to(self, path: &Path) -> Self {
        let is_given_up = Marker::read(path).is_ok_and(|marker| marker.volume == self.name);
        Self { is_given_up, ..self }
    }

    /// The name in messages and commands.
    pub fn name(&self) -> &'static str {
        self.name
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn log(dir: &Path) -> Self {
        Self::new(LOG, dir.join(LOG), |name| name.ends_with(".wal"))
    }

    pub(crate) fn blobs(dir: &Path) -> Self {
        Self::new(BLOBS, dir.join(BLOBS), |name| crate::blobs::store::id(name.as_ref()).is_some())
    }

    fn is_of_service(&self) -> bool {
        ![LOG, BLOBS].contains(&self.name)
    }

    pub(crate) fn has_data(&self) -> io::Result<bool> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if FaultKind::of(&error) == FaultKind::Absent => return Ok(false),
            entries => entries?,
        };
        for entry in entries {
            if entry?.file_name().to_str().is_some_and(self.is_data) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn contents(&self) -> io::Result<Contents> {
        let (marker, has_marker) = match Marker::read(&self.path) {
            Ok(marker) => (Some(marker), true),
            Err(error) => match FaultKind::of(&error) {
                FaultKind::Absent => (None, false),
                FaultKind::Damaged => (None, true),
                FaultKind::Inaccessible => return Err(error),
            },
        };
        Ok(Contents { marker, has_marker, has_data: self.has_data()? })
    }

    /// Fails unless the volume is there, which proves that a file missing from it is lost.
    pub(crate) fn prove_present(&self, dir: &Path) -> Result<(), VolumeFault> {
        match self.contents() {
            Ok(found) if found.has_marker || found.has_data => Ok(()),
            Ok(_) => Err(VolumeFault::new(dir, self, Cause::Missing)),
            Err(error) => Err(VolumeFault::new(dir, self, Cause::Inaccessible(error))),
        }
    }

    /// Distinguishes the folder from any other that may be at its path, also after a reboot.
    fn inode(&self) -> Option<String> {
        let found = fs::metadata(&self.path).ok()?;
        let created = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Some(format!("{}@{}", found.ino(), created.unwrap_or_default().as_nanos()))
    }

    /// Whether the path looks like that of a disk which is not mounted.
    fn is_bare(&self, dir: &Path) -> bool {
        match fs::read_dir(&self.path) {
            Ok(entries) => entries.flatten().all(|entry| entry.file_name() == LOST_AND_FOUND),
            Err(_) => self.path.is_symlink() || !self.path.starts_with(dir),
        }
    }

    /// Writes the marker, unless it is up to date. It gets at least the `recorded_moves`.
    fn mark(
        &self,
        node: NodeId,
        founding: Option<FoundingId>,
        recorded_moves: u32,
    ) -> io::Result<Marker> {
        create_dir_durably(&self.path)?;
        let old = Marker::read(&self.path).ok();
        let inode = self.inode();

        // The original of a copy often stays below the mount point, where a late mount exposes it.
        let moves =
            old.as_ref().map_or(0, |old| old.moves.saturating_add((old.inode != inode).into()));
        let moves = moves.max(recorded_moves);
        let new = Marker { volume: self.name.into(), node, founding, inode, moves };
        if old.as_ref() != Some(&new) {
            new.write(&self.path)?;
        }
        Ok(new)
    }

    fn marked_founding(&self) -> Option<FoundingId> {
        Marker::read(&self.path).ok()?.founding
    }

    /// Whether the folder, which is at the recorded path, has been superseded by another.
    fn is_old_copy(&self, found: &Contents, row: &Row) -> bool {
        match &found.marker {
            Some(marker) => marker.moves < row.moves,
            None if found.has_marker || !found.has_data => false,
            // An earlier release may have left the copy. Only the log's own checks can judge a log
            // and its snapshots, because a repair after a rollback replaces their folders.
            None => self.is_of_service() && !self.is_given_up && row.inode != self.inode(),
        }
    }
}

/// All volumes of a node.
#[derive(Clone, Debug)]
pub struct Volumes {
    dir: PathBuf,
    all: Vec<Volume>,
}

impl Volumes {
    /// The log and the snapshots of the node in `dir`, and the volumes of its services.
    pub fn new(dir: &Path, of_services: Vec<Volume>) -> Self {
        let all = [Volume::log(dir), Volume::blobs(dir)].into_iter().chain(of_services);
        Self { dir: dir.to_owned(), all: all.collect() }
    }

    pub fn iter(&self) -> impl Iterator<Item = &Volume> {
        self.all.iter()
    }

    /// The volumes that services have declared.
    pub fn of_services(&self) -> impl Iterator<Item = &Volume> {
        self.iter().filter(|volume| volume.is_of_service())
    }

    /// Checks that a node with these settings may start. Locks and changes nothing.
    /// Errors: the first volume that prevents the start. An unusable identity is left to the start itself.
    pub fn check_start(
        &self,
        cluster: ClusterId,
        node: NodeId,
        joins: bool,
    ) -> Result<(), VolumeFault> {
        match Identity::stored(&self.dir) {
            Ok(Some(own)) if (own.cluster, own.node) == (cluster, node) => self.check(&own)?,
            Ok(None) => self.check_unused(joins)?,
            Ok(Some(_)) | Err(_) => return Ok(()),
        }

        // A service can still serve reads from a read-only disk, but the log cannot.
        for volume in self.iter().filter(|volume| !volume.is_of_service() && volume.path.exists()) {
            access(&volume.path, Access::WRITE_OK)
                .map_err(|errno| self.fault(volume, Cause::Inaccessible(errno.into())))?;
        }
        Ok(())
    }

    /// Checks that no volume shows a past of this node, which has no identity.
    /// Errors: the first such volume.
    pub fn check_unused(&self, joins: bool) -> Result<(), VolumeFault> {
        // A node that joins founds nothing, and may bring along the disks of a lost member.
        for volume in self.iter().filter(|volume| !(joins && volume.is_of_service())) {
            let found = self.contents(volume)?;
            let was_founded = found.marker.is_some_and(|marker| marker.founding.is_some());
            if found.has_data || was_founded && !joins {
                return Err(self.fault(volume, Cause::NoIdentity));
            }
        }
        Ok(())
    }

    /// Checks that each volume is new, or is there and belongs to `identity`.
    /// Errors: the first other volume.
    pub fn check(&self, identity: &Identity) -> Result<(), VolumeFault> {
        let record = Record::read(&self.dir, identity.node);
        for volume in self.iter() {
            let found = self.contents(volume)?;
            let row = record.volumes.get(volume.name);
            if !found.has_marker && !found.has_data && self.is_expected(volume, row, identity) {
                return Err(self.fault(volume, Cause::Missing));
            }

            // An operator who configures the path of a lost member's disk means to take it over.
            let is_new_path = row.is_none_or(|row| row.path != self.recorded_path(volume));
            let is_old = !is_new_path && row.is_some_and(|row| volume.is_old_copy(&found, row));
            self.check_owner(volume, found, identity, is_new_path)?;
            if is_old {
                return Err(self.fault(volume, Cause::OldCopy));
            }
        }
        Ok(())
    }

    /// Whether the volume must have a marker or data.
    fn is_expected(&self, volume: &Volume, row: Option<&Row>, identity: &Identity) -> bool {
        let Some(row) = row else {
            return identity.had_log() && (volume.name == LOG || self.was_used_unmarked(volume));
        };

        // After a rollback, an earlier release deletes the marker among the snapshots, and its
        // repair takes away both folders.
        let was_taken = !volume.is_of_service() && !identity.had_log() && !volume.path.exists();
        let is_log_marked = self.dir.join(LOG).join(MARKER_FILE).exists();
        let was_swept = volume.name == BLOBS
            && row.inode.is_some()
            && (row.inode == volume.inode() || !is_log_marked);
        !was_taken && !was_swept && !volume.is_given_up
    }

    /// Whether an earlier release has run the service of a volume that is bare now.
    fn was_used_unmarked(&self, volume: &Volume) -> bool {
        // A node with a founding file may have crashed at its first start, before the service ran.
        let has_run = |service| Kinds::read(&self.dir).is_ok_and(|kinds| kinds.is_on(service));
        volume.is_bare(&self.dir)
            && !volume.is_given_up
            && !Founding::has_file(&self.dir)
            && volume.service.is_some_and(has_run)
    }

    fn check_owner(
        &self,
        volume: &Volume,
        found: Contents,
        identity: &Identity,
        may_take_over: bool,
    ) -> Result<(), VolumeFault> {
        if let Some(marker) = found.marker {
            let is_of_founding = match (marker.founding, self.founding(identity)) {
                (None, _) => true,
                (Some(marked), Some(own)) => marked == own,
                // A node that joins learns its founding later. A founder would start a second one.
                (Some(_), None) => identity.incarnation.is_newcomer(),
            };
            let is_of_node =
                marker.node == identity.node || may_take_over && volume.is_of_service();
            if marker.volume != volume.name || !is_of_founding || !is_of_node {
                return Err(self.fault(volume, Cause::Foreign(marker)));
            }
        }

        // The log has a copy of its identity, also in earlier releases. A log that this node has
        // given up before is not foreign: it is set aside again.
        if volume.name == LOG
            && found.has_data
            && let Some(owner) = Identity::of_log(&self.dir)
            && owner.incarnation != identity.incarnation
            && !(identity.is_repaired() && owner.node == identity.node)
        {
            return Err(self.fault(volume, Cause::OtherLog(owner.node)));
        }
        Ok(())
    }

    /// The node's founding. If its file is unusable, the marker of the node's own log stands in.
    fn founding(&self, identity: &Identity) -> Option<FoundingId> {
        Founding::stored(&self.dir).ok().flatten().or_else(|| {
            Identity::of_log(&self.dir)
                .filter(|owner| owner.incarnation == identity.incarnation)?;
            Volume::log(&self.dir).marked_founding()
        })
    }

    /// Takes the folder that is now at the path of `volume` for that volume. Deletes nothing.
    /// Fails if the folder cannot be written, or holds data that this node must not use.
    pub fn replace(&self, volume: &Volume, identity: &Identity) -> Result<(), VolumeFault> {
        let found = self.contents(volume)?;

        // A disk without data owes nothing to the founding that has used it before.
        let mut founding = self.founding(identity);
        if found.has_data {
            self.check_owner(volume, found, identity, true)?;
            founding = founding.or(volume.marked_founding());
        }

        let model = self.dir.join("identity.toml");
        let moves = Record::read(&self.dir, identity.node).moves(volume.name);
        volume
            .mark(identity.node, founding, moves)
            .and_then(|_| give_to_owner_of(&model, &volume.path))
            .and_then(|()| give_to_owner_of(&model, &volume.path.join(MARKER_FILE)))
            .map_err(|error| self.fault(volume, Cause::Inaccessible(error)))
    }

    /// Binds a joining node that has no founding to that of the data which it brings along. Another
    /// founding would admit the node, and take that data for its own. Empty volumes are set free.
    pub(crate) fn pass_founding_on(&self, identity: &Identity) -> io::Result<()> {
        if !identity.incarnation.is_newcomer() || Founding::has_file(&self.dir) {
            return Ok(());
        }
        for volume in self.iter() {
            let Some(id) = volume.marked_founding() else { continue };
            if volume.has_data()? {
                Founding::inherit(&self.dir, id)?;
            } else {
                // A full or read-only disk must not prevent the start.
                volume.mark(identity.node, None, 0).ok();
            }
        }
        Ok(())
    }

    /// Marks the volumes of a node that has started, and again once it knows its founding.
    pub(crate) fn keep_marked(self, node: &AnyNode) {
        let identity = node.identity().clone();
        let founding = node.founding();
        let known = founding.id();
        self.mark(&identity, known);
        if known.is_none() {
            node.runtime().spawn(async move {
                let id = founding.named().await;
                synod_io::task::spawn_blocking(move || self.mark(&identity, Some(id))).await.ok();
            });
        }
    }

    /// A failure is only logged, because a node must start on a full disk.
    fn mark(&self, identity: &Identity, founding: Option<FoundingId>) {
        // A disk may have been mounted or taken away since the start.
        let stored = Identity::stored(&self.dir).ok().flatten();
        if stored.is_none_or(|stored| stored.incarnation != identity.incarnation) {
            return;
        }
        if let Err(fault) = self.check(identity) {
            return warn!("{fault}");
        }

        // On a full disk, the node may know an id that it could not store. A marker with that id
        // would look foreign at the next start.
        let founding = founding.filter(|id| self.founding(identity) == Some(*id));

        // A volume is recorded only once its marker is durable. The rows of services that are
        // switched off stay. The log comes last, because its marker shows that no earlier release
        // has created the other folders since.
        let mut record = Record::read(&self.dir, identity.node);
        for volume in self.all.iter().rev() {
            let founding = founding.or(volume.marked_founding());
            match volume.mark(identity.node, founding, record.moves(volume.name)) {
                Ok(Marker { inode, moves, .. }) => {
                    let row = Row { path: self.recorded_path(volume), inode, moves };
                    record.volumes.insert(volume.name.into(), row);
                }
                Err(error) => {
                    warn!("cannot write {MARKER_FILE} in {}: {error}", volume.path.display());
                }
            }
        }
        record.save(&self.dir);
    }

    /// A path within the node's directory is relative, so that the directory can be moved.
    fn recorded_path(&self, volume: &Volume) -> String {
        volume.path.strip_prefix(&self.dir).unwrap_or(&volume.path).display().to_string()
    }

    fn contents(&self, volume: &Volume) -> Result<Contents, VolumeFault> {
        volume.contents().map_err(|error| self.fault(volume, Cause::Inaccessible(error)))
    }

    fn fault(&self, volume: &Volume, cause: Cause) -> VolumeFault {
        VolumeFault::new(&self.dir, volume, cause)
    }
}

/// Fails unless the volume of snapshots is there. The log names a snapshot, so the volume is
/// recorded even if it was never marked, and later checks need not read the log.
pub(crate) fn expect_blobs(config: &NodeConfig) -> Result<(), StartError> {
    let Err(fault) = Volume::blobs(&config.dir).prove_present(&config.dir) else { return Ok(()) };
    let mut record = Record::read(&config.dir, config.node);
    let row = Row { path: BLOBS.into(), inode: None, moves: record.moves(BLOBS) };
    record.volumes.insert(BLOBS.into(), row);
    record.save(&config.dir);
    Err(fault.into())
}

/// The files in the folder of the log or the snapshots, without the marker, in order. Subfolders,
/// such as `lost+found`, are left out.
pub(crate) fn files_in(folder: &Path) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() && entry.file_name() != MARKER_FILE {
            names.extend(entry.file_name().into_string());
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_volume_gets_a_founding_that_the_node_has_not_stored() {
        let dir = tempfile::tempdir().unwrap();
        let lock = crate::Lock::take(dir.path()).unwrap();
        let identity = lock.identity(ClusterId(1), NodeId(1), None, false).unwrap();
        Volumes::new(dir.path(), Vec::new()).mark(&identity, Some(FoundingId::upgraded(2)));
        assert_eq!(Marker::read(&dir.path().join(BLOBS)).unwrap().founding, None);
    }
}
