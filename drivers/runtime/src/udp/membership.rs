//! The membership of a multicast group, which is renewed when its interface is created again.
//!
//! The kernel ties a membership to an interface, and ends it silently when the interface is deleted,
//! as when a VPN or a container's network restarts.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use super::Socket;

/// Minimum interval between checks of the interface.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A socket that has joined `group` on the interface with the address `via`.
pub struct Membership {
    pub socket: Socket,
    group: SocketAddr,
    pub(super) via: IpAddr,
    check_at: Instant,
    /// Whether a check has failed since the socket joined. An interface may return with its old index.
    is_stale: bool,
}

impl Membership {
    pub fn join(group: SocketAddr, via: IpAddr) -> io::Result<Self> {
        let socket = Socket::join(group, via)?;
        Ok(Self { socket, group, via, check_at: Instant::now(), is_stale: false })
    }

    /// Replaces the socket if the interface has changed, and returns whether it did. Must be called
    /// periodically.
    pub fn renew(&mut self, now: Instant) -> bool {
        if now < self.check_at {
            return false;
        }
        self.check_at = now + CHECK_INTERVAL;

        // Joining again is refused as a duplicate as long as the address is on the same interface.
        let joined = self.socket.join_again(self.group.ip(), self.via);
        self.is_stale |= !joined.is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
        if !self.is_stale {
            return false;
        }

        // A new socket is needed, because the old one keeps its dead memberships up to a limit of 20.
        // The old one leaves first, or closing it could end the new membership. Both steps fail
        // while the interface is missing, and the next check repeats them.
        self.socket.leave(self.group.ip(), self.via).ok();
        let Ok(socket) = Socket::join(self.group, self.via) else { return false };
        (self.socket, self.is_stale) = (socket, false);
        true
    }
}
