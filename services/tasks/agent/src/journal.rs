//! The agent's journal: a [`synod_io::journal`] in which each record is one batch of the agent's
//! records. This module adds the lock, compaction, and the handling of a full disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_io::journal::{self, Durability, RewriteError};
use synod_tasks_core::agent::Record;

/// The journal is rewritten when it exceeds twice its size after the last rewrite by this amount.
const SLACK_BYTES: u64 = 1 << 20;
/// Size of a file that reserves disk space. It is deleted when the disk is full, so that task exits
/// can still be recorded.
const BALLAST_BYTES: usize = 2 << 20;

pub(crate) struct Journal {
    home: PathBuf,
    file: journal::Journal,
    rewrite_at: u64,
    _lock: File,
}

impl Journal {
    /// Opens and reads the journal, after the previous agent has released its lock.
    pub(crate) fn open(home: &Path) -> io::Result<(Self, Vec<Record>)> {
        let lock = File::create(home.join("journal.lock"))?;
        lock.lock()?;
        let opened = journal::Journal::open(&home.join("journal"), 0, Durability::Synced);
        let (file, batches): (_, Vec<Vec<Record>>) =
            opened.map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => io::Error::other(format!(
                    "{error}; remove the directory to begin as a new agent"
                )),
                _ => error,
            })?;
        let journal = Self { home: home.into(), file, rewrite_at: SLACK_BYTES, _lock: lock };
        journal.take_ballast();
        Ok((journal, batches.into_iter().flatten().collect()))
    }

    /// Creates the file that reserves disk space. Call this when the disk has room.
    pub(crate) fn take_ballast(&self) {
        let path = self.home.join("ballast");
        if !path.exists() && fs::write(&path, vec![1; BALLAST_BYTES]).is_err() {
            fs::remove_file(path).ok();
        }
    }

    /// Makes `records` durable. Blocks while the disk is full, which also holds back their effects.
    pub(crate) fn append(
        &mut self,
        records: &[Record],
        checkpoint: impl FnOnce() -> Record,
    ) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        while let Err(error) = self.file.append(records) {
            if !matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
                return Err(error);
            }
            if fs::remove_file(self.home.join("ballast")).is_err() {
                tracing::error!("the agent's disk is full; the agent pauses until space is freed");
                std::thread::sleep(Duration::from_secs(2));
            }
        }
        self.file.sync()?;
        if self.file.size_bytes() >= self.rewrite_at {
            match self.file.rewrite(&[vec![checkpoint()]]) {
                Ok(()) => {}
                Err(RewriteError::Unchanged(error)) => {
                    tracing::warn!(%error, "the journal cannot be compacted, and keeps growing");
                }
                Err(RewriteError::NotDurable(error)) => return Err(error),
            }
            self.rewrite_at = 2 * self.file.size_bytes() + SLACK_BYTES;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use synod_tasks_core::agent::Agent;
    use synod_tasks_core::{AgentInfo, Resources};

    use super::*;

    fn agent(records: Vec<Record>, seed: u64) -> Agent {
        let (resources, attributes) = (Resources::default(), [].into());
        let info = AgentInfo { hostname: "a".into(), resources, attributes, isolation: "".into() };
        Agent::new(info.into(), records, seed, 0)
    }

    /// Starts an agent on this journal and returns its id.
    fn start(home: &Path, seed: u64, rewrite_at: u64) -> io::Result<String> {
        let (mut journal, records) = Journal::open(home)?;
        let mut agent = agent(records, seed);
        journal.rewrite_at = rewrite_at;
        journal.append(&agent.take().0, || agent.checkpoint())?;
        Ok(agent.id().to_string())
    }

    #[test]
    fn a_torn_end_is_cut_off_and_damage_before_it_is_refused() {
        let home = tempfile::tempdir().unwrap();
        let (home, path) = (home.path(), home.path().join("journal"));
        let id = start(home, 1, u64::MAX).unwrap();
        assert_eq!(start(home, 2, 0).unwrap(), id, "the journal is rewritten");
        let first = fs::read(&path).unwrap().len();
        assert_eq!(start(home, 3, u64::MAX).unwrap(), id);
        let whole = fs::read(&path).unwrap();
        for length in [first + 1, first + 5, whole.len() - 1] {
            fs::write(&path, &whole[..length]).unwrap();
            assert_eq!(start(home, 4, u64::MAX).unwrap(), id);
        }
        let mut damaged = whole;
        damaged[first - 1] ^= 1;
        fs::write(&path, &damaged).unwrap();
        assert!(start(home, 5, u64::MAX).unwrap_err().to_string().contains("damaged at byte 0"));
        assert_eq!(fs::read(&path).unwrap(), damaged, "nothing was changed");
    }
}
