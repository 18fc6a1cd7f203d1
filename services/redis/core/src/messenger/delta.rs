//! A list of items as its difference from an earlier list, the *base*.
//!
//! A delta refers to its base and not to the delta before it, so deltas may be lost or reordered.
//! A base is named by its hash, so a restart of either side cannot confuse two bases.

use alloc::vec::Vec;
use core::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum number of changed items in a delta. A host has one for each shard that it leads.
const MAX_PATCHES: usize = 8;
/// Maximum size of the change in one item. The start of a lease takes up to 10 bytes.
const MAX_PATCH_BYTES: usize = 16;

/// A list of encoded items. Without its base, its size does not depend on that of the list.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Delta {
    base_hash: u64,
    /// Included if the base is new, or the receiver has asked for it.
    base: Option<Vec<Bytes>>,
    /// Sorted by item.
    patches: Vec<Patch>,
}

/// Replaces the bytes `start..end` of one item of the base.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
struct Patch {
    item: u32,
    start: u32,
    end: u32,
    bytes: Bytes,
}

/// The list that deltas refer to.
#[derive(Clone, Hash, Default)]
pub(super) struct Base {
    hash: u64,
    items: Vec<Bytes>,
}

/// The sender of a series of lists.
#[derive(Clone, Hash, Default)]
pub(super) struct Encoder {
    base: Base,
    /// The difference between the base and the last list.
    patches: Vec<Patch>,
}

impl Delta {
    pub(super) fn has_base(&self) -> bool {
        self.base.is_some()
    }
}

impl Encoder {
    /// The delta of the next list. A list that differs much from the base becomes the new base.
    pub(super) fn encode<T: Serialize>(&mut self, items: &[T]) -> Delta {
        let encode = |item| Bytes::from(synod_codec::to_vec(item));
        let items: Vec<_> = items.iter().map(encode).collect();
        if let Some(patches) = self.base.small_patches(&items) {
            self.patches.clone_from(&patches);
            return Delta { base_hash: self.base.hash, base: None, patches };
        }

        let hash = items.iter().fold(0, |hash, item| synod_codec::hash_chained(hash, item));
        *self = Self { base: Base { hash, items }, patches: Vec::new() };
        self.last_with_base()
    }

    /// The delta of the last list, for a receiver that lacks the base.
    pub(super) fn last_with_base(&self) -> Delta {
        let base = Some(self.base.items.clone());
        Delta { base_hash: self.base.hash, base, patches: self.patches.clone() }
    }
}

impl Base {
    /// The patches that turn this base into `items`, unless they exceed the limits.
    fn small_patches(&self, items: &[Bytes]) -> Option<Vec<Patch>> {
        if items.len() != self.items.len() {
            return None;
        }
        let pairs = (0..).zip(self.items.iter().zip(items));
        let changed = pairs.filter(|(_, (old, new))| old != new);
        let patches = Vec::from_iter(changed.map(|(item, (old, new))| Patch::of(item, old, new)));
        let is_small = |patch: &Patch| patch.bytes.len() <= MAX_PATCH_BYTES;
        (patches.len() <= MAX_PATCHES && patches.iter().all(is_small)).then_some(patches)
    }

    /// The items of a delta, whose base replaces this one if it is included. `None` if the delta has
    /// another base, or is malformed.
    pub(super) fn restore<T: DeserializeOwned>(&mut self, delta: Delta) -> Option<Vec<T>> {
        if let Some(items) = delta.base {
            *self = Self { hash: delta.base_hash, items };
        }
        if self.hash != delta.base_hash {
            return None;
        }

        let mut patches = delta.patches.iter().peekable();
        let decode = |(item, bytes): (u32, &Bytes)| match patches.next_if(|next| next.item == item)
        {
            Some(patch) => synod_codec::decode(&patch.apply(bytes)?).ok(),
            None => synod_codec::decode(bytes).ok(),
        };
        let items = (0..).zip(&self.items).map(decode).collect::<Option<_>>()?;
        patches.next().is_none().then_some(items)
    }
}

impl Patch {
    /// The bytes of `new` between the start and the end that it shares with `old`.
    fn of(item: u32, old: &[u8], new: &Bytes) -> Self {
        let start = old.iter().zip(new).take_while(|(old, new)| old == new).count();
        let backwards = old[start..].iter().rev().zip(new[start..].iter().rev());
        let suffix = backwards.take_while(|(old, new)| old == new).count();
        let bytes = new.slice(start..new.len() - suffix);
        Self { item, start: start as u32, end: (old.len() - suffix) as u32, bytes }
    }

    fn apply(&self, old: &[u8]) -> Option<Vec<u8>> {
        let (before, after) = old.split_at_checked(self.end as usize)?;
        Some([before.get(..self.start as usize)?, &self.bytes, after].concat())
    }
}

impl fmt::Display for Delta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let base = if self.has_base() { "the enclosed base" } else { "base" };
        write!(f, "{} changes of {base} {:016x}", self.patches.len(), self.base_hash)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use synod_engine::Random;

    use super::*;

    #[test]
    fn a_delta_restores_its_own_list_or_nothing_in_any_order() {
        let mut random = Random::new(1);
        let (mut encoder, mut base) = (Encoder::default(), Base::default());
        let mut list: Vec<Vec<u64>> = vec![vec![0; 20]; 12];
        let mut in_flight = Vec::new();
        let mut restored_from_patches = 0;
        for _ in 0..5_000 {
            // The numbers have encodings of all lengths.
            let item = random.below(list.len() as u64) as usize;
            list[item][random.below(20) as usize] = random.bits() >> random.below(64);
            if random.chance(20_000) {
                list.resize(1 + random.below(12) as usize, vec![0; 20]);
            }
            in_flight.push((encoder.encode(&list), list.clone()));
            assert_eq!(Base::default().restore(encoder.last_with_base()), Some(list.clone()));

            while !in_flight.is_empty() && random.chance(700_000) {
                let (delta, sent) = in_flight.remove(random.below(in_flight.len() as u64) as usize);
                let has_base = delta.has_base();
                match base.restore::<Vec<u64>>(delta) {
                    Some(restored) => {
                        assert_eq!(restored, sent);
                        restored_from_patches += u32::from(!has_base);
                    }
                    None => assert!(!has_base),
                }
            }
        }
        assert!(restored_from_patches > 1_000, "{restored_from_patches}");
    }

    #[test]
    fn a_patch_outside_of_its_base_restores_nothing() {
        let whole = Encoder::default().encode(&[7_u8]);
        for (item, start, end) in [(1, 0, 1), (0, 1, 0), (0, 0, 2), (0, u32::MAX, u32::MAX)] {
            let patches = vec![Patch { item, start, end, bytes: Bytes::from_static(&[8]) }];
            assert_eq!(Base::default().restore::<u8>(Delta { patches, ..whole.clone() }), None);
        }
    }
}
