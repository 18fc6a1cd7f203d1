//! Small text files that survive damage. Each has a checksum and a copy.
//!
//! The checksum is a comment in the first line, which earlier releases ignore. They write files
//! without it, and these are accepted as they are.

use std::io;
use std::path::{Path, PathBuf};

use synod_codec::hash;
use synod_io::fault::FaultKind;
use synod_io::file::{sync_dir, write_durably};
use tracing::warn;

const PREFIX: &str = "# checksum ";

/// A text file and its copy.
#[derive(Clone, Debug)]
pub struct SealedFile {
    path: PathBuf,
    copy: PathBuf,
}

/// The text of one file, without its checksum.
enum Contents {
    Verified(String),
    /// The file has no checksum.
    Unverified(String),
}

impl SealedFile {
    pub fn new(dir: &Path, name: &str) -> Self {
        Self { path: dir.join(name), copy: dir.join(format!("{name}.copy")) }
    }

    /// A file that describes the log in `dir`. Its copy is in the log's directory. An earlier release
    /// that replaces the log does not update the copy, but moves it away with the old log.
    pub(crate) fn of_log(dir: &Path, name: &str) -> Self {
        Self { path: dir.join(name), ..Self::new(&dir.join("log"), name) }
    }

    /// Reads the text, from the copy if the file is damaged. Returns `None` if the file is missing.
    /// `is_valid` judges a text that has no checksum.
    /// Fails with [`io::ErrorKind::InvalidData`] if no intact text exists, and any error from reading.
    pub fn read(&self, is_valid: impl Fn(&str) -> bool) -> io::Result<Option<String>> {
        let suspect = match load(&self.path) {
            Ok(Contents::Verified(text)) => return Ok(Some(text)),
            Ok(Contents::Unverified(text)) if is_valid(&text) => return Ok(Some(text)),
            // Without a copy, the caller's parser describes the fault best.
            Ok(Contents::Unverified(text)) => Ok(Some(text)),
            Err(error) => match FaultKind::of(&error) {
                FaultKind::Absent => return Ok(None),
                FaultKind::Inaccessible => return Err(error),
                FaultKind::Damaged => Err(error),
            },
        };
        self.read_copy().map_or(suspect, |text| Ok(Some(text)))
    }

    /// Like [`read`](Self::read), but the copy also stands in for a file that is missing, outdated or
    /// another node's. A file without a checksum may come from a release that wrote no copy.
    pub(crate) fn read_or_copy(
        &self,
        is_valid: impl Fn(&str) -> bool,
    ) -> io::Result<Option<String>> {
        let text = self.read(is_valid)?;
        let prefers_copy = text.is_none() || read_verified(&self.path).is_ok();
        Ok(self.read_copy().filter(|_| prefers_copy).or(text))
    }

    /// The text of the copy, if it is intact.
    pub fn read_copy(&self) -> Option<String> {
        read_verified(&self.copy).ok()
    }

    /// Writes the text durably.
    /// Errors: any I/O error. The file is then unchanged.
    pub fn write(&self, text: &str) -> io::Result<()> {
        // The copy is written first, so that it is never older than the file.
        let sealed = seal(text);
        if self.copy.parent().is_some_and(Path::is_dir) {
            write_durably(&self.copy, sealed.as_bytes())?;
        }
        write_durably(&self.path, sealed.as_bytes())
    }

    /// Removes the file and its copy durably.
    pub(crate) fn remove(&self) -> io::Result<()> {
        for path in [&self.copy, &self.path].into_iter().filter(|path| path.exists()) {
            std::fs::remove_file(path)?;
            path.parent().map_or(Ok(()), sync_dir)?;
        }
        Ok(())
    }

    /// Repairs the file from its copy, or the copy from the file.
    pub(crate) fn refresh(&self, is_valid: impl Fn(&str) -> bool) {
        if let Ok(Some(text)) = self.read(is_valid) {
            self.update(&text);
        }
    }

    /// Rewrites the file and its copy unless both hold `text`. A failure is only logged, because a
    /// node must start on a full disk.
    pub(crate) fn update(&self, text: &str) {
        let holds = |path: &Path| read_verified(path).is_ok_and(|read| read == text);
        if holds(&self.path) && holds(&self.copy) {
            return;
        }
        let file = self.path.display();
        let is_damaged = match load(&self.path) {
            Ok(Contents::Verified(_)) => false,
            Ok(Contents::Unverified(read)) => read != text,
            Err(error) => FaultKind::of(&error) == FaultKind::Damaged,
        };
        if is_damaged {
            warn!("{file} is damaged, and is replaced by its copy; check the disk");
        }
        if let Err(error) = self.write(text) {
            warn!("{file} or its copy could not be written: {error}");
        }
    }
}

/// Reads a file that must have a checksum.
pub(crate) fn read_verified(path: &Path) -> io::Result<String> {
    match load(path)? {
        Contents::Verified(text) => Ok(text),
        Contents::Unverified(_) => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "it has no checksum"))
        }
    }
}

pub(crate) fn seal(text: &str) -> String {
    format!("{PREFIX}{:016x}\n{text}", hash(text.as_bytes()))
}

fn load(path: &Path) -> io::Result<Contents> {
    let whole = std::fs::read_to_string(path)?;
    if !whole.starts_with(PREFIX) {
        return Ok(Contents::Unverified(whole));
    }
    match whole.split_once('\n') {
        Some((_, text)) if seal(text) == whole => Ok(Contents::Verified(text.to_owned())),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "its checksum does not match")),
    }
}
