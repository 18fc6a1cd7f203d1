//! The settings of a group member, its injected faults, and its errors.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use synod_key::KeyFile;

/// The settings of a group member.
#[derive(Clone, Debug)]
pub struct Config {
    /// This member's index in `hosts`, from 0.
    pub member: usize,
    /// The UDP `host:port` of every member. Must be equal on all members. They need not be running.
    /// An own address beyond loopback needs a [key](JoinOptions::key), or `SYNOD_INSECURE=true`.
    pub hosts: Vec<String>,
    /// An IP multicast address, with a port that all members share. A message for all is sent there
    /// once. Members that it does not reach get unicast copies.
    pub multicast: Option<SocketAddr>,
    /// The group's name, which keeps members of different groups apart. Must be equal on all
    /// members.
    pub name: String,
    /// A member that is silent for this long is dropped until it responds again. [`Faults`] at any
    /// member may extend the timeout. The default of 2 s outlasts the pauses of a busy machine; a
    /// shorter one replaces a dead sequencer sooner.
    pub silence: Duration,
    /// Number of recent messages that are replayed to members that join late or return. Must be
    /// equal on all members.
    pub past_messages: usize,
    /// Faults injected into the datagrams that this member sends.
    pub faults: Faults,
    /// The capacity of the send queue and of the event queue. A full send queue makes senders wait.
    /// A full event queue stops this member from receiving until events are read.
    pub max_queued: usize,
}

/// Further options of a member. Begin with the default, and set fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct JoinOptions {
    /// The group's key, which encrypts and authenticates all datagrams. All members need it.
    pub key: Option<KeyFile>,
}

/// Network faults that are injected on purpose, for tests and demonstrations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Faults {
    /// The mean delay of a datagram. Each delay is random, between zero and twice this value.
    pub delay: Duration,
    /// Datagrams dropped per million.
    pub drop_per_million: u32,
}

impl Config {
    /// A member that sends a copy to each of the others, without faults.
    pub fn new<T: Into<String>>(member: usize, hosts: impl IntoIterator<Item = T>) -> Self {
        Self {
            member,
            hosts: hosts.into_iter().map(Into::into).collect(),
            multicast: None,
            name: String::new(),
            silence: Duration::from_secs(2),
            past_messages: 0,
            faults: Faults::default(),
            max_queued: 1_024,
        }
    }
}

impl Faults {
    /// The failure timeout that these faults require at this heartbeat interval. It covers sixteen
    /// expected arrivals, which are all lost about once in ten million times.
    pub(crate) fn silence(&self, heartbeat: Duration) -> Duration {
        let arrive_per_million = 1_000_000 - self.drop_per_million.min(999_999);
        let periods = 16_000_000 / u64::from(arrive_per_million);
        let is_fault_free = *self == Self::default();
        if is_fault_free {
            Duration::ZERO
        } else {
            heartbeat * periods.min(10_000) as u32 + self.delay * 2
        }
    }
}

/// The reason why a member could not join, or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no such member.
    #[error("there is no member {member}: the list has {count}, counted from 0")]
    Nobody {
        /// The requested index.
        member: usize,
        /// The number of members in the list.
        count: usize,
    },
    /// The list is too long.
    #[error("{0} members are too many: a group has 32 at most")]
    TooMany(usize),
    /// Two members have the same address.
    #[error("members {0} and {1} have the same address, {2}")]
    Twice(usize, usize, SocketAddr),
    /// This member's own address does not resolve.
    #[error("cannot resolve {host}, the address of member {member}: {error}")]
    Unknown {
        /// This member's index.
        member: usize,
        /// The address as configured.
        host: String,
        /// The underlying error.
        error: io::Error,
    },
    /// Another program has the address, or it belongs to another machine.
    #[error("{address} cannot be used: {error}{}", hint(error))]
    Listen {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The underlying error.
        error: io::Error,
    },
    /// The multicast address cannot be joined.
    #[error("the group {group} cannot be joined via {via}: {error}")]
    Join {
        /// The multicast address.
        group: SocketAddr,
        /// This member's own address.
        via: SocketAddr,
        /// The underlying error.
        error: io::Error,
    },
    /// Another process runs with this member's index.
    #[error("another process takes part as member {member}, at {address}: this one has left")]
    Taken {
        /// The index.
        member: usize,
        /// The other process's address.
        address: SocketAddr,
    },
    /// Another I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => ". Does this member run already?",
        io::ErrorKind::AddrNotAvailable => ". Does the address belong to another machine?",
        _ => "",
    }
}
