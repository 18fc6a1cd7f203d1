//! Simulates the replica election: its invariants hold under every fault, and each shard eventually
//! has a primary. `synod-trials` defines the runs.

use std::time::Duration;

use synod_election::Elects;
use synod_election::failover::{Config, Failover, Role, Safety};
use synod_engine::{Engine, NodeId};
use synod_sim::{Mix, Plan, Sim, Transport, Verdict};

use crate::elections::swarm;

#[test]
fn invariants_hold_and_each_shard_eventually_has_a_primary_under_faults() {
    swarm::holds("failover", 1000);
}

#[test]
fn each_disabled_rule_is_detected() {
    let missed = [
        ("reign_is_durable", 50),
        ("vote_is_durable", 200),
        ("one_vote_per_epoch", 50),
        ("primaries_vote", 50),
        ("majority_elects", 50),
        ("majority_misses", 200),
        ("late_announcement_loses", 50),
        ("primary_stops", 50),
        ("heir_has_all", 50),
    ];
    swarm::misses("failover", missed, &["own_epochs", "stale_data_waits"]);
}

#[test]
fn equal_seeds_give_equal_runs() {
    swarm::repeats("failover");
}

/// Demonstrates the limitation that the guide describes.
#[test]
fn an_isolated_primary_leads_until_its_timeout_and_yields_when_it_returns() {
    let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
    let shards = [[1, 4], [2, 5], [3, 6]].map(|shard| shard.map(NodeId).to_vec());
    let config = Config { data_age_ms: None, ..Config::new(NodeId(1), shards) };
    let engines = (1..=6).map(|id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }));
    let mut sim = Sim::<Failover, (), _, ()>::new(plan, engines, (), Safety::new(&config), ());
    let leads = |sim: &Sim<Failover, (), Safety, ()>, node| {
        sim.engine(NodeId(node)).is_some_and(|engine| engine.view().role == Role::Leading)
    };
    sim.run_for(Duration::from_secs(2));
    sim.isolate(&[NodeId(1)]);
    sim.run_for(Duration::from_secs(1));
    assert!(leads(&sim, 1), "what it takes from here on is lost");
    sim.run_for(Duration::from_millis(1400));
    assert!(!leads(&sim, 1) && !leads(&sim, 4), "it has stopped before it is replaced");
    sim.run_for(Duration::from_secs(2));
    assert!(leads(&sim, 4));
    sim.heal();
    sim.run_for(Duration::from_secs(1));
    let leadership = |node| sim.engine(NodeId(node)).and_then(Elects::leadership);
    assert!(
        leadership(1).is_some_and(|leadership| leadership.leader == NodeId(4))
            && leadership(1) == leadership(4)
    );
    assert_eq!(sim.report().verdict, Verdict::Sound);
}
