//! Scenarios of an idle store, whose nodes tick only once a second.

use super::*;

/// A store without repair or rounds, some time after its last work.
fn idle_store(seed: u64) -> Scenario {
    let mut scenario =
        scenario(3, Config { repair_ms: 1 << 30, round_ms: 1 << 30, ..config() }, seed);
    scenario.sim.run_for(Duration::from_millis(3_000 + 130 * seed));
    scenario
}

#[test]
fn idle_nodes_greet_once_a_second_and_report_a_write_as_soon_as_ever() {
    let mut scenario = idle_store(1);
    let before = scenario.sim.report().counts.delivered;
    scenario.wait(10);
    assert_eq!(scenario.sim.report().counts.delivered - before, 3 * 2 * 10);

    scenario.call(1, put("k", Some("value"), 3)).unwrap();
    scenario.sim.run_for(Duration::from_millis(250));
    let nodes = scenario.sim.engine(NodeId(2)).unwrap().view().nodes;
    assert!(nodes.iter().all(|node| node.holdings.unwrap().keys == 1), "{nodes:?}");
}

#[test]
fn an_idle_node_notices_within_half_a_second_that_its_clock_has_jumped() {
    let hour = Duration::from_secs(3_600);
    for (seed, jumped) in (0..8).flat_map(|seed| [(seed, Duration::ZERO), (seed, 2 * hour)]) {
        let mut scenario = idle_store(seed);
        scenario.world.borrow_mut().clocks_ahead.extend((1..=3).map(|id| (NodeId(id), hour)));
        scenario.wait(3);
        let trouble = |scenario: &Scenario| {
            scenario.sim.engine(NodeId(3)).unwrap().view().nodes[2].trouble.clone()
        };
        assert_eq!(trouble(&scenario), None);

        scenario.world.borrow_mut().clocks_ahead.insert(NodeId(3), jumped);
        scenario.sim.run_for(Duration::from_millis(500));
        let trouble = trouble(&scenario).unwrap_or_default();
        assert!(trouble.contains("off most others"), "seed {seed}, {jumped:?}: {trouble}");
    }
}
