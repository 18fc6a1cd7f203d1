//! Comparison of two nodes' trees: exactly the differing rows are found, at low cost.

use std::collections::{BTreeMap, BTreeSet};

use synod_engine::Random;
use synod_gossip::tree::{Comparison, Digest, Place, Span, Tree, differing};

/// A node's rows, each with its version, and their tree.
#[derive(Clone)]
struct Rows {
    rows: BTreeMap<Place, u64>,
    tree: Tree,
}

impl Rows {
    fn new(depth: u8) -> Self {
        Self { rows: BTreeMap::new(), tree: Tree::new(depth) }
    }

    fn set(&mut self, place: Place, new: Option<u64>) {
        let old = match new {
            Some(version) => self.rows.insert(place, version),
            None => self.rows.remove(&place),
        };
        self.tree.change(place, old, new);
    }

    fn within(&self, span: Span) -> Vec<(Place, u64)> {
        let rows = self.rows.iter().filter(|(place, _)| span.contains(**place));
        rows.map(|(place, version)| (*place, *version)).collect()
    }
}

#[derive(Default, Debug)]
struct Cost {
    messages: usize,
    sums: usize,
    listed: usize,
}

/// All places where the rows of two nodes differ, found as two nodes would.
fn find(here: &Rows, there: &Rows, max_sums: usize) -> (BTreeSet<Place>, Cost) {
    let mut digest: Digest = here.tree.digest(Span::ALL);
    let (mut found, mut cost, mut turn) = (BTreeSet::new(), Cost::default(), [there, here]);
    while !digest.is_empty() {
        cost.messages += 1;
        cost.sums += digest.len();
        let [receiver, sender] = turn;
        let Comparison { rows, absent, crowded, next, .. } =
            receiver.tree.compare(&digest, max_sums);
        for row in rows {
            assert!(found.insert(row), "found once");
        }
        for span in absent {
            assert_eq!(sender.within(span), []);
            found.extend(receiver.within(span).into_iter().map(|(place, _)| place));
        }
        for span in crowded {
            let [ours, theirs] = [receiver, sender].map(|rows| rows.within(span));
            cost.listed += ours.len();
            found.extend(differing(&ours, &theirs));
        }
        digest = next;
        turn.swap(0, 1);
    }
    (found, cost)
}

/// Two nodes with the same `rows` random rows.
fn equal(random: &mut Random, depth: u8, rows: usize) -> [Rows; 2] {
    let mut here = Rows::new(depth);
    (0..rows).for_each(|_| here.set(Place::of(random.bits()), Some(random.bits())));
    [here.clone(), here]
}

/// Overwrites, deletes or adds `changes` rows, each on one of the nodes.
fn part(random: &mut Random, nodes: &mut [Rows; 2], changes: usize) -> BTreeSet<Place> {
    let places: Vec<Place> = nodes[0].rows.keys().copied().collect();
    let mut changed = BTreeSet::new();
    while changed.len() < changes {
        let known = places.get(random.below(places.len().max(1) as u64) as usize);
        let (place, version) = match (random.below(3), known) {
            (0, Some(place)) => (*place, Some(random.bits())),
            (1, Some(place)) => (*place, None),
            _ => (Place::of(random.bits()), Some(random.bits())),
        };
        if changed.insert(place) {
            nodes[random.below(2) as usize].set(place, version);
        }
    }
    changed
}

#[test]
fn every_difference_is_found_and_nothing_else() {
    let mut random = Random::new(1);
    for run in 0..300 {
        let rows = [0, 1, 10, 2000][run % 4];
        let mut nodes = equal(&mut random, [0, 3, 10, 11][run / 4 % 4], rows);
        let changes = random.below(60) as usize;
        let changed = part(&mut random, &mut nodes, changes);
        let (found, cost) = find(&nodes[0], &nodes[1], usize::MAX);
        assert_eq!(found, changed, "run {run}: {cost:?}");
    }
}

#[test]
fn a_difference_costs_three_sums_and_no_list() {
    let mut random = Random::new(2);
    for (changes, messages) in [(0, 1), (1, 1), (10, 5), (100, 8), (1000, 11)] {
        let mut nodes = equal(&mut random, 16, 20_000);
        let changed = part(&mut random, &mut nodes, changes);
        let (found, cost) = find(&nodes[0], &nodes[1], usize::MAX);
        assert_eq!(found, changed);
        assert!(cost.sums <= 1 + 7 * changes / 2, "{changes} changes: {cost:?}");
        assert!(cost.messages <= messages, "{changes} changes: {cost:?}");
        assert!(cost.listed <= changes / 10, "{changes} changes: {cost:?}");
    }
}

#[test]
fn a_new_node_is_seen_to_be_empty_at_once() {
    let mut random = Random::new(3);
    let [full, _] = equal(&mut random, 10, 1000);
    let empty = Rows::new(10);
    for (here, there, messages) in [(&full, &empty, 2), (&empty, &full, 1)] {
        let (found, cost) = find(here, there, 4);
        assert_eq!((found.len(), cost.messages), (1000, messages), "{cost:?}");
    }
}

#[test]
fn a_bounded_message_finds_some_and_the_next_comparison_the_others() {
    let mut random = Random::new(4);
    let mut nodes = equal(&mut random, 12, 5000);
    let mut missing = part(&mut random, &mut nodes, 400);
    let mut rounds = 0;
    while !missing.is_empty() {
        let (found, _) = find(&nodes[0], &nodes[1], 40);
        assert!(!found.is_empty() && found.is_subset(&missing));
        for place in found {
            missing.remove(&place);
            let version = nodes[0].rows.get(&place).copied();
            nodes[1].set(place, version);
        }
        rounds += 1;
    }
    assert!(rounds < 100, "{rounds} rounds");
    assert_eq!(nodes[0].tree, nodes[1].tree);
}

#[test]
fn rows_that_go_leave_nothing_behind() {
    let mut random = Random::new(5);
    let mut rows = Rows::new(6);
    let places: Vec<Place> = (0..500).map(|_| Place::of(random.bits())).collect();
    for version in [Some(1), Some(2), None] {
        places.iter().for_each(|place| rows.set(*place, version));
    }
    assert_eq!(rows.tree, Tree::new(6));
}

#[test]
fn trees_of_different_depths_still_find_all() {
    let mut random = Random::new(7);
    let mut nodes = equal(&mut random, 4, 500);
    let changed = part(&mut random, &mut nodes, 50);
    let mut deep = Rows::new(9);
    nodes[1].rows.iter().for_each(|(place, version)| deep.set(*place, Some(*version)));
    assert_eq!(find(&nodes[0], &deep, usize::MAX).0, changed);
    assert_eq!(find(&deep, &nodes[0], usize::MAX).0, changed);
}
