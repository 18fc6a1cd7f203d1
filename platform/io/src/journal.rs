//! A small append-only file of records with one writer. The whole file is read when it is opened.
//!
//! Each record is one checksummed frame of [`synod_codec::frame`]. A node's replicated logs need
//! segments, groups and batched syncs, and use `synod-wal` instead.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_codec::{decode, encode, frame};

use crate::file::{PRIVATE_MODE, Replacement, sync_parent};

/// The failures that a journal survives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// The journal survives a power loss. The writer calls [`Journal::sync`] after each append, so
    /// only the last record can be torn, and damage before it is an error.
    Synced,
    /// The journal survives only a crash of its process. A power loss may damage any record, and
    /// the journal then ends before the first damaged one.
    Unsynced,
}

/// An open journal. Only the file's owner may read it.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    file: File,
    kind: u8,
    durability: Durability,
    size_bytes: u64,
}

#[derive(Debug)]
pub enum RewriteError {
    /// The journal has its old records, and can still be used.
    Unchanged(io::Error),
    /// The journal has its new records, but a power loss may bring back the old ones. Later records
    /// would then be lost, so the writer must stop.
    NotDurable(io::Error),
}

impl From<RewriteError> for io::Error {
    fn from(error: RewriteError) -> Self {
        match error {
            RewriteError::Unchanged(error) | RewriteError::NotDurable(error) => error,
        }
    }
}

impl Journal {
    /// Opens or creates the journal at `path`, removes a torn end, and returns the records. New
    /// frames are written with this `kind`. The caller excludes other writers.
    /// Errors: the errors of [`read`], which leave the file unchanged, or any other I/O error.
    pub fn open<T: DeserializeOwned>(
        path: &Path,
        kind: u8,
        durability: Durability,
    ) -> io::Result<(Self, Vec<T>)> {
        let (records, size_bytes) = scan(path, durability)?;
        let mut options = File::options();
        let file =
            options.create(true).truncate(false).write(true).mode(PRIVATE_MODE).open(path)?;
        file.set_len(size_bytes)?;
        if durability == Durability::Synced {
            // The last writer may have died before its sync. The caller will rely on these records.
            file.sync_all()?;
            sync_parent(path)?;
        }
        Ok((Self { path: path.to_owned(), file, kind, durability, size_bytes }, records))
    }

    /// The size of all complete records.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Appends a record, without waiting for the disk.
    /// Errors: any I/O error, such as a full disk. The call may be repeated: it overwrites a partial record.
    pub fn append<T: Serialize + ?Sized>(&mut self, record: &T) -> io::Result<()> {
        let mut bytes = Vec::new();
        frame::write(self.kind, 0, &mut bytes, |out| encode(record, out));
        self.file.write_all_at(&bytes, self.size_bytes)?;
        self.size_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Makes the appended records durable.
    /// Errors: any I/O error. The writer must stop, because a second sync may succeed without the data.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Replaces all records atomically, and durably if the journal is synced.
    /// Fails with [`RewriteError`], which reports whether the journal can still be used.
    pub fn rewrite<T: Serialize>(&mut self, records: &[T]) -> Result<(), RewriteError> {
        let mut bytes = Vec::new();
        for record in records {
            frame::write(self.kind, 0, &mut bytes, |out| encode(record, out));
        }
        self.file = self.replace_file(&bytes).map_err(RewriteError::Unchanged)?;
        self.size_bytes = bytes.len() as u64;
        match self.durability {
            Durability::Synced => sync_parent(&self.path).map_err(RewriteError::NotDurable),
            Durability::Unsynced => Ok(()),
        }
    }

    fn replace_file(&self, bytes: &[u8]) -> io::Result<File> {
        let mut replacement = Replacement::create(&self.path, PRIVATE_MODE)?;
        replacement.write_all(bytes)?;
        if self.durability == Durability::Synced {
            replacement.file().sync_data()?;
        }
        replacement.commit_without_sync()
    }
}

/// Reads a journal's records without changing the file, which a writer may have open. A missing
/// file has no records.
/// Fails with [`ErrorKind::InvalidData`] if a complete record is not a `T`, or if a synced journal is damaged
/// before its last record. Otherwise any I/O error.
pub fn read<T: DeserializeOwned>(path: &Path, durability: Durability) -> io::Result<Vec<T>> {
    scan(path, durability).map(|(records, _)| records)
}

/// Returns the complete records at the start of a file, and their size in bytes.
fn scan<T: DeserializeOwned>(path: &Path, durability: Durability) -> io::Result<(Vec<T>, u64)> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        result => result?,
    };
    let invalid = |problem: String| {
        io::Error::new(ErrorKind::InvalidData, format!("{} {problem}", path.display()))
    };
    let (mut records, mut end) = (Vec::new(), 0);
    while let Some(payload) = first_payload(&bytes[end..]) {
        let unknown = |error| invalid(format!("has an unknown record at byte {end}: {error}"));
        records.push(decode(payload).map_err(unknown)?);
        end += frame::OVERHEAD_BYTES + payload.len();
    }
    let has_later_record = || (end..bytes.len()).any(|at| first_payload(&bytes[at..]).is_some());
    if durability == Durability::Synced && has_later_record() {
        return Err(invalid(format!("is damaged at byte {end}")));
    }
    Ok((records, end as u64))
}

/// The payload of the frame with which `bytes` begin, if that frame is complete and intact.
fn first_payload(bytes: &[u8]) -> Option<&[u8]> {
    let (length, _) = bytes.split_first_chunk()?;
    let frame = bytes.get(..length.len().checked_add(u32::from_le_bytes(*length) as usize)?)?;
    frame::exactly(frame).map(|(_, _, payload)| payload)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const KIND: u8 = 2;

    fn open(path: &Path, durability: Durability) -> io::Result<(Journal, Vec<String>)> {
        Journal::open(path, KIND, durability)
    }

    /// The bytes of a journal with these records.
    fn frames(records: &[&str]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for record in records {
            frame::write(KIND, 0, &mut bytes, |out| encode(record, out));
        }
        bytes
    }

    #[test]
    fn a_torn_end_of_any_length_is_replaced_by_the_next_record() {
        let dir = tempfile::tempdir().unwrap();
        let (path, whole) = (dir.path().join("journal"), frames(&["first", "a long record"]));
        for durability in [Durability::Synced, Durability::Unsynced] {
            for length in frames(&["first"]).len()..whole.len() {
                fs::write(&path, &whole[..length]).unwrap();
                let (mut journal, records) = open(&path, durability).unwrap();
                assert_eq!(records, ["first"]);
                journal.append("next").unwrap();
                assert_eq!(fs::read(&path).unwrap(), frames(&["first", "next"]));
            }
        }
    }

    #[test]
    fn damage_before_the_end_is_refused_if_synced_and_ends_the_journal_if_not() {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut bytes) = (dir.path().join("journal"), frames(&["a", "b", "c"]));
        let record_bytes = frames(&["a"]).len();
        bytes[2 * record_bytes - 1] ^= 1;
        fs::write(&path, &bytes).unwrap();
        let error = open(&path, Durability::Synced).unwrap_err().to_string();
        assert!(error.ends_with(&format!("is damaged at byte {record_bytes}")), "{error}");
        assert_eq!(read::<String>(&path, Durability::Unsynced).unwrap(), ["a"]);
        assert!(Journal::open::<[u64; 9]>(&path, KIND, Durability::Unsynced).is_err());
        assert_eq!(fs::read(&path).unwrap(), bytes, "the file is unchanged");
    }

    #[test]
    fn appends_continue_after_a_rewrite_whether_or_not_it_failed() {
        let dir = tempfile::tempdir().unwrap();
        let (path, obstacle) = (dir.path().join("journal"), dir.path().join("journal.new"));
        let (mut journal, _) = open(&path, Durability::Synced).unwrap();
        journal.append("a").unwrap();
        fs::create_dir(&obstacle).unwrap();
        assert!(matches!(journal.rewrite(&["lost"]), Err(RewriteError::Unchanged(_))));
        journal.append("b").unwrap();
        assert_eq!(fs::read(&path).unwrap(), frames(&["a", "b"]));

        fs::remove_dir(obstacle).unwrap();
        journal.rewrite(&["checkpoint"]).unwrap();
        journal.append("c").unwrap();
        assert_eq!(fs::read(&path).unwrap(), frames(&["checkpoint", "c"]));
        let metadata = fs::metadata(&path).unwrap();
        assert_eq!(metadata.len(), journal.size_bytes());
        assert_eq!(metadata.permissions().mode() & 0o077, 0);
    }
}
