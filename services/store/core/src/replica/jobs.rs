//! Which jobs a replica takes, and how it does them.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};
use synod_gossip::tree::{Comparison, Digest, Place, Span};

use super::disk::{HINTS, META, ROWS, load, page, save};
use super::{Disk, Fault, Replica};
use crate::row::Dot;
use crate::{Address, Job, Life, Outcome, Range, Refusal, Row, Rules, Write};

/// So many numbers of dots are reserved by one write.
const NUMBERS_AT_ONCE: u64 = 1 << 20;

/// A row that waits to be handed off.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Hint {
    /// When it was written last.
    round: u64,
    /// The life in which this node has made versions in it, and nowhere else.
    life: Option<Life>,
    row: Row,
}

impl<D: Disk, R: Rules> Replica<D, R> {
    /// Why a job of the right epoch is not done, if it is not.
    pub(super) fn objection(&self, job: &Job, is_disk_low: bool) -> Option<Refusal> {
        let me = self.me();
        // What it owns anew may still hold rows from an earlier time.
        let is_clean = || self.meta.stale.is_disjoint(&self.meta.held);
        let is_ready = match job {
            Job::Hints(_) | Job::Unhint(_) => true,
            _ if me.is_empty() => return Some(Refusal::OtherLife),
            Job::Write(..) | Job::WriteHint(..) | Job::Merge(_) | Job::Hint(..) if is_disk_low => {
                return Some(Refusal::DiskLow);
            }
            Job::Hint(..) | Job::WriteHint(..) => {
                return (self.holdings.hints >= self.config.max_hints).then_some(Refusal::Busy);
            }
            Job::Read(address) | Job::Peek(address) | Job::Write(address, _) => {
                self.serves(address)
            }
            Job::Merge(rows) => rows.iter().all(|(address, _)| self.serves(address)),
            Job::Scan(..) | Job::List(_) | Job::Fetch(..) => is_clean(),
            Job::Digest(..) | Job::Compare(..) => is_clean() && self.indexed == Address::END,
        };
        (!is_ready).then_some(Refusal::NotReady)
    }

    fn serves(&self, address: &Address) -> bool {
        let partition = self.layout.partition(address);
        self.layout.owners(address.keyspace, partition).all().meets(self.me())
            && !self.meta.stale.contains(&(address.keyspace, partition))
    }

    pub(super) fn work(&mut self, job: Job) -> Result<Outcome, Fault> {
        Ok(match job {
            Job::Read(address) => Outcome::Row(self.row(&address)?.unwrap_or_default()),
            Job::Peek(address) => Outcome::Clock(self.row(&address)?.unwrap_or_default().seen),
            Job::Write(address, write) => self.write(&address, write)?,
            Job::WriteHint(address, write, life) => self.write_hint(&address, write, life)?,
            Job::Merge(rows) => {
                for (address, mut row) in rows {
                    let old = self.row(&address)?;
                    old.iter().for_each(|old| row.merge(old, self.config.rules));
                    self.replace(&address, old.as_ref(), Some(&row))?;
                }
                Outcome::Stored
            }
            Job::Hint(address, row) => {
                let old = self.hint(&address)?;
                let (is_new, mut hint) = (old.is_none(), old.unwrap_or_default());
                hint.row.merge(&row, self.config.rules);
                self.keep_hint(&address, is_new, hint)?;
                Outcome::Stored
            }
            Job::Hints(from) => {
                let range = from..Address::END;
                let (hints, until) = page(&self.disk, HINTS, &[range], self.config.page_rows)?;
                let rows = hints.into_iter().map(|(address, hint)| (address, self.fresh(hint).row));
                Outcome::Rows(rows.collect(), until)
            }
            Job::Unhint(hints) => {
                for (address, checksum) in hints {
                    if self.hint(&address)?.is_some_and(|hint| hint.row.checksum() == checksum) {
                        self.disk.set(&address.within(HINTS), None)?;
                        self.holdings.hints -= 1;
                    }
                }
                Outcome::Stored
            }
            Job::Scan(range, prefix) => {
                let (mut rows, until) = self.rows(&[range])?;
                rows.retain(|(address, _)| {
                    address.key.starts_with(&prefix) && self.serves(address)
                });
                Outcome::Rows(rows, until)
            }
            Job::Digest(keyspace, spans) => {
                let tree = self.tree(keyspace);
                Outcome::Digest(spans.into_iter().flat_map(|span| tree.digest(span)).collect())
            }
            Job::Compare(keyspace, digest) => self.compare(keyspace, &digest),
            Job::List(ranges) => {
                let (rows, until) = self.rows(&ranges)?;
                let mut checksums: Vec<_> = rows.iter().map(|(_, row)| row.checksum()).collect();
                checksums.sort_unstable();
                Outcome::Checksums(checksums, until)
            }
            Job::Fetch(ranges, known) => {
                let (mut rows, until) = self.rows(&ranges)?;
                rows.retain(|(_, row)| known.binary_search(&row.checksum()).is_err());
                Outcome::Rows(rows, until)
            }
        })
    }

    pub(super) fn rows(&self, ranges: &[Range]) -> Result<(Vec<(Address, Row)>, Address), Fault> {
        let (rows, until) = page(&self.disk, ROWS, ranges, self.config.page_rows)?;
        rows.iter().for_each(|(_, row)| self.count_read(row));
        Ok((rows, until))
    }

    /// Numbers count over all keys, so that none is used again for a key whose deletion was forgotten.
    fn write(&mut self, address: &Address, write: Write) -> Result<Outcome, Fault> {
        let (old, life) = (self.row(address)?, self.meta.life);
        let mut row = old.clone().unwrap_or_default();
        self.number += 1;
        if self.number > self.meta.reserved {
            self.meta.reserved = self.number + NUMBERS_AT_ONCE;
            save(&mut self.disk, META, &self.meta)?;
        }
        row.write(write, Dot { life, number: self.number }, self.meta.ring.round);
        if row.is_crowded() {
            return Ok(Outcome::Refused(Refusal::Crowded));
        }
        self.replace(address, old.as_ref(), Some(&row))?;
        Ok(Outcome::Row(row))
    }

    /// A stand-in does not know what it once wrote to this key, and a dot of its own life would cover all of that.
    fn write_hint(
        &mut self,
        address: &Address,
        write: Write,
        life: Life,
    ) -> Result<Outcome, Fault> {
        let old = self.hint(address)?;
        let (is_new, mut hint) = (old.is_none(), old.unwrap_or_default());
        let dot = Dot { life: *hint.life.get_or_insert(life), number: 1 };
        hint.row.write(write, dot, self.meta.ring.round);
        if hint.row.is_crowded() {
            return Ok(Outcome::Refused(Refusal::Crowded));
        }
        self.keep_hint(address, is_new, hint.clone())?;
        Ok(Outcome::Row(hint.row))
    }

    fn hint(&self, address: &Address) -> Result<Option<Hint>, Fault> {
        Ok(load(&self.disk, &address.within(HINTS))?.map(|hint| self.fresh(hint)))
    }

    /// A hint outlives the next round only on a node that the ring went on without. What it has may have been deleted and
    /// forgotten since.
    fn fresh(&self, hint: Hint) -> Hint {
        if hint.round + 1 < self.meta.ring.round { Hint::default() } else { hint }
    }

    fn keep_hint(&mut self, address: &Address, is_new: bool, hint: Hint) -> Result<(), Fault> {
        self.holdings.hints += u64::from(is_new);
        save(&mut self.disk, &address.within(HINTS), &Hint { round: self.meta.ring.round, ..hint })
    }

    /// Who pulls has nothing to get where this replica has nothing.
    fn compare(&mut self, keyspace: u8, digest: &Digest) -> Outcome {
        let Comparison { rows, absent, crowded, next, .. } =
            self.tree(keyspace).compare(digest, usize::MAX);
        let rows = rows.into_iter().map(|place| Span::around(place, Place::BITS));
        let finer = next.into_iter().filter(|(_, sum)| !sum.is_zero()).map(|(span, _)| span);
        Outcome::Difference {
            finer: finer.collect(),
            rows: rows.chain(absent).chain(crowded).collect(),
        }
    }
}
