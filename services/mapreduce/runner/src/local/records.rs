//! The file of facts. It is not synced: a coordinator that is killed loses nothing, and a machine that loses power
//! loses the outputs of tasks as well.

use std::fs::File;
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use synod_codec::{decode, encode, frame};
use synod_engine::Corrupt;
use synod_jobs::Fact;

use super::is_kept;
use crate::JobError;

const FILE: &str = "records";
const FACT: u8 = 2;
const MAX_FACT_BYTES: usize = 256 << 20;

pub(crate) struct Records {
    path: PathBuf,
    file: File,
}

impl Records {
    /// Removes the records, so that the job starts from the beginning.
    pub(super) fn forget(folder: &Path) -> Result<(), JobError> {
        let path = folder.join(FILE);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(JobError::system(format!("remove {}", path.display()))(error))
            }
            _ => Ok(()),
        }
    }

    /// Replays an earlier coordinator's records, up to the first incomplete one. Returns the kept
    /// records, encoded.
    pub(crate) fn read(
        folder: &Path,
        mut replay: impl FnMut(Fact) -> Result<(), Corrupt>,
    ) -> Result<Vec<u8>, JobError> {
        let path = folder.join(FILE);
        let opening = || format!("read {}", path.display());
        let mut text = Vec::new();
        if path.exists() {
            text = std::fs::read(&path).map_err(JobError::system(opening()))?;
        }
        let mut buffer = BytesMut::from(&text[..]);
        let mut kept = Vec::new();
        while let Ok(Some(frame)) = frame::read(&mut buffer, MAX_FACT_BYTES)
            && let Ok(fact) = decode::<Fact>(&frame.payload)
        {
            if is_kept(&fact) {
                put(&fact, &mut kept);
                let damaged = |error: Corrupt| std::io::Error::other(error.to_string());
                replay(fact).map_err(|error| JobError::system(opening())(damaged(error)))?;
            }
        }
        Ok(kept)
    }

    /// Drops the facts that `keeps` rejects, atomically.
    pub(crate) fn retain(folder: &Path, keeps: impl Fn(&Fact) -> bool) -> Result<(), JobError> {
        let mut kept = Vec::new();
        Self::read(folder, |fact| {
            if keeps(&fact) {
                put(&fact, &mut kept);
            }
            Ok(())
        })?;
        let (draft, path) = (folder.join("records.new"), folder.join(FILE));
        let written = std::fs::write(&draft, kept).and_then(|()| std::fs::rename(&draft, &path));
        written.map_err(JobError::system(format!("write {}", path.display())))
    }

    /// Replays the records and opens the file for appending.
    pub(super) fn open(
        folder: &Path,
        replay: impl FnMut(Fact) -> Result<(), Corrupt>,
    ) -> Result<Self, JobError> {
        let kept = Self::read(folder, replay)?;
        let path = folder.join(FILE);
        let opening = || format!("open {}", path.display());
        let file = File::options().create(true).truncate(false).write(true).open(&path);
        let mut file = file.map_err(JobError::system(opening()))?;
        file.write_all(&kept)
            .and_then(|()| file.set_len(kept.len() as u64))
            .and_then(|()| file.seek(SeekFrom::End(0)))
            .map_err(JobError::system(opening()))?;
        Ok(Self { path, file })
    }

    pub(super) fn append(&mut self, fact: &Fact) -> Result<(), JobError> {
        let mut out = Vec::new();
        put(fact, &mut out);
        let writing = || format!("write {}", self.path.display());
        self.file.write_all(&out).map_err(JobError::system(writing()))
    }
}

fn put(fact: &Fact, out: &mut Vec<u8>) {
    frame::write(FACT, 0, out, |out| encode(fact, out));
}
