//! A stopped node's copy of a replicated log, in a form that all three protocols share.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_codec::{Malformed, decode, encode};
use synod_consensus::{Batch, Epoch, Index, Member, Membership, Payload, Snapshot};
use synod_engine::Blob;
use synod_engines::EngineName;
use synod_paxos::{Ballot, multi as paxos};
use {synod_raft as raft, synod_zab as zab};

/// Amount added to a term or a round, to exceed any that the lost majority may have reached.
const LEAP: u64 = 1 << 20;
/// Amount added to an epoch of ZAB. A node that joins accepts epochs only up to 2^24.
const ZAB_LEAP: u64 = 1 << 14;
/// Size from which a record takes no further entries.
const BATCH_BYTES: usize = 256 << 10;

/// A snapshot and the entries after it, committed or not.
#[derive(Default, Debug)]
pub(crate) struct History {
    pub(crate) snapshot: Option<Snapshot>,
    /// All memberships in the records, oldest first.
    pub(crate) memberships: Vec<Arc<Membership>>,
    /// The membership of the last checkpoint.
    base_members: Option<Arc<Membership>>,
    entries: BTreeMap<Index, (Epoch, Payload)>,
    /// The highest epoch in any record.
    promised: Epoch,
    /// Multi-Paxos: the last instance that is known to be chosen.
    chosen: Index,
    /// ZAB: the epoch of the last leader whose history was adopted.
    current: Epoch,
    /// ZAB: the index before the first entry of the snapshot's last epoch.
    began: Index,
}

impl History {
    pub(crate) fn read(engine: EngineName, records: &[&[u8]]) -> Result<Self, Malformed> {
        let mut history = Self::default();
        for record in records {
            match engine {
                EngineName::Raft => history.replay_raft(decode(record)?),
                EngineName::Paxos => history.replay_paxos(decode(record)?),
                EngineName::Zab => history.replay_zab(decode(record)?),
            }
        }
        Ok(history)
    }

    /// The result of a merge. The snapshot comes with the start of its last epoch.
    pub(crate) fn merged(
        snapshot: Option<(Snapshot, Index)>,
        entries: BTreeMap<Index, (Epoch, Payload)>,
        promised: Epoch,
        memberships: Vec<Arc<Membership>>,
    ) -> Self {
        let (snapshot, began) = snapshot.unzip();
        let began = began.unwrap_or_default();
        Self { snapshot, began, entries, promised, memberships, ..Self::default() }
    }

    fn replay_raft(&mut self, record: raft::Record) {
        match record {
            raft::Record::HardState(hard) => self.promise(hard.term),
            raft::Record::Entries(batch) => {
                self.truncate(batch.first());
                self.put(&batch);
            }
            raft::Record::Checkpoint(raft::Checkpoint { hard, members, snapshot, .. }) => {
                self.checkpoint(hard.term, members, snapshot);
            }
        }
    }

    fn replay_paxos(&mut self, record: paxos::Record) {
        match record {
            paxos::Record::Promise(ballot) => self.promise(ballot.epoch()),
            paxos::Record::Accept { batch, chosen } => {
                self.put(&batch);
                self.chosen = self.chosen.max(chosen);
            }
            paxos::Record::Chosen(chosen) => self.chosen = self.chosen.max(chosen),
            paxos::Record::Checkpoint(paxos::Checkpoint {
                promised, members, snapshot, ..
            }) => {
                self.checkpoint(promised.epoch(), members, snapshot);
            }
        }
    }

    fn replay_zab(&mut self, record: zab::Record) {
        match record {
            zab::Record::Epochs(epochs) => {
                self.promise(epochs.accepted);
                self.current = epochs.current;
            }
            zab::Record::Entries(batch) => {
                self.truncate(batch.first());
                self.put(&batch);
            }
            zab::Record::Truncated(last) => self.truncate(last.next()),
            zab::Record::Checkpoint(zab::Checkpoint {
                epochs, members, snapshot, began, ..
            }) => {
                self.checkpoint(epochs.accepted, members, snapshot);
                self.current = epochs.current;
                self.began = began;
            }
        }
    }

    fn promise(&mut self, epoch: Epoch) {
        self.promised = self.promised.max(epoch);
    }

    fn truncate(&mut self, from: Index) {
        drop(self.entries.split_off(&from));
    }

    fn put(&mut self, batch: &Batch) {
        self.promise(batch.epoch());
        self.memberships.extend(batch.members().cloned());
        for (index, payload) in batch.iter() {
            self.entries.insert(index, (batch.epoch(), payload.clone()));
        }
    }

    fn checkpoint(&mut self, epoch: Epoch, members: Arc<Membership>, snapshot: Option<Snapshot>) {
        self.promise(epoch);
        self.base_members = Some(members.clone());
        self.memberships.push(members);
        self.snapshot = snapshot;
    }

    pub(crate) fn base(&self) -> Index {
        self.snapshot.map_or(Index::ZERO, |snapshot| snapshot.index)
    }

    /// The entries after the snapshot, up to the first gap. A gap in Multi-Paxos may stand for a
    /// chosen value, on which the later ones depend.
    pub(crate) fn tail(&self) -> impl Iterator<Item = (Index, Epoch, &Payload)> {
        (self.base().0 + 1..).map(Index).map_while(|index| {
            let (epoch, payload) = self.entries.get(&index)?;
            Some((index, *epoch, payload))
        })
    }

    /// Replaces the entries up to `index` with a snapshot, even if the log ends before that.
    pub(crate) fn cut(&mut self, index: Index, blob: Blob) {
        let mut epoch = self.snapshot.map_or(Epoch(0), |snapshot| snapshot.epoch);
        let mut began = self.began;
        for (at, later, _) in self.tail().take_while(|(at, ..)| *at <= index) {
            if later != epoch {
                (epoch, began) = (later, Index(at.0 - 1));
            }
        }

        // Entries behind a gap of Multi-Paxos must not take effect because the snapshot covers the gap.
        drop(self.entries.split_off(&self.end().1.next()));
        self.began = began;
        self.snapshot = Some(Snapshot { index, epoch, blob });
    }

    /// The membership after the last entry.
    pub(crate) fn members(&self) -> Option<&Arc<Membership>> {
        let mut newest_first = self.entries.range(self.base().next()..).rev();
        let changed = newest_first.find_map(|(_, (_, payload))| match payload {
            Payload::Members(members) => Some(members),
            Payload::Noop | Payload::Command(_) => None,
        });
        changed.or(self.base_members.as_ref())
    }

    /// The last epoch and index.
    pub(crate) fn end(&self) -> (Epoch, Index) {
        let last = self.tail().last().map(|(index, epoch, _)| (epoch, index));
        let snapshot = self.snapshot.map(|snapshot| (snapshot.epoch, snapshot.index));
        let (epoch, index) = last.or(snapshot).unwrap_or_default();
        (epoch.max(self.current), index)
    }

    /// Combines the survivors' copies, of which there is at least one. Also returns the position of
    /// the copy that the result is based on.
    pub(crate) fn newest(engine: EngineName, mut copies: Vec<Self>) -> (usize, Self) {
        let rank = |position: &usize| {
            let copy = &copies[*position];
            match engine {
                // The rule of elections: the winner has every committed entry that the others have.
                EngineName::Raft | EngineName::Zab => (Index::ZERO, copy.end()),
                // An acceptor can have a high ballot and still lack chosen values. The values of all
                // acceptors are therefore combined, on top of the newest snapshot.
                EngineName::Paxos => (copy.base(), copy.end()),
            }
        };
        // Of equal copies the first wins, which saves copying a snapshot.
        let position = (0..copies.len()).rev().max_by_key(rank).expect("a survivor has the log");

        let mut newest = copies.remove(position);
        for other in copies {
            newest.promise(other.promised);
            if engine == EngineName::Paxos {
                newest.adopt_values(other);
            }
        }
        (position, newest)
    }

    /// Takes for each instance the chosen value, or else that of the higher ballot, as phase 1 does.
    fn adopt_values(&mut self, other: Self) {
        for (index, (ballot, value)) in other.entries {
            let own = self.entries.get(&index).map(|(ballot, _)| (index <= self.chosen, *ballot));
            if own < Some((index <= other.chosen, ballot)) {
                self.entries.insert(index, (ballot, value));
            }
        }
        self.chosen = self.chosen.max(other.chosen);
    }

    /// The entries in batches. Old memberships become empty entries, so none takes effect again.
    fn batches(&self) -> Vec<Batch> {
        let mut runs: Vec<(Index, Epoch, Vec<Payload>)> = Vec::new();
        let mut run_bytes = 0;
        for (index, epoch, payload) in self.tail() {
            let payload = match payload {
                Payload::Command(_) => payload.clone(),
                Payload::Noop | Payload::Members(_) => Payload::Noop,
            };
            run_bytes += payload.size_bytes();
            match runs.last_mut() {
                Some((_, of, run)) if *of == epoch && run_bytes <= BATCH_BYTES => run.push(payload),
                Some(_) | None => {
                    run_bytes = payload.size_bytes();
                    runs.push((index, epoch, vec![payload]));
                }
            }
        }
        runs.into_iter().map(|(first, epoch, run)| Batch::new(first, epoch, run)).collect()
    }

    /// The records of a group with this history whose only member is `voter`. That node elects
    /// itself and commits all entries, because the lost majority may have committed any of them.
    pub(crate) fn records(&self, engine: EngineName, voter: &Member) -> Vec<Vec<u8>> {
        let members =
            Arc::new(Membership::new([voter.clone()]).expect("one voter is a membership"));
        let snapshot = self.snapshot;
        let epoch = match engine {
            EngineName::Raft => Epoch(self.promised.0 + LEAP),
            EngineName::Paxos => {
                Ballot { round: Ballot::of(self.promised).round + LEAP, proposer: voter.node }
                    .epoch()
            }
            EngineName::Zab => Epoch(self.promised.0 + ZAB_LEAP),
        };

        let mut first = Vec::new();
        match engine {
            EngineName::Raft => {
                let hard = raft::HardState { term: epoch, vote: None };
                let checkpoint = raft::Checkpoint { hard, members, snapshot, keeps: 0 };
                encode(&raft::Record::Checkpoint(checkpoint), &mut first);
            }
            EngineName::Paxos => {
                let promised = Ballot::of(epoch);
                let checkpoint =
                    paxos::Checkpoint { promised, members, snapshot, base: self.base(), keeps: 0 };
                encode(&paxos::Record::Checkpoint(checkpoint), &mut first);
            }
            EngineName::Zab => {
                let (_, last) = self.end();
                let epochs =
                    zab::Epochs { accepted: epoch, leader: None, current: epoch, began: last };
                let checkpoint =
                    zab::Checkpoint { epochs, members, snapshot, began: self.began, keeps: 0 };
                encode(&zab::Record::Checkpoint(checkpoint), &mut first);
            }
        }

        let entries = self.batches().into_iter().map(|batch| {
            let mut record = Vec::new();
            match engine {
                EngineName::Raft => encode(&raft::Record::Entries(batch), &mut record),
                // An acceptor accepts nothing below its promise.
                EngineName::Paxos => {
                    let accept = paxos::Record::Accept {
                        chosen: batch.last(),
                        batch: batch.proposed_in(epoch),
                    };
                    encode(&accept, &mut record);
                }
                EngineName::Zab => encode(&zab::Record::Entries(batch), &mut record),
            }
            record
        });
        [first].into_iter().chain(entries).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history whose entries have these epochs. 0 is a gap.
    fn history(epochs: &[u64]) -> History {
        let mut history = History::default();
        for (index, epoch) in (1..).zip(epochs).filter(|(_, epoch)| **epoch > 0) {
            history.put(&Batch::new(Index(index), Epoch(*epoch), vec![Payload::Noop]));
        }
        history
    }

    fn newest(engine: EngineName, copies: [History; 2]) -> Vec<u64> {
        let (_, newest) = History::newest(engine, copies.into());
        newest.tail().map(|(_, epoch, _)| epoch.0).collect()
    }

    #[test]
    fn a_later_term_beats_a_longer_log() {
        assert_eq!(newest(EngineName::Raft, [history(&[1, 1, 1]), history(&[1, 2])]), [1, 2]);
        assert_eq!(newest(EngineName::Raft, [history(&[1]), history(&[1, 1])]), [1, 1]);
    }

    #[test]
    fn the_history_of_a_later_zab_leader_wins_without_an_entry_of_its_epoch() {
        let adopted = History { current: Epoch(3), ..history(&[1, 1]) };
        assert_eq!(newest(EngineName::Zab, [history(&[1, 2, 2]), adopted]), [1, 1]);
    }

    #[test]
    fn acceptors_fill_each_others_gaps_with_the_highest_ballot() {
        let copies = [history(&[1, 1, 0, 1, 0, 1]), history(&[0, 2, 2])];
        assert_eq!(newest(EngineName::Paxos, copies), [1, 2, 2, 1]);
    }
}
