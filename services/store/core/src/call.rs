//! What clients ask, and what they are answered.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Conflicts, Error, MAX_KEY_BYTES, MAX_N, MAX_VALUE_BYTES};

/// A request.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Call {
    /// The name of the keyspace.
    pub keyspace: String,
    /// What to do.
    pub operation: Operation,
    /// Whom to wait for.
    pub tuning: Tuning,
}

/// What can be done.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Read this key.
    Get(Bytes),
    /// Write or delete.
    Put {
        /// Which key.
        key: Bytes,
        /// `None` deletes.
        value: Option<Bytes>,
        /// That of a read, whose values this replaces and no others. Without one it replaces what R owners have.
        context: Option<String>,
    },
    /// Read a page of keys, in the order of their hashes.
    Scan {
        /// Only keys that begin so. All others are passed over, so a page may be empty and not the last.
        prefix: Bytes,
        /// Where the page before said to go on; 0 for the first.
        cursor: u64,
    },
}

/// How many copies a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub enum Level {
    /// More than half.
    #[default]
    Quorum,
    /// All N.
    All,
    /// So many.
    Count(u8),
}

/// The consistency of a request. The default is a quorum for both.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Tuning {
    /// W. To a read it says how its key is written, and so what can be promised.
    pub w: Level,
    /// R.
    pub r: Level,
    /// Whether other nodes may stand in for owners that cannot take a write.
    pub is_sloppy: bool,
}

/// What an answer promises, if its key is always used with the same tuning.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Guarantee {
    /// A read shows every write that was acknowledged before it began, or what replaced that.
    Regular,
    /// The same, but of concurrent writes only the latest by the clock shows.
    LastWriterWins,
    /// W + R ≤ N: a read may miss acknowledged writes for a while.
    Eventual,
    /// So it may where other nodes stand in for owners.
    Sloppy,
}

/// A key as it was read.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// Its siblings, oldest first: none if it is absent, and usually one.
    pub values: Vec<Bytes>,
    /// For the write that is to replace just these.
    pub context: String,
}

/// What came of a call.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Answer {
    /// One of a get, none of a put, any number of a scan.
    pub entries: Vec<Entry>,
    /// Where a scan goes on, unless it has ended.
    pub cursor: Option<u64>,
    /// What is promised.
    pub guarantee: Guarantee,
}

impl Call {
    /// Clients may send so many at once.
    pub const MAX_AT_ONCE: usize = 64;

    /// Gives about how many bytes it takes, if it is within the limits.
    ///
    /// # Errors
    /// [`Error::Invalid`], which names the limit.
    pub fn check(&self) -> Result<usize, Error> {
        let (key, value, context) = match &self.operation {
            Operation::Get(key) => (key.len(), 0, 0),
            Operation::Scan { prefix, .. } => (prefix.len().max(1), 0, 0),
            Operation::Put { key, value, context } => (
                key.len(),
                value.as_ref().map_or(0, Bytes::len),
                context.as_ref().map_or(0, String::len),
            ),
        };
        let limits = [
            ("key", key, 1..=MAX_KEY_BYTES),
            ("value", value, 0..=MAX_VALUE_BYTES),
            ("context", context, 0..=32 << 10),
            ("keyspace's name", self.keyspace.len(), 1..=64),
        ];
        match limits.iter().find(|(_, size, limit)| !limit.contains(size)) {
            Some((what, size, limit)) => {
                let (least, most) = (limit.start(), limit.end());
                Err(Error::Invalid(format!("a {what} has {least} to {most} bytes, not {size}")))
            }
            None => Ok(limits.iter().map(|(_, size, _)| size).sum()),
        }
    }
}

impl Level {
    /// Any one.
    pub const ONE: Self = Self::Count(1);

    /// How many that is of `n` copies.
    #[must_use]
    pub fn of(self, n: usize) -> usize {
        match self {
            Self::Quorum => n / 2 + 1,
            Self::All => n,
            Self::Count(count) => count.into(),
        }
    }
}

impl FromStr for Level {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (&*text.trim().to_ascii_lowercase(), text.trim().parse()) {
            ("one", _) => Ok(Self::ONE),
            ("quorum", _) => Ok(Self::Quorum),
            ("all", _) => Ok(Self::All),
            (_, Ok(count @ 1..=MAX_N)) => Ok(Self::Count(count)),
            _ => Err(format!("W and R are one, quorum, all, or a number from 1 to {MAX_N}")),
        }
    }
}

impl Tuning {
    /// What people mean who name only some of it: a quorum, but R = 1 with W = 1, so that one node is enough for a write.
    #[must_use]
    pub fn of(w: Option<Level>, r: Option<Level>, is_sloppy: bool) -> Self {
        let r = r.or(w.filter(|w| *w == Level::ONE));
        Self { w: w.unwrap_or_default(), r: r.unwrap_or_default(), is_sloppy }
    }

    pub(crate) fn guarantee(self, copies: [usize; 2], conflicts: Conflicts) -> Guarantee {
        match conflicts {
            _ if self.is_sloppy => Guarantee::Sloppy,
            _ if copies.iter().any(|&n| self.w.of(n) + self.r.of(n) <= n) => Guarantee::Eventual,
            Conflicts::LastWriterWins => Guarantee::LastWriterWins,
            Conflicts::Siblings => Guarantee::Regular,
        }
    }
}

impl Guarantee {
    /// What it does not promise that [`Regular`](Self::Regular) does.
    #[must_use]
    pub fn caveat(self) -> Option<&'static str> {
        match self {
            Self::Regular => None,
            Self::LastWriterWins => {
                Some("of writes at about the same time, clocks keep one and drop the others")
            }
            Self::Eventual => Some("W + R <= N, so reads may miss acknowledged writes for a while"),
            Self::Sloppy => Some(
                "other nodes may stand in for owners, and reads miss what they hold until it is handed off",
            ),
        }
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Regular => "regular",
            Self::LastWriterWins => "last-writer-wins",
            Self::Eventual => "eventual",
            Self::Sloppy => "sloppy",
        })
    }
}
