//! The kernel's queue of requests, while a hard mount has not opened its root and so cannot serve them.

use std::os::fd::BorrowedFd;
use std::time::Duration;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::{read, write};
use tokio::time::sleep;

/// Interval between two checks for the end of the connection.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The kernel refuses to fill a buffer that could not hold the largest write with its headers.
const BUFFER_BYTES: usize = 2 << 20;
/// Maximum number of requests that one call fails, so that busy callers cannot delay a retry.
const MAX_FAILED: usize = 1_024;
/// The size of `fuse_out_header`, which has a length, an error, and the request's id.
const REPLY_BYTES: u32 = 16;

/// Waits until the kernel ends the connection, without reading its requests.
pub(crate) async fn disconnection(device: BorrowedFd<'_>) {
    // Without flags, `poll` reports only an error, which for this device means that end.
    while poll(&mut [PollFd::new(device, PollFlags::empty())], PollTimeout::ZERO) != Ok(1) {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Answers the waiting requests with EIO. With ENOENT, the mount would pass for an empty folder.
pub(crate) fn fail_requests(device: BorrowedFd<'_>) -> nix::Result<()> {
    let flags = OFlag::from_bits_retain(fcntl(device, FcntlArg::F_GETFL)?);
    fcntl(device, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;

    let mut request = vec![0; BUFFER_BYTES];
    for _ in 0..MAX_FAILED {
        if read(device, &mut request).is_err() {
            break;
        }
        // In `fuse_in_header`, the id follows the length and the operation.
        let id = &request[8..16];
        let reply = [&REPLY_BYTES.to_ne_bytes()[..], &(-libc::EIO).to_ne_bytes(), id].concat();
        // The kernel rejects the reply if the caller was killed, or expects none.
        write(device, &reply).ok();
    }

    fcntl(device, FcntlArg::F_SETFL(flags)).map(drop)
}
