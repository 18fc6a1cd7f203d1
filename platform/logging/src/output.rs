//! The devices and files to which the log is written.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Output {
    Stderr,
    Stdout,
    /// A file to which lines are appended. It is created if necessary.
    File(PathBuf),
}

/// An open [`Output`].
pub(crate) struct Device {
    writer: Box<dyn Write + Send>,
    /// The name under which a file is reopened after its rotation.
    path: Option<PathBuf>,
}

impl Device {
    pub(crate) fn open(output: &Output) -> io::Result<Self> {
        let file_behind = |link| std::fs::read_link(link).ok().filter(|path| path.is_file());
        Ok(match output {
            Output::Stderr => {
                Self { writer: Box::new(io::stderr()), path: file_behind("/proc/self/fd/2") }
            }
            Output::Stdout => {
                // The buffer of `Stdout` would hide which lines a failed write has lost.
                let unbuffered = File::from(io::stdout().as_fd().try_clone_to_owned()?);
                Self { writer: Box::new(unbuffered), path: file_behind("/proc/self/fd/1") }
            }
            Output::File(path) => {
                let file = append(path).map_err(|error| {
                    io::Error::new(error.kind(), format!("cannot open {}: {error}", path.display()))
                })?;
                Self { writer: Box::new(file), path: Some(path.clone()) }
            }
        })
    }

    /// Opens a file by its name again, after it was rotated.
    pub(crate) fn reopen(&mut self) {
        let Some(path) = &self.path else { return };
        match append(path) {
            Ok(file) => self.writer = Box::new(file),
            Err(error) => tracing::warn!(
                "cannot reopen {}, so the old log file stays in use: {error}",
                path.display()
            ),
        }
    }
}

fn append(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

/// Writes to all devices. A line counts as lost only if none of them has taken it.
pub(crate) fn write(devices: &mut [Device], bytes: &[u8]) -> io::Result<usize> {
    if let [only] = devices {
        return only.writer.write(bytes);
    }

    // A partial write would be repeated on the other devices too, so each takes all or fails.
    let outcomes = devices.iter_mut().map(|device| device.writer.write_all(bytes));
    outcomes.reduce(Result::or).unwrap_or(Ok(())).map(|()| bytes.len())
}
