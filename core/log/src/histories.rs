//! A global view of all nodes' logs, used by the invariant checkers.
//!
//! Each log is a chain of hashes, one per entry, each covering all earlier entries. Two logs agree
//! up to an index exactly if their chains have the same hash there. Violations are returned as
//! text, and the protocol decides which of its invariants they break.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use synod_codec::hash_chained;
use synod_consensus::{Batch, Epoch, Index, Payload};
use synod_engine::{NodeId, SmallMap};

use crate::Answer;

/// The entries that any node's log has held so far, and the committed entries.
#[derive(Clone, Hash, Debug, Default)]
pub struct Histories {
    /// For each index from 1 on: the entries that were ever in a log there, with their chains.
    entries: Vec<Vec<(Epoch, u64)>>,
    /// For each index from 1 on: the chain of the committed entry, and the epoch that its leader was in
    /// when it was committed.
    committed: Vec<(u64, Epoch)>,
    nodes: SmallMap<NodeId, History>,
}

/// One node's log, and the last index reported to its user.
#[derive(Clone, Hash, Debug, Default)]
struct History {
    base: Index,
    base_chain: u64,
    chain: Vec<u64>,
    /// The epoch of the last entry appended to `chain`.
    last_epoch: Epoch,
    delivered: Index,
}

impl History {
    /// The chain at `index`, if the log reaches it.
    fn at(&self, index: Index) -> Option<u64> {
        if index == self.base {
            return Some(self.base_chain);
        }

        let offset = index.0.checked_sub(self.base.0 + 1)?;
        self.chain.get(offset as usize).copied()
    }

    fn last(&self) -> Index {
        Index(self.base.0 + self.chain.len() as u64)
    }
}

impl Histories {
    /// The last entry in a node's log.
    pub fn last(&self, id: NodeId) -> Index {
        self.nodes.get(&id).map_or(Index::ZERO, History::last)
    }

    /// The epoch of the entry most recently appended to a node's log.
    pub fn last_epoch(&self, id: NodeId) -> Epoch {
        self.nodes.get(&id).map_or(Epoch::default(), |node| node.last_epoch)
    }

    /// Whether some log ever held an entry of this epoch at `index`.
    pub fn knows(&self, index: Index, epoch: Epoch) -> bool {
        let known = index.previous().and_then(|offset| self.entries.get(offset.0 as usize));
        known.is_some_and(|known| known.iter().any(|(other, _)| *other == epoch))
    }

    /// The committed entries from `first` on in a node's log, each with the epoch in which it was
    /// committed.
    pub fn committed_from(&self, id: NodeId, first: Index) -> impl Iterator<Item = (Index, Epoch)> {
        let node = self.nodes.get(&id);
        let first = node.map_or(first, |node| first.max(node.base.next()));
        let known = self.committed.iter().skip(first.0.saturating_sub(1) as usize);
        let held =
            (first.0..).map_while(move |index| Some((Index(index), node?.at(Index(index))?)));
        let both = held.zip(known).filter(|((_, held), (committed, _))| held == committed);
        both.map(|((index, _), (_, epoch))| (index, *epoch))
    }

    /// Records that a node removed its entries from `first` on.
    pub fn cut(&mut self, id: NodeId, first: Index) {
        let node = self.nodes.entry(id).or_default();
        node.chain.truncate(first.0.saturating_sub(node.base.0 + 1) as usize);
    }

    /// Records that a node appended entries.
    /// Errors: a log held a different entry with the same index and epoch, or different entries before it.
    pub fn extend(&mut self, id: NodeId, batch: &Batch) -> Result<(), String> {
        let node = self.nodes.entry(id).or_default();
        let epoch = batch.epoch();
        node.last_epoch = epoch;
        let mut previous = *node.chain.last().unwrap_or(&node.base_chain);
        for (index, payload) in batch.iter() {
            previous = link(previous, epoch, payload);
            node.chain.push(previous);
            let offset = index.0 as usize - 1;
            if self.entries.len() <= offset {
                self.entries.resize_with(offset + 1, Vec::new);
            }

            // The hash covers all earlier entries. One comparison therefore checks the whole prefix
            // (Raft's Log Matching, figure 3).
            let known = &mut self.entries[offset];
            match known.iter().find(|(known, _)| *known == epoch) {
                None => known.push((epoch, previous)),
                Some((_, chain)) if *chain == previous => {}
                Some(_) => {
                    return Err(format!(
                        "{id} differs from another log at or before entry {index}@{epoch}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Records that a node's log was replaced by an empty log that starts after `base`.
    /// Errors: the snapshot's last entry is not committed.
    pub fn rebase(&mut self, id: NodeId, base: Index) -> Result<(), String> {
        // A snapshot holds only committed entries, so the log continues the committed chain.
        let chain = base.previous().map(|offset| self.committed.get(offset.0 as usize));
        let base_chain = match chain {
            None => 0,
            Some(Some((chain, _))) => *chain,
            Some(None) => {
                return Err(format!("{id} has a snapshot to {base}, which is not committed"));
            }
        };
        let node = self.nodes.entry(id).or_default();
        node.base = base;
        node.base_chain = base_chain;
        node.chain.clear();
        Ok(())
    }

    /// Records that a node reported committed entries to its user. The leader reports them first,
    /// in the epoch in which it commits them.
    /// Errors: the entries do not follow the last report, are not in the node's log, or differ from those
    /// that other nodes reported.
    pub fn delivered(&mut self, id: NodeId, batch: &Batch, epoch: Epoch) -> Result<(), String> {
        let node = self.nodes.entry(id).or_default();
        if batch.first() != node.delivered.next() {
            return Err(format!("{id} delivered {batch} after {}", node.delivered));
        }

        node.delivered = batch.last();
        for index in (batch.first().0..=batch.last().0).map(Index) {
            let Some(chain) = node.at(index) else {
                return Err(format!("{id} delivered {index}, which its log lacks"));
            };

            // The first report of an index defines the committed entry. All later ones must agree.
            match self.committed.get(index.0 as usize - 1) {
                None => self.committed.push((chain, epoch)),
                Some((committed, _)) if *committed == chain => {}
                Some(_) => {
                    let entry = format!("{index}@{}", batch.epoch());
                    return Err(format!(
                        "{id} delivered {entry}, but another entry is committed there"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Records that a node's user has everything up to `index`, from a snapshot or from before a
    /// restart. Returns whether the index advanced.
    pub fn delivered_to(&mut self, id: NodeId, index: Index) -> bool {
        let node = self.nodes.entry(id).or_default();
        core::mem::replace(&mut node.delivered, index) < index
    }

    /// The last entry that was committed before `epoch`, if a node's log lacks it.
    pub fn lacks(&self, id: NodeId, epoch: Epoch) -> Option<Index> {
        // Checking the last such entry is enough, because its hash covers the earlier ones.
        let offset = self.committed.iter().rposition(|(_, committed_in)| *committed_in < epoch)?;
        let last = Index(offset as u64 + 1);
        let expected = self.committed[offset].0;
        let node = self.nodes.get(&id);
        let has = node.is_some_and(|node| last <= node.base || node.at(last) == Some(expected));
        (!has).then_some(last)
    }

    /// Records that a node lost all its data.
    pub fn wiped(&mut self, id: NodeId) {
        self.nodes.remove(&id);
    }
}

/// The index that a leader assigned to each forwarded proposal, by epoch, follower, lane and
/// number.
#[derive(Clone, Hash, Debug, Default)]
pub struct ForwardedIndexes(BTreeMap<(Epoch, NodeId, u64, u64), Index>);

impl ForwardedIndexes {
    /// Records a leader's answers to the proposals of a follower's lane, from number `first` on.
    /// Errors: a proposal was assigned a different index earlier.
    pub fn answered(
        &mut self,
        (epoch, to, lane): (Epoch, NodeId, u64),
        first: u64,
        answers: &[Answer],
    ) -> Result<(), String> {
        for (number, answer) in (first..).zip(answers) {
            let Ok(index) = *answer else { continue };
            let other = *self.0.entry((epoch, to, lane, number)).or_insert(index);
            if other != index {
                return Err(format!(
                    "proposal {number} of {to} in epoch {epoch} was appended at both {other} and {index}"
                ));
            }
        }
        Ok(())
    }
}

/// Extends the chain by one entry. The epoch is hashed separately, because similar seeds give equal
/// hashes for similar short commands.
fn link(previous: u64, epoch: Epoch, payload: &Payload) -> u64 {
    let seed = hash_chained(previous, &epoch.0.to_le_bytes());
    match payload {
        Payload::Noop => hash_chained(seed, &[]),
        Payload::Command(command) => hash_chained(!seed, command),
        Payload::Members(members) => hash_chained(seed ^ 1, members.to_string().as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);

    fn batch(first: u64, epoch: u64, commands: &[&'static str]) -> Batch {
        let payloads: Vec<_> =
            commands.iter().map(|command| Payload::Command((*command).into())).collect();
        Batch::new(Index(first), Epoch(epoch), payloads)
    }

    /// Both nodes have entry `a` of epoch 1, committed in epoch 1. Node 2 also has `b` after it.
    fn histories() -> Histories {
        let mut all = Histories::default();
        all.extend(ONE, &batch(1, 1, &["a"])).unwrap();
        all.extend(TWO, &batch(1, 1, &["a", "b"])).unwrap();
        all.delivered(ONE, &batch(1, 1, &["a"]), Epoch(1)).unwrap();
        all
    }

    #[test]
    fn index_and_epoch_identify_an_entry_and_its_prefix() {
        let mut all = histories();
        assert!(all.clone().extend(ONE, &batch(2, 1, &["c"])).is_err(), "another entry");
        all.extend(ONE, &batch(2, 2, &["c"])).unwrap();
        assert_eq!(
            (all.last(ONE), all.last_epoch(ONE), all.last(TWO)),
            (Index(2), Epoch(2), Index(2))
        );
        assert_eq!([1, 2, 3].map(|epoch| all.knows(Index(2), Epoch(epoch))), [true, true, false]);
        all.extend(TWO, &batch(3, 3, &["d"])).unwrap();
        assert!(all.extend(ONE, &batch(3, 3, &["d"])).is_err(), "another before it");
    }

    #[test]
    fn each_entry_is_delivered_once_and_matches_all_logs() {
        let all = histories();
        assert!(all.clone().delivered(ONE, &batch(1, 1, &["a"]), Epoch(1)).is_err(), "again");
        assert!(
            all.clone().delivered(ONE, &batch(2, 1, &["b"]), Epoch(1)).is_err(),
            "not in its log"
        );
        let mut other = all;
        other.cut(TWO, Index(1));
        other.extend(TWO, &batch(1, 2, &["z"])).unwrap();
        assert!(
            other.delivered(TWO, &batch(1, 2, &["z"]), Epoch(2)).is_err(),
            "another is committed"
        );
    }

    #[test]
    fn truncated_or_missing_committed_entries_are_detected() {
        let mut all = histories();
        let lost =
            |all: &Histories, id, first| all.committed_from(id, Index(first)).collect::<Vec<_>>();
        assert_eq!(lost(&all, TWO, 1), vec![(Index(1), Epoch(1))]);
        assert_eq!(lost(&all, TWO, 2), vec![]);
        assert_eq!([all.lacks(TWO, Epoch(1)), all.lacks(TWO, Epoch(2))], [None, None]);
        all.cut(TWO, Index(1));
        assert_eq!([all.lacks(TWO, Epoch(1)), all.lacks(TWO, Epoch(2))], [None, Some(Index(1))]);
        assert_eq!(lost(&all, TWO, 1), vec![]);
        all.rebase(TWO, Index(1)).unwrap();
        assert_eq!((all.lacks(TWO, Epoch(2)), all.last(TWO)), (None, Index(1)));
        assert_eq!(lost(&all, TWO, 1), vec![], "a snapshot is not cut");
        assert!(all.rebase(TWO, Index(2)).is_err(), "what is not committed is in no snapshot");
        all.wiped(TWO);
        assert_eq!(all.lacks(TWO, Epoch(2)), Some(Index(1)));
    }

    #[test]
    fn a_snapshot_counts_as_delivery_of_its_entries() {
        let mut all = histories();
        assert_eq!(
            [all.delivered_to(TWO, Index(1)), all.delivered_to(TWO, Index(1))],
            [true, false]
        );
        assert_eq!(all.delivered(TWO, &batch(2, 1, &["b"]), Epoch(1)), Ok(()));
    }

    #[test]
    fn a_forwarded_proposal_has_one_index() {
        let mut indexes = ForwardedIndexes::default();
        let mut answered = |lane, first, indices: &[u64]| {
            let answers: Vec<_> = indices.iter().map(|index| Ok(Index(*index))).collect();
            indexes.answered((Epoch(1), TWO, lane), first, &answers).is_ok()
        };
        assert!(answered(1, 1, &[5, 6]) && answered(1, 2, &[6, 7]), "an answer comes twice");
        assert!(answered(2, 1, &[8]), "another lane");
        assert!(!answered(1, 3, &[9]), "number 3 is at 7");
    }
}
