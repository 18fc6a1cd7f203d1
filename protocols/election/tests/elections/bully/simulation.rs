//! Simulates the bully algorithm: its invariants hold under every fault, and the highest node
//! eventually leads. `synod-trials` defines the runs.

use std::time::Duration;

use synod_election::bully::{Bully, Config, Safety};
use synod_election::{Elects, Leadership};
use synod_engine::NodeId;
use synod_sim::{Mix, Plan, Sim, Transport, Verdict};

use crate::elections::swarm;

#[test]
fn invariants_hold_and_the_highest_node_eventually_leads_under_faults() {
    swarm::holds("bully", 1000);
}

#[test]
fn each_disabled_rule_is_detected() {
    let missed = [
        ("epoch_is_durable", 20),
        ("own_epochs", 20),
        ("late_announcement_loses", 20),
        ("higher_id_takes_over", 20),
        ("vain_ok_restarts", 500),
    ];
    swarm::misses("bully", missed, &[]);
}

#[test]
fn equal_seeds_give_equal_runs() {
    swarm::repeats("bully");
}

/// Demonstrates the limitation that the guide describes.
#[test]
fn a_partition_has_two_leaders_in_different_epochs() {
    let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
    let engines = (1..=5).map(|id| (NodeId(id), Config::new(NodeId(id), (1..=5).map(NodeId))));
    let mut sim = Sim::<Bully, (), _, ()>::new(plan, engines, (), Safety::default(), ());
    sim.run_for(Duration::from_secs(3));
    assert_eq!(leaders(&sim), [5]);
    sim.isolate(&[NodeId(4), NodeId(5)]);
    sim.run_for(Duration::from_secs(3));
    assert_eq!(leaders(&sim), [3, 5], "a majority follows n3; n5 has noticed nothing");
    let leadership =
        |node| sim.engine(NodeId(node)).and_then(Elects::leadership).expect("it leads");
    let (old, new): (Leadership, Leadership) = (leadership(5), leadership(3));
    assert!(old.epoch < new.epoch, "the new epoch fences the old one");
    sim.heal();
    sim.run_for(Duration::from_secs(3));
    assert_eq!(leaders(&sim), [5]);
    assert!(
        sim.engine(NodeId(5)).and_then(Elects::leadership).expect("it leads").epoch > new.epoch
    );
    assert_eq!(sim.report().verdict, Verdict::Sound);
}

fn leaders(sim: &Sim<Bully, (), Safety, ()>) -> Vec<u64> {
    let leads = |(node, engine): (NodeId, &Bully)| {
        engine.leadership().filter(|leadership| leadership.leader == node).map(|_| node.0)
    };
    sim.engines().filter_map(leads).collect()
}
