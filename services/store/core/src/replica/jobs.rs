//! Admission and execution of a replica's jobs.

use alloc::vec::Vec;

use synod_gossip::tree::{Comparison, Digest, Place, Span};

use super::disk::{META, ROWS, page, save};
use super::{Disk, Fault, Replica};
use crate::row::Dot;
use crate::{Address, DiskIncarnation, Job, Outcome, Range, Refusal, Row, Write};

/// Number of dots reserved by one write of the metadata.
const NUMBERS_AT_ONCE: u64 = 1 << 20;

impl<D: Disk> Replica<D> {
    /// The reason to refuse a job of the current epoch, if any.
    pub(super) fn objection(&self, job: &Job, is_disk_low: bool) -> Option<Refusal> {
        let me = self.me();
        // A partition that this replica owns again may still hold stale rows.
        let is_clean = || self.meta.stale.is_disjoint(&self.meta.held);
        let is_full = is_disk_low || self.space.room_bytes == 0;
        let lacks_room = is_full && !(self.space.takes_deletions && job.only_deletes());
        let is_ready = match job {
            Job::Unhint(_) if !self.space.takes_deletions => return Some(Refusal::DiskLow),
            Job::Hints(_) | Job::Unhint(_) => true,
            _ if me.is_empty() => return Some(Refusal::OtherLife),
            Job::Write(..) | Job::WriteHint(..) | Job::Merge(_) | Job::Hint(..) if lacks_room => {
                return Some(Refusal::DiskLow);
            }
            Job::Hint(..) | Job::WriteHint(..) => {
                return (!self.has_room_for_hints()).then_some(Refusal::Busy);
            }
            Job::Read(address) if *address == Address::END => self.gaps.is_some(),
            Job::Read(address) | Job::Peek(address) | Job::Write(address, _) => {
                self.serves(address)
            }
            Job::Merge(rows) => rows.iter().all(|(address, _)| self.serves(address)),
            Job::Scan(..) | Job::List(_) | Job::Fetch(..) => is_clean(),
            Job::Digest(..) | Job::Compare(..) => is_clean() && self.indexed == Address::END,
        };
        (!is_ready).then_some(Refusal::NotReady)
    }

    pub(super) fn serves(&self, address: &Address) -> bool {
        let partition = self.layout.partition(address);
        self.layout.owners(address.keyspace, partition).all().meets(self.me())
            && !self.meta.stale.contains(&(address.keyspace, partition))
    }

    pub(super) fn work(&mut self, job: Job) -> Result<Outcome, Fault> {
        Ok(match job {
            // This job is `gaps::QUERY`.
            Job::Read(address) if address == Address::END => {
                let gaps = self.gaps.as_ref().expect("only a salvaged replica admits the query");
                let gaps = gaps.under(self.meta.node, &self.meta.ring).iter();
                Outcome::Checksums(gaps.flat_map(|gap| gap.to_numbers()).collect(), address)
            }
            Job::Read(address) => Outcome::Row(self.row(&address)?.unwrap_or_default()),
            Job::Peek(address) => Outcome::Clock(self.row(&address)?.unwrap_or_default().seen),
            Job::Write(address, write) => self.write(&address, write, self.meta.incarnation)?,
            Job::WriteHint(address, write, incarnation) => {
                self.write_hint(&address, write, incarnation)?
            }
            Job::Merge(rows) => {
                rows.into_iter().try_for_each(|(address, row)| self.merge(&address, row))?;
                Outcome::Stored
            }
            Job::Hint(address, row) => {
                self.add_hint(&address, row)?;
                Outcome::Stored
            }
            Job::Hints(from) => self.hints(from)?,
            Job::Unhint(hints) => {
                for (address, checksum) in hints {
                    self.remove_hint(&address, checksum)?;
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

    pub(super) fn merge(&mut self, address: &Address, mut row: Row) -> Result<(), Fault> {
        let old = self.row(address)?;
        old.iter().for_each(|old| row.merge(old, self.config.rules));
        self.replace(address, old.as_ref(), Some(&row))
    }

    pub(super) fn rows(&self, ranges: &[Range]) -> Result<(Vec<(Address, Row)>, Address), Fault> {
        let (rows, until) = page(&self.disk, ROWS, ranges, self.config.page_rows)?;
        rows.iter().for_each(|(_, row)| self.count_read(row));
        Ok((rows, until))
    }

    /// Numbers count over all keys, so that none is used again for a key whose deletion was forgotten.
    pub(super) fn write(
        &mut self,
        address: &Address,
        write: Write,
        author: DiskIncarnation,
    ) -> Result<Outcome, Fault> {
        let old = self.row(address)?;
        let mut row = old.clone().unwrap_or_default();
        self.number += 1;
        if self.number > self.meta.reserved {
            self.meta.reserved = self.number + NUMBERS_AT_ONCE;
            save(&mut self.disk, META, &self.meta)?;
            self.must_sync = true;
        }
        row.write(write, Dot { incarnation: author, number: self.number }, self.meta.ring.round);
        if row.is_crowded() {
            return Ok(Outcome::Refused(Refusal::Crowded));
        }
        self.replace(address, old.as_ref(), Some(&row))?;
        Ok(Outcome::Row(row))
    }

    /// Compares a peer's digest with the local tree. Locally empty spans are skipped, since they
    /// have nothing to pull.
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
