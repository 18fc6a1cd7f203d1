//! Finds the watches of a key in logarithmic time.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use synod_kv_core::message::{Event, Span};

use super::hub::Revisions;

/// The exclusive end of a range.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Unbounded,
}

impl End {
    fn is_above(&self, key: &Bytes) -> bool {
        match self {
            Self::Before(end) => key < end,
            Self::Unbounded => true,
        }
    }
}

type Interval = (Bytes, End);

/// A node of an interval tree that is stored in a sorted slice, with its root in the middle.
struct Node {
    interval: Interval,
    /// The highest end in the subtree.
    max_end: End,
}

/// Watches of type `W`, grouped by their keys.
pub(super) struct Index<W> {
    keys: BTreeMap<Bytes, BTreeSet<W>>,
    ranges: BTreeMap<Interval, BTreeSet<W>>,
    /// The intervals of `ranges`. Built on demand after they have changed.
    tree: Option<Vec<Node>>,
}

impl<W> Default for Index<W> {
    fn default() -> Self {
        Self { keys: BTreeMap::new(), ranges: BTreeMap::new(), tree: None }
    }
}

fn interval(start: &Bytes, end: Option<&Bytes>) -> Interval {
    (start.clone(), end.cloned().map_or(End::Unbounded, End::Before))
}

impl<W: Ord + Copy> Index<W> {
    pub(super) fn insert(&mut self, keys: &Span, watch: W) {
        let group = match keys {
            Span::One(key) => self.keys.entry(key.clone()).or_default(),
            Span::Range { start, end } => {
                self.ranges.entry(interval(start, end.as_ref())).or_insert_with(|| {
                    self.tree = None;
                    BTreeSet::new()
                })
            }
        };
        group.insert(watch);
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
                    self.tree = None;
                }
            }
        }
    }

    /// Calls `found` once for each watch that `events` concern, with the revisions that do.
    pub(super) fn find<'a>(
        &mut self,
        events: impl Iterator<Item = &'a Event>,
        mut found: impl FnMut(W, Revisions),
    ) {
        let tree = self.tree.get_or_insert_with(|| build(self.ranges.keys()));
        let (mut keys, mut ranges) = (BTreeMap::new(), BTreeMap::new());
        for event in events {
            let (key, revision) = (event.key(), event.revision());
            let only = Revisions { first: revision, last: revision };
            if self.keys.contains_key(key) {
                keys.entry(key).or_insert(only).last = revision;
            }
            stab(tree, 0, key, &mut |index| ranges.entry(index).or_insert(only).last = revision);
        }
        let keys = keys.into_iter().map(|(key, revisions)| (&self.keys[key], revisions));
        let group = |index: usize| &self.ranges[&tree[index].interval];
        let ranges = ranges.into_iter().map(|(index, revisions)| (group(index), revisions));
        for (group, revisions) in keys.chain(ranges) {
            group.iter().for_each(|watch| found(*watch, revisions));
        }
    }
}

fn build<'a>(sorted: impl Iterator<Item = &'a Interval>) -> Vec<Node> {
    let node =
        |interval: &Interval| Node { interval: interval.clone(), max_end: interval.1.clone() };
    let mut nodes = Vec::from_iter(sorted.map(node));
    set_max_ends(&mut nodes);
    nodes
}

fn set_max_ends(nodes: &mut [Node]) -> Option<&End> {
    let (left, rest) = nodes.split_at_mut(nodes.len() / 2);
    let (root, right) = rest.split_first_mut()?;
    if let Some(end) =
        set_max_ends(left).max(set_max_ends(right)).filter(|end| **end > root.max_end)
    {
        root.max_end = end.clone();
    }
    Some(&root.max_end)
}

/// Calls `found` with the index of each interval that contains `key`. `nodes` starts at `offset`.
fn stab(nodes: &[Node], offset: usize, key: &Bytes, found: &mut impl FnMut(usize)) {
    let middle = nodes.len() / 2;
    let Some(root) = nodes.get(middle).filter(|root| root.max_end.is_above(key)) else { return };
    stab(&nodes[..middle], offset, key, found);
    let (start, end) = &root.interval;
    if start <= key {
        if end.is_above(key) {
            found(offset + middle);
        }
        stab(&nodes[middle + 1..], offset + middle + 1, key, found);
    }
}

#[cfg(test)]
mod tests {
    use synod_engine::Random;

    use super::*;

    #[test]
    fn the_tree_finds_the_same_intervals_as_a_scan() {
        let mut random = Random::new(1);
        for count in 0..60 {
            let mut key = || Bytes::from(vec![random.below(40) as u8]);
            let intervals =
                (0..count).map(|index| interval(&key(), Some(&key()).filter(|_| index != 30)));
            let tree = build(BTreeSet::from_iter(intervals).iter());
            for key in (0..41).map(|byte| Bytes::from(vec![byte])) {
                let mut found = Vec::new();
                stab(&tree, 0, &key, &mut |index| found.push(index));
                let contains = |index: &usize| {
                    let (start, end) = &tree[*index].interval;
                    *start <= key && end.is_above(&key)
                };
                assert_eq!(found, Vec::from_iter((0..tree.len()).filter(contains)));
            }
        }
    }
}
