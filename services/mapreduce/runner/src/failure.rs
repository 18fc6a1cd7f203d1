//! Converts I/O errors to task failures, and decides whether a retry may help.

use std::io;
use std::path::Path;

use synod_mapreduce_core::Failure;

/// The result of a step in a task.
pub(crate) type Try<T> = Result<T, Failure>;

/// Converts a write error. A full disk is fatal, because no retry would help.
pub(crate) fn cannot_write(path: &Path) -> impl Fn(io::Error) -> Failure + '_ {
    move |error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            Failure::Fatal(format!("no room to write {}: {error}", path.display()))
        }
        _ => Failure::Task(format!("cannot write {}: {error}", path.display())),
    }
}

pub(crate) fn cannot_read(path: &Path) -> impl Fn(io::Error) -> Failure + '_ {
    move |error| Failure::Task(format!("cannot read {}: {error}", path.display()))
}

/// An error of the input reader, which names the file itself.
pub(crate) fn bad_input(error: &io::Error) -> Failure {
    let message = format!("cannot read {error}");
    match error.kind() {
        // The decoders report damaged content with any of these kinds.
        io::ErrorKind::InvalidData
        | io::ErrorKind::InvalidInput
        | io::ErrorKind::UnexpectedEof
        | io::ErrorKind::OutOfMemory
        | io::ErrorKind::Unsupported => Failure::Fatal(message),
        _ => Failure::Task(message),
    }
}

/// The error for a corrupt intermediate file.
pub(crate) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the file is damaged")
}
