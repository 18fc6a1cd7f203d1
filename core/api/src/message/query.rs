//! Read-only queries and their answers.

use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Event, Revision};

/// A read-only request.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Query {
    Get {
        key: Bytes,
    },
    /// The keys from `start` on, in order.
    Range {
        /// The first key.
        start: Bytes,
        /// The exclusive end; `None` for no upper bound.
        end: Option<Bytes>,
        /// Maximum number of entries. The store's limits on entries and bytes also apply.
        limit: u64,
    },
    /// The events of some keys after a revision: a polling form of a watch.
    Changes {
        /// The keys to report on.
        keys: Span,
        /// Only later revisions.
        after: Revision,
        /// Approximate maximum number of events. A revision is never split.
        limit: u64,
    },
}

impl Query {
    /// The longest of the keys that it names, in bytes.
    pub fn longest_key_bytes(&self) -> usize {
        let range = |start: &Bytes, end: Option<&Bytes>| start.len().max(end.map_or(0, Bytes::len));
        match self {
            Self::Get { key } | Self::Changes { keys: Span::One(key), .. } => key.len(),
            Self::Range { start, end, .. }
            | Self::Changes { keys: Span::Range { start, end }, .. } => range(start, end.as_ref()),
        }
    }
}

/// The answer to a query, consistent as of one revision.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    Value {
        revision: Revision,
        entry: Option<Entry>,
    },
    Range {
        revision: Revision,
        /// The keys and their entries, in order.
        entries: Vec<(Bytes, Entry)>,
        /// Whether there are more than the bounds allowed.
        more: bool,
    },
    Changes {
        revision: Revision,
        /// The events are complete up to this revision. Pass it as `after` to continue.
        through: Revision,
        /// The events, in order.
        events: Vec<Event>,
    },
    /// The requested events are no longer retained.
    Compacted {
        revision: Revision,
        /// Only events after this revision are retained.
        compacted: Revision,
    },
}

/// The value of a key, with its metadata.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Entry {
    /// The value.
    pub value: Bytes,
    /// The revision that created the key.
    pub create_revision: Revision,
    /// The revision of the last change.
    pub mod_revision: Revision,
    /// The number of writes since the key was created. 1 for a new key.
    pub version: u64,
}

/// A single key or a range of keys.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Span {
    /// One key.
    One(Bytes),
    /// The keys from `start` up to `end`.
    Range {
        /// The first key.
        start: Bytes,
        /// The exclusive end; `None` for no upper bound.
        end: Option<Bytes>,
    },
}

impl Answer {
    pub fn revision(&self) -> Revision {
        match self {
            Self::Value { revision, .. }
            | Self::Range { revision, .. }
            | Self::Changes { revision, .. }
            | Self::Compacted { revision, .. } => *revision,
        }
    }
}

impl Entry {
    /// Size of the value in bytes, plus a fixed overhead.
    #[doc(hidden)]
    #[inline]
    pub fn size_bytes(&self) -> usize {
        self.value.len() + 32
    }
}

impl Span {
    /// All keys.
    #[must_use]
    pub fn all() -> Self {
        Self::Range { start: Bytes::new(), end: None }
    }

    /// The keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let start = prefix.into();
        // The first key after them differs in the last byte that can be raised.
        let raised = start.iter().rposition(|byte| *byte < u8::MAX).map(|last| {
            let mut end = start[..=last].to_vec();
            end[last] += 1;
            end.into()
        });
        Self::Range { start, end: raised }
    }

    /// Whether the span contains `key`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(one) => one == key,
            Self::Range { start, end } => {
                &start[..] <= key && end.as_ref().is_none_or(|end| key < &end[..])
            }
        }
    }

    /// The lowest key that the span may contain.
    #[doc(hidden)]
    #[inline]
    pub fn start(&self) -> &Bytes {
        match self {
            Self::One(start) | Self::Range { start, .. } => start,
        }
    }

    #[doc(hidden)]
    #[inline]
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::One(key) => key.len(),
            Self::Range { start, end } => start.len() + end.as_ref().map_or(0, Bytes::len),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_has_the_keys_that_begin_with_it_and_no_others() {
        let ab = Span::prefix("ab");
        let within = ["ab", "abc", "ab\u{ff}"].map(|key| ab.contains(key.as_bytes()));
        assert_eq!(within, [true; 3]);
        assert_eq!(
            ["a", "aa\u{ff}", "ac", "b", ""].map(|key| ab.contains(key.as_bytes())),
            [false; 5]
        );
        let end = |prefix: &'static [u8]| match Span::prefix(prefix) {
            Span::Range { end, .. } => end,
            Span::One(_) => None,
        };
        assert_eq!(end(b"ab"), Some(Bytes::from_static(b"ac")));
        assert_eq!(end(&[b'a', 0xff, 0xff]), Some(Bytes::from_static(b"b")));
        assert_eq!((end(&[0xff]), end(b"")), (None, None));
        assert!(Span::all().contains(b"") && Span::One("k".into()).contains(b"k"));
    }
}
