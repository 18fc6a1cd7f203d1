//! Checks that all nodes apply the same commands in the same order, each only once.

use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use bytes::Bytes;
use synod_consensus::{Index, RestoreError, StateMachine};
use synod_engine::Violation;

/// The first command applied at each index, and the first violation found.
#[derive(Default)]
pub(super) struct Ledger {
    applied: BTreeMap<Index, Applied>,
    commands: BTreeSet<Bytes>,
    pub(super) broken: Option<Violation>,
}

struct Applied {
    command: Bytes,
    /// Of this command and all before it.
    digest: u64,
}

impl Ledger {
    /// The command that was applied at this index, if one was.
    pub(super) fn command(&self, index: Index) -> Option<&Bytes> {
        self.applied.get(&index).map(|applied| &applied.command)
    }

    /// All commands that were applied.
    pub(super) fn commands(&self) -> &BTreeSet<Bytes> {
        &self.commands
    }

    fn apply(&mut self, index: Index, command: &[u8], digest: u64) {
        let broken = match self.applied.entry(index) {
            Entry::Occupied(first) if first.get().digest == digest => return,
            Entry::Occupied(_) => "All Apply the Same",
            Entry::Vacant(first) => {
                let command = Bytes::copy_from_slice(command);
                first.insert(Applied { command: command.clone(), digest });
                if self.commands.insert(command) {
                    return;
                }
                "Commands Are Applied Once"
            }
        };
        let detail = format!("{command:?} at {index}");
        self.broken.get_or_insert(Violation { invariant: broken, detail });
    }
}

/// A state machine that keeps only an eight-byte digest of its commands.
#[derive(Clone, Default)]
pub(super) struct Witness {
    digest: u64,
    ledger: Rc<RefCell<Ledger>>,
}

impl Witness {
    /// Creates an empty state that checks its commands against `ledger`.
    pub(super) fn of(ledger: &Rc<RefCell<Ledger>>) -> Self {
        Self { digest: 0, ledger: ledger.clone() }
    }
}

impl StateMachine for Witness {
    type Response = ();
    type Query = ();
    type Answer = ();
    type Frozen = u64;

    fn apply(&mut self, index: Index, command: &[u8]) {
        let mut hasher = DefaultHasher::new();
        (self.digest, index, command).hash(&mut hasher);
        self.digest = hasher.finish();
        self.ledger.borrow_mut().apply(index, command, self.digest);
    }

    fn read(&self, (): &()) {}

    fn freeze(&self) -> u64 {
        self.digest
    }

    fn chunks(digest: &u64) -> impl Iterator<Item = Bytes> {
        std::iter::once(Bytes::copy_from_slice(&digest.to_le_bytes()))
    }

    fn restore(&self, mut chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        let digest = chunks.next().and_then(|chunk| chunk[..].try_into().ok());
        let digest = digest.ok_or_else(|| RestoreError("not a digest".into()))?;
        Ok(Self { digest: u64::from_le_bytes(digest), ledger: self.ledger.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_command_another_order_a_gap_and_a_twin_are_found() {
        let (one, two): (&[u8], &[u8]) = (b"one", b"two");
        for (others, is_same) in [
            ([(1, one), (2, two)], true),
            ([(1, one), (2, one)], false),
            ([(1, two), (2, one)], false),
            ([(2, two), (3, b"three")], false),
            ([(1, one), (3, one)], false),
        ] {
            let ledger = Rc::default();
            let first = [(1, one), (2, two)];
            for commands in [first, others] {
                let mut witness = Witness::of(&ledger);
                commands.iter().for_each(|(index, it)| witness.apply(Index(*index), it));
            }
            assert_eq!(ledger.borrow().broken.is_none(), is_same, "{others:?}");
        }
    }
}
