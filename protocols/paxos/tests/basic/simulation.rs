//! Paxos in the simulator: the invariants hold under every fault, some node always learns
//! eventually, and disabling any rule causes a violation. `synod-trials` defines a run.

use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Engine, NodeId, Sometimes, Token, Without};
use synod_paxos::basic::{Attempt, Config, Paxos, RULES, Request, Safety, Value};
use synod_sim::{Mix, Plan, Report, Sim, Transport};
use synod_trials::Trial;
use synod_trials::basic_paxos::{CRASHES, DUELS};

type Cluster = Sim<Paxos, (), Safety, ()>;

fn run(seed: u64, mix: Mix, rules: Without) -> Report {
    let plan = Plan { seed, mix, transport: Transport::Datagrams, ..Plan::default() };
    Trial::named("basic-paxos").expect("the trial exists").run_without(rules, plan).report
}

fn propose(sim: &mut Cluster, node: NodeId, number: u64) {
    let value = Value(Bytes::from(format!("value {number}")));
    sim.request(node, Token(number), Request::Propose(value));
}

/// Each rule, the fault mix that exposes its absence, and a sufficient number of seeds.
const MISSED: [(&str, Mix, u64); 13] = [
    ("ballot_is_durable", CRASHES, 10_000),
    ("one_ballot_per_proposer", DUELS, 10),
    ("promise_is_durable", CRASHES, 10),
    ("accept_is_durable", CRASHES, 10),
    ("acknowledgement_is_durable", CRASHES, 10),
    ("commit_is_durable", CRASHES, 50),
    ("promises_are_kept", DUELS, 10),
    ("majority_of_promises", DUELS, 50),
    ("promises_match_ballot", DUELS, 1000),
    ("adopt_accepted", DUELS, 50),
    ("adopt_highest_accepted", DUELS, 1000),
    ("majority_of_acceptances", DUELS, 10),
    ("acceptances_match_ballot", DUELS, 50),
];

#[test]
fn each_disabled_rule_is_detected() {
    assert_eq!(MISSED.map(|(rule, ..)| rule), *RULES, "all rules, in their order");
    for (rule, mix, seeds) in MISSED {
        let rules = Without::named(RULES, &[rule]).unwrap();
        let mut verdicts = (0..seeds).map(|seed| run(seed, mix.clone(), rules).verdict);
        let found = verdicts.position(|verdict| !verdict.is_sound());
        assert!(found.is_some(), "{rule} is not missed in {seeds} seeds of {}", mix.name);
    }
}

#[test]
fn invariants_hold_and_all_nodes_learn_under_faults() {
    let mut sometimes = Sometimes::default();
    for mix in [Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::SLOW_DISKS, DUELS, CRASHES] {
        for seed in synod_skip::seeds(1000) {
            let report = run(seed, mix.clone(), Without::default());
            assert!(report.verdict.is_sound(), "{}: {report}", mix.name);
            sometimes.merge(&report.sometimes);
        }
    }
    if synod_skip::has_all_seeds() {
        for point in [
            "a value adopted",
            "a proposer gave way",
            "a learner asked",
            "a learner had a ballot issued",
            "a node was told",
            "a node learned",
            "crash between write and sync",
            "torn tail",
            "duplicate delivered",
            "partition",
        ] {
            assert!(sometimes.count(point) > 0, "never: {point}");
        }
    }
}

#[test]
fn a_disk_that_loses_synced_writes_is_detected() {
    let lying = Mix { lie: Mix::LYING_DISK.lie, ..CRASHES };
    let found =
        (0..20).filter(|seed| !run(*seed, lying.clone(), Without::default()).verdict.is_sound());
    assert!(found.count() > 10);
}

#[test]
fn equal_seeds_give_equal_runs() {
    for seed in 0..20 {
        assert_eq!(run(seed, CRASHES, Without::default()), run(seed, CRASHES, Without::default()));
    }
}

#[test]
fn a_disk_that_never_syncs_leaks_no_promise_and_no_acceptance() {
    let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
    let config = Config::new(NodeId(1), (1..=3).map(NodeId));
    let engines = (1..=3).map(|id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }));
    let mut sim = Cluster::new(plan, engines, (), Safety::new(config.acceptors.clone()), ());
    sim.run_for(Duration::from_millis(20));
    sim.never_sync(NodeId(2));
    sim.never_sync(NodeId(3));
    propose(&mut sim, NodeId(1), 1);
    sim.run_for(Duration::from_secs(10));
    let view = |sim: &Cluster, node| sim.engine(NodeId(node)).unwrap().view();
    assert!(view(&sim, 2).promised.is_some(), "it was asked");
    assert!(matches!(view(&sim, 1).attempt, Some(Attempt::Preparing(_))), "no promise was sent");
    sim.calm();
    sim.run_for(Duration::from_secs(10));
    assert!((1..=3).all(|node| view(&sim, node).chosen.is_some()));
}
