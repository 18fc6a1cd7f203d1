//! Comparisons of transactions: whether they hold, and at how many keys that takes a look.
//!
//! A comparison of a range ends at the first key that differs. Two kinds need no walk to the end where
//! all keys agree: what is true of every key that is there (`version > 0`), and that nothing was created
//! or modified since some revision, which the history knows too. Whichever of the two is shorter, the
//! range or the history since then, is walked to its end.

use core::cmp::Ordering;

use crate::keys::Keys;
use crate::limits::{LONG_WRITE_KEYS, MAX_COMPARED_KEYS};
use crate::message::{Action, Compare, Entry, Event, Relation, Revision, Target, Txn};
use crate::txn::check;

/// What a transaction costs the thread that applies it, in the state as it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cost {
    /// Less than a millisecond.
    Low,
    /// Some milliseconds, up to a few dozen.
    High,
    /// Its comparisons look at more than [`MAX_COMPARED_KEYS`] keys. It should not be proposed: what is in
    /// the log is applied, whatever it costs.
    Excessive,
}

impl Keys {
    /// What `txn` would cost now.
    pub(crate) fn cost(&self, txn: &Txn) -> Cost {
        if check(txn).is_err() {
            return Cost::Low;
        }
        let mut left = MAX_COMPARED_KEYS;
        let Some(succeeds) = self.compare(&txn.compares, &mut left) else { return Cost::Excessive };
        let branch = if succeeds { &txn.success } else { &txn.failure };
        let deleted = branch.iter().filter_map(|action| match action {
            Action::Delete { keys, .. } => Some(self.within(keys)),
            Action::Put { .. } | Action::Get { .. } => None,
        });
        let looked = MAX_COMPARED_KEYS - left;
        match looked + deleted.flatten().take(LONG_WRITE_KEYS).count() {
            ..LONG_WRITE_KEYS => Cost::Low,
            _ => Cost::High,
        }
    }

    /// Whether all comparisons hold. `None` if that takes a look at more keys than are `left`.
    pub(crate) fn compare(&self, compares: &[Compare], left: &mut usize) -> Option<bool> {
        for compare in compares {
            if !self.holds(compare, left)? {
                return Some(false);
            }
        }
        Some(true)
    }

    fn holds(&self, compare: &Compare, left: &mut usize) -> Option<bool> {
        let mut found = self.within(&compare.keys).map(|record| &record.entry);
        let Some(first) = found.next() else {
            let is_of_value = matches!(compare.target, Target::Value(_));
            return Some(!is_of_value && compare.holds(&Entry::default()));
        };
        if !compare.holds(first) || compare.holds_of_all(self.revision) {
            return Some(compare.holds(first));
        }
        let since = compare.since().filter(|since| *since >= self.history.compacted());
        let mut events = since.map(|since| self.history.after(since));
        loop {
            *left = left.checked_sub(1)?;
            match found.next() {
                None => return Some(true),
                Some(entry) if !compare.holds(entry) => return Some(false),
                Some(_) => {}
            }
            match events.as_mut().map(Iterator::next) {
                Some(None) => return Some(true),
                Some(Some(event)) if self.breaks(compare, event) => return Some(false),
                Some(Some(_)) | None => {}
            }
        }
    }

    /// Whether a comparison does not hold of the key to which this happened.
    fn breaks(&self, compare: &Compare, event: &Event) -> bool {
        let key = event.key();
        compare.keys.contains(key)
            && self.records.get(&key.into()).is_some_and(|record| !compare.holds(&record.entry))
    }
}

impl Compare {
    fn holds(&self, entry: &Entry) -> bool {
        let ordering = match &self.target {
            Target::Value(value) => entry.value.cmp(value),
            Target::Version(version) => entry.version.cmp(version),
            Target::Created(revision) => entry.create_revision.cmp(revision),
            Target::Modified(revision) => entry.mod_revision.cmp(revision),
        };
        match self.relation {
            Relation::Equal => ordering == Ordering::Equal,
            Relation::NotEqual => ordering != Ordering::Equal,
            Relation::Less => ordering == Ordering::Less,
            Relation::Greater => ordering == Ordering::Greater,
        }
    }

    /// Whether it holds of every key that a store at `revision` can have: versions and revisions of keys are
    /// from 1 to that.
    fn holds_of_all(&self, revision: Revision) -> bool {
        let target = match self.target {
            Target::Value(_) => return false,
            Target::Version(target) | Target::Created(target) | Target::Modified(target) => target,
        };
        match self.relation {
            Relation::Equal => false,
            Relation::NotEqual => target == 0 || target > revision,
            Relation::Less => target > revision,
            Relation::Greater => target == 0,
        }
    }

    /// The revision after which something must have happened to each key of which it does not hold.
    fn since(&self) -> Option<Revision> {
        match (self.relation, &self.target) {
            (Relation::Less, Target::Created(revision) | Target::Modified(revision)) => {
                revision.checked_sub(1)
            }
            _ => None,
        }
    }
}
