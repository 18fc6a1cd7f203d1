//! Transfer of files and folders to many receivers at once: [`send()`] and [`receive()`]. For
//! streams, see [`send_stream`] and [`receive_stream`].
//!
//! ```text
//!   files ─▶ source ─▶ sender (what next?) ─▶ blocks ═══▶ transfer ─▶ store ─▶ files
//!                        ▲                                   │
//!                        └────────── what is lacking ◀───────┘
//! ```
//!
//! Blocks are written at their offsets in any order, so a lost block delays no other. Losses are
//! repaired once for all receivers, with parity where they lack different blocks. The slowest
//! receiver sets the pace, and congestion or a rate limit reduces it. A [`OneWay`] transfer needs no
//! replies.
//!
//! Without a [key](SendOptions::key), any host that reaches a receiver's port can put files into
//! its folder, but nowhere else.

mod bits;
mod block_run;
mod chain;
mod congestion;
mod folder;
mod inlet;
mod input;
mod limiter;
#[cfg(test)]
mod link_tests;
mod list;
mod manifest;
mod message;
mod named;
mod one_way;
mod options;
mod output;
mod pacer;
mod parity;
mod parts;
mod port;
mod receive;
mod receiver;
mod reception;
mod recipient;
mod repair;
mod rules;
mod schedule;
mod send;
mod send_loop;
mod sender;
#[cfg(any(test, feature = "kit"))]
pub mod sim;
#[cfg(test)]
mod socket_tests;
mod source;
mod store;
#[cfg(test)]
mod store_tests;
mod stream;
mod stream_loop;
#[cfg(test)]
mod tests;
mod timing;
mod transfer;
mod walk;
mod writer;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

pub use options::{OneWay, ReceiveOptions, SendOptions};
pub use receive::{Arrival, Receiving, receive};
pub use send::{Progress, Sending, Served, Summary, send};
pub use stream::{StreamError, StreamProgress, receive_stream, send_stream};

/// The name under which datagrams are sealed with a key.
const KEY_PROTOCOL: &str = "cast";

/// The multicast group and network interface of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Network {
    /// A multicast address, and the port of all receivers.
    pub group: SocketAddr,
    /// The address of this machine in the network that is used. The loopback address reaches this machine alone.
    /// Any other needs a key, or `SYNOD_INSECURE=true`.
    pub via: IpAddr,
}

impl Network {
    /// The default group on the network in which this machine has the address `via`. The group
    /// address is of local scope (RFC 2365, RFC 4291), so it needs no registration and is not
    /// routed.
    pub fn via(via: IpAddr) -> Self {
        let group = match via {
            IpAddr::V4(_) => IpAddr::from([239, 255, 77, 71]),
            IpAddr::V6(_) => IpAddr::from([0xff02, 0, 0, 0, 0, 0, 0, 0x7471]),
        };
        Self { group: SocketAddr::new(group, 7_471), via }
    }
}

impl Default for Network {
    /// The default group on loopback.
    fn default() -> Self {
        Self::via(Ipv4Addr::LOCALHOST.into())
    }
}

/// An error in sending or receiving files.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be sent.
    #[error("{} cannot be sent: {error}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
    /// Two files have the same name.
    #[error("two of the files are called {0}: one would overwrite the other")]
    Twice(String),
    /// The transfer is too large: block numbers have 32 bits, and the file list has a size limit.
    #[error("the transfer has more than 5 TB or too many files: split it into several")]
    TooMuch,
    /// Too few receivers joined in time.
    #[error("{found} receivers were found{}", refused.as_ref().map_or(String::new(), |error| format!(": {error}")))]
    Nobody {
        /// The number of receivers that joined.
        found: usize,
        /// The error from sending datagrams, if there was one.
        refused: Option<io::Error>,
    },
    /// The caller stopped the transfer.
    #[error(
        "stopped before everything was sent; receivers keep partial files, so send again to resume"
    )]
    Stopped,
    /// The group cannot be joined.
    #[error("the group {group} cannot be joined via {via}: {error}")]
    Join {
        /// The multicast group.
        group: SocketAddr,
        /// The address of this machine.
        via: IpAddr,
        /// The underlying error.
        error: io::Error,
    },
    /// The address cannot be used.
    #[error("{listen} cannot be used: {error}")]
    Listen {
        /// The address.
        listen: SocketAddr,
        /// The underlying error.
        error: io::Error,
    },
    /// The folder cannot be used.
    #[error("{} cannot be written to: {error}", path.display())]
    Folder {
        /// The folder.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
    /// Another I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
}
