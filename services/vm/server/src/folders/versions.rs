//! The version of each file in the host's folders that the guest has read or written last.
//!
//! A file with another version was changed by another program, and must not be overwritten. The
//! versions are kept in a journal, for the next relay. It is not synced, and its errors are ignored:
//! a lost record only keeps a file that could have been overwritten.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use synod_io::journal::{Durability, Journal};
use synod_vm_core::{Change, Folder, Item};

const FRAME_KIND: u8 = 1;
/// Growth of the journal, beyond twice its last compacted size, at which it is compacted.
const SLACK_BYTES: u64 = 1 << 20;

/// The version of a file or symbolic link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Version {
    pub(super) size_bytes: u64,
    pub(super) modified_ns: u64,
}

#[derive(Serialize, Deserialize)]
struct Record {
    /// The guest's id. A later guest of the same name finds the same journal.
    machine: u64,
    /// The index of a folder, and a path in it.
    path: (usize, String),
    /// `None` if the guest has removed the file.
    version: Option<Version>,
}

/// The known versions. The default knows no file, and stores nothing.
#[derive(Default)]
pub(crate) struct Versions {
    machine: u64,
    known: BTreeMap<(usize, String), Version>,
    /// The journal's path, until it is opened.
    unopened: Option<PathBuf>,
    journal: Option<Journal>,
    compacted_bytes: u64,
    /// The new names of the files that were kept, until they are reported.
    pub(super) kept: Vec<PathBuf>,
}

impl Versions {
    /// The versions with which a guest has started.
    pub(super) fn new(machine: u64, folders: &[Folder], journal: PathBuf) -> Self {
        let mut known = BTreeMap::new();
        for (index, folder) in folders.iter().enumerate() {
            for (path, (item, modified_ns)) in &folder.items {
                let size_bytes = match item {
                    Item::Directory => continue,
                    Item::File(bytes) => bytes.len() as u64,
                    Item::Symlink(target) => target.len() as u64,
                };
                let version = Version { size_bytes, modified_ns: *modified_ns };
                known.insert((index, path.clone()), version);
            }
        }
        Self { machine, known, unopened: Some(journal), ..Self::default() }
    }

    /// Reads the journal, once. An earlier relay may append to it until this one gets a transfer.
    pub(super) fn open(&mut self) {
        let Some(path) = self.unopened.take() else { return };
        let opened = Journal::open::<Record>(&path, FRAME_KIND, Durability::Unsynced);
        let Ok((journal, mut records)) = opened else { return };

        // A guest's journal begins with all of its versions, so it replaces the initial ones.
        records.retain(|record| record.machine == self.machine);
        if !records.is_empty() {
            self.known.clear();
        }
        for record in records {
            self.apply(record);
        }
        self.journal = Some(journal);
        self.compact();
    }

    pub(super) fn get(&self, change: &Change) -> Option<Version> {
        self.known.get(&(change.folder, change.path.clone())).copied()
    }

    /// Records the version that a change has left on the host.
    pub(super) fn set(&mut self, change: &Change, version: Option<Version>) {
        let path = (change.folder, change.path.clone());
        let record = Record { machine: self.machine, path, version };
        let size_bytes = self.journal.as_mut().map_or(0, |journal| {
            journal.append(&record).ok();
            journal.size_bytes()
        });
        self.apply(record);
        if size_bytes > 2 * self.compacted_bytes + SLACK_BYTES {
            self.compact();
        }
    }

    fn apply(&mut self, record: Record) {
        match record.version {
            Some(version) => self.known.insert(record.path, version),
            None => self.known.remove(&record.path),
        };
    }

    fn compact(&mut self) {
        let Some(journal) = &mut self.journal else { return };
        let records = self.known.iter().map(|(path, version)| Record {
            machine: self.machine,
            path: path.clone(),
            version: Some(*version),
        });
        journal.rewrite(&Vec::from_iter(records)).ok();
        self.compacted_bytes = journal.size_bytes();
    }
}
