//! Determines from the values which write each operation observed.
//!
//! If no value is written twice, the result of a read identifies its write. Linearizability can
//! then be checked without a search. The session and causal checkers also need this reads-from
//! relation.

use std::collections::HashMap;
use std::fmt;

/// The contents of a key between two writes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Version {
    /// The contents before all operations.
    Initial,
    /// The version written by the operation with this index.
    Of(usize),
}

/// The versions that one operation read and wrote.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Seen {
    /// The index of the operation's key.
    pub key: usize,
    pub reads: Option<Version>,
    pub writes: bool,
    /// The version directly before the written one, if known.
    pub after: Option<Version>,
    /// The operation that revealed `after`.
    pub shown_by: Option<usize>,
    /// Whether the operation can be ignored: its outcome is unknown and its effect was never
    /// observed.
    pub is_void: bool,
}

/// The versions that all operations on one key read and wrote.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Versions {
    /// The entry of each operation.
    pub seen: Vec<Seen>,
    /// Whether every observed version was identified. If not, `reads` and `after` may be missing.
    pub is_complete: bool,
    /// The effect of writes on the previous contents.
    pub change: Change,
}

/// The effect of writes on a key's previous contents.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Change {
    /// Writes replace the contents.
    #[default]
    Replace,
    /// Writes append, so each version reveals all earlier ones.
    Add,
    /// Some writes replace and others append.
    Either,
}

/// The reason why the versions of a key are unknown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unclear {
    /// The values do not identify the writes.
    Ambiguous(String),
    /// No order can explain these operations.
    Impossible(Vec<usize>),
}

impl fmt::Display for Unclear {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ambiguous(why) => write!(f, "{why}"),
            Self::Impossible(operations) => {
                write!(f, "no order explains {} of its operations", operations.len())
            }
        }
    }
}

/// Builds `Versions` from the evidence of individual responses.
pub(crate) struct Shown {
    seen: Vec<Seen>,
    /// For each version, the write that directly follows it and the operation that revealed this.
    next: HashMap<Version, (usize, usize)>,
    is_read: Vec<bool>,
}

/// Two operations whose observations contradict each other.
pub(crate) struct Contradiction(pub(crate) usize, pub(crate) usize);

impl Shown {
    pub(crate) fn new(operations: usize) -> Self {
        Self {
            seen: vec![Seen::default(); operations],
            next: HashMap::new(),
            is_read: vec![false; operations],
        }
    }

    pub(crate) fn writes(&mut self, operation: usize) {
        self.seen[operation].writes = true;
    }

    /// The operation found this version.
    pub(crate) fn reads(&mut self, operation: usize, version: Version) {
        self.seen[operation].reads = Some(version);
        if let Version::Of(write) = version {
            self.is_read[write] = true;
        }
    }

    /// Whether any operation observed `write`.
    pub(crate) fn is_read(&self, write: usize) -> bool {
        self.is_read[write]
    }

    /// `by` shows that `write` made the next version after `before`.
    pub(crate) fn follows(
        &mut self,
        before: Version,
        write: usize,
        by: usize,
    ) -> Result<(), Contradiction> {
        let Seen { after, shown_by, .. } = &mut self.seen[write];
        if *after == Some(before) {
            return Ok(());
        }
        if let Some(other) = *shown_by {
            return Err(Contradiction(other, by));
        }
        if let Some((_, other)) = self.next.insert(before, (write, by)) {
            return Err(Contradiction(other, by));
        }
        (*after, *shown_by) = (Some(before), Some(by));
        if let Version::Of(before) = before {
            self.is_read[before] = true;
        }
        Ok(())
    }

    /// Returns the versions. Marks unobserved operations with an unknown outcome as void.
    pub(crate) fn finish(
        mut self,
        is_complete: bool,
        change: Change,
        is_unknown: impl Fn(usize) -> bool,
    ) -> Versions {
        for (operation, is_read) in self.is_read.into_iter().enumerate() {
            if is_unknown(operation) && !is_read {
                self.seen[operation] = Seen { is_void: true, ..Seen::default() };
            }
        }
        Versions { seen: self.seen, is_complete, change }
    }
}
