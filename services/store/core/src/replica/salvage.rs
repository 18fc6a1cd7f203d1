//! Builds a replica from the readable entries of a damaged one.
//!
//! The replica gets a new incarnation, so it reuses no version, and records its [gaps](crate::gaps).
//! An outdated row is harmless while other nodes have its successor. After a forgotten deletion they
//! have none, so a row is discarded wherever a lost entry may have removed it for good.

#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::disk::{ALIASES, DUE, FORMAT, GAPS, HINTS, META, ROWS, load, save};
use super::{Disk, Fault, Meta, Replica};
use crate::gaps::{self, Bounds, EVERYTHING, Gap, Gaps, position};
use crate::{Address, Config, DiskIncarnation};

/// More gaps count as one that covers everything. This bounds their message and their comparison.
const MAX_GAPS: usize = 4_096;
/// Number of keys that are held in memory while rows are discarded.
const PAGE_KEYS: usize = 1_000;

/// Takes the entries and the losses of a damaged disk, the oldest first.
pub struct Salvage<D> {
    disk: D,
    /// The gaps since the last metadata of the journal.
    gaps: BTreeSet<Bounds>,
    /// The earlier gaps, each with the value of `rounds` at the first metadata that followed it.
    dated_gaps: BTreeMap<Bounds, u64>,
    /// Whether the entries come from the journal. Those of tables are not in the order of their writes.
    is_in_journal: bool,
    /// The round of the journal's last metadata.
    round: Option<u64>,
    /// The number of rounds whose end the journal shows.
    rounds: u64,
    /// The rounds before and after each loss of unknown entries.
    unknown_rounds: BTreeSet<u64>,
    /// The round and the epoch before the first loss of unknown entries.
    first_unknown: Option<(u64, u64)>,
    /// Whether unknown entries were lost since the last metadata.
    has_new_unknown: bool,
}

impl<D: Disk> Salvage<D> {
    pub fn new(disk: D) -> Self {
        Self {
            disk,
            gaps: BTreeSet::new(),
            dated_gaps: BTreeMap::new(),
            is_in_journal: false,
            round: None,
            rounds: 0,
            unknown_rounds: BTreeSet::new(),
            first_unknown: None,
            has_new_unknown: false,
        }
    }

    /// Declares that the following entries and losses are in the order of their writes.
    pub fn begin_journal(&mut self) {
        self.is_in_journal = true;
    }

    /// Takes an intact entry.
    pub fn keep(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Fault> {
        self.disk.set(key, value)?;
        if key != META {
            return Ok(());
        }

        if let Some(Meta { ring, .. }) = self.meta()?.filter(|_| self.is_in_journal) {
            // A recovery skips rounds, which repair nothing.
            let before = self.round.replace(ring.round);
            self.rounds += u64::from(before.is_some_and(|before| before + 1 == ring.round));
            let gaps = core::mem::take(&mut self.gaps);
            self.dated_gaps.extend(gaps.into_iter().map(|bounds| (bounds, self.rounds)));
            self.unknown_rounds.extend(self.has_new_unknown.then_some(ring.round));
        }
        self.discard_if_forgotten(0)
    }

    /// Records the loss of the entries with keys from `first` up to, but without, `end`.
    pub fn lose_range(&mut self, first: &[u8], end: &[u8]) -> Result<(), Fault> {
        let first = first.to_vec().max(Address::FIRST.within(ROWS));
        let end = end.to_vec().min(Address::END.within(ROWS));
        if first >= end {
            return Ok(());
        }

        self.gaps.insert([position_of(&first), position_of(&end)]);
        discard(&mut self.disk, first, &end)
    }

    /// Records the loss of one entry, whose `key` may be damaged too.
    pub fn lose_entry(&mut self, key: &[u8]) -> Result<(), Fault> {
        // `finish` makes do with earlier metadata, and derives the format. A new incarnation has new aliases.
        if key == META || key == FORMAT || key == ALIASES {
            return Ok(());
        }
        if key == DUE {
            return self.disk.set(DUE, Some(&[]));
        }

        // An address has the hash of its key, which verifies both. Nothing verifies the table or the keyspace.
        let address = key.strip_prefix(ROWS).or(key.strip_prefix(HINTS)).and_then(Address::read);
        let address = address.filter(|address| address.hash == synod_codec::hash(&address.key));
        let Some(address) = address else { return self.lose_unknown() };
        let Some(meta) = self.meta()? else { return self.lose_unknown() };
        for keyspace in meta.ring.live_keyspaces().map(|(slot, _)| slot).chain([address.keyspace]) {
            self.gaps.insert([position(keyspace, address.hash); 2]);
            self.disk.set(&Address { keyspace, ..address.clone() }.within(ROWS), None)?;
        }
        self.discard_stale(&meta)
    }

    /// Records the loss of consecutive changes to unknown keys.
    pub fn lose_unknown(&mut self) -> Result<(), Fault> {
        let meta = self.meta()?;
        let before = meta.as_ref().map_or((0, 0), |meta| (meta.ring.round, meta.ring.epoch));
        self.gaps.insert(EVERYTHING);
        self.unknown_rounds.insert(before.0);
        self.first_unknown.get_or_insert(before);
        self.has_new_unknown = true;
        meta.map_or(Ok(()), |meta| self.discard_stale(&meta))
    }

    /// Completes the replica under the incarnation `fresh`.
    pub fn finish(mut self, config: Config, fresh: DiskIncarnation) -> Result<Replica<D>, Fault> {
        // A replica whose metadata is more than one round behind removes its rows anyway.
        self.discard_if_forgotten(1)?;

        // The old ring stays, so that the rows of an old copy are still recognized.
        let meta = self.meta()?;
        let predecessor = meta.as_ref().map(|meta| meta.incarnation);
        match meta {
            Some(meta) => save(&mut self.disk, META, &Meta { incarnation: fresh, ..meta })?,
            // Without metadata, even the hints are of unknown origin.
            None => discard(&mut self.disk, Vec::new(), &Address::END.within(ROWS))?,
        }

        let mut replica = Replica::open(config, self.disk, fresh)?;
        let round = replica.meta.ring.round;
        let horizon = replica.horizon();

        // A lost tombstone is harmless once the journal has the removal of its row. A crash may have
        // prevented that removal, while the other nodes have forgotten the deletion.
        let may_be_due = replica.disk.get(DUE)?.is_some() || self.unknown_rounds.contains(&round);
        if horizon > 0 && may_be_due && self.unknown_rounds.range(..horizon + 2).next().is_some() {
            discard(&mut replica.disk, Address::FIRST.within(ROWS), &Address::END.within(ROWS))?;
        }
        replica.check_rows(&mut self.gaps)?;

        // The round after that of a write is the first in which all owners must pull it.
        self.dated_gaps.extend(self.gaps.into_iter().map(|bounds| (bounds, self.rounds)));
        let mut ranges = Vec::new();
        for (bounds, rounds) in self.dated_gaps {
            ranges.push(Gap { bounds, is_recent: self.rounds < rounds + 2 });
        }
        if ranges.len() > MAX_GAPS {
            let is_recent = ranges.iter().any(|gap| gap.is_recent);
            ranges = [Gap { bounds: EVERYTHING, is_recent }].into();
        }

        // The next round forgets the deletions of the horizon. They arrived up to two rounds after it.
        let may_lack_old_deletion =
            self.unknown_rounds.range(horizon..).any(|unknown| unknown + 2 <= round);
        let gaps = Gaps { predecessor, round, ranges, is_accepted: false, may_lack_old_deletion };
        let gaps = replica.gaps.insert(gaps);
        save(&mut replica.disk, GAPS, gaps)?;
        replica.disk.sync()?;
        Ok(replica)
    }

    /// The entries so far, and whether a gap covers the row with this key. For tests of a disk's reader.
    pub fn inspect(&self, key: &[u8]) -> (&D, bool) {
        let at = position_of(key);
        let mut gaps = self.gaps.iter().chain(self.dated_gaps.keys());
        (&self.disk, gaps.any(|gap| (gap[0]..=gap[1]).contains(&at)))
    }

    fn meta(&self) -> Result<Option<Meta>, Fault> {
        load(&self.disk, META)
    }

    /// Stale rows are removed without a tombstone, so one lost entry suffices to bring one back.
    fn discard_stale(&mut self, meta: &Meta) -> Result<(), Fault> {
        meta.stale.iter().try_for_each(|(keyspace, span)| {
            let range = Address::range(*keyspace, *span);
            discard(&mut self.disk, range.start.within(ROWS), &range.end.within(ROWS))
        })
    }

    /// Discards all rows if the unknown entries may include both a deletion and the end of its grace.
    fn discard_if_forgotten(&mut self, unseen_rounds: u64) -> Result<(), Fault> {
        let is_due = core::mem::take(&mut self.has_new_unknown);
        let Some((round, epoch)) = self.first_unknown.filter(|_| is_due) else { return Ok(()) };
        let Some(Meta { ring, .. }) = self.meta()? else { return Ok(()) };

        // An owner holds a tombstone for three rounds or more (see `GRACE_ROUNDS`). Dropping a keyspace
        // and reusing its slot takes two rounds, and two more epochs.
        let last_round = ring.round + unseen_rounds;
        if last_round >= round + 3 || last_round == round + 2 && ring.epoch >= epoch + 4 {
            discard(&mut self.disk, Address::FIRST.within(ROWS), &Address::END.within(ROWS))?;
            self.first_unknown = None;
        }
        Ok(())
    }
}

fn discard(disk: &mut impl Disk, mut from: Vec<u8>, end: &[u8]) -> Result<(), Fault> {
    loop {
        let mut keys = Vec::new();
        disk.scan(from..end.to_vec(), &mut |key, _| {
            keys.push(key.to_vec());
            Ok(keys.len() < PAGE_KEYS)
        })?;
        keys.iter().try_for_each(|key| disk.set(key, None))?;
        let Some(last) = keys.pop() else { return Ok(()) };
        from = last;
    }
}

/// The [`position`] of a key in the table of rows.
fn position_of(key: &[u8]) -> u64 {
    let bytes = key[ROWS.len()..].iter().chain(&[0; 8]).take(8);
    bytes.fold(0, |position, byte| position << 8 | u64::from(*byte))
}

impl<D: Disk> Replica<D> {
    /// Lets the round end although rows in the gaps of a salvage may be lost on all nodes.
    pub fn accept_gaps(&mut self) -> Result<(), Fault> {
        let Some(gaps) = &mut self.gaps else { return Ok(()) };
        gaps.is_accepted = true;
        save(&mut self.disk, GAPS, gaps)?;
        self.disk.sync()
    }

    /// Removes the rows that the metadata does not account for, and restores lost index entries.
    fn check_rows(&mut self, gaps: &mut BTreeSet<Bounds>) -> Result<(), Fault> {
        let mut from = Address::FIRST;
        while from < Address::END {
            let (rows, until) = self.rows(&[from..Address::END])?;
            for (address, row) in rows {
                let partition = (address.keyspace, self.layout.partition(&address));
                let conflicts = self.layout.conflicts(address.keyspace);
                if !self.meta.held.contains(&partition) || self.meta.stale.contains(&partition) {
                    // The row may be newer than the metadata.
                    gaps.insert(gaps::of_partition(partition.0, partition.1));
                    self.replace(&address, Some(&row), None)?;
                } else if row.uses_expiry() || row.deleted_in(conflicts).is_some() {
                    self.replace(&address, Some(&row), None)?;
                    self.replace(&address, None, Some(&row))?;
                }
            }
            from = until;
        }
        Ok(())
    }
}
