//! Scenarios of weak deletions, full or slow disks, dropped keyspaces and recovery.

use synod_engine::SmallSet;
use synod_store_core::{Backlog, Layout, Members, RingChange};

use super::*;
use crate::machine::Memory;

const LARGE_BYTES: usize = 10_000;

fn put_large(key: u32) -> Call {
    let value = Some(vec![7; LARGE_BYTES].into());
    call(Operation::Put { key: key.to_string().into(), value, context: None }, 2)
}

fn without_repair() -> Config {
    Config { repair_ms: 1 << 30, round_ms: 1 << 30, ..config() }
}

impl Scenario {
    fn disk(&self, node: u64) -> Memory {
        self.world.borrow().disks[&NodeId(node)].clone()
    }

    pub(super) fn change(&mut self, change: RingChange) {
        self.world.borrow_mut().ring.change(change).unwrap();
        self.wait(5);
    }

    fn has_row(&self, node: u64, keyspace: u8, key: &'static str) -> bool {
        self.world.borrow().inspect(NodeId(node)).row_of(keyspace, key.into()).unwrap().is_some()
    }

    fn serves(&self, node: u64) -> bool {
        let nodes = self.sim.engine(NodeId(node)).unwrap().view().nodes;
        nodes.iter().any(|other| other.node.0 == node && other.trouble.is_none())
    }

    fn is_absent(&mut self, node: u64, read: Call) -> bool {
        self.call(node, read).unwrap().entries[0].values.is_empty()
    }
}

#[test]
fn a_weak_deletion_removes_an_earlier_value_on_dead_nodes_but_no_later_one() {
    let mut scenario = scenario(3, config(), 1);
    scenario.kill(3);
    scenario.call(1, put("k", Some("secret"), 2)).unwrap();
    scenario.kill(1);
    scenario.kill(2);
    scenario.sim.restart(NodeId(3));
    scenario.wait(1);
    scenario.call(3, put("k", None, 1)).unwrap();
    scenario.call(3, put("later", None, 1)).unwrap();
    scenario.kill(3);
    scenario.sim.restart(NodeId(1));
    scenario.wait(1);
    scenario.call(1, put("later", Some("kept"), 1)).unwrap();
    scenario.settle();
    assert!(scenario.is_absent(1, get(3)));
    let later = scenario.call(1, call(Operation::Get("later".into()), 3)).unwrap();
    assert_eq!(later.entries[0].values, ["kept"]);
}

#[test]
fn a_weak_deletion_needs_a_good_clock_only_if_an_owner_is_missing() {
    let mut scenario = scenario(3, without_repair(), 1);
    scenario.world.borrow_mut().clocks_ahead.insert(NodeId(3), Duration::from_secs(60));
    scenario.wait(5);
    scenario.call(1, put("k", Some("v"), 1)).unwrap();
    let deleted = scenario.call(3, put("k", None, 1)).unwrap();
    assert_eq!(deleted.guarantee, Guarantee::Eventual);
    assert!(scenario.is_absent(1, get(3)));
    scenario.kill(2);
    assert!(scenario.refusal(3, put("k", None, 1)).contains("has a clock"));
}

#[test]
fn an_owner_stores_a_hinted_row_once_and_hands_it_off() {
    let mut scenario = scenario(3, Config { page_rows: 1_000, ..without_repair() }, 1);
    scenario.kill(3);
    (0..120).for_each(|key| drop(scenario.call(1, put_large(key)).unwrap()));
    scenario.wait(1);
    assert_eq!(scenario.holdings(1).hints, 120);
    assert!(scenario.disk(1).size_bytes() < 125 * LARGE_BYTES);
    scenario.sim.restart(NodeId(3));
    scenario.wait(5);
    assert_eq!((scenario.holdings(1).hints, scenario.holdings(3).keys), (0, 120));
}

#[test]
fn hints_take_a_quarter_of_the_room_at_most_and_repair_brings_the_rest() {
    let mut scenario = scenario(5, config(), 1);
    scenario.kill(3);
    scenario.disk(1).set_room(20 * LARGE_BYTES as u64);
    (0..100).for_each(|key| drop(scenario.call(1, put_large(key)).unwrap()));
    scenario.wait(1);
    let owned_bytes = scenario.holdings(1).keys as usize * LARGE_BYTES;
    assert!(scenario.disk(1).size_bytes() < owned_bytes + 7 * LARGE_BYTES);
    scenario.sim.restart(NodeId(3));
    scenario.wait(30);
    assert_eq!((1..=5).map(|node| scenario.holdings(node).keys).sum::<u64>(), 300);
}

#[test]
fn full_disks_take_deletions_but_no_values() {
    let mut scenario = scenario(3, config(), 1);
    scenario.call(1, put("k", Some("v"), 3)).unwrap();
    (1..=3).for_each(|node| scenario.sim.fill_disk(NodeId(node), Duration::from_secs(600)));
    scenario.wait(1);
    assert!(scenario.refusal(1, put("other", Some("v"), 1)).contains("nearly full"));
    scenario.call(1, put("k", None, 3)).unwrap();
    assert!(scenario.is_absent(2, get(1)));
}

#[test]
fn a_stalled_disk_refuses_writes_serves_reads_and_is_not_settled() {
    let mut scenario = scenario(3, config(), 1);
    scenario.call(1, put("k", Some("v"), 3)).unwrap();
    scenario.disk(3).set_backlog(Backlog::Stalled);
    let error = scenario.call(3, put("other", Some("v"), 3)).unwrap_err();
    assert!(error.to_string().contains("node 3 is overloaded"), "{error}");
    assert!(!scenario.is_absent(3, get(3)));
    scenario.wait(1);
    let view = |node| scenario.sim.engine(NodeId(node)).unwrap().view();
    assert!(view(3).to_string().contains("node 3 has a stalled flush"));
    assert!(!view(1).is_settled());
    scenario.disk(3).set_backlog(Backlog::Clear);
    scenario.settle();
    scenario.call(3, put("other", Some("v"), 3)).unwrap();
}

#[test]
fn a_dropped_keyspace_leaves_no_row_even_on_a_node_that_was_dead() {
    let mut scenario = scenario(3, config(), 1);
    let keyspace = Keyspace { name: "old".into(), n: 3, conflicts: Conflicts::Siblings };
    let old = |call| Call { keyspace: "old".into(), ..call };
    scenario.change(RingChange::Create(keyspace.clone()));
    scenario.call(1, old(put("k", Some("v"), 3))).unwrap();
    scenario.call(1, put("k", Some("stays"), 3)).unwrap();
    scenario.kill(3);
    scenario.call(1, old(put("hinted", Some("v"), 2))).unwrap();
    scenario.change(RingChange::Drop("old".into()));
    assert!(scenario.refusal(1, old(get(1))).contains("no keyspace"));
    assert_eq!((scenario.holdings(1).keys, scenario.holdings(1).hints), (1, 0));
    // The first takes a new place, the second the place of the dropped keyspace.
    for place in [2, 1] {
        scenario.change(RingChange::Create(keyspace.clone()));
        assert_eq!(scenario.world.borrow().ring.keyspace("old").unwrap().0, place);
        scenario.settle();
        assert!(scenario.is_absent(3, old(get(3))));
        scenario.call(1, old(put("k", Some("v"), 3))).unwrap();
        scenario.change(RingChange::Drop("old".into()));
        scenario.wait(30);
    }
    assert_eq!([1, 2, 3].map(|node| scenario.holdings(node).keys), [1; 3]);
}

#[test]
fn a_survivor_serves_alone_and_takes_back_nodes_with_rings_that_it_never_saw() {
    let mut scenario = scenario(3, without_repair(), 1);
    scenario.call(1, put("k", Some("old"), 3)).unwrap();
    scenario.kill(3);
    let known = scenario.world.borrow().ring.clone();
    for name in ["a", "b", "c", "d", "e", "f"] {
        let keyspace = Keyspace { name: name.into(), n: 1, conflicts: Conflicts::Siblings };
        scenario.change(RingChange::Create(keyspace));
    }
    scenario.kill(1);
    scenario.kill(2);
    scenario.world.borrow_mut().ring = known;
    scenario.world.borrow_mut().members =
        Some(Members { holders: [NodeId(3)].into(), ..Members::default() });
    scenario.sim.restart(NodeId(3));
    scenario.wait(10);
    assert!(!scenario.is_absent(3, get(1)));
    scenario.call(3, put("k", Some("new"), 1)).unwrap();
    scenario.toggle(NodeId(1));
    scenario.toggle(NodeId(2));
    scenario.settle();
    assert_eq!(scenario.call(1, get(3)).unwrap().entries[0].values, ["new"]);
}

#[test]
fn a_disk_that_returns_after_it_was_replaced_keeps_its_rows_out_of_service() {
    let mut scenario = scenario(3, config(), 1);
    scenario.kill(3);
    scenario.call(1, put("k", Some("only on two disks"), 2)).unwrap();
    let lost = [1, 2].map(|node| (NodeId(node), scenario.disk(node)));
    lost.iter().for_each(|(node, _)| scenario.wipe(*node));
    scenario.sim.restart(NodeId(3));
    scenario.settle();
    assert!(scenario.is_absent(3, get(3)));

    for (node, disk) in lost {
        scenario.kill(node.0);
        scenario.world.borrow_mut().disks.insert(node, disk);
        scenario.sim.restart(node);
        scenario.wait(10);
        assert!(scenario.has_row(node.0, 0, "k") && !scenario.serves(node.0));
    }
}

#[test]
fn a_disk_that_was_replaced_during_a_drain_keeps_its_rows_out_of_service() {
    let mut scenario = scenario(3, config(), 1);
    scenario.call(1, put("k", Some("v"), 3)).unwrap();

    // The drain cannot end without node 3.
    scenario.kill(3);
    scenario.toggle(NodeId(1));
    scenario.wait(5);
    let lost = scenario.disk(1);
    scenario.wipe(NodeId(1));
    scenario.toggle(NodeId(1));
    scenario.sim.restart(NodeId(3));
    scenario.settle();

    scenario.kill(1);
    scenario.world.borrow_mut().disks.insert(NodeId(1), lost);
    scenario.sim.restart(NodeId(1));
    scenario.wait(10);
    assert!(scenario.has_row(1, 0, "k") && !scenario.serves(1));
}

#[test]
fn a_disk_that_was_lost_during_a_drain_does_not_count_as_drained() {
    for is_lost in [true, false] {
        let mut scenario = scenario(3, config(), 1);
        scenario.call(1, put("k", Some("v"), 3)).unwrap();

        // The drain cannot end without node 3.
        scenario.kill(3);
        scenario.toggle(NodeId(1));
        scenario.wait(5);
        let disk = scenario.disk(1);
        if is_lost {
            scenario.wipe(NodeId(1));
        }
        scenario.sim.restart(NodeId(3));
        scenario.settle();

        scenario.kill(1);
        scenario.world.borrow_mut().disks.insert(NodeId(1), disk);
        scenario.sim.restart(NodeId(1));
        scenario.toggle(NodeId(1));
        scenario.wait(30);
        assert!(scenario.has_row(1, 0, "k"));
        assert_eq!(scenario.serves(1), !is_lost);
    }
}

#[test]
fn a_node_that_was_removed_while_it_was_down_is_emptied_only_if_others_had_its_rows() {
    for copies in [1, 3] {
        let mut scenario = scenario(3, config(), 1);
        let keyspace = Keyspace { name: "other".into(), n: copies, conflicts: Conflicts::Siblings };
        scenario.change(RingChange::Create(keyspace));
        let write = Call { keyspace: "other".into(), ..put("k", Some("v"), copies) };
        scenario.call(1, write).unwrap();
        let owner = (1..=3).find(|node| scenario.has_row(*node, 1, "k")).unwrap();

        scenario.kill(owner);
        let all = scenario.world.borrow().members.clone();
        let holders = (1..=3).filter(|node| *node != owner).map(NodeId).collect();
        scenario.world.borrow_mut().members = Some(Members { holders, ..Members::default() });
        scenario.wait(10);
        scenario.world.borrow_mut().members = all;
        scenario.sim.restart(NodeId(owner));
        scenario.wait(10);
        assert!(scenario.has_row(owner, 1, "k"));
        assert_eq!(scenario.serves(owner), copies == 3);
    }
}

#[test]
fn a_node_is_needed_by_the_keyspaces_that_may_have_a_write_nowhere_else() {
    let mut scenario = scenario(3, config(), 1);
    let keyspace = Keyspace { name: "single".into(), n: 1, conflicts: Conflicts::Siblings };
    scenario.change(RingChange::Create(keyspace));
    let layout = Layout::of(scenario.world.borrow().ring.clone());
    let [owners, _] = layout.locate("single", "k".into()).unwrap();
    let mut up: SmallSet<_> = (1..=3).map(NodeId).filter(|node| *node != owners[0]).collect();
    assert_eq!(layout.keyspaces_that_need(owners[0], &up), ["single"]);
    assert_eq!(layout.keyspaces_without_quorum(&up), ["single"]);
    up.pop_first();
    assert_eq!(layout.keyspaces_that_need(owners[0], &up), ["default", "single"]);
    assert!(layout.keyspaces_that_need(NodeId(9), &up).is_empty());
}
