//! The agent's journal: one file of checksummed frames, each with a batch of records. The file is
//! rewritten when it has grown.
//!
//! The journal holds kilobytes and has one writer, so it does not need the segments and groups of a
//! node's log.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_codec::{decode, encode, frame};
use synod_tasks::agent::Record;

/// The journal is rewritten when it exceeds twice its size after the last rewrite by this amount.
const SLACK_BYTES: u64 = 1 << 20;
/// Size of a file that reserves disk space. It is deleted when the disk is full, so that task exits
/// can still be recorded.
const BALLAST_BYTES: usize = 2 << 20;

pub(crate) struct Journal {
    home: PathBuf,
    file: File,
    length: u64,
    rewrite_at: u64,
    _lock: File,
}

impl Journal {
    /// Opens and reads the journal, after the previous agent has released its lock.
    pub(crate) fn open(home: &Path) -> io::Result<(Self, Vec<Record>)> {
        let lock = File::create(home.join("journal.lock"))?;
        lock.lock()?;
        let path = home.join("journal");
        let file = private_file(&path, false)?;
        let (bytes, mut records, mut length) = (fs::read(&path)?, Vec::new(), 0);
        while let Some((payload, size)) = frame_at(&bytes[length..]) {
            records.extend(decode::<Vec<Record>>(payload).map_err(io::Error::other)?);
            length += size;
        }
        // Each frame is synced before the next is begun, so only the last can be torn.
        if (length..bytes.len()).any(|at| frame_at(&bytes[at..]).is_some()) {
            let what = format!(
                "{} is damaged at byte {length}; remove the directory to begin as a new agent",
                path.display()
            );
            return Err(io::Error::other(what));
        }
        let length = length as u64;
        file.set_len(length)?;
        // The records that were read count as durable from here on.
        file.sync_all()?;
        File::open(home)?.sync_all()?;
        let journal =
            Self { home: home.into(), file, length, rewrite_at: SLACK_BYTES, _lock: lock };
        journal.take_ballast();
        Ok((journal, records))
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
        let bytes = framed(records);
        while let Err(error) = self.file.write_all_at(&bytes, self.length) {
            if !matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
                return Err(error);
            }
            if fs::remove_file(self.home.join("ballast")).is_err() {
                tracing::error!("the agent's disk is full; it stands still until there is room");
                std::thread::sleep(Duration::from_secs(2));
            }
        }
        self.file.sync_data()?;
        self.length += bytes.len() as u64;
        if self.length >= self.rewrite_at {
            self.rewrite(&framed(&[checkpoint()]))?;
            self.rewrite_at = 2 * self.length + SLACK_BYTES;
        }
        Ok(())
    }

    fn rewrite(&mut self, bytes: &[u8]) -> io::Result<()> {
        let path = self.home.join("journal.new");
        match private_file(&path, true)
            .and_then(|mut it| it.write_all(bytes).and(it.sync_data()).and(Ok(it)))
        {
            Ok(file) => {
                fs::rename(path, self.home.join("journal"))?;
                (self.file, self.length) = (file, bytes.len() as u64);
                File::open(&self.home)?.sync_all()
            }
            Err(error) => {
                tracing::warn!(%error, "the journal cannot be rewritten, and grows on");
                fs::remove_file(path).or(Ok(()))
            }
        }
    }
}

/// The journal holds the commands and environments of tasks, so only its owner may read it.
fn private_file(path: &Path, truncate: bool) -> io::Result<File> {
    File::options().create(true).truncate(truncate).write(true).mode(0o600).open(path)
}

fn framed(records: &[Record]) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::write(0, 0, &mut bytes, |out| encode(records, out));
    bytes
}

/// The payload and the size of the frame with which `bytes` begin.
fn frame_at(bytes: &[u8]) -> Option<(&[u8], usize)> {
    let size = 4 + u32::from_le_bytes(*bytes.first_chunk()?) as usize;
    frame::exactly(bytes.get(..size)?).map(|(_, _, payload)| (payload, size))
}

#[cfg(test)]
mod tests {
    use synod_engine::Sound;
    use synod_tasks::agent::Agent;
    use synod_tasks::{AgentInfo, Resources};

    use super::*;

    fn agent(records: Vec<Record>, seed: u64) -> Agent {
        let (resources, attributes) = (Resources::default(), [].into());
        let info = AgentInfo { hostname: "a".into(), resources, attributes, isolation: "".into() };
        Agent::new(Sound, info.into(), records, seed, 0)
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
        assert_eq!(start(home, 2, 0).unwrap(), id, "it is rewritten");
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
