//! Simulates the ring elections: their invariants hold under every fault, and all nodes eventually
//! follow one leader. `synod-trials` defines the runs.

use std::time::Duration;

use synod_election::Elects;
use synod_election::ring::{Config, Ring, Safety};
use synod_engine::NodeId;
use synod_sim::{Mix, Plan, Sim, Transport, Verdict};

use crate::elections::swarm;

#[test]
fn invariants_hold_and_all_nodes_eventually_follow_one_leader_under_faults() {
    swarm::holds("ring", 1000);
}

#[test]
fn each_disabled_rule_is_detected() {
    let missed = [
        ("epoch_is_durable", 100),
        ("own_epochs", 100),
        ("late_announcement_loses", 100),
        ("highest_wins", 1000),
        ("ring_closes", 100),
        ("lost_token_is_replaced", 100),
    ];
    swarm::misses("ring", missed, &[]);
}

#[test]
fn equal_seeds_give_equal_runs() {
    swarm::repeats("ring");
}

/// Demonstrates the limitation that the guide describes.
#[test]
fn a_partitioned_ring_closes_on_both_sides_and_has_two_leaders_until_it_heals() {
    let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
    let engines = (1..=5).map(|id| (NodeId(id), Config::new(NodeId(id), (1..=5).map(NodeId))));
    let mut sim = Sim::<Ring, (), _, ()>::new(plan, engines, (), Safety::default(), ());
    sim.run_for(Duration::from_secs(5));
    assert_eq!(leaders(&sim), [5]);
    sim.isolate(&[NodeId(2), NodeId(5)]);
    sim.run_for(Duration::from_secs(5));
    assert_eq!(leaders(&sim), [4, 5], "the others have closed the ring without n2 and n5");
    sim.heal();
    sim.run_for(Duration::from_secs(5));
    assert_eq!(leaders(&sim), [4], "the later epoch remains, not the higher id");
    assert!(
        sim.engines()
            .all(|(_, node)| node.leadership().is_some_and(|leadership| leadership.leader.0 == 4))
    );
    assert_eq!(sim.report().verdict, Verdict::Sound);
}

fn leaders(sim: &Sim<Ring, (), Safety, ()>) -> Vec<u64> {
    let leads = |(node, engine): (NodeId, &Ring)| {
        engine.leadership().filter(|leadership| leadership.leader == node).map(|_| node.0)
    };
    sim.engines().filter_map(leads).collect()
}
