//! Reads the states of a stopped node, without changing its directory.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use synod_consensus::{Index, Membership, Payload, Snapshot};
use synod_engine::{GroupId, SmallMap};
use synod_engines::EngineName;
use synod_runtime::restore::stored_records;
use synod_runtime::{Frozen, HostedState, Lock, read_snapshot};

use crate::history::History;

/// One group's snapshot, and all entries that follow it.
pub struct StoredLog {
    /// The group's members, as the node last knew them.
    pub members: Arc<Membership>,
    snapshot_file: PathBuf,
    history: History,
}

impl StoredLog {
    /// Reads the groups that run on `engine`, have members, and are not switched off.
    /// The error is a message for the operator, if the log is unreadable or damaged.
    pub fn read_all(lock: &Lock, engine: EngineName) -> Result<SmallMap<GroupId, Self>, String> {
        let kinds = lock.groups().map_err(|error| error.to_string())?;
        let mut groups = stored_records(lock).map_err(|error| error.to_string())?;
        // The first release did not name its only group.
        groups.retain(|group, _| {
            kinds.get(group).is_none_or(|kind| kind.is_on && kind.log == engine.name())
        });

        let mut logs = SmallMap::new();
        for (group, records) in groups {
            let records = Vec::from_iter(records.iter().map(Vec::as_slice));
            let history =
                History::read(engine, &records).map_err(|why| format!("{group}: {why}"))?;
            if let Some(members) = history.members().filter(|members| !members.is_empty()).cloned()
            {
                let id = history.snapshot.map_or(0, |snapshot| snapshot.blob.id);
                let snapshot_file = lock.dir().join(format!("blobs/{id:016x}"));
                logs.insert(group, Self { members, snapshot_file, history });
            }
        }
        Ok(logs)
    }

    /// Takes `snapshot`, which is in `file`, in place of the log's own snapshot and entries.
    pub fn substitute(&mut self, snapshot: Snapshot, file: &Path) {
        self.history = History::default();
        self.history.snapshot = Some(snapshot);
        self.snapshot_file = file.to_owned();
    }

    /// The state in the snapshot, configured like `empty`. `None` if there is no snapshot.
    /// The error is a message for the operator, if the snapshot is unreadable or damaged.
    pub fn restore<S: HostedState>(&self, empty: &S) -> Result<Option<S>, String> {
        let Some(snapshot) = self.history.snapshot else { return Ok(None) };
        let path = &self.snapshot_file;
        let file = File::open(path).map_err(|error| error.to_string());
        let read = file.and_then(|file| read_snapshot(empty, BufReader::new(file), snapshot.blob));
        read.map(Some).map_err(|why| format!("snapshot {}: {why}", path.display()))
    }

    /// The commands after the snapshot.
    pub fn commands(&self) -> impl Iterator<Item = (Index, &[u8])> {
        self.history.tail().filter_map(|(index, _, payload)| match payload {
            Payload::Command(command) => Some((index, &command[..])),
            Payload::Noop | Payload::Members(_) => None,
        })
    }

    /// Computes the state after the last entry.
    /// The error is a message for the operator, if the snapshot is unreadable or damaged.
    pub fn replay<S: HostedState + Default>(&self) -> Result<Frozen, String> {
        let mut state = S::default();
        if let Some(restored) = self.restore(&state)? {
            state = restored;
            state.installed();
        }
        let start = self.history.snapshot.map(|snapshot| (snapshot.index, snapshot.epoch));
        let (mut applied, mut epoch) = start.unwrap_or_default();

        // Any entry may have been acknowledged before this node learned of its commit.
        for (index, entry_epoch, payload) in self.history.tail() {
            if let Payload::Command(command) = payload {
                state.apply(index, command);
                state.settle();
            }
            applied = index;
            epoch = epoch.max(entry_epoch);
        }
        Ok(Frozen::of(&state, applied, epoch))
    }
}
