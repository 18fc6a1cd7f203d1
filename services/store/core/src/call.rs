//! Client requests and their answers.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Conflicts, Error, MAX_KEY_BYTES, MAX_N, MAX_VALUE_BYTES};

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Call {
    pub keyspace: String,
    pub operation: Operation,
    pub tuning: Tuning,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Operation {
    Get(Bytes),
    Put {
        key: Bytes,
        /// `None` deletes.
        value: Option<Bytes>,
        /// The context of an earlier read. The write replaces exactly the values of that read.
        /// Without a context, it replaces the values that R owners have.
        context: Option<String>,
    },
    /// Read a page of keys, in the order of their hashes.
    Scan {
        /// Return only keys with this prefix. Other keys are still scanned, so an empty page need
        /// not be the last.
        prefix: Bytes,
        /// The cursor from the previous page; 0 for the first page.
        cursor: u64,
    },
}

/// The number of copies that a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub enum Level {
    /// More than half.
    #[default]
    Quorum,
    /// All N.
    All,
    /// A fixed number of copies.
    Count(u8),
}

/// The consistency of a request. The default is a quorum for both.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Tuning {
    /// The write quorum W. For a read, it states how the key is written, which determines the
    /// guarantee.
    pub w: Level,
    /// The read quorum R.
    pub r: Level,
    /// Whether other nodes may stand in for owners that cannot take a write.
    pub is_sloppy: bool,
}

/// The consistency guarantee of an answer, provided that its key is always used with the same
/// tuning.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Guarantee {
    /// A read shows every write that was acknowledged before it began, or what replaced that.
    Regular,
    /// Like `Regular`, but only the concurrent write with the latest timestamp is visible.
    LastWriterWins,
    /// W + R ≤ N: a read may miss acknowledged writes for a while.
    Eventual,
    /// Other nodes may stand in for owners, so a read may miss acknowledged writes for a while.
    Sloppy,
}

/// A key as it was read.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// The key that was read.
    pub key: Bytes,
    /// The key's siblings, oldest first. Usually one; none if the key is absent.
    pub values: Vec<Bytes>,
    /// The context for a write that replaces exactly these values.
    pub context: String,
}

/// The result of a successful call.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Answer {
    /// One entry for a get, none for a put, any number for a scan.
    pub entries: Vec<Entry>,
    /// The cursor for the next page of a scan; `None` at the end.
    pub cursor: Option<u64>,
    /// The consistency guarantee of this answer.
    pub guarantee: Guarantee,
}

impl Call {
    pub const MAX_AT_ONCE: usize = 64;

    /// Checks the size limits, and returns the call's approximate size in bytes.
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

    /// The number of required copies out of `n`.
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

    fn from_str(text: &str) -> Result<Self, Self::Err> {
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
    /// Fills in defaults. W and R default to a quorum, but R defaults to 1 if W = 1, so that a
    /// write needs only one node.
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
    /// Describes how this guarantee is weaker than [`Regular`](Self::Regular).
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
