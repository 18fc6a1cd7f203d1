//! Evaluates the comparisons of transactions, and counts the keys that this examines.
//!
//! A range comparison stops at the first key that fails. Two kinds can succeed without a full scan:
//! those true of every existing key (`version > 0`), and checks that nothing was created or
//! modified since a revision. The second kind scans the range or the history since that revision,
//! whichever is shorter.

use crate::keys::Keys;
use crate::message::{Compare, Entry, Event, Relation, Revision, Target};

impl Keys {
    /// Whether all comparisons hold. `None` if deciding would examine more than `left` keys.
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
            return Some(!is_of_value && holds(compare, &Entry::default()));
        };
        if !holds(compare, first) || holds_of_all(compare, self.revision) {
            return Some(holds(compare, first));
        }
        let since = since(compare).filter(|since| *since >= self.history.compacted());
        let mut events = since.map(|since| self.history.after(since));
        loop {
            *left = left.checked_sub(1)?;
            match found.next() {
                None => return Some(true),
                Some(entry) if !holds(compare, entry) => return Some(false),
                Some(_) => {}
            }
            match events.as_mut().map(Iterator::next) {
                Some(None) => return Some(true),
                Some(Some(event)) if self.breaks(compare, event) => return Some(false),
                Some(Some(_)) | None => {}
            }
        }
    }

    /// Whether the key of `event` currently fails `compare`.
    fn breaks(&self, compare: &Compare, event: &Event) -> bool {
        let key = event.key();
        compare.keys.contains(key)
            && self.records.get(&key.into()).is_some_and(|record| !holds(compare, &record.entry))
    }
}

fn holds(compare: &Compare, entry: &Entry) -> bool {
    let ordering = match &compare.target {
        Target::Value(value) => entry.value.cmp(value),
        Target::Version(version) => entry.version.cmp(version),
        Target::Created(revision) => entry.create_revision.cmp(revision),
        Target::Modified(revision) => entry.mod_revision.cmp(revision),
    };
    compare.relation.accepts(ordering)
}

/// Whether the comparison holds for every key that can exist at `revision`. Versions and
/// revisions of keys range from 1 to `revision`.
fn holds_of_all(compare: &Compare, revision: Revision) -> bool {
    let target = match compare.target {
        Target::Value(_) => return false,
        Target::Version(target) | Target::Created(target) | Target::Modified(target) => target,
    };
    match compare.relation {
        Relation::Equal => false,
        Relation::NotEqual => target == 0 || target > revision,
        Relation::Less => target > revision,
        Relation::Greater => target == 0,
    }
}

/// A revision such that every key that fails the comparison has an event after it.
fn since(compare: &Compare) -> Option<Revision> {
    match (compare.relation, &compare.target) {
        (Relation::Less, Target::Created(revision) | Target::Modified(revision)) => {
            revision.checked_sub(1)
        }
        _ => None,
    }
}
