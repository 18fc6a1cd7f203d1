//! Options of TCP sockets that differ between Linux and macOS.

use std::io;
use std::time::Duration;

use socket2::{Socket, TcpKeepalive};

/// Number of keepalive intervals within a timeout.
const INTERVALS: u32 = 3;

/// Breaks an idle connection whose peer has answered no probe for `timeout`, or for 3 s if that is
/// longer. On Linux, the time of [`set_delivery_timeout`] takes precedence.
pub fn probe_when_idle(socket: &Socket, timeout: Duration) -> io::Result<()> {
    // The kernel counts whole seconds. The first interval passes before the first probe.
    let interval = (timeout / INTERVALS).max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new().with_time(interval).with_interval(interval);
    socket.set_tcp_keepalive(&keepalive.with_retries(INTERVALS - 1))
}

/// Breaks the connection if the peer does not acknowledge data, or has no room for it, for `timeout`.
pub fn set_delivery_timeout(socket: &Socket, timeout: Duration) -> io::Result<()> {
    #[cfg(target_os = "macos")]
    {
        // Both options count whole seconds, and zero would turn them off.
        let seconds = timeout.as_millis().div_ceil(1_000).try_into().unwrap_or(u32::MAX);
        let seconds = seconds.min(macos::MAX_SECONDS);
        macos::set(socket, macos::TCP_RXT_CONNDROPTIME, seconds)?;
        macos::set(socket, macos::PERSIST_TIMEOUT, seconds)
    }
    #[cfg(not(target_os = "macos"))]
    socket.set_tcp_user_timeout(Some(timeout))
}

/// Limits the bytes that wait unsent in the kernel. Bytes in flight do not count.
/// Fails if the system refuses the option, as some sandboxes do.
pub fn limit_unsent(socket: &Socket, bytes: u32) -> io::Result<()> {
    #[cfg(target_os = "macos")]
    {
        macos::set(socket, macos::TCP_NOTSENT_LOWAT, bytes)
    }
    #[cfg(not(target_os = "macos"))]
    socket.set_tcp_notsent_lowat(bytes)
}

/// The options of Apple's `netinet/tcp.h` that neither socket2 nor libc has.
#[cfg(target_os = "macos")]
mod macos {
    use std::ffi::c_int;
    use std::io;
    use std::os::fd::AsRawFd;

    pub(super) const PERSIST_TIMEOUT: c_int = 0x40;
    pub(super) const TCP_RXT_CONNDROPTIME: c_int = 0x80;
    pub(super) const TCP_NOTSENT_LOWAT: c_int = 0x201;

    /// The kernel converts a timeout to milliseconds in a C `int`.
    pub(super) const MAX_SECONDS: u32 = i32::MAX as u32 / 1_000;

    #[allow(unsafe_code, reason = "there is no safe interface to these options")]
    pub(super) fn set(socket: &impl AsRawFd, option: c_int, value: u32) -> io::Result<()> {
        let pointer = (&raw const value).cast();
        let length = size_of_val(&value) as libc::socklen_t;
        // SAFETY: The socket is open, and the pointer and the length describe `value`.
        let status = unsafe {
            libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, option, pointer, length)
        };
        if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}
