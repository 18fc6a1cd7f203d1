//! Comparison of the local tree with another node's sums.

use alloc::vec::Vec;
use core::cmp::Ordering;

use super::{Place, Span, Sum, Tree};

/// Sums of a node, for another one to compare with its own.
pub type Digest = Vec<(Span, Sum)>;

/// The result of a comparison. Each difference is in exactly one of the four lists, and each list
/// needs its own action.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Comparison {
    /// Places where a single row differs: it is on one node only, or has another version. Send the
    /// local row to the other node.
    pub rows: Vec<Place>,
    /// Spans in which the other node has no rows. Send all local rows in them.
    pub absent: Vec<Span>,
    /// Leaves in which several rows differ. Send the places and versions of all their rows, for
    /// [`differing`] to compare. They are few, unless the tree has too few leaves.
    pub crowded: Vec<Span>,
    /// Finer sums for spans in which several rows differ. Send them back for the other node to
    /// compare.
    pub next: Digest,
    /// Number of differing spans that did not fit in `next`. A later comparison will find them.
    pub left_off: usize,
}

impl Comparison {
    pub fn is_equal(&self) -> bool {
        *self == Self::default()
    }
}

impl Tree {
    /// Compares the local rows with another node's digest. The result's `next` has at most
    /// `max_sums` sums, of about 27 bytes each plus a few for the span.
    pub fn compare(&self, theirs: &[(Span, Sum)], max_sums: usize) -> Comparison {
        let mut found = Comparison::default();
        for (span, their_sum) in theirs {
            let Some(sum) = self.sum(*span) else {
                found.crowded.push(*span);
                continue;
            };
            let difference = sum.minus(*their_sum);
            if difference.is_zero() {
                continue;
            }
            if let Some(place) = difference.single().filter(|place| span.contains(*place)) {
                found.rows.push(place);
            } else if their_sum.is_zero() {
                found.absent.push(*span);
            } else if !sum.is_zero() && span.level() == self.depth {
                found.crowded.push(*span);
            } else {
                // An empty span is reported with one zero sum, and is not subdivided.
                let levels = if sum.is_zero() { 0 } else { LEVELS_AT_ONCE };
                let parts = span.parts(self.depth.min(span.level() + levels));
                if found.next.len() + parts.len() <= max_sums {
                    found.next.extend(parts.flat_map(|part| self.digest(part)));
                } else {
                    found.left_off += 1;
                }
            }
        }
        found
    }
}

/// A span that differs is divided into four. Two parts would take as many sums and twice the
/// messages; eight, a third more sums.
const LEVELS_AT_ONCE: u8 = 2;

/// The places where two lists of rows differ. Both are in order of their places, as [`Span::hashes`] finds them on disk.
pub fn differing(ours: &[(Place, u64)], theirs: &[(Place, u64)]) -> Vec<Place> {
    let (mut ours, mut theirs) = (ours.iter().peekable(), theirs.iter().peekable());
    let mut differing = Vec::new();
    loop {
        let order = match (ours.peek(), theirs.peek()) {
            (Some(our), Some(their)) => our.cmp(their),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => break,
        };
        let only = match order {
            Ordering::Less => ours.next(),
            Ordering::Greater => theirs.next(),
            Ordering::Equal => {
                ours.next();
                theirs.next();
                None
            }
        };
        differing.extend(only.map(|(place, _)| *place));
    }
    differing.dedup();
    differing
}
