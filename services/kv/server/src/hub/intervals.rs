//! A map from intervals that finds those containing a key.
//!
//! The map is a treap (Seidel and Aragon, 1996) whose nodes know the highest end in their subtree.
//! A change therefore takes logarithmic time, however many watches come and go.

use std::cmp::Ordering;

use synod_engine::Random;

/// The exclusive end of an interval.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End<K> {
    Before(K),
    Unbounded,
}

impl<K: Ord> End<K> {
    fn is_above(&self, key: &K) -> bool {
        match self {
            Self::Before(end) => key < end,
            Self::Unbounded => true,
        }
    }
}

pub(super) type Interval<K> = (K, End<K>);

pub(super) struct Intervals<K, V> {
    root: Tree<K, V>,
    rng: Random,
}

type Tree<K, V> = Option<Box<Node<K, V>>>;

struct Node<K, V> {
    interval: Interval<K>,
    value: V,
    /// A random number that no descendant exceeds. It keeps the tree balanced.
    priority: u64,
    /// The highest end in the subtree.
    max_end: End<K>,
    left: Tree<K, V>,
    right: Tree<K, V>,
}

impl<K: Ord + Clone, V> Intervals<K, V> {
    /// A client that knew the seed could choose intervals that make the tree deep.
    pub(super) fn new(seed: u64) -> Self {
        Self { root: None, rng: Random::new(seed) }
    }

    pub(super) fn get_mut(&mut self, interval: &Interval<K>) -> Option<&mut V> {
        let mut node = self.root.as_deref_mut()?;
        loop {
            node = match interval.cmp(&node.interval) {
                Ordering::Less => node.left.as_deref_mut()?,
                Ordering::Equal => return Some(&mut node.value),
                Ordering::Greater => node.right.as_deref_mut()?,
            };
        }
    }

    /// Adds an interval that the map does not have.
    pub(super) fn insert(&mut self, interval: Interval<K>, value: V) {
        let (lower, higher) = split(self.root.take(), &interval);
        let max_end = interval.1.clone();
        let priority = self.rng.bits();
        let node = Node { interval, value, priority, max_end, left: None, right: None };
        self.root = join(join(lower, Some(Box::new(node))), higher);
    }

    pub(super) fn remove(&mut self, interval: &Interval<K>) {
        self.root = remove(self.root.take(), interval);
    }

    /// Calls `found` with the value of each interval that contains `key`.
    pub(super) fn find<'a>(&'a self, key: &K, found: &mut impl FnMut(&'a V)) {
        find(self.root.as_deref(), key, found);
    }
}

/// Restores `max_end` after a child has changed.
fn updated<K: Ord + Clone, V>(mut node: Box<Node<K, V>>) -> Box<Node<K, V>> {
    let ends = node.left.iter().chain(&node.right).map(|child| &child.max_end);
    node.max_end = ends.fold(&node.interval.1, Ord::max).clone();
    node
}

/// Divides a tree into the intervals below `at`, and the others.
fn split<K: Ord + Clone, V>(tree: Tree<K, V>, at: &Interval<K>) -> (Tree<K, V>, Tree<K, V>) {
    let Some(mut node) = tree else { return (None, None) };
    if node.interval < *at {
        let (lower, higher) = split(node.right.take(), at);
        node.right = lower;
        (Some(updated(node)), higher)
    } else {
        let (lower, higher) = split(node.left.take(), at);
        node.left = higher;
        (lower, Some(updated(node)))
    }
}

/// Joins two trees. All intervals of `lower` must be below those of `higher`.
fn join<K: Ord + Clone, V>(lower: Tree<K, V>, higher: Tree<K, V>) -> Tree<K, V> {
    match (lower, higher) {
        (None, tree) | (tree, None) => tree,
        (Some(mut lower), Some(higher)) if lower.priority > higher.priority => {
            lower.right = join(lower.right.take(), Some(higher));
            Some(updated(lower))
        }
        (lower, Some(mut higher)) => {
            higher.left = join(lower, higher.left.take());
            Some(updated(higher))
        }
    }
}

fn remove<K: Ord + Clone, V>(tree: Tree<K, V>, interval: &Interval<K>) -> Tree<K, V> {
    let mut node = tree?;
    match interval.cmp(&node.interval) {
        Ordering::Less => node.left = remove(node.left.take(), interval),
        Ordering::Equal => return join(node.left, node.right),
        Ordering::Greater => node.right = remove(node.right.take(), interval),
    }
    Some(updated(node))
}

fn find<'a, K: Ord, V>(tree: Option<&'a Node<K, V>>, key: &K, found: &mut impl FnMut(&'a V)) {
    let Some(node) = tree.filter(|node| node.max_end.is_above(key)) else { return };
    find(node.left.as_deref(), key, found);

    // No interval on the right starts before this one.
    let (start, end) = &node.interval;
    if start <= key {
        if end.is_above(key) {
            found(&node.value);
        }
        find(node.right.as_deref(), key, found);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_tree_finds_the_same_intervals_as_a_scan_while_they_come_and_go() {
        let mut rng = Random::new(1);
        let mut tree = Intervals::new(2);
        let mut model = BTreeSet::new();
        for _ in 0..3_000 {
            let start = rng.below(40);
            let length = rng.below(8);
            let interval =
                (start, if length < 7 { End::Before(start + length) } else { End::Unbounded });
            assert_eq!(tree.get_mut(&interval).is_some(), model.contains(&interval));
            if model.remove(&interval) {
                tree.remove(&interval);
            } else {
                model.insert(interval.clone());
                tree.insert(interval.clone(), interval);
            }

            let key = rng.below(50);
            let mut found = Vec::new();
            tree.find(&key, &mut |interval| found.push(interval));
            let scanned = model.iter().filter(|(start, end)| *start <= key && end.is_above(&key));
            assert!(found.into_iter().eq(scanned));
        }
    }

    thread_local!(static COMPARISONS: Cell<u64> = const { Cell::new(0) });

    #[derive(Clone, PartialEq, Eq)]
    struct Counted(u64);

    impl Ord for Counted {
        fn cmp(&self, other: &Self) -> Ordering {
            COMPARISONS.set(COMPARISONS.get() + 1);
            self.0.cmp(&other.0)
        }
    }

    impl PartialOrd for Counted {
        fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
            Some(self.cmp(other))
        }
    }

    #[test]
    fn a_short_watch_takes_few_more_comparisons_among_ten_times_the_intervals() {
        let interval = |start| (Counted(start), End::Before(Counted(start + 1)));
        let comparisons = |count: u64| {
            let mut tree = Intervals::new(1);
            // Ascending order is the worst case for a tree without balance.
            (0..count).for_each(|number| tree.insert(interval(2 * number), ()));

            COMPARISONS.set(0);
            for start in (0..100).map(|percent| 2 * count * percent / 100 + 1) {
                tree.insert(interval(start), ());
                tree.find(&Counted(start), &mut |()| ());
                tree.remove(&interval(start));
            }
            COMPARISONS.get()
        };
        assert!(comparisons(10_000) < 2 * comparisons(1_000));
    }
}
