//! A map and a set on a sorted vector, for tables that the cluster's size or its settings bound.
//!
//! They iterate, compare, print and serialize like `BTreeMap` and `BTreeSet`, so a stored
//! format may change from one to the other. Each pair of key and value types compiles a B-tree's
//! splits, merges and sort again, whereas these need only a binary search.
//!
//! Inserting and removing move the later entries. Users' data therefore belongs in a B-tree.
//! Collecting and decoding take O(n log n) for any order, because a message may be unsorted.

use alloc::vec::Vec;
use core::cmp::Ordering;

pub mod map;
pub mod set;

#[cfg(test)]
mod tests;

/// Sorts `items`, and keeps the last of equal ones.
fn sort_unique<T>(items: &mut Vec<T>, compare: impl Fn(&T, &T) -> Ordering) {
    let (swaps, unique) = plan_sort(items.len(), &|a, b| compare(&items[a], &items[b]));
    for (a, b) in swaps {
        items.swap(a, b);
    }
    items.truncate(unique);
}

/// Returns the swaps for [`sort_unique`], and the number of items that remain.
///
/// It works on positions, so that the sort is compiled once for all types.
fn plan_sort(
    len: usize,
    compare: &dyn Fn(usize, usize) -> Ordering,
) -> (Vec<(usize, usize)>, usize) {
    // Most sources are sorted, and then nothing is allocated.
    if (1..len).all(|position| compare(position - 1, position).is_lt()) {
        return (Vec::new(), len);
    }

    // Of equal items, the last one sorts first, and survives.
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_unstable_by(|a, b| compare(*a, *b).then(b.cmp(a)));
    sources.dedup_by(|a, b| compare(*a, *b).is_eq());
    let mut targets = alloc::vec![None; len];
    for (target, source) in sources.iter().enumerate() {
        targets[*source] = Some(target);
    }

    // Each swap puts one item into its final place. The duplicates end up behind the others.
    let mut swaps = Vec::new();
    for position in 0..len {
        while let Some(target) = targets[position]
            && target != position
        {
            targets.swap(position, target);
            swaps.push((position, target));
        }
    }
    (swaps, sources.len())
}
