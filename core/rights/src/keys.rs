//! Rights to ranges of keys in the key-value store, as the etcd API grants them.

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::permission::Quoted;
use crate::{KV, Kind, Names, Permission};

/// A range of keys in etcd's notation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct KeyRange {
    /// The first key.
    pub key: Vec<u8>,
    /// The exclusive end. Empty for a single key, and one zero byte for a range without an end.
    pub range_end: Vec<u8>,
}

impl KeyRange {
    /// The keys that `permission` applies to; `None` if it is for another service.
    pub fn of(permission: &Permission) -> Option<Self> {
        if ![KV, "*"].contains(&permission.service.as_str()) {
            return None;
        }
        Some(match permission.prefix.as_bytes() {
            [] => Self { key: vec![0], range_end: vec![0] },
            // UTF-8 has no byte 0xff, so `last + 1` cannot overflow.
            key @ [before @ .., last] => {
                Self { key: key.into(), range_end: [before, &[last + 1]].concat() }
            }
        })
    }

    /// The exclusive end; `None` if there is none.
    fn end(&self) -> Option<Vec<u8>> {
        match self.range_end[..] {
            [] => Some([&self.key[..], &[0]].concat()),
            [0] => None,
            _ => Some(self.range_end.clone()),
        }
    }
}

/// The right to a range of keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyGrant {
    pub range: KeyRange,
    /// Whether they may be read and watched.
    pub reads: bool,
    /// Whether they may be written.
    pub writes: bool,
}

impl fmt::Display for KeyGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = match (self.reads, self.writes) {
            (true, true) => "read,write,watch",
            (true, false) => "read,watch",
            (false, _) => "write",
        };
        let key = Quoted(&self.range.key);
        match &self.range.range_end[..] {
            [] => write!(f, "{kinds} on {KV} key {key}"),
            [0] => write!(f, "{kinds} on {KV} from {key} on"),
            end => write!(f, "{kinds} on {KV} from {key} to {}", Quoted(end)),
        }
    }
}

/// A union of key ranges: sorted, and neither overlapping nor adjacent.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeySet(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl KeySet {
    /// The keys to which any of these permissions and grants allows a request of this kind.
    pub fn allowed(kind: Kind, permissions: &[Permission], grants: &[KeyGrant]) -> Self {
        let permitted =
            permissions.iter().filter(|other| [kind, Kind::Admin].contains(&other.kind));
        let granted = grants.iter().filter(|grant| match kind {
            Kind::Read | Kind::Watch => grant.reads,
            Kind::Write => grant.writes,
            Kind::Admin => false,
        });
        let mut ranges: Vec<_> = permitted
            .filter_map(KeyRange::of)
            .chain(granted.map(|grant| grant.range.clone()))
            .collect();
        ranges.sort();
        let mut merged: Vec<(Vec<u8>, Option<Vec<u8>>)> = Vec::new();
        for range in ranges {
            let end = range.end();
            match merged.last_mut() {
                Some((_, last)) if last.as_ref().is_none_or(|last| range.key <= *last) => {
                    *last = last.take().zip(end).map(|(last, end)| last.max(end));
                }
                _ => merged.push((range.key, end)),
            }
        }
        Self(merged)
    }

    /// Whether the set contains all of these keys. [`Names::One`] is a single key.
    pub fn contains(&self, names: Names<'_>) -> bool {
        let start = match names {
            Names::Any => return !self.0.is_empty(),
            // No key is empty, so the first key is one zero byte.
            Names::All | Names::One([]) | Names::Range([], _) => &[0],
            Names::One(start) | Names::Range(start, _) => start,
        };
        let before = &self.0[..self.0.partition_point(|(first, _)| &first[..] <= start)];
        match (before.last(), names) {
            (Some((_, None)), _) => true,
            (Some((_, Some(limit))), Names::One(_)) => start < &limit[..],
            (Some((_, Some(limit))), Names::Range(_, Some(end))) => {
                start < &limit[..] && end <= &limit[..]
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_contained_exactly_if_each_of_its_keys_is_granted() {
        let bounds: [&[u8]; 6] = [b"\0", b"a", b"a\0", b"b", b"c", b"d"];
        let keys: [&[u8]; 9] = [b"\0", b"\0x", b"a", b"a\0", b"ax", b"b", b"bx", b"c", b"dx"];
        let is_in = |key: &[u8], range: &KeyRange| {
            &range.key[..] <= key && range.end().is_none_or(|end| key < &end[..])
        };
        let mut ranges = Vec::new();
        for key in bounds {
            let ends = bounds.into_iter().filter(|end| *end > key).chain([&b"\0"[..]]);
            ranges.extend(ends.map(|end| KeyRange { key: key.into(), range_end: end.into() }));
        }
        ranges.push(KeyRange { key: b"a".into(), range_end: Vec::new() });
        for pair in ranges.iter().flat_map(|one| ranges.iter().map(move |other| [one, other])) {
            let grants =
                pair.map(|range| KeyGrant { range: range.clone(), reads: true, writes: false });
            let set = KeySet::allowed(Kind::Watch, &[], &grants);
            let is_granted = |key: &[u8]| pair.iter().any(|range| is_in(key, range));
            for key in keys {
                assert_eq!(set.contains(Names::One(key)), is_granted(key), "{pair:?} {key:?}");
            }
            for asked in &ranges {
                let expected = keys.into_iter().filter(|key| is_in(key, asked)).all(is_granted);
                let end = asked.end();
                let names = Names::Range(&asked.key, end.as_deref());
                assert_eq!(set.contains(names), expected, "{pair:?} {asked:?}");
            }
            assert!(!KeySet::allowed(Kind::Write, &[], &grants).contains(Names::Any));
        }
    }
}
