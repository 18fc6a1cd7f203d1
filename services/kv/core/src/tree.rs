//! An ordered map with constant-time clones, which holds the store's keys.
//!
//! The map is a B+ tree. Leaves hold some tens of sorted entries, and branches hold the first key
//! of each child. Nodes are reference-counted and copied on write. Freezing the state is therefore
//! free, and each node changed afterwards is copied once.
//!
//! A single descent finds and replaces a value. With a million keys, memory latency dominates, so
//! each leaf has an array with one hash byte per key. Finding an existing key touches that cache
//! line and the key's own, where a binary search would touch five or six. Keys are contiguous, and
//! short ones are inline ([`Key`]).
//!
//! Next: `branch`, the search for a child.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{fmt, mem};

use crate::key::Key;
use branch::{BRANCH, Branch, split_for, total_of};

mod branch;
mod runs;

/// Maximum entries per leaf. Their tags fill one cache line.
const LEAF: usize = 64;
/// The lowest bit of each byte.
const LOW_BITS: u64 = 0x0101_0101_0101_0101;

/// An ordered map. Equality compares contents, not the tree's shape.
pub(crate) struct Tree<V> {
    root: Arc<Node<V>>,
}

#[derive(Clone)]
enum Node<V> {
    Leaf(Leaf<V>),
    Branch(Branch<V>),
}

/// Entries in order, and the tag of each.
#[derive(Clone)]
struct Leaf<V> {
    tags: [u8; LEAF],
    entries: Vec<(Key, V)>,
}

struct Inserted<V> {
    old: Option<V>,
    /// The new right sibling and its first key, if the node was split.
    split: Option<(Key, Arc<Node<V>>)>,
}

impl<V> Tree<V> {
    pub(crate) fn len(&self) -> usize {
        self.root.total()
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&V> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(branch) => node = &branch.children[branch.position(key)],
                Node::Leaf(leaf) => {
                    return leaf.find(key).map(|position| &leaf.entries[position].1);
                }
            }
        }
    }

    pub(crate) fn last(&self) -> Option<&Key> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(branch) => node = branch.children.last()?,
                Node::Leaf(leaf) => return leaf.entries.last().map(|(key, _)| key),
            }
        }
    }

    /// Iterates over the entries from `start` on, in order.
    pub(crate) fn from<'a>(&'a self, start: &Key) -> Iter<'a, V> {
        let mut iter = Iter { above: Vec::new(), rest: [].iter() };
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(branch) => {
                    let position = branch.position(start);
                    iter.above.push(branch.children[position + 1..].iter());
                    node = &branch.children[position];
                }
                Node::Leaf(leaf) => {
                    iter.rest = leaf.entries[leaf.position(start)..].iter();
                    return iter;
                }
            }
        }
    }

    /// The number of keys from `start` up to `end`. Takes two descents.
    pub(crate) fn count(&self, start: &Key, end: Option<&Key>) -> usize {
        end.map_or(self.len(), |end| self.rank(end)).saturating_sub(self.rank(start))
    }

    /// The number of keys before `key`.
    fn rank(&self, key: &Key) -> usize {
        let mut rank = 0;
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(branch) => {
                    let position = branch.position(key);
                    rank += total_of(&branch.children[..position]);
                    node = &branch.children[position];
                }
                Node::Leaf(leaf) => return rank + leaf.position(key),
            }
        }
    }

    /// Iterates over all entries in order.
    pub(crate) fn iter(&self) -> Iter<'_, V> {
        Iter { above: alloc::vec![core::slice::from_ref(&self.root).iter()], rest: [].iter() }
    }
}

impl<V: Clone> Tree<V> {
    /// Sets `key` to `make(old value)`. Returns the old value.
    pub(crate) fn replace(&mut self, key: Key, make: impl FnOnce(Option<&V>) -> V) -> Option<V> {
        let Inserted { old, split } = Node::replace(&mut self.root, key, make);
        if let Some((first, node)) = split {
            // The first key of the first child is read only when a branch is split.
            let children = alloc::vec![self.root.clone(), node];
            let firsts = alloc::vec![Key::default(), first];
            self.root = Arc::new(Node::Branch(Branch::new(firsts, children)));
        }
        old
    }

    pub(crate) fn remove(&mut self, key: &Key) -> Option<V> {
        // Look up first, to avoid copying a shared path when the key is absent.
        self.get(key)?;
        let old = Node::remove(Arc::make_mut(&mut self.root), key)?;
        self.lower_root();
        Some(old)
    }

    /// Removes the levels above the first node that has several children.
    fn lower_root(&mut self) {
        while let Node::Branch(branch) = &*self.root
            && let [only] = &branch.children[..]
        {
            self.root = only.clone();
        }
    }
}

impl<V: Clone> Node<V> {
    fn replace(node: &mut Arc<Self>, key: Key, make: impl FnOnce(Option<&V>) -> V) -> Inserted<V> {
        match Arc::make_mut(node) {
            Self::Branch(branch) => {
                let position = branch.position(&key);
                let Inserted { old, split } =
                    Self::replace(&mut branch.children[position], key, make);
                branch.total += usize::from(old.is_none());
                let split =
                    split.and_then(|(first, child)| branch.insert(position + 1, first, child));
                Inserted { old, split }
            }
            Self::Leaf(leaf) => match leaf.find(&key) {
                Some(position) => {
                    let held = &mut leaf.entries[position].1;
                    let value = make(Some(held));
                    Inserted { old: Some(mem::replace(held, value)), split: None }
                }
                None => {
                    let value = make(None);
                    Inserted { old: None, split: leaf.insert(key, value) }
                }
            },
        }
    }

    fn remove(&mut self, key: &Key) -> Option<V> {
        match self {
            Self::Leaf(leaf) => {
                let position = leaf.find(key)?;
                leaf.tags.copy_within(position + 1.., position);
                Some(leaf.entries.remove(position).1)
            }
            Self::Branch(branch) => {
                let position = branch.position(key);
                let child = Arc::make_mut(&mut branch.children[position]);
                let old = Self::remove(child, key)?;
                branch.total -= 1;
                if child.len() < child.full() / 4 {
                    branch.rebalance(position);
                }
                Some(old)
            }
        }
    }
}

impl<V> Node<V> {
    fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.entries.len(),
            Self::Branch(branch) => branch.children.len(),
        }
    }

    /// The number of entries in and below this node.
    fn total(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.entries.len(),
            Self::Branch(branch) => branch.total,
        }
    }

    fn full(&self) -> usize {
        match self {
            Self::Leaf(_) => LEAF,
            Self::Branch(_) => BRANCH,
        }
    }
}

impl<V> Leaf<V> {
    /// A leaf of these entries, which are in order.
    fn new(entries: Vec<(Key, V)>) -> Self {
        let mut tags = [0; LEAF];
        for (tag, (key, _)) in tags.iter_mut().zip(&entries) {
            *tag = key.tag();
        }
        Self { tags, entries }
    }

    #[inline]
    fn find(&self, key: &Key) -> Option<usize> {
        let tag = u64::from(key.tag()) * LOW_BITS;
        let (words, _) = self.tags.as_chunks();
        for (first, tags) in words.iter().enumerate() {
            // A byte is zero where the tags are the same. Its top bit, and perhaps that of some byte
            // behind it, is set.
            let differs = u64::from_le_bytes(*tags) ^ tag;
            let mut same = differs.wrapping_sub(LOW_BITS) & !differs & (LOW_BITS << 7);
            while same != 0 {
                let position = first * 8 + same.trailing_zeros() as usize / 8;
                if self.entries.get(position).is_some_and(|(other, _)| other == key) {
                    return Some(position);
                }
                same &= same - 1;
            }
        }
        None
    }

    /// The index at which `key` is or would be inserted.
    fn position(&self, key: &Key) -> usize {
        self.entries.partition_point(|(other, _)| other < key)
    }

    /// Inserts an absent key. If the leaf splits, returns the new sibling with its first key.
    fn insert(&mut self, key: Key, value: V) -> Option<(Key, Arc<Node<V>>)> {
        let position = self.position(&key);
        if self.entries.len() < LEAF {
            self.tags.copy_within(position..LEAF - 1, position + 1);
            self.tags[position] = key.tag();
            self.entries.insert(position, (key, value));
            return None;
        }
        let right = split_for(&mut self.entries, position, (key, value));
        *self = Self::new(mem::take(&mut self.entries));
        Some((right[0].0.clone(), Arc::new(Node::Leaf(Self::new(right)))))
    }
}

/// Entries in order.
pub(crate) struct Iter<'a, V> {
    above: Vec<core::slice::Iter<'a, Arc<Node<V>>>>,
    rest: core::slice::Iter<'a, (Key, V)>,
}

impl<'a, V> Iterator for Iter<'a, V> {
    type Item = (&'a Key, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.rest.next() {
                return Some((key, value));
            }
            self.next_leaf()?;
        }
    }
}

impl<V> Iter<'_, V> {
    /// Moves to the start of the next leaf. `None` at the end.
    fn next_leaf(&mut self) -> Option<()> {
        loop {
            match self.above.last_mut()?.next().map(|node| &**node) {
                None => drop(self.above.pop()),
                Some(Node::Leaf(leaf)) => {
                    self.rest = leaf.entries.iter();
                    return Some(());
                }
                Some(Node::Branch(branch)) => self.above.push(branch.children.iter()),
            }
        }
    }
}

impl<V> Default for Tree<V> {
    fn default() -> Self {
        Self { root: Arc::new(Node::Leaf(Leaf::new(Vec::new()))) }
    }
}

impl<V> Clone for Tree<V> {
    fn clone(&self) -> Self {
        Self { root: self.root.clone() }
    }
}

impl<V: PartialEq> PartialEq for Tree<V> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len()
            && (Arc::ptr_eq(&self.root, &other.root) || self.iter().eq(other.iter()))
    }
}

impl<V: Eq> Eq for Tree<V> {}

impl<V: fmt::Debug> fmt::Debug for Tree<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::format;

    use bytes::Bytes;
    use synod_engine::Random;

    use super::*;

    type Model = BTreeMap<Key, u64>;

    fn key(number: u64) -> Key {
        Key::from(&Bytes::from(format!("{number:05}")))
    }

    /// Asserts the invariants of every node. Returns the depth of the leaves.
    fn check<V>(node: &Node<V>, is_root: bool) -> usize {
        assert!(node.len() <= node.full() && (is_root || node.len() > 0));
        match node {
            Node::Leaf(Leaf { tags, entries }) => {
                assert!(entries.is_sorted_by(|(one, _), (next, _)| one < next));
                assert!(entries.iter().zip(tags).all(|((key, _), tag)| key.tag() == *tag));
                0
            }
            Node::Branch(branch) => {
                assert_eq!(branch.firsts.len(), branch.children.len());
                assert_eq!(branch.total, total_of(&branch.children));
                assert!(branch.firsts[1..].is_sorted_by(|one, next| one < next));
                for (position, first) in branch.firsts.iter().enumerate().skip(1) {
                    assert_eq!(
                        branch.position(first),
                        position,
                        "a child is found by its first key"
                    );
                }
                let mut depths = branch.children.iter().map(|child| check(child, false));
                let depth = depths.next().expect("a branch has children");
                assert!(depths.all(|other| other == depth), "all leaves are at one depth");
                depth + 1
            }
        }
    }

    fn assert_same(tree: &Tree<u64>, model: &Model) {
        check(&tree.root, true);
        assert_eq!(tree.len(), model.len());
        assert!(tree.iter().eq(model));
        assert_eq!(tree.last(), model.last_key_value().map(|(key, _)| key));
    }

    #[test]
    fn a_tree_matches_a_map_and_its_copies_are_immutable() {
        let mut random = Random::new(3);
        for keys in [10, 300, 20_000] {
            let (mut tree, mut model) = (Tree::default(), Model::new());
            let mut copies = Vec::new();
            for step in 0..60_000u64 {
                // Grows, then shrinks.
                let put = if step < 30_000 { 800_000 } else { 200_000 };
                let key = key(random.below(keys));
                assert_eq!(tree.get(&key), model.get(&key));
                if random.chance(put) {
                    let before = model.get(&key).copied();
                    let old = tree.replace(key.clone(), |old| {
                        assert_eq!(old.copied(), before);
                        step
                    });
                    assert_eq!(old, model.insert(key, step));
                } else {
                    assert_eq!(tree.remove(&key), model.remove(&key));
                }
                if random.chance(200) {
                    copies.push((tree.clone(), model.clone()));
                }
            }
            assert_same(&tree, &model);
            for (tree, model) in &copies {
                assert_same(tree, model);
            }
            for _ in 0..100 {
                let start = key(random.below(keys));
                assert!(tree.from(&start).eq(model.range(start.clone()..)));
                let end = key(random.below(keys));
                let count = model.range(start.clone()..).filter(|(key, _)| **key < end).count();
                assert_eq!(tree.count(&start, Some(&end)), count);
            }
        }
    }

    #[test]
    fn runs_of_any_length_are_removed_as_from_a_map() {
        let mut random = Random::new(5);
        let mut tree = Tree::default();
        let mut model = Model::new();
        for max_length in [1, 70, 500, 9_000, 90_000].repeat(6) {
            for number in (0..5_000).map(|_| random.below(30_000)) {
                tree.replace(key(number), |_| number);
                model.insert(key(number), number);
            }
            let before = (tree.clone(), model.clone());
            let first = *model.values().nth(random.below(2) as usize * 999).unwrap();
            let run = first..=first + random.below(max_length);

            let mut removed = Vec::new();
            tree.remove_run(&key(first), &|_, number| run.contains(number), &mut removed);
            assert!(removed.iter().eq(model.values().filter(|number| run.contains(number))));
            model.retain(|_, number| !run.contains(number));
            assert_same(&tree, &model);
            assert_same(&before.0, &before.1);
        }
    }

    #[test]
    fn keys_that_come_in_order_fill_their_leaves() {
        let mut tree = Tree::default();
        for number in 0..10_000 {
            tree.replace(key(number), |_| number);
        }
        let Node::Branch(root) = &*tree.root else { panic!("there are many") };
        let below = |node: &Arc<Node<u64>>| node.len();
        let nodes: usize = root.children.iter().map(below).sum();
        assert!(nodes <= 10_000 / LEAF + 2, "{nodes} leaves");
    }

    #[test]
    fn a_tree_that_was_emptied_is_like_a_new_one() {
        let mut tree = Tree::default();
        for number in 0..5_000 {
            tree.replace(key(number), |_| number);
        }
        for number in (0..5_000).rev() {
            assert_eq!(tree.remove(&key(number)), Some(number));
        }
        check(&tree.root, true);
        assert!(tree == Tree::default() && tree.len() == 0);
    }
}
