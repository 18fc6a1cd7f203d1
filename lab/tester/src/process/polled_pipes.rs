//! Pipes that never block, on Unix.

use std::io;
pub(super) use std::io::{PipeReader as Reader, PipeWriter as Writer};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionbio};

pub(super) fn reader(pipe: Reader) -> io::Result<Reader> {
    ioctl_fionbio(&pipe, true)?;
    Ok(pipe)
}

pub(super) fn writer(pipe: Writer) -> io::Result<Writer> {
    ioctl_fionbio(&pipe, true)?;
    Ok(pipe)
}

pub(super) fn readable(pipe: &Reader) -> PollFd<'_> {
    PollFd::new(pipe, PollFlags::IN)
}

pub(super) fn writable(pipe: &Writer) -> PollFd<'_> {
    PollFd::new(pipe, PollFlags::OUT)
}

/// Waits until one of the pipes is ready or closed. Returns for each whether it is.
pub(super) fn wait(awaited: &mut [PollFd<'_>], timeout: Duration) -> io::Result<Vec<bool>> {
    let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
    match poll(awaited, Some(&timeout)) {
        Ok(_) | Err(Errno::INTR) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(awaited.iter().map(|pipe| !pipe.revents().is_empty()).collect())
}
