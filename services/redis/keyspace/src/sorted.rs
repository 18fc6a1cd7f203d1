//! The value of a sorted set: the score of each member, and the members in their order.

use crate::entry::{Entry, allocated};
use crate::sequence::Sequence;
use crate::table::{Hasher, Table};

/// A score with its member. Scores are never NaN, so items have a total order.
pub(crate) type Item = (f64, Box<[u8]>);

#[derive(Default)]
pub(crate) struct SortedSet {
    /// The values are scores in the form of [`encode_score`].
    pub(crate) scores: Table,
    pub(crate) order: Sequence<Item>,
    order_bytes: usize,
}

pub(crate) fn encode_score(score: f64) -> [u8; 8] {
    score.to_le_bytes()
}

/// NaN if `bytes` are no score.
pub(crate) fn decode_score(bytes: &[u8]) -> f64 {
    bytes.try_into().map_or(f64::NAN, f64::from_le_bytes)
}

/// The memory of a member in the order. Leaves are half full after insertions in order.
fn item_bytes(member: &[u8]) -> usize {
    2 * size_of::<Item>() + allocated(member.len())
}

impl SortedSet {
    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        allocated(size_of::<Self>()) + self.scores.bytes() + self.order_bytes
    }

    pub(crate) fn score(&self, hasher: &Hasher, member: &[u8]) -> Option<f64> {
        self.scores.field(hasher, member).map(decode_score)
    }

    /// The number of items before this one.
    pub(crate) fn rank(&self, score: f64, member: &[u8]) -> usize {
        self.order.partition_point(&|item| (item.0, &*item.1) < (score, member))
    }

    /// Sets the encoded score of `member`, or removes the member.
    pub(crate) fn put(&mut self, hasher: &Hasher, member: &[u8], score: Option<&[u8]>) {
        let old = self.scores.put_field(hasher, member, score);
        if let Some(old) = old.as_ref().map(Entry::field_value) {
            self.order.remove(self.rank(decode_score(old), member));
            self.order_bytes -= item_bytes(member);
        }
        if let Some(score) = score.map(decode_score) {
            self.order.insert(self.rank(score, member), (score, member.into()));
            self.order_bytes += item_bytes(member);
        }
    }
}
