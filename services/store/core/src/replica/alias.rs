//! The ids under which a replica creates the versions that spread before its sync.
//!
//! A crash may lose such a version here, while other owners have it and have acknowledged it. The
//! next dot under the same id would cover the lost one, and so delete a sibling that no client has
//! read. Each run of a replica therefore takes another *alias*. An alias is used again once repair has
//! brought all its versions back, which takes as many rounds as a deletion needs to reach all owners.
//!
//! While no alias is free, the replica writes under its incarnation, and those versions wait for the
//! sync. However often a replica crashes, it thus adds at most [`COUNT`] + 1 entries to a clock.

use super::disk::{ALIASES, load, save};
use super::{Disk, Fault, Replica};
use crate::{DiskIncarnation, Rules};

/// Number of aliases. It is a part of the stored format.
const COUNT: usize = 4;

/// The stored horizon of an alias whose run is not known to have ended.
const IN_USE: u64 = u64::MAX;

impl<D: Disk> Replica<D> {
    /// The alias of this run, which is taken at the first call that finds one free.
    pub(super) fn alias(&mut self) -> Result<Option<DiskIncarnation>, Fault> {
        if !self.config.rules.restart_changes_alias() {
            return Ok(Some(self.meta.incarnation));
        }
        if self.alias.is_some() {
            return Ok(self.alias);
        }

        // Each alias has the horizon from which it is free. No earlier run has released a version in
        // a later round than this one, because a new ring is synced first.
        let stored: [u64; COUNT] = load(&self.disk, ALIASES)?.unwrap_or_default();
        let next_round = self.meta.ring.round + 1;
        let mut horizons =
            stored.map(|horizon| if horizon == IN_USE { next_round } else { horizon });

        if let Some(index) = horizons.iter().position(|horizon| *horizon <= self.horizon()) {
            horizons[index] = IN_USE;
            let alias = synod_codec::hash_chained(self.meta.incarnation.0, &[index as u8]);
            self.alias = Some(DiskIncarnation(alias));
        }
        if horizons != stored {
            save(&mut self.disk, ALIASES, &horizons)?;
            self.must_sync = true;
        }
        Ok(self.alias)
    }
}
