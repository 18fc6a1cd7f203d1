//! A checksum tree over a node's rows, with which two nodes find the rows that differ.
//!
//! A [`Tree`] covers the hashes of all keys, like a Merkle tree. Its nodes are [sums](Sum) instead
//! of hashes of hashes: a row is added to the sums above it, and subtracted when it is removed.
//! This has three benefits. A write needs only the row that it replaces. A deleted or expired row
//! leaves no trace. And if a single row differs below a tree node, the difference of the two sums
//! identifies it, so whole leaves need not be sent.
//!
//! Two nodes compare by sending each other [sums of spans](Digest), and keep no state between
//! messages:
//!
//! ```
//! use synod_gossip::tree::{Place, Span, Tree};
//!
//! let (mut here, mut there) = (Tree::new(10), Tree::new(10));
//! for key in 0..100_000_u64 {
//!     let place = Place::of(key.wrapping_mul(0x9E37_79B9_7F4A_7C15)); // use a real hash, such as xxh3
//!     here.change(place, None, Some(1));
//!     there.change(place, None, Some(1));
//! }
//! let place = Place::of(7_u64.wrapping_mul(0x9E37_79B9_7F4A_7C15));
//! here.change(place, Some(1), Some(2)); // a write that the other node missed
//!
//! let message = here.digest(Span::ALL); // 24 bytes, and the span
//! assert_eq!(there.compare(&message, 100).rows, [place]);
//! ```
//!
//! More differences take a few more messages: see [`Comparison`]. The cost is about three sums for
//! each row that differs, and one more message each time their number doubles.
//!
//! | rows that differ | messages | bytes of sums |
//! |---|---|---|
//! | 0 or 1 | 1 | 30 |
//! | 100 | 7 | 9,000 |
//!
//! # Memory and restarts
//!
//! A tree takes 24 bytes per leaf, regardless of the number of rows: [`Tree::new`]`(16)` has 65,536
//! leaves in 1.5 MiB. More leaves separate more differences. With d differing rows and n leaves,
//! the rows of about d²/2n leaves must be listed.
//!
//! After a restart, rebuild the tree with [`change`](Tree::change) in one pass over all rows in
//! hash order. Writes may continue: apply those before the pass's position to the tree, and leave
//! the others to the pass.
//!
//! # Guarantees
//!
//! A sum is three values of a polynomial hash of the rows modulo 2⁶¹ - 1. Two different sets of
//! rows have equal sums with a probability of about 2⁻¹⁸⁰, unless an adversary chooses the keys and
//! values: the sums are not cryptographic.
//!
//! Related work: range-based set reconciliation (Meyer, 2022), whose fingerprints show whether
//! ranges differ; the power sums of Minsky, Trachtenberg and Zippel (2003), which show how.

mod compare;
mod span;
mod sum;

use alloc::boxed::Box;
use alloc::vec;

pub use compare::{Comparison, Digest, differing};
pub use span::{Place, Span};
pub use sum::Sum;

/// The sums of all rows of a node, by the hashes of their keys.
///
/// Implemented as a Fenwick tree: each cell is the sum of a range of leaves, so a write changes few
/// cells and any span's sum is the difference of two prefix sums.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Tree {
    depth: u8,
    cells: Box<[Sum]>,
}

impl Tree {
    /// Maximum depth of a tree. A tree of this depth takes 384 MiB.
    pub const MAX_DEPTH: u8 = 24;

    /// Creates an empty tree with 2^`depth` leaves of 24 bytes.
    ///
    /// # Panics
    /// If `depth` exceeds [`MAX_DEPTH`](Self::MAX_DEPTH).
    pub fn new(depth: u8) -> Self {
        assert!(depth <= Self::MAX_DEPTH, "a tree has at most {} levels", Self::MAX_DEPTH);
        Self { depth, cells: vec![Sum::ZERO; 1 << depth].into() }
    }

    /// Records that the row at `place` changes from `old` to `new`. Both are hashes of everything
    /// that must be equal on both nodes, such as the value, stamp and deletion flag. `None` means
    /// no row.
    pub fn change(&mut self, place: Place, old: Option<u64>, new: Option<u64>) {
        let row = |version: Option<u64>| version.map_or(Sum::ZERO, |hash| Sum::of(place, hash));
        self.add(self.leaf(place), row(new).minus(row(old)));
    }

    /// The sum of all rows in `span`; `None` if that is finer than a leaf.
    pub fn sum(&self, span: Span) -> Option<Sum> {
        let width = self.depth.checked_sub(span.level())?;
        let first = (span.index() as usize) << width;
        Some(self.before(first + (1 << width)).minus(self.before(first)))
    }

    /// The digest with which another node compares all rows in `span`. Empty if `span` is finer
    /// than a leaf.
    pub fn digest(&self, span: Span) -> Digest {
        self.sum(span).map(|sum| (span, sum)).into_iter().collect()
    }

    /// The leaf that a row lies in.
    pub fn leaf(&self, place: Place) -> Span {
        Span::around(place, self.depth)
    }

    fn add(&mut self, leaf: Span, change: Sum) {
        let mut cell = leaf.index() as usize + 1;
        while let Some(sum) = self.cells.get_mut(cell - 1) {
            *sum = sum.plus(change);
            cell += cell & cell.wrapping_neg();
        }
    }

    /// The sum of the first `leaves` leaves.
    fn before(&self, leaves: usize) -> Sum {
        let (mut cell, mut sum) = (leaves, Sum::ZERO);
        while cell > 0 {
            sum = sum.plus(self.cells[cell - 1]);
            cell &= cell - 1;
        }
        sum
    }
}
