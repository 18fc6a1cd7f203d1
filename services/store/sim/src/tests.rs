//! Random runs, injected bugs, and scripted cluster scenarios.

mod expiry;
mod extremes;
mod idle;
mod lab;
mod operations;
mod recovery;
mod syncs;

use std::collections::BTreeSet;
use std::time::Duration;

use synod_engine::{Engine, NodeId, Without};
use synod_sim::{Mix, Plan, Swarm, Verdict};
use synod_store_core::{
    Call, Command, Config, Conflicts, Error, Guarantee, Holdings, Keyspace, Level, MAX_SIBLINGS,
    Operation, Tuning,
};

use crate::cluster::Cluster;
use crate::{MIXES, POINTS, RULES, run, staleness};

fn plan(seed: u64) -> Plan {
    Plan { seed, mix: MIXES[seed as usize % MIXES.len()].clone(), ..Plan::default() }
}

#[test]
fn reads_are_regular_and_nothing_is_lost_whatever_the_faults() {
    let summary =
        Swarm::new(synod_skip::seeds(200)).run(|seed| run(plan(seed), Without::default()).report);
    assert!(summary.failures.is_empty(), "{summary}");
    if synod_skip::has_all_seeds() {
        assert_eq!(summary.missed(POINTS), [""; 0]);
    }
    assert_eq!(run(plan(1), Without::default()).report, run(plan(1), Without::default()).report);
}

/// A lost node that still sent its hello message counted as writable, so hints waited forever for
/// the ring to be complete.
#[test]
fn hints_are_handed_off_though_a_node_whose_data_is_lost_still_runs() {
    let report = run(plan(3_473), Without::default()).report;
    assert!(report.verdict.is_sound(), "{report}");
}

/// A deletion with W = R = 1 missed a value on another owner, which then survived as its sibling.
#[test]
fn a_weak_deletion_takes_effect() {
    let report = run(plan(14), Without::default()).report;
    assert!(report.verdict.is_sound(), "{report}");
}

#[test]
#[ignore = "long: computes for most of a minute"]
fn each_rule_taken_out_loses_or_resurrects_a_value() {
    for rule in RULES {
        let rules = Without::named(RULES, &[rule]).unwrap();
        let is_found =
            |seed: &u64| matches!(run(plan(*seed), rules).report.verdict, Verdict::Violated(_));
        let seed = (0..3_000).find(is_found);
        assert!(seed.is_some(), "{rule} is not missed");
    }
}

#[test]
fn only_quorums_that_do_not_overlap_read_stale_values_and_not_for_long() {
    let stale = staleness::measure([3, 1, 1], 300, 1).stale;
    assert!(stale[0] > 0 && stale[3] == 0, "{stale:?}");
    assert_eq!(staleness::measure([3, 2, 2], 300, 1).stale, [0; 4]);
}

type Scenario = Cluster;

fn config() -> Config {
    Config { partition_bits: 3, page_rows: 7, round_ms: 1_000, ..Config::new(NodeId(0)) }
}

fn scenario(nodes: u64, config: Config, seed: u64) -> Scenario {
    let plan = Plan { seed, mix: Mix::CALM, ..Plan::default() };
    let mut scenario = Cluster::new(plan, config, nodes, nodes, Vec::new());
    scenario.settle();
    scenario
}

fn call(operation: Operation, copies: u8) -> Call {
    let tuning = Tuning::of(Some(Level::Count(copies)), Some(Level::Count(copies)), false);
    Call { keyspace: "default".into(), operation, tuning }
}

fn put(key: &str, value: Option<&'static str>, copies: u8) -> Call {
    call(
        Operation::Put { key: key.to_owned().into(), value: value.map(Into::into), context: None },
        copies,
    )
}

fn get(copies: u8) -> Call {
    call(Operation::Get("k".into()), copies)
}

impl Scenario {
    fn wait(&mut self, seconds: u64) {
        self.sim.run_for(Duration::from_secs(seconds));
        assert_eq!(*self.sim.verdict(), Verdict::Sound);
    }

    fn kill(&mut self, node: u64) {
        self.sim.crash(NodeId(node));
        self.wait(1);
    }

    fn holdings(&self, node: u64) -> Holdings {
        let nodes = self.sim.engine(NodeId(node)).unwrap().view().nodes;
        nodes.iter().find(|it| it.node.0 == node).unwrap().holdings.unwrap()
    }

    fn refusal(&mut self, node: u64, call: Call) -> String {
        match self.call(node, call) {
            Err(Error::Unavailable(why) | Error::Invalid(why)) => why,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn with_two_of_three_dead_one_copy_is_written_and_handed_off_and_two_are_refused() {
    let mut scenario = scenario(3, Config { repair_ms: 1 << 30, round_ms: 1 << 30, ..config() }, 1);
    scenario.world.borrow_mut().members = None;
    scenario.sim.isolate(&[NodeId(1)]);
    scenario.wait(2);
    let why = scenario.refusal(1, put("other", Some("two"), 2));
    assert_eq!(
        why,
        "W = 2, but only 1 of the copies can be reached; node 2 is down; node 3 is down"
    );
    assert_eq!(scenario.call(1, put("k", Some("one"), 1)).unwrap().guarantee, Guarantee::Eventual);
    scenario.wait(1);
    assert_eq!(scenario.holdings(1).hints, 1);
    scenario.sim.heal();
    scenario.wait(3);
    assert_eq!(
        [1, 2, 3].map(|node| (scenario.holdings(node).keys, scenario.holdings(node).hints)),
        [(1, 0); 3]
    );
}

#[test]
fn a_hint_is_handed_off_after_a_restart() {
    let forgetful = Without::named(RULES, &["hint_is_durable"]).unwrap();
    for (rules, expected_keys) in [(Without::default(), [1, 1, 1]), (forgetful, [1, 0, 0])] {
        // Without repair, only the hint can bring the write to the other owners.
        let config = Config { repair_ms: 1 << 30, round_ms: 1 << 30, rules, ..config() };
        let mut scenario = scenario(3, config, 1);
        scenario.world.borrow_mut().members = None;
        scenario.sim.isolate(&[NodeId(1)]);
        scenario.wait(2);
        scenario.call(1, put("k", Some("v"), 1)).unwrap();
        scenario.wait(1);
        assert_eq!(scenario.holdings(1).hints, 1);

        scenario.kill(1);
        scenario.sim.restart(NodeId(1));
        scenario.sim.heal();
        scenario.wait(5);
        assert_eq!([1, 2, 3].map(|node| scenario.holdings(node).keys), expected_keys);
    }
}

#[test]
fn quorum_writes_do_not_wait_for_a_node_that_is_up_but_answers_late() {
    let mut scenario = scenario(5, config(), 1);
    for number in 0..100 {
        // Each pause is too short to close the node's links.
        scenario.sim.pause(NodeId(5), Duration::from_millis(500));
        let began = scenario.sim.now();
        scenario.call(1, put(&format!("k{number}"), Some("v"), 2)).unwrap();
        let took = scenario.sim.now() - began;
        assert!(number < 10 || took < Duration::from_millis(100), "write {number}: {took:?}");
        scenario.wait(1);
    }
}

#[test]
fn a_read_repairs_the_owner_that_is_behind() {
    let mut scenario =
        scenario(3, Config { repair_ms: 1 << 30, round_ms: 1 << 30, max_hints: 0, ..config() }, 1);
    scenario.sim.fill_disk(NodeId(3), Duration::from_secs(3));
    scenario.wait(1);
    assert!(
        scenario
            .refusal(1, put("k", Some("v"), 3))
            .ends_with("node 3 has a disk that is nearly full")
    );
    scenario.call(3, put("k", Some("v"), 2)).unwrap();
    scenario.wait(10);
    assert_eq!(scenario.holdings(3).keys, 0);
    scenario.call(1, get(1)).unwrap();
    scenario.wait(1);
    assert_eq!(scenario.holdings(3).keys, 1);
}

#[test]
fn a_deletion_waits_for_a_dead_node_and_is_not_undone_by_one_that_was_removed_and_returns() {
    let mut scenario = scenario(3, config(), 1);
    scenario.call(1, put("k", Some("old"), 3)).unwrap();
    scenario.kill(3);
    scenario.call(1, put("k", None, 2)).unwrap();
    scenario.wait(600);
    assert_eq!(scenario.holdings(1).tombstones, 1);
    scenario.world.borrow_mut().members.as_mut().unwrap().holders.remove(&NodeId(3));
    scenario.wait(60);
    assert_eq!(scenario.holdings(1).tombstones, 0);
    scenario.toggle(NodeId(3));
    scenario.settle();
    assert!(scenario.call(3, get(3)).unwrap().entries[0].values.is_empty());
}

#[test]
fn a_scan_shows_each_key_once_though_a_node_is_dead() {
    let mut scenario = scenario(5, config(), 1);
    for number in 0..200 {
        scenario.call(1, put(&number.to_string(), Some("v"), 2)).unwrap();
    }
    scenario.call(1, put("17", None, 2)).unwrap();
    scenario.kill(2);
    let (mut keys, mut next) = (BTreeSet::new(), Some(0));
    while let Some(cursor) = next {
        let page =
            scenario.call(4, call(Operation::Scan { prefix: "1".into(), cursor }, 2)).unwrap();
        assert!(page.entries.into_iter().all(|entry| keys.insert(entry.key)));
        next = page.cursor;
    }
    assert_eq!(keys.len(), 1 + 9 + 100);
    let why = scenario.refusal(4, call(Operation::Scan { prefix: "".into(), cursor: 0 }, 3));
    assert!(why.ends_with("node 2 is down"), "{why}");
}

#[test]
fn siblings_are_bounded_and_one_write_replaces_them_all() {
    let mut scenario = scenario(3, config(), 1);
    let context = Some(scenario.call(1, get(2)).unwrap().entries.remove(0).context);
    let sibling = call(Operation::Put { key: "k".into(), value: Some("v".into()), context }, 3);
    (0..MAX_SIBLINGS).for_each(|_| drop(scenario.call(1, sibling.clone()).unwrap()));
    assert!(scenario.refusal(2, sibling).contains("more than 32 siblings"));
    assert_eq!(scenario.call(3, get(2)).unwrap().entries[0].values.len(), MAX_SIBLINGS);
    scenario.call(2, put("k", Some("one"), 2)).unwrap();
    assert_eq!(scenario.call(3, get(2)).unwrap().entries[0].values, ["one"]);
}

#[test]
fn a_node_whose_clock_is_ahead_or_behind_refuses_only_what_clocks_decide() {
    for ahead in [&[3][..], &[1, 2]] {
        let mut scenario = scenario(3, config(), 1);
        let keyspace = Keyspace { name: "lww".into(), n: 3, conflicts: Conflicts::LastWriterWins };
        scenario.world.borrow_mut().ring.obey(Command::Create(keyspace)).unwrap();
        scenario
            .world
            .borrow_mut()
            .clocks_ahead
            .extend(ahead.iter().map(|id| (NodeId(*id), Duration::from_secs(60))));
        scenario.wait(5);
        let lww = |call| Call { keyspace: "lww".into(), ..call };
        let why = scenario.refusal(3, lww(put("k", Some("wrong"), 2)));
        assert!(why.contains("node 3 has a clock that is about 60 s off most others"), "{why}");
        scenario.call(3, put("k", Some("siblings need no clock"), 2)).unwrap();
        scenario.call(1, lww(put("k", Some("first"), 2))).unwrap();
        scenario.call(2, lww(put("k", Some("last"), 2))).unwrap();
        let read = scenario.call(3, lww(get(2))).unwrap();
        assert_eq!(
            (&read.entries[0].values[..], read.guarantee),
            (&["last".into()][..], Guarantee::LastWriterWins)
        );
    }
}

#[test]
fn a_node_with_the_rows_of_another_store_is_named_and_changes_nothing() {
    let (mut other, mut scenario) = (scenario(3, config(), 2), scenario(3, config(), 1));
    other.call(1, put("k", Some("theirs"), 3)).unwrap();
    other.wait(30);
    scenario.call(1, put("k", Some("ours"), 3)).unwrap();
    scenario.kill(3);
    let foreign = other.world.borrow().disks[&NodeId(3)].clone();
    scenario.world.borrow_mut().disks.insert(NodeId(3), foreign);
    scenario.sim.restart(NodeId(3));
    scenario.wait(10);
    for (node, copies) in [(3, 1), (1, 3)] {
        let why = scenario.refusal(node, get(copies));
        assert!(why.contains("node 3 has a conflicting ring"), "{why}");
    }
    assert_eq!(other.call(3, get(3)).unwrap().entries[0].values, ["theirs"]);
    scenario.wipe(NodeId(3));
    scenario.settle();
    assert_eq!(scenario.call(3, get(3)).unwrap().entries[0].values, ["ours"]);
}

#[test]
fn an_old_copy_of_a_disk_brings_no_deleted_key_back() {
    let mut scenario = scenario(3, config(), 1);
    scenario.call(1, put("k", Some("old"), 3)).unwrap();
    let backup = scenario.world.borrow().disks[&NodeId(3)].backup();
    scenario.call(1, put("k", None, 3)).unwrap();
    scenario.wait(60);
    scenario.kill(3);
    scenario.world.borrow_mut().disks.insert(NodeId(3), backup);
    scenario.sim.restart(NodeId(3));
    scenario.wait(30);
    assert!(scenario.call(3, get(2)).unwrap().entries[0].values.is_empty());
    assert!(scenario.refusal(1, get(3)).contains("node 3 has a disk that"));
}

#[test]
fn a_node_whose_disk_is_full_can_leave() {
    let mut scenario = scenario(3, config(), 1);
    scenario.sim.fill_disk(NodeId(3), Duration::from_secs(600));
    scenario.wait(1);
    scenario.call(1, put("k", Some("v"), 2)).unwrap();
    scenario.wait(1);
    scenario.toggle(NodeId(3));
    scenario.wait(30);
    assert_eq!(scenario.world.borrow().ring.incarnation(NodeId(3)), None);
}

#[test]
fn a_stand_in_takes_any_number_of_writes_and_keeps_them_over_a_restart() {
    let mut scenario = scenario(5, config(), 1);
    let [owners, _] = synod_store_core::Layout::of(scenario.world.borrow().ring.clone())
        .locate("default", "k".into())
        .unwrap();
    owners.iter().for_each(|owner| scenario.kill(owner.0));
    let stand_in = (1..=5).find(|id| !owners.contains(&NodeId(*id))).unwrap();
    let mut sloppy = put("k", Some("v"), 1);
    sloppy.tuning.is_sloppy = true;
    for _ in 0..2_000 {
        assert_eq!(scenario.call(stand_in, sloppy.clone()).unwrap().guarantee, Guarantee::Sloppy);
    }
    scenario.kill(stand_in);
    scenario.settle();
    let read = scenario.call(1, get(2)).unwrap().entries.remove(0);
    assert!(read.values == ["v"] && read.context.len() < 40, "{read:?}");
}
