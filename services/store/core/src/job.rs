//! What is asked of a replica, by its own node or another, and what comes of it.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_gossip::tree::{Digest, Span};

use crate::{Address, Backlog, Clock, Layout, Life, Range, Refusal, Row, Write};

/// What a replica can do. All but the two that make a version may be done any number of times.
#[derive(Clone, Hash, Debug, Serialize, Deserialize)]
pub enum Job {
    /// Give the row.
    Read(Address),
    /// Give its clock alone.
    Peek(Address),
    /// Make a version of this write, and give the row.
    Write(Address, Write),
    /// The same as a stand-in: in a hint, under this new life unless the hint has one.
    WriteHint(Address, Write, Life),
    /// Take in these rows.
    Merge(Vec<(Address, Row)>),
    /// Keep this row until all its owners have it.
    Hint(Address, Row),
    /// Give a page of hints from here on.
    Hints(Address),
    /// Remove these hints, unless their checksums have changed.
    Unhint(Vec<(Address, u64)>),
    /// Give a page of the rows whose keys begin so.
    Scan(Range, Bytes),
    /// Give the sums of these spans of a keyspace.
    Digest(u8, Vec<Span>),
    /// Say where the own rows differ from these sums.
    Compare(u8, Digest),
    /// Give a page of the checksums of the rows in these ranges, which are in order.
    List(Vec<Range>),
    /// Give a page of the rows in them, but for those with one of these checksums, which are in order too.
    Fetch(Vec<Range>, Vec<u64>),
}

/// What came of a job. A page comes with the address from which on nothing was looked at.
#[derive(Clone, Hash, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// It was not done.
    Refused(Refusal),
    /// It is on disk.
    Stored,
    /// A row; an empty one if there is none.
    Row(Row),
    /// Its clock.
    Clock(Clock),
    /// A page of rows.
    Rows(Vec<(Address, Row)>, Address),
    /// A page of checksums.
    Checksums(Vec<u64>, Address),
    /// Sums.
    Digest(Digest),
    /// Where rows differ.
    Difference {
        /// These spans are to be compared next.
        finer: Vec<Span>,
        /// In these the rows themselves are.
        rows: Vec<Span>,
    },
}

/// Jobs that share a sync: the task of the engine, which has one under way at a time.
#[derive(Clone, Debug)]
pub struct Batch {
    pub(crate) layout: Arc<Layout>,
    pub(crate) is_disk_low: bool,
    /// Each with the epoch of who asked.
    pub(crate) jobs: Vec<(u64, Job)>,
}

/// What came of a batch, all of it durable.
#[derive(Clone, Debug)]
pub struct Done {
    pub(crate) outcomes: Vec<Outcome>,
    pub(crate) layout: Arc<Layout>,
    pub(crate) holdings: Holdings,
    /// Whether it would use another batch, with jobs or without.
    pub(crate) has_chores: bool,
    pub(crate) backlog: Backlog,
}

/// What a replica has.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Holdings {
    /// Its life.
    pub life: Life,
    /// Keys with values. After a start this grows until all rows were read once.
    pub keys: u64,
    /// Deletions that are still remembered.
    pub tombstones: u64,
    /// Rows that wait to be handed off.
    pub hints: u64,
}

/// What anything that waits is taken to cost beside its keys and values.
pub(crate) const OVERHEAD_BYTES: usize = 512;

fn size_bytes(rows: &[(Address, Row)]) -> usize {
    rows.iter().map(|(address, row)| address.key.len() + row.size_bytes()).sum()
}

impl Job {
    /// Whether the job may change the disk.
    pub(crate) fn writes(&self) -> bool {
        matches!(
            self,
            Self::Write(..)
                | Self::WriteHint(..)
                | Self::Merge(_)
                | Self::Hint(..)
                | Self::Unhint(_)
        )
    }

    /// Whether the job stores deletions and no value.
    pub(crate) fn only_deletes(&self) -> bool {
        match self {
            Self::Write(_, write) => write.value.is_none(),
            Self::Merge(rows) => rows.iter().all(|(_, row)| !row.has_values()),
            _ => false,
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Self::Write(address, write) | Self::WriteHint(address, write, _) => {
                    address.key.len() + write.value.as_ref().map_or(0, Bytes::len)
                }
                Self::Hint(address, row) => address.key.len() + row.size_bytes(),
                Self::Merge(rows) => size_bytes(rows),
                Self::Read(address) | Self::Peek(address) => address.key.len(),
                // Each of them goes over a page.
                Self::Hints(_)
                | Self::Unhint(_)
                | Self::Scan(..)
                | Self::Digest(..)
                | Self::Compare(..)
                | Self::List(_)
                | Self::Fetch(..) => 128 << 10,
            }
    }
}

impl Outcome {
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Row(row) => row.size_bytes(),
            Self::Rows(rows, _) => size_bytes(rows),
            Self::Refused(_)
            | Self::Stored
            | Self::Clock(_)
            | Self::Checksums(..)
            | Self::Digest(_)
            | Self::Difference { .. } => 0,
        }
    }
}
