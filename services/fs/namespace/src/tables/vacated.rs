//! The names that private files have just left. `objects/successors.rs` makes the next file
//! with such a name private.
//!
//! 1. At most `MAX_VACATED` names are remembered.
//! 2. The order by age has each name once.

use imbl::{OrdMap, OrdSet};

use super::{EntryName, Place, TEMPORARY_MS};
use crate::memory::ENTRY_BYTES;

/// Maximum number of remembered names. Beyond it, the oldest is forgotten.
const MAX_VACATED: usize = 100_000;

#[derive(Clone, Default)]
pub(crate) struct Vacated {
    /// The uptime at which a private file left each name.
    vacated: OrdMap<Place, u64>,
    /// Derived from `vacated`.
    by_age: OrdSet<(u64, Place)>,
}

impl Vacated {
    pub(crate) fn is_empty(&self) -> bool {
        self.vacated.is_empty()
    }

    pub(crate) fn contains(&self, entry: EntryName<'_>) -> bool {
        !self.vacated.is_empty() && self.vacated.contains_key(&(entry.0, entry.1.into()))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Place, &u64)> {
        self.vacated.iter()
    }

    /// Records that a file has left this name, which is remembered only if that `was_private`.
    pub(crate) fn leave(&mut self, entry: EntryName<'_>, was_private: bool, uptime_ms: u64) {
        let place: Place = (entry.0, entry.1.into());
        self.forget(place.clone());
        if was_private {
            self.restore(place, uptime_ms);
            self.expire(uptime_ms);
        }
    }

    pub(crate) fn expire(&mut self, uptime_ms: u64) {
        while let Some((left_ms, place)) = self.by_age.get_min().cloned()
            && (self.vacated.len() > MAX_VACATED || uptime_ms - left_ms > TEMPORARY_MS)
        {
            self.forget(place);
        }
    }

    fn forget(&mut self, place: Place) {
        if let Some(uptime_ms) = self.vacated.remove(&place) {
            self.by_age.remove(&(uptime_ms, place));
        }
    }

    pub(crate) fn restore(&mut self, place: Place, uptime_ms: u64) {
        self.by_age.insert((uptime_ms, place.clone()));
        self.vacated.insert(place, uptime_ms);
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        2 * ENTRY_BYTES * self.vacated.len()
    }

    pub(crate) fn assert_invariants(&self) {
        assert!(self.vacated.len() <= MAX_VACATED && self.vacated.len() == self.by_age.len());
        assert!(self.by_age.iter().all(|(left_ms, place)| self.vacated[place] == *left_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::InodeId;

    #[test]
    fn a_name_counts_from_the_last_file_that_has_left_it() {
        let mut vacated = Vacated::default();
        let names = ["old", "renewed", "public"].map(|name| (InodeId(1), name));
        names.into_iter().for_each(|name| vacated.leave(name, true, 0));
        vacated.leave(names[1], true, 1);
        vacated.leave(names[2], false, 1);
        vacated.expire(TEMPORARY_MS + 1);

        assert_eq!(names.map(|name| vacated.contains(name)), [false, true, false]);
        vacated.assert_invariants();
    }
}
