//! Files to many receivers at once: [`send()`] and [`receive()`].
//!
//! ```text
//!   files ─▶ source ─▶ sender (what next?) ─▶ blocks ═══▶ transfer ─▶ store ─▶ files
//!                        ▲                                   │
//!                        └────────── what is lacking ◀───────┘
//! ```
//!
//! Blocks are written where they belong, in whatever order they arrive, so nobody waits for a lost one. What some receivers
//! lack is sent again once for all of them. There is no rate to be set: the slowest receiver sets the pace, and a network
//! whose queues overflow slows it down.
//!
//! Whoever reaches the port of a receiver can put files into its folder, and only there: there are no keys and no
//! passwords.

mod bits;
mod list;
mod message;
mod pace;
mod parts;
mod receive;
mod send;
mod sender;
mod source;
mod store;
mod transfer;
#[cfg(test)]
mod trial;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

pub use receive::{Arrival, Receiving, receive};
pub use send::{Progress, Sending, Served, Summary, send};

/// Where senders and receivers meet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    /// A multicast address, and the port of all receivers.
    pub group: SocketAddr,
    /// The address of this machine in the network that is used. The loopback address reaches this machine alone.
    pub via: IpAddr,
}

impl Place {
    /// The usual group in the network in which this machine has the address `via`. No registry gives it away (RFC 2365,
    /// RFC 4291), and no router passes it on.
    #[must_use]
    pub fn via(via: IpAddr) -> Self {
        let group = match via {
            IpAddr::V4(_) => IpAddr::from([239, 255, 77, 71]),
            IpAddr::V6(_) => IpAddr::from([0xff02, 0, 0, 0, 0, 0, 0, 0x7471]),
        };
        Self { group: SocketAddr::new(group, 7_471), via }
    }
}

impl Default for Place {
    /// The usual group of this machine alone.
    fn default() -> Self {
        Self::via(Ipv4Addr::LOCALHOST.into())
    }
}

/// Why files are not sent, or not received.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be sent.
    #[error("{} cannot be sent: {error}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// What the system says.
        error: io::Error,
    },
    /// Two files have one name.
    #[error("two of the files are called {0}: one would take the place of the other")]
    Twice(String),
    /// A block has a number of 32 bits.
    #[error("these are more than 5 TB, or too many files: send them one by one")]
    TooMuch,
    /// Nobody has joined, or too few have.
    #[error("{found} receivers were found{}", refused.as_ref().map_or(String::new(), |error| format!(": {error}")))]
    Nobody {
        /// How many.
        found: usize,
        /// Why nothing leaves this machine, if so.
        refused: Option<io::Error>,
    },
    /// It was asked to stop.
    #[error("stopped before everything was sent; receivers keep what they have for the next time")]
    Stopped,
    /// The group cannot be joined.
    #[error("the group {group} cannot be joined by way of {via}: {error}")]
    Join {
        /// Which.
        group: SocketAddr,
        /// The address of this machine.
        via: IpAddr,
        /// What the system says.
        error: io::Error,
    },
    /// The address cannot be used.
    #[error("{listen} cannot be used: {error}")]
    Listen {
        /// Which.
        listen: SocketAddr,
        /// What the system says.
        error: io::Error,
    },
    /// The folder cannot be used.
    #[error("{} cannot be written to: {error}", path.display())]
    Folder {
        /// Which.
        path: PathBuf,
        /// What the system says.
        error: io::Error,
    },
    /// The system refuses something else.
    #[error(transparent)]
    Io(#[from] io::Error),
}
