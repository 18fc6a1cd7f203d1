//! Identifiers of nodes, groups, clusters, incarnations, tasks and local requests.

use core::fmt;

use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

id! {
    /// A member of a group, unique in its cluster and never reused for another machine.
    NodeId(u64), "n"
}

id! {
    /// Identifies one of the independently replicated engines that a node hosts.
    GroupId(u32), "g"
}

id! {
    /// A cluster, drawn at random when it is created; nodes of different clusters refuse each other.
    ClusterId(u64), "c"
}

id! {
    /// Identifies one instance of a node's data directory. Chosen at random when the directory is
    /// created.
    ///
    /// A node whose directory was emptied or repaired restarts under a new incarnation. It counts
    /// in no quorum until it is admitted again.
    Incarnation(u64), "i"
}

id! {
    /// Identifies a task that an engine started. Unique until that engine restarts.
    TaskId(u64), "t"
}

id! {
    /// Identifies a local request. The local user chooses the token, and the answer carries it.
    Token(u64), "#"
}

/// Identifies one founding of a cluster. Nodes with empty directories that found a cluster again
/// keep the configured [`ClusterId`], but draw another founding id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FoundingId(pub u64);

impl FoundingId {
    /// Builds the id of a new cluster from random bits.
    pub const fn new(random: u64) -> Self {
        Self(random | 1)
    }

    /// Builds, from random bits, the id of a cluster that an earlier release founded.
    pub const fn upgraded(random: u64) -> Self {
        Self(random & !1)
    }

    /// Whether the cluster is older than its id, so that it may own data that has no id.
    pub const fn is_upgraded(self) -> bool {
        self.0 & 1 == 0
    }
}

impl fmt::Display for FoundingId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl core::str::FromStr for FoundingId {
    type Err = core::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

impl Incarnation {
    /// Number of trailing zero bits that mark an incarnation as a newcomer (not a founding member).
    const MARK_BITS: u32 = 16;

    /// Builds the incarnation of a founding member's directory from random bits.
    #[must_use]
    pub const fn founder(random: u64) -> Self {
        Self(random | 1)
    }

    /// Builds, from random bits, the incarnation of a directory that joins existing groups or whose
    /// log was discarded. The value is marked, so even a peer that has never seen it cannot mistake
    /// it for a founding member.
    #[must_use]
    pub const fn newcomer(random: u64) -> Self {
        Self((random | 1) << Self::MARK_BITS)
    }

    /// Whether this incarnation stays out of a group until the membership lists it. Any other
    /// incarnation assumes that it is a founding member, even if its directory was emptied by
    /// accident.
    #[must_use]
    pub const fn is_newcomer(self) -> bool {
        self.0.trailing_zeros() >= Self::MARK_BITS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newcomer_and_founder_incarnations_are_always_distinguishable() {
        for random in [0, 1, 1 << 15, 1 << 16, 1 << 63, 0xffff_0000, u64::MAX] {
            assert!(!Incarnation::founder(random).is_newcomer(), "{random:x}");
            let newcomer = Incarnation::newcomer(random);
            assert!(newcomer.is_newcomer() && newcomer != Incarnation(0), "{random:x}");
        }
    }
}
