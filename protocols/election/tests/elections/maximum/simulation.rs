//! Simulates the gossip election: its invariants hold under every fault, and the highest node
//! eventually leads. `synod-trials` defines the runs.

use std::time::Duration;

use synod_election::Elects;
use synod_election::maximum::{Config, Maximum, Safety};
use synod_engine::NodeId;
use synod_sim::{Mix, Plan, Sim, Transport, Verdict};

use crate::elections::swarm;

#[test]
fn invariants_hold_and_the_highest_node_eventually_leads_under_faults() {
    swarm::holds("maximum", 1000);
}

#[test]
fn each_disabled_rule_is_detected() {
    let missed = [
        ("epoch_is_durable", 50),
        ("own_epochs", 50),
        ("late_announcement_loses", 50),
        ("higher_id_wins", 50),
        ("silent_are_forgotten", 50),
        ("claims_age", 100),
    ];
    swarm::misses("maximum", missed, &[]);
}

#[test]
fn equal_seeds_give_equal_runs() {
    swarm::repeats("maximum");
}

/// Demonstrates the limitation that the guide describes, which needs no fault.
#[test]
fn some_nodes_follow_another_leader_while_a_higher_claim_spreads() {
    let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
    let engines = (1..=50).map(|id| (NodeId(id), Config::new(NodeId(id), (1..=50).map(NodeId))));
    let mut sim = Sim::<Maximum, (), _, ()>::new(plan, engines, (), Safety::default(), ());
    let leaders = |sim: &Sim<Maximum, (), Safety, ()>| {
        let leaderships = sim.engines().filter_map(|(_, engine)| engine.leadership());
        leaderships.map(|leadership| leadership.leader.0).collect::<std::collections::BTreeSet<_>>()
    };
    sim.run_for(Duration::from_secs(5));
    assert_eq!(leaders(&sim), [50].into());
    sim.crash(NodeId(50));
    sim.run_for(Duration::from_secs(10));
    assert_eq!(leaders(&sim), [49].into());
    sim.restart(NodeId(50));
    let both = |sim: &Sim<_, _, _, _>| leaders(sim) == [49, 50].into();
    assert!(sim.run_until(Duration::from_secs(5), both));
    sim.run_for(Duration::from_secs(5));
    assert_eq!(leaders(&sim), [50].into());
    assert_eq!(sim.report().verdict, Verdict::Sound);
}
