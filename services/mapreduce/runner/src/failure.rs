//! How tasks say what went wrong: whether another try may help, and whose disk is full.

use std::io;
use std::path::Path;

use synod_jobs::Failure;

/// What a task may come to.
pub(crate) type Try<T> = Result<T, Failure>;

/// A file that cannot be written. On a full disk no other try would help.
pub(crate) fn cannot_write(path: &Path) -> impl Fn(io::Error) -> Failure + '_ {
    move |error| match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            Failure::Fatal(format!("no room to write {}: {error}", path.display()))
        }
        _ => Failure::Task(format!("cannot write {}: {error}", path.display())),
    }
}

/// A file that cannot be read.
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

/// A file of ours that does not say what we wrote.
pub(crate) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it is damaged")
}
