//! The syncs and round trips that a write waits for, and crashes after a row has spread.

use synod_engine::Token;
use synod_sim::Span;
use synod_store_core::{Layout, Request, TimedCall};

use super::*;
use crate::machine::ALWAYS_PPM;

const SYNC_MS: u64 = 100;
const TRIP_MS: u64 = 10;

/// A store without background work, in which a call's duration shows what it has waited for.
fn timed_store(nodes: u64, rules: Without) -> Scenario {
    let delay = Span::millis(TRIP_MS / 2, TRIP_MS / 2);
    let plan = Plan { mix: Mix { delay, jitter: Span::NONE, ..Mix::CALM }, ..Plan::default() };
    let config = Config { repair_ms: 1 << 30, round_ms: 1 << 30, max_hints: 0, rules, ..config() };
    let mut scenario = Cluster::new(plan, config, nodes, nodes, Vec::new());
    scenario.world.borrow_mut().sync = Duration::ZERO;
    scenario.settle();
    for node in 1..=nodes {
        // The first write of a run also syncs its alias.
        (0..20).for_each(|key| drop(scenario.call(node, put(&key.to_string(), None, 3)).unwrap()));
    }
    (1..=nodes).for_each(|node| scenario.set_sync_ms(node, SYNC_MS));
    scenario
}

fn put_after(context: &str, value: &'static str) -> Call {
    let (value, context) = (Some(value.into()), Some(context.into()));
    call(Operation::Put { key: "k".into(), value, context }, 2)
}

impl Scenario {
    fn set_sync_ms(&self, node: u64, sync_ms: u64) {
        self.world.borrow_mut().exact_syncs.insert(NodeId(node), Duration::from_millis(sync_ms));
    }

    fn context(&mut self) -> String {
        self.call(2, get(2)).unwrap().entries.remove(0).context
    }

    fn duration_ms(&mut self, node: u64, call: Call) -> u64 {
        let began = self.sim.now();
        self.call(node, call).unwrap();
        (self.sim.now() - began).as_millis() as u64
    }

    /// The syncs and the round trips between nodes that a call takes in sequence.
    fn count(&mut self, node: u64, call: Call) -> (u64, u64) {
        self.wait(1);
        // The node answers an invalid call by itself, so that takes only the client's own trip.
        let began = self.sim.now();
        self.call(node, get(9)).unwrap_err();
        let client_ms = (self.sim.now() - began).as_millis() as u64;
        let took_ms = self.duration_ms(node, call) - client_ms;
        (took_ms / SYNC_MS, took_ms % SYNC_MS / TRIP_MS)
    }
}

#[test]
fn a_write_waits_for_one_sync_and_below_the_feature_level_for_two() {
    let mut scenario = timed_store(4, Without::default());
    let layout = Layout::of(scenario.world.borrow().ring.clone());
    let [owners, _] = layout.locate("default", "k".into()).unwrap();
    let other = (1..=4).find(|node| !owners.contains(&NodeId(*node))).unwrap();

    // A coordinator that is no owner needs one more round trip, to the author.
    for (node, to_author) in [(owners[0].0, 0), (other, 1)] {
        for (early_ppm, syncs) in [(ALWAYS_PPM, 1), (0, 2)] {
            scenario.world.borrow_mut().early_ppm = early_ppm;
            assert_eq!(scenario.count(node, put("k", Some("v"), 2)), (syncs, 2 + to_author));
            let context = scenario.context();
            assert_eq!(scenario.count(node, put_after(&context, "w")), (syncs, 1 + to_author));
            assert_eq!(scenario.count(node, put("k", None, 2)), (syncs, 2 + to_author));
        }
    }
}

#[test]
fn a_write_among_others_waits_for_the_running_sync_and_its_own() {
    let mut scenario = timed_store(3, Without::default());
    for turn in 0..10 {
        // Other writes keep all disks busy.
        for number in 0..40 {
            let other = Request::Call(TimedCall::from(put(&number.to_string(), None, 2)));
            let after = Duration::from_millis(20 * number);
            scenario.sim.request_after(after, NodeId(1), Token(number), other);
        }
        scenario.sim.run_for(Duration::from_millis(200 + 11 * turn));
        let took_ms = scenario.duration_ms(1, put("k", Some("v"), 2));
        assert!((SYNC_MS..=2 * SYNC_MS + 3 * TRIP_MS).contains(&took_ms), "{took_ms} ms");
        scenario.wait(2);
    }
}

#[test]
fn the_author_counts_only_after_its_own_sync() {
    let mut scenario = timed_store(3, Without::default());
    scenario.set_sync_ms(1, 9 * SYNC_MS);
    assert_eq!(scenario.count(1, put("k", Some("v"), 2)).0, 1);
    assert_eq!(scenario.count(1, put("k", Some("v"), 3)).0, 9);
}

/// Node 1 creates a version that the others acknowledge, and loses its own copy in a crash.
fn lose_a_version(scenario: &mut Scenario, write: Call) {
    scenario.set_sync_ms(1, 9 * SYNC_MS);
    scenario.call(1, write).unwrap();
    scenario.sim.crash(NodeId(1));
    scenario.world.borrow().disks[&NodeId(1)].lose(usize::MAX);
    scenario.set_sync_ms(1, 0);
}

#[test]
fn a_restarted_author_does_not_cover_the_sibling_that_it_has_lost() {
    let naive = Without::named(RULES, &["restart_changes_alias"]).unwrap();
    for (rules, expected) in [(Without::default(), &["lost", "next"][..]), (naive, &["next"])] {
        let mut scenario = timed_store(3, rules);
        let context = scenario.context();
        lose_a_version(&mut scenario, put_after(&context, "lost"));

        // Repair must not bring the version back first.
        scenario.sim.isolate(&[NodeId(1)]);
        scenario.sim.restart(NodeId(1));
        scenario.wait(1);
        let tuning = Tuning::of(Some(Level::ONE), None, false);
        scenario.call(1, Call { tuning, ..put_after(&context, "next") }).unwrap();
        scenario.settle();
        assert_eq!(scenario.call(2, get(3)).unwrap().entries[0].values, expected);
    }
}

#[test]
fn many_restarts_add_few_entries_to_a_clock_and_aliases_come_back_after_repair() {
    let mut scenario = scenario(3, config(), 1);
    // No round ends while node 3 is down.
    scenario.kill(3);
    for _ in 0..12 {
        scenario.kill(1);
        scenario.sim.restart(NodeId(1));
        scenario.wait(1);
        scenario.call(1, put("k", Some("v"), 2)).unwrap();
    }
    let entries = |scenario: &mut Scenario| scenario.context().matches('.').count();
    assert_eq!(entries(&mut scenario), 5, "four aliases and the incarnation");
    let syncs = |scenario: &mut Scenario| {
        scenario.world.borrow_mut().members.take();
        scenario.wait(1);
        (1..=3).for_each(|node| scenario.set_sync_ms(node, SYNC_MS));
        let syncs = scenario.count(1, put("k", Some("v"), 2)).0;
        scenario.world.borrow_mut().exact_syncs.clear();
        syncs
    };
    let members = scenario.world.borrow().members.clone();
    assert_eq!(syncs(&mut scenario), 2);

    scenario.world.borrow_mut().members = members;
    scenario.settle();
    scenario.wait(30);
    assert_eq!(syncs(&mut scenario), 1);
    assert_eq!(entries(&mut scenario), 5);
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn the_swarm_finds_the_sibling_that_is_lost_if_an_author_keeps_its_id_over_a_restart() {
    let rules = Without::named(RULES, &["restart_changes_alias"]).unwrap();
    // Only these seeds crash nodes in their syncs.
    let mut seeds = (0..3_000).filter(|seed| seed % 7 < 2);
    assert!(
        seeds.any(|seed| matches!(run(plan(seed), rules).report.verdict, Verdict::Violated(_)))
    );
}
