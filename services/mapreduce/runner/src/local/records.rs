//! The coordinator's journal of facts.
//!
//! The journal is not synced. A coordinator that is killed loses nothing, and a machine that loses
//! power may lose the outputs of tasks as well. Their sizes are checked before they are published.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use synod_engine::Corrupt;
use synod_io::journal::{self, Durability, Journal};
use synod_mapreduce_core::{Fact, Failure};

use crate::JobError;

const FILE: &str = "records";
const FRAME_KIND: u8 = 2;

pub(crate) struct Records {
    path: PathBuf,
    journal: Journal,
}

impl Records {
    /// Removes the journal, so that the job starts from the beginning.
    pub(super) fn remove(folder: &Path) -> Result<(), JobError> {
        let path = folder.join(FILE);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(cannot("remove", &path)(error))
            }
            _ => Ok(()),
        }
    }

    /// Passes the facts that a resumed job keeps to `apply`. The file is not changed.
    pub(crate) fn replay(
        folder: &Path,
        apply: impl FnMut(Fact) -> Result<(), Corrupt>,
    ) -> Result<(), JobError> {
        let path = folder.join(FILE);
        let facts = journal::read(&path, Durability::Unsynced).map_err(cannot("read", &path))?;
        let applied = facts.into_iter().filter(survives_resume).try_for_each(apply);
        applied.map_err(io::Error::other).map_err(cannot("read", &path))
    }

    /// Opens the journal for appending. Atomically drops the facts that a resumed job forgets, and
    /// those that `keeps` rejects.
    pub(crate) fn open(folder: &Path, keeps: impl Fn(&Fact) -> bool) -> Result<Self, JobError> {
        let path = folder.join(FILE);
        let opened = Journal::open(&path, FRAME_KIND, Durability::Unsynced);
        let (mut journal, mut facts) = opened.map_err(cannot("open", &path))?;
        let count = facts.len();
        facts.retain(|fact| survives_resume(fact) && keeps(fact));
        if facts.len() < count {
            journal.rewrite(&facts).map_err(io::Error::from).map_err(cannot("write", &path))?;
        }
        Ok(Self { path, journal })
    }

    pub(super) fn append(&mut self, fact: &Fact) -> Result<(), JobError> {
        self.journal.append(fact).map_err(cannot("write", &self.path))
    }
}

fn cannot(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> JobError {
    move |error| JobError::system(format!("{verb} {}", path.display()))(error)
}

/// Whether a resumed job keeps this fact. It forgets task failures and its end.
fn survives_resume(fact: &Fact) -> bool {
    match fact {
        Fact::Begun | Fact::Done { .. } | Fact::Lost(_) => true,
        Fact::Failed(_, Failure::Missing(_)) => true,
        Fact::Failed(..) | Fact::Ended(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use synod_mapreduce_core::End;

    use super::*;

    /// The journal of a job with no input and no reduces, as release 0.1.1 wrote it.
    const RELEASED: &[u8] = b"\x0f\0\0\0\xde\x30\xed\x40\xcf\xe7\xe4\xe9\x01\x02\0\0\0\0\0\x10\0\0\0\x9e\xa1\x80\x34\x9a\xeb\x8f\xae\x01\x02\0\0\0\0\x04\0";

    #[test]
    fn a_released_journal_is_resumed_without_its_end_and_written_again_byte_for_byte() {
        let folder = tempfile::tempdir().unwrap();
        let (folder, path) = (folder.path(), folder.path().join(FILE));
        std::fs::write(&path, RELEASED).unwrap();
        let mut records = Records::open(folder, |_| true).unwrap();
        assert_eq!(journal::read::<Fact>(&path, Durability::Unsynced).unwrap(), [Fact::Begun]);
        records.append(&Fact::Ended(End::Done)).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), RELEASED);
    }
}
