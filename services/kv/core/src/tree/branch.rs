//! An inner node of the tree, which maps a key to a child.
//!
//! A binary search over contiguous keys still reads six of them. A branch therefore keeps an array
//! of the eight bytes after the keys' common prefix. These nearly always decide the search.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::mem;

use super::{Leaf, Node};
use crate::key::Key;

/// Children of a branch at most.
pub(super) const BRANCH: usize = 64;

/// An inner node: the children, each with its first key. The key stored for the first child is only
/// a lower bound, and is never read.
#[derive(Clone)]
pub(super) struct Branch<V> {
    pub(super) firsts: Vec<Key>,
    pub(super) children: Vec<Arc<Node<V>>>,
    /// The number of entries in the leaves below.
    pub(super) total: usize,
    /// Length of the common prefix of the first keys, in bytes.
    shared: usize,
    /// The eight bytes after the common prefix, per first key. Searching these rarely needs a full
    /// key.
    heads: Vec<u64>,
}

impl<V> Branch<V> {
    pub(super) fn new(firsts: Vec<Key>, children: Vec<Arc<Node<V>>>) -> Self {
        let total = total_of(&children);
        let mut branch = Self { firsts, children, total, shared: 0, heads: Vec::new() };
        branch.index();
        branch
    }

    /// Recomputes `shared` and `heads` after the first keys changed.
    fn index(&mut self) {
        let firsts = self.firsts.get(1..).unwrap_or(&[]);
        // The keys are sorted, so the common prefix of the outer two is common to all.
        self.shared = match firsts {
            [one, .., last] => {
                one.iter().zip(last.iter()).take_while(|(one, last)| one == last).count()
            }
            [] | [_] => 0,
        };
        self.heads.clear();
        self.heads.extend(firsts.iter().map(|first| first.word(self.shared)));
    }

    /// The child in which `key` is, or would be.
    pub(super) fn position(&self, key: &Key) -> usize {
        let Some(first) = self.firsts.get(1) else { return 0 };
        match key.iter().take(self.shared).cmp(first.iter().take(self.shared)) {
            Ordering::Less => return 0,
            Ordering::Greater => return self.heads.len(),
            Ordering::Equal => {}
        }
        let head = key.word(self.shared);
        let position = self.heads.partition_point(|other| *other < head);
        // Keys with the same head, if any, must be compared in full.
        let same = self.heads[position..].partition_point(|other| *other == head);
        position + self.firsts[position + 1..][..same].partition_point(|first| first <= key)
    }

    /// Inserts a child. If the branch splits, returns the new sibling with its first key.
    pub(super) fn insert(
        &mut self,
        position: usize,
        first: Key,
        child: Arc<Node<V>>,
    ) -> Option<(Key, Arc<Node<V>>)> {
        let split = if self.children.len() < BRANCH {
            self.firsts.insert(position, first);
            self.children.insert(position, child);
            None
        } else {
            let firsts = split_for(&mut self.firsts, position, first);
            let children = split_for(&mut self.children, position, child);
            self.total = total_of(&self.children);
            Some((firsts[0].clone(), Arc::new(Node::Branch(Self::new(firsts, children)))))
        };
        self.index();
        split
    }
}

impl<V: Clone> Branch<V> {
    /// Merges a small child with a neighbour if both fit into one node with room to spare. Removes
    /// an empty child.
    pub(super) fn rebalance(&mut self, position: usize) {
        if self.children[position].len() == 0 {
            self.firsts.remove(position);
            self.children.remove(position);
            return self.index();
        }
        let left = position.saturating_sub(1);
        let Some(right) = self.children.get(left + 1) else { return };
        if self.children[left].len() + right.len() > right.full() * 3 / 4 {
            return;
        }
        let first = self.firsts.remove(left + 1);
        let right = Arc::unwrap_or_clone(self.children.remove(left + 1));
        match (Arc::make_mut(&mut self.children[left]), right) {
            (Node::Leaf(left), Node::Leaf(mut right)) => {
                left.entries.append(&mut right.entries);
                *left = Leaf::new(mem::take(&mut left.entries));
            }
            (Node::Branch(left), Node::Branch(mut right)) => {
                right.firsts[0] = first;
                left.total += right.total;
                left.firsts.append(&mut right.firsts);
                left.children.append(&mut right.children);
                left.index();
            }
            (Node::Leaf(_), Node::Branch(_)) | (Node::Branch(_), Node::Leaf(_)) => {
                unreachable!("all leaves are at one depth")
            }
        }
        self.index();
    }
}

pub(super) fn total_of<V>(nodes: &[Arc<Node<V>>]) -> usize {
    nodes.iter().map(|node| node.total()).sum()
}

/// Inserts `item` at index `position` of the full `items` and returns the second half. An item added
/// at the end is returned alone, so sequential inserts leave full nodes.
pub(super) fn split_for<T>(items: &mut Vec<T>, position: usize, item: T) -> Vec<T> {
    if position == items.len() {
        return alloc::vec![item];
    }
    let half = items.len() / 2;
    let mut right = items.split_off(half);
    if position <= half {
        items.insert(position, item);
    } else {
        right.insert(position - half, item);
    }
    right
}
