//! Who is in a group, where, and what may go wrong on purpose.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// A member of a group.
#[derive(Clone, Debug)]
pub struct Config {
    /// Which of the members this one is: its place in the list, from 0.
    pub member: usize,
    /// All members, the same everywhere: `host:port`, where each receives datagrams. They need not run.
    pub hosts: Vec<String>,
    /// A multicast address, and a port that all members share: what is for all is sent there once, to whoever hears it.
    /// The others get copies.
    pub multicast: Option<SocketAddr>,
    /// Tells this group from others, so that their members do not mix; the same everywhere.
    pub name: String,
    /// A member that is silent for this long is dropped until it is heard again. [`Faults`] at any member may extend the
    /// timeout. The default of 2 s outlasts the pauses of a busy machine; a shorter one replaces a dead sequencer sooner.
    pub silence: Duration,
    /// So many of the last messages are told to who comes late or comes back; the same everywhere.
    pub past_messages: usize,
    /// What becomes of datagrams that this member sends.
    pub faults: Faults,
    /// So many messages wait until they are sent, and so many events until they are taken. When the first are full, who
    /// sends must wait; when the second are, this member hears nobody until they are taken.
    pub max_queued: usize,
}

/// Faults that are put in on purpose, to see that they change nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Faults {
    /// Each datagram leaves so much later on average: anything between at once and twice this.
    pub delay: Duration,
    /// Of a million datagrams so many are lost.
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
    /// How long a member seems to be silent that is there, though everybody has these faults, and a heartbeat of this
    /// period: once in ten million times, sixteen that could have arrived do not.
    pub(crate) fn silence(&self, heartbeat: Duration) -> Duration {
        let arrive_per_million = 1_000_000 - self.drop_per_million.min(999_999);
        let periods = 16_000_000 / u64::from(arrive_per_million);
        let is_fair = *self == Self::default();
        if is_fair {
            Duration::ZERO
        } else {
            heartbeat * periods.min(10_000) as u32 + self.delay * 2
        }
    }
}

/// Why a member does not take part, or no more.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no such member.
    #[error("there is no member {member}: the list has {count}, counted from 0")]
    Nobody {
        /// Which was asked for.
        member: usize,
        /// How many there are.
        count: usize,
    },
    /// The list is too long.
    #[error("{0} members are too many: a group has 32 at most")]
    TooMany(usize),
    /// Two members have one address.
    #[error("members {0} and {1} have the same address, {2}")]
    Twice(usize, usize, SocketAddr),
    /// Nobody knows where this member itself is.
    #[error("the address of member {member}, {host}, means nothing here: {error}")]
    Unknown {
        /// Which.
        member: usize,
        /// As it is written.
        host: String,
        /// What the system says.
        error: io::Error,
    },
    /// Another program has the address, or it belongs to another machine.
    #[error("{address} cannot be used: {error}{}", hint(error))]
    Listen {
        /// Which.
        address: SocketAddr,
        /// What the system says.
        error: io::Error,
    },
    /// The multicast address cannot be joined.
    #[error("the group {group} cannot be joined by way of {via}: {error}")]
    Join {
        /// Which.
        group: SocketAddr,
        /// This member's own address.
        via: SocketAddr,
        /// What the system says.
        error: io::Error,
    },
    /// Somebody else takes part under this number.
    #[error("another process takes part as member {member}, at {address}: this one has left")]
    Taken {
        /// Which.
        member: usize,
        /// Where the other one is.
        address: SocketAddr,
    },
    /// The system refuses something else.
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn hint(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrInUse => ". Does this member run already?",
        io::ErrorKind::AddrNotAvailable => ". Is it another machine's?",
        _ => "",
    }
}
