//! The master on Raft under the simulator's faults, with chunk servers and clients under faults of their own.

use std::time::Duration;

use synod_chunks::RULES;
use synod_consensus::{Options, Scripted};
use synod_engine::{NodeId, Sound, Unchecked, Without};
use synod_namespace::{Namespace, Policy, Steward};
use synod_raft::Raft;
use synod_sim::replicated::{Replica, Replicated};
use synod_sim::{Mix, Plan, Report, Sim, Swarm};

use crate::world::World;

pub(crate) type Master = Replica<Namespace<Without>, Steward>;

fn run(seed: u64, without: &[&str]) -> Report {
    let rules = Without::named(RULES, without).unwrap();
    let mix = [Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::BAD_CLOCKS][seed as usize % 4].clone();
    let founders = [1, 2, 3].map(NodeId);
    let options =
        Options::from([("snapshot_every".into(), 20 + seed % 90), ("keep_log_bytes".into(), 500)]);
    let configs = founders.map(|id| (id, Raft::founded(id, &founders, &options, Sound).unwrap()));
    let policy = Policy { silence_ms: 2_000, trash_ms: 1_000, ..Policy::default() };
    let mut sim: Sim<Raft, Master, Unchecked, World> = Sim::new(
        Plan { seed, mix, max_events: 15_000, ..Plan::default() },
        configs,
        Replicated::new(Namespace::new(policy, rules)),
        Unchecked,
        World::new(seed, rules),
    );
    sim.run_events();
    if sim.verdict().is_sound() {
        sim.workload_mut().is_calm = true;
        sim.calm();
        let mut lacking = None;
        for _ in 0..200 {
            sim.run_for(Duration::from_secs(1));
            let masters = founders.iter().filter_map(|id| sim.app(*id));
            let master = masters.max_by_key(|it| it.applied()).ok_or("no master runs".to_owned());
            lacking = master.and_then(|it| sim.workload().at_rest(it.state())).err();
            if lacking.is_none() {
                break;
            }
        }
        if let Some(lacking) = lacking.filter(|_| sim.verdict().is_sound()) {
            sim.stuck(lacking);
        }
    }
    sim.finish();
    sim.report()
}

fn holds(runs: u64) {
    let summary = Swarm::new(0..runs).run(|seed| run(seed, &[]));
    assert!(summary.failures.is_empty(), "{summary}");
    let points = [
        "write acknowledged",
        "write found done by the master",
        "writes share a round",
        "chunk padded",
        "snapshot read",
        "chunk copied on write",
        "replica replaced during a write",
        "replica repaired",
        "mutation fenced",
        "power lost during a write",
        "stale replica refused",
        "damaged replica refused",
        "garbage collected",
        "snapshot installed",
        "chunk moved with its stamp",
        "replicas offered",
        "drain begun",
        "drain cancelled",
        "planned restart",
        "upgraded",
    ];
    assert_eq!(summary.missed(&points), [""; 0]);
    println!("{summary}");
}

#[test]
fn nothing_acknowledged_is_lost_and_all_damage_heals() {
    holds(200);
}

#[test]
#[ignore = "takes minutes"]
fn the_same_in_ten_thousand_runs() {
    holds(10_000);
}

/// Without `rule`, some run ends in this harm, and the same seed is sound with it.
fn finds(rule: &str, harm: &str) {
    let seed = (0..2_000).find(|seed| format!("{:?}", run(*seed, &[rule]).verdict).contains(harm));
    let seed = seed.unwrap_or_else(|| panic!("no run without {rule} shows: {harm}"));
    println!("without {rule}: seed {seed}");
    assert!(run(seed, &[]).verdict.is_sound());
}

#[test]
fn a_stale_copy_that_serves_after_its_server_returns_is_found() {
    finds("stale_replica_is_refused", "Reads See What Was Acknowledged");
}

#[test]
fn a_lease_granted_twice_by_two_masters_is_found() {
    finds("one_lease_across_masters", "is lost");
}

#[test]
fn a_snapshot_that_shares_a_chunk_being_written_is_found() {
    finds("snapshot_revokes_leases", "Snapshots Never Change");
}

#[test]
fn a_write_acknowledged_before_its_sync_is_found() {
    finds("mutation_is_synced", "is lost");
}
