//! A sequence of values as the state of a model: cheap to copy, and to compare with a copy of it.

use std::fmt;
use std::hash::{Hash, Hasher};

use bytes::Bytes;
use imbl::Vector;
use synod_codec::hash_chained;

use crate::text::Listed;

/// A sequence of values, oldest first.
#[derive(Clone, Default)]
pub struct Sequence {
    values: Vector<Bytes>,
    /// Number of values popped from the front. `all` is a chained hash of all values ever pushed.
    gone: u64,
    all: u64,
}

impl Sequence {
    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    pub(crate) fn push(&mut self, value: Bytes) {
        self.all = hash_chained(self.all, &value);
        self.values.push_back(value);
    }

    /// Removes and returns the first value.
    pub(crate) fn pop(&mut self) -> Option<Bytes> {
        let value = self.values.pop_front()?;
        self.gone += 1;
        Some(value)
    }

    pub(crate) fn first(&self) -> Option<&Bytes> {
        self.values.front()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Bytes> {
        self.values.iter()
    }
}

/// Sequences are equal only if their pushes and pops match too. Equal contents may therefore
/// compare unequal, which can repeat work in the search but never changes a verdict.
impl PartialEq for Sequence {
    fn eq(&self, other: &Self) -> bool {
        (self.gone, self.all, self.values.len()) == (other.gone, other.all, other.values.len())
            && (self.values.ptr_eq(&other.values) || self.values == other.values)
    }
}

impl Hash for Sequence {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.gone, self.all).hash(hasher);
    }
}

impl fmt::Debug for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values: Vec<_> = self.values.iter().cloned().collect();
        write!(f, "{}", Listed(&values))
    }
}
