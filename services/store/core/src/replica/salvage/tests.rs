//! Salvage from the recorded changes of a replica, of which some are lost.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;

use synod_engine::{NodeId, SmallMap, SmallSet};

use super::*;
use crate::row::Content;
use crate::{Clock, Conflicts, Job, Keyspace, Layout, Ring, Visitor, Write};

const NODE: NodeId = NodeId(1);
const FRESH: DiskIncarnation = DiskIncarnation(9);

#[derive(Default)]
struct Journaled {
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Disk for Journaled {
    fn get(&self, key: &[u8]) -> Result<Option<impl AsRef<[u8]>>, Fault> {
        Ok(self.entries.get(key))
    }

    fn scan(&self, range: core::ops::Range<Vec<u8>>, visit: &mut Visitor<'_>) -> Result<(), Fault> {
        _ = self.entries.range(range).all(|(key, value)| visit(key, value).unwrap());
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Fault> {
        self.changes.push((key.into(), value.map(Vec::from)));
        self.entries.remove(key);
        self.entries.extend(value.map(|value| (key.into(), value.into())));
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Fault> {
        Ok(())
    }
}

fn layout(round: u64, lost: &[u64]) -> Arc<Layout> {
    let nodes = SmallMap::from_iter((1..=3).map(|id| (NodeId(id), DiskIncarnation(id))));
    let lost = SmallSet::from_iter(lost.iter().copied().map(NodeId));
    let mut next = nodes.clone();
    next.extend(lost.iter().map(|node| (*node, FRESH)));
    let keyspaces = [Keyspace { name: "k".into(), n: 3, conflicts: Conflicts::Siblings }].into();
    let ring = Ring { epoch: round + 1, round, nodes, next, lost, keyspaces, ..Ring::default() };
    Arc::new(Layout::of(Ring { partition_bits: 2, ..ring }))
}

fn adopt(replica: &mut Replica<Journaled>, layout: Arc<Layout>) {
    replica.adopt(layout).unwrap();
    while replica.chore(None).unwrap() {}
}

/// A replica in `round` that has the key `kept`, and has deleted `deleted` in round 0.
fn original(round: u64) -> Replica<Journaled> {
    let config = Config::new(NODE);
    let mut replica = Replica::open(config, Journaled::default(), DiskIncarnation(1)).unwrap();
    adopt(&mut replica, layout(0, &[]));
    let value = || Content::Value("value".into());
    for (key, content) in [("kept", value()), ("deleted", value()), ("deleted", Content::Deleted)] {
        let write = Write { content, replaces: Clock::default(), is_blind: true, wall_us: 1 };
        replica.work(Job::Write(Address::of(0, key.into()), write)).unwrap();
    }
    (1..=round).for_each(|round| adopt(&mut replica, layout(round, &[])));
    replica
}

/// Salvages `original` without the last write of `key` and without its address.
fn without_write(original: &Replica<Journaled>, key: &'static str) -> Replica<Journaled> {
    let changes = &original.disk.changes;
    let lost = Address::of(0, key.into()).within(ROWS);
    let lost = changes.iter().rposition(|(key, value)| *key == lost && value.is_some());
    let mut salvage = Salvage::new(Journaled::default());
    salvage.begin_journal();
    for (index, (key, value)) in changes.iter().enumerate() {
        match Some(index) == lost {
            true => salvage.lose_unknown().unwrap(),
            false => salvage.keep(key, value.as_deref()).unwrap(),
        }
    }
    salvage.finish(original.config, FRESH).unwrap()
}

#[test]
fn a_round_that_ends_before_the_salvage_revives_no_row() {
    for round in 0..=7 {
        let mut replica = without_write(&original(round), "deleted");
        adopt(&mut replica, layout(round + 1, &[1]));

        // Until then, the other nodes still have the tombstone.
        let is_forgotten = round + 1 >= crate::GRACE_ROUNDS;
        let found = replica.row_of(0, "deleted".into()).unwrap();
        assert!(found.is_none() || !is_forgotten, "round {round}");
    }
}

#[test]
fn a_crash_before_a_tombstone_is_forgotten_revives_no_row() {
    let mut crashed = original(crate::GRACE_ROUNDS - 1);
    crashed.adopt(layout(crate::GRACE_ROUNDS, &[])).unwrap();
    assert_eq!(without_write(&crashed, "deleted").row_of(0, "deleted".into()), Ok(None));

    // Once the journal has the removal, the other rows stay.
    let finished = without_write(&original(crate::GRACE_ROUNDS), "deleted");
    assert_eq!(finished.row_of(0, "deleted".into()), Ok(None));
    assert!(finished.row_of(0, "kept".into()).unwrap().is_some());
}

#[test]
fn a_gap_is_recent_until_a_whole_round_has_followed_it() {
    for round in 0..=4 {
        let gaps = without_write(&original(round), "kept").gaps.unwrap().ranges;
        // The first metadata after the loss is that of round 1.
        assert_eq!(gaps, [Gap { bounds: EVERYTHING, is_recent: round < 3 }], "round {round}");
    }
}

#[test]
fn no_lost_changes_revive_a_row_or_lose_one_outside_the_gaps() {
    let original = original(7);
    let changes = &original.disk.changes;
    let kept = Address::of(0, "kept".into());
    // Each bit of `lost` stands for a change, except the lowest, which says whether their keys are known.
    let are_few_or_adjacent =
        |bits: u32| bits.count_ones() <= 2 || (bits ^ bits << 1).count_ones() == 2;
    for lost in (0..2_u32 << changes.len()).filter(|lost| are_few_or_adjacent(lost >> 1)) {
        let mut salvage = Salvage::new(Journaled::default());
        salvage.begin_journal();
        for (index, (key, value)) in changes.iter().enumerate() {
            match (lost >> (index + 1) & 1, lost & 1) {
                (0, _) => salvage.keep(key, value.as_deref()),
                (_, 0) => salvage.lose_unknown(),
                _ => salvage.lose_entry(key),
            }
            .unwrap();
        }
        let mut replica = salvage.finish(original.config, FRESH).unwrap();
        adopt(&mut replica, layout(7, &[1]));
        assert_eq!(replica.meta.incarnation, FRESH);
        assert_eq!(replica.row_of(0, "deleted".into()), Ok(None), "{lost:b}");

        if replica.row(&kept).unwrap().is_none() {
            let gaps = replica.gaps.as_ref().unwrap().under(NODE, &replica.meta.ring);
            let at = position(0, kept.hash);
            assert!(gaps.iter().any(|gap| gap.covers(at)), "{lost:b}");
            let is_own = |index: u32| changes[index as usize].0 == kept.within(ROWS);
            assert!((lost >> 1).count_ones() > 1 || is_own((lost >> 1).ilog2()), "{lost:b}");
        }
    }
}

#[test]
fn a_write_may_be_lost_only_where_a_quorum_of_owners_have_a_gap() {
    let may_hide = |lost: &[u64], gaps: &[Gap]| {
        let reported = (1..).map(NodeId).zip(gaps.iter().map(|gap| Vec::from([*gap])));
        gaps::may_hide_a_write(&layout(0, lost), NODE, &reported.collect())
    };
    let recent = |bounds| Gap { bounds, is_recent: true };
    assert!(!may_hide(&[1], &[Gap::TOTAL]));
    assert!(!may_hide(&[1, 2, 3], &[[1, 2], [3, 4], [5, 6]].map(recent)));
    assert!(may_hide(&[1, 2], &[[1, 3], [3, 4]].map(recent)));
    assert!(may_hide(&[1, 2], &[recent([1, 2])]), "node 2 has an empty disk, or an older program");

    // An old write has reached all owners.
    let old = Gap { bounds: EVERYTHING, is_recent: false };
    assert!(!may_hide(&[1, 2], &[old, old]));
    assert!(!may_hide(&[1, 2], &[Gap::TOTAL, old]));
    assert!(!may_hide(&[1, 2, 3], &[old, recent([1, 2]), recent([3, 4])]));
    assert!(may_hide(&[1, 2, 3], &[old, old, recent([3, 4])]));
}
