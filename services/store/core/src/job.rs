//! Jobs that a replica runs for its own node or a peer, and their outcomes.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use synod_gossip::tree::{Digest, Span};

use crate::gaps::Gap;
use crate::{Address, Backlog, Clock, DiskIncarnation, Layout, Range, Refusal, Row, Write};

/// A job for a replica. All jobs are idempotent except the two that create a version.
#[derive(Clone, Hash, Debug, Serialize, Deserialize)]
pub enum Job {
    /// Return the row.
    Read(Address),
    /// Return only the row's version vector.
    Peek(Address),
    /// Create a version from this write, and return the row.
    Write(Address, Write),
    /// Like `Write`, on a stand-in: create the version in a hint, under the given new incarnation
    /// unless the hint already has one.
    WriteHint(Address, Write, DiskIncarnation),
    /// Merge these rows into the local ones.
    Merge(Vec<(Address, Row)>),
    /// Keep this row until all its owners have it.
    Hint(Address, Row),
    /// Return a page of hints from this address on.
    Hints(Address),
    /// Remove these hints, unless their checksums have changed.
    Unhint(Vec<(Address, u64)>),
    /// Return a page of the rows whose keys have this prefix.
    Scan(Range, Bytes),
    /// Return the hash-tree sums of these spans of a keyspace.
    Digest(u8, Vec<Span>),
    /// Report where the local rows differ from these sums.
    Compare(u8, Digest),
    /// Return a page of the checksums of the rows in these sorted ranges.
    List(Vec<Range>),
    /// Return a page of the rows in these sorted ranges, except rows whose checksum is in the
    /// sorted list.
    Fetch(Vec<Range>, Vec<u64>),
}

/// The outcome of a job. A page includes the first address that was not examined.
#[derive(Clone, Hash, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// The job was refused.
    Refused(Refusal),
    /// The change is durable.
    Stored,
    /// A row; an empty one if there is none.
    Row(Row),
    /// A row's version vector.
    Clock(Clock),
    /// A page of rows. If it ends at the first address, it is the row of a `Write` that is not durable
    /// yet, and a second outcome follows.
    Rows(Vec<(Address, Row)>, Address),
    /// A page of checksums.
    Checksums(Vec<u64>, Address),
    /// Hash-tree sums.
    Digest(Digest),
    /// The spans in which rows differ.
    Difference {
        /// The smaller spans to compare next.
        finer: Vec<Span>,
        /// The rows of these spans are to be compared directly.
        rows: Vec<Span>,
    },
}

/// Jobs that share one sync. A batch is the engine's task. Only one runs at a time, but earlier ones
/// may still wait for their sync.
#[derive(Clone, Debug)]
pub struct Batch {
    pub(crate) layout: Arc<Layout>,
    pub(crate) is_disk_low: bool,
    /// The time that the clocks of a majority have reached, if known. Values expire by it.
    pub(crate) agreed_ms: Option<u64>,
    /// The jobs, each with the epoch of its requester.
    pub(crate) jobs: Vec<(u64, Job)>,
    pub(crate) has_unfilled_gaps: bool,
}

impl Batch {
    /// Whether the round cannot end, because the other nodes may lack rows that a salvage has lost.
    pub fn has_unfilled_gaps(&self) -> bool {
        self.has_unfilled_gaps
    }
}

/// The result of a batch. Unless it is a preview, all its changes are durable when the engine gets it.
#[derive(Clone, Debug)]
pub struct Done {
    pub(crate) stage: Stage,
    /// The outcome of each job. `None` if the job is answered only in the other stage.
    pub(crate) outcomes: Vec<Option<Outcome>>,
    pub(crate) layout: Arc<Layout>,
    pub(crate) holdings: Holdings,
    /// Whether the replica has background work and wants another batch, even an empty one.
    pub(crate) has_chores: bool,
    pub(crate) backlog: Backlog,
    /// The time at which the replica wants a batch to expire values.
    pub(crate) next_deadline_ms: Option<u64>,
    /// The gaps of a salvage, which other nodes must fill before the round ends.
    pub(crate) gaps: Vec<Gap>,
}

#[derive(Clone, Debug)]
pub(crate) enum Stage {
    /// The batch has run. Outcomes of `held_bytes` wait for its sync.
    Preview { held_bytes: usize },
    /// The outcomes at the positions `early` need not wait for the sync.
    Final { early: Vec<usize> },
}

impl Done {
    /// Splits off the outcomes that need no sync, as a first output of the same task. It also lets the
    /// engine start the next batch.
    pub fn take_preview(&mut self) -> Self {
        let Stage::Final { early } = &mut self.stage else {
            unreachable!("a preview has no preview")
        };
        let mut outcomes = alloc::vec![None; self.outcomes.len()];
        for position in early.drain(..) {
            outcomes[position] = match self.outcomes[position].take() {
                Some(Outcome::Row(row)) => {
                    self.outcomes[position] = Some(Outcome::Stored);
                    Some(Outcome::Rows([(Address::FIRST, row)].into(), Address::FIRST))
                }
                outcome => outcome,
            };
        }

        let held_bytes = self.outcomes.iter().flatten().map(Outcome::size_bytes).sum();
        let stage = Stage::Preview { held_bytes };
        Self { stage, outcomes, layout: self.layout.clone(), gaps: Vec::new(), ..*self }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct Holdings {
    pub life: DiskIncarnation,
    /// Keys with values. After a start this grows until all rows were read once.
    pub keys: u64,
    /// Deletions that are still remembered.
    pub tombstones: u64,
    /// Rows that wait to be handed off.
    pub hints: u64,
}

/// Estimated memory of a queued item, excluding its keys and values.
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
            Self::Write(_, write) => write.content.value().is_none(),
            Self::Merge(rows) => rows.iter().all(|(_, row)| !row.has_values()),
            _ => false,
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Self::Write(address, write) | Self::WriteHint(address, write, _) => {
                    address.key.len() + write.content.value().map_or(0, Bytes::len)
                }
                Self::Hint(address, row) => address.key.len() + row.size_bytes(),
                Self::Merge(rows) => size_bytes(rows),
                Self::Read(address) | Self::Peek(address) => address.key.len(),
                // Each of these jobs processes a page.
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
    /// The row of a `Write` whose author has yet to sync it.
    pub(crate) fn unsynced_row(&self) -> Option<&Row> {
        match self {
            Self::Rows(rows, until) if *until == Address::FIRST => rows.first().map(|(_, row)| row),
            _ => None,
        }
    }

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
