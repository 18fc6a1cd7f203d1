//! Finds the watches of a key in logarithmic time.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use synod_kv_core::message::{Event, Span};

use super::Revisions;
use super::intervals::{End, Interval, Intervals};

pub(super) struct Index<W> {
    keys: BTreeMap<Bytes, BTreeSet<W>>,
    ranges: Intervals<Bytes, BTreeSet<W>>,
}

impl<W> Default for Index<W> {
    fn default() -> Self {
        Self { keys: BTreeMap::new(), ranges: Intervals::new(synod_io::random::u64()) }
    }
}

fn interval(start: &Bytes, end: Option<&Bytes>) -> Interval<Bytes> {
    (start.clone(), end.cloned().map_or(End::Unbounded, End::Before))
}

impl<W: Ord + Copy> Index<W> {
    pub(super) fn insert(&mut self, keys: &Span, watch: W) {
        match keys {
            Span::One(key) => {
                self.keys.entry(key.clone()).or_default().insert(watch);
            }
            Span::Range { start, end } => {
                let interval = interval(start, end.as_ref());
                if let Some(group) = self.ranges.get_mut(&interval) {
                    group.insert(watch);
                } else {
                    self.ranges.insert(interval, BTreeSet::from([watch]));
                }
            }
        }
    }

    pub(super) fn remove(&mut self, keys: &Span, watch: W) {
        let is_last = |group: &mut BTreeSet<W>| group.remove(&watch) && group.is_empty();
        match keys {
            Span::One(key) => {
                if self.keys.get_mut(key).is_some_and(is_last) {
                    self.keys.remove(key);
                }
            }
            Span::Range { start, end } => {
                let interval = interval(start, end.as_ref());
                if self.ranges.get_mut(&interval).is_some_and(is_last) {
                    self.ranges.remove(&interval);
                }
            }
        }
    }

    /// Calls `found` once for each watch that `events` concern, with the revisions that do.
    pub(super) fn find<'a, 'b>(
        &'a self,
        events: impl Iterator<Item = &'b Event>,
        mut found: impl FnMut(W, Revisions),
    ) {
        // No group is empty and each watch is in one, so a group's first watch identifies it.
        let mut groups = BTreeMap::new();
        for event in events {
            let revision = event.revision();
            let mut note = |group: &'a BTreeSet<W>| {
                let only = Revisions { first: revision, last: revision };
                groups.entry(group.first()).or_insert((group, only)).1.last = revision;
            };
            self.keys.get(event.key()).into_iter().for_each(&mut note);
            self.ranges.find(event.key(), &mut note);
        }
        for (group, revisions) in groups.into_values() {
            group.iter().for_each(|watch| found(*watch, revisions));
        }
    }
}
