//! The small collections behave like the B-trees, which are the model.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};

use rand_core::{Rng, SeedableRng};
use rand_pcg::Pcg32;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{SmallMap, SmallSet};

/// Encodes `value` in the stored format, and decodes the bytes as another type.
fn recoded<T: DeserializeOwned>(value: &impl Serialize) -> T {
    postcard::from_bytes(&postcard::to_allocvec(value).unwrap()).unwrap()
}

#[test]
fn a_map_behaves_and_is_stored_like_a_b_tree() {
    let mut rng = Pcg32::seed_from_u64(1);
    let mut map = SmallMap::new();
    let mut model = BTreeMap::new();
    for step in 0..2_000_u32 {
        let key = rng.next_u32() % 24;
        match rng.next_u32() % 8 {
            0..3 => assert_eq!(map.insert(key, step), model.insert(key, step)),
            3..5 => assert_eq!(map.entry(key).or_insert(step), model.entry(key).or_insert(step)),
            5..7 => assert_eq!(map.remove(&key), model.remove(&key)),
            _ => assert_eq!(map.pop_first(), model.pop_first()),
        }

        assert_eq!(map.get(&(step % 24)), model.get(&(step % 24)));
        assert!(map.range(key..key + 5).eq(model.range(key..key + 5)));
        assert!(map.range(..=key).eq(model.range(..=key)));
        let later = (Excluded(key), Unbounded);
        assert!(map.range(later).eq(model.range(later)));
        assert_eq!(format!("{map:?}"), format!("{model:?}"));
        assert_eq!(postcard::to_allocvec(&map), postcard::to_allocvec(&model));
        assert_eq!(recoded::<SmallMap<u32, u32>>(&model), map);
    }
}

#[test]
fn a_set_behaves_and_is_stored_like_a_b_tree() {
    let mut rng = Pcg32::seed_from_u64(2);
    let mut sets = [SmallSet::new(), SmallSet::new()];
    let mut models = [BTreeSet::new(), BTreeSet::new()];
    for step in 0..2_000 {
        let item = rng.next_u32() % 6;
        if rng.next_u32() % 2 == 0 {
            assert_eq!(sets[step % 2].insert(item), models[step % 2].insert(item));
        } else {
            assert_eq!(sets[step % 2].remove(&item), models[step % 2].remove(&item));
        }

        let [set, other] = &sets;
        let [model, other_model] = &models;
        assert!(set.union(other).eq(model.union(other_model)));
        assert!(set.intersection(other).eq(model.intersection(other_model)));
        assert!(set.difference(other).eq(model.difference(other_model)));
        assert_eq!(set.is_subset(other), model.is_subset(other_model));
        assert_eq!(set.cmp(other), model.cmp(other_model));
        assert_eq!(format!("{set:?}"), format!("{model:?}"));
        assert_eq!(postcard::to_allocvec(set), postcard::to_allocvec(model));
    }
}

#[test]
fn input_is_sorted_and_the_last_value_of_a_key_counts() {
    let mut rng = Pcg32::seed_from_u64(3);
    for len in 0..200 {
        let keys: Vec<u32> = (0..len).map(|_| rng.next_u32() % 100).collect();
        let entries: Vec<(u32, u32)> = keys.iter().copied().zip(0..).collect();
        let model: BTreeMap<u32, u32> = entries.iter().copied().collect();

        assert!(recoded::<SmallMap<u32, u32>>(&entries).iter().eq(&model));
        assert!(SmallMap::from_iter(entries).iter().eq(&model));
        assert!(recoded::<SmallSet<u32>>(&keys).iter().eq(model.keys()));
        assert!(SmallSet::from_iter(keys).iter().eq(model.keys()));
    }
}
