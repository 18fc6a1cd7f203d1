//! Soundness, determinism, and the injected bugs. `synod swarm gfs` runs more seeds.

mod audit;
mod lab;

use synod_engine::Without;
use synod_sim::{Chance, Mix, Plan, Swarm};

use crate::{MIXES, POINTS, RULES, TRANSPORTS, repair_lost_disk, run};

/// The plan that `synod swarm gfs` uses for a seed.
fn plan(seed: u64) -> Plan {
    let turn = seed as usize % (MIXES.len() * TRANSPORTS.len());
    let (mix, transport) = (&MIXES[turn / TRANSPORTS.len()], TRANSPORTS[turn % TRANSPORTS.len()]);
    Plan { seed, mix: mix.clone(), transport, ..Plan::default() }
}

#[test]
fn nothing_acknowledged_is_lost_and_all_damage_heals() {
    let summary =
        Swarm::new(synod_skip::seeds(48)).run(|seed| run(plan(seed), Without::default()).report);
    assert!(summary.failures.is_empty(), "{summary}");
    if synod_skip::has_all_seeds() {
        assert_eq!(summary.missed(POINTS), [""; 0]);
    }
}

#[test]
fn a_seed_has_one_trace_and_its_recording_replays() {
    let traced = Plan { trace: true, max_events: 5_000, ..plan(5) };
    let first = run(Plan { chance: Chance::Recorded, ..traced.clone() }, Without::default());
    assert!(first.trace.as_ref().unwrap().contains(" prepares "));
    for again in [traced.clone(), traced.replaying(first.decisions.unwrap())] {
        let again = run(again, Without::default());
        assert!(again.report == first.report && again.trace == first.trace);
    }
}

#[test]
fn the_calm_mix_spares_the_chunk_servers_too() {
    let plan = Plan { mix: Mix::CALM, trace: true, max_events: 5_000, ..plan(0) };
    let run = run(plan, Without::default());
    assert!(run.report.verdict.is_sound() && run.report.sometimes.count("write acknowledged") > 0);
    assert!(!run.trace.unwrap().contains("crashes"));
}

/// A server restarts with an old directory between a repair's prepare and its commit.
#[test]
fn a_holder_whose_replica_vanished_before_the_commit_is_repaired() {
    let report = run(plan(240), Without::default()).report;
    assert!(report.verdict.is_sound(), "{report}");
}

/// A write to a logged chunk fails after it has created a replica.
#[test]
fn a_leftover_replica_of_a_logged_or_packed_chunk_is_deleted() {
    for seed in [77, 407, 539] {
        let report = run(plan(seed), Without::default()).report;
        assert!(report.verdict.is_sound(), "{report}");
    }
}

/// The example `repair_scale` does the same with 1,000 disks.
#[test]
#[ignore = "ci: computes for several seconds"]
fn a_larger_cluster_repairs_a_lost_disk_faster() {
    let [small, large] = [10, 80].map(|disks| repair_lost_disk(disks, disks * 100));
    assert!(large.chunks * 10 >= small.chunks * 9, "{small:?}, {large:?}");
    assert!(large.time * 3 < small.time, "{small:?}, {large:?}");
}

/// Asserts that some run without `rule` ends in `harm`, and that the same seed passes with the
/// rule.
fn finds(rule: &str, harm: &str) {
    finds_among(0..1_000, rule, harm);
}

fn finds_among(mut seeds: impl Iterator<Item = u64>, rule: &str, harm: &str) {
    let without = Without::named(RULES, &[rule]).unwrap();
    let shows =
        |seed: &u64| format!("{:?}", run(plan(*seed), without).report.verdict).contains(harm);
    let seed = seeds.find(shows).unwrap_or_else(|| panic!("no run without {rule}: {harm}"));
    println!("without {rule}: seed {seed}");
    assert!(run(plan(seed), Without::default()).report.verdict.is_sound());
}

#[test]
fn a_stale_copy_that_serves_after_its_server_returns_is_found() {
    finds("stale_replica_is_refused", "Reads See What Was Acknowledged");
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_lease_granted_twice_by_two_masters_is_found() {
    finds("one_lease_across_masters", "is lost");
}

#[test]
fn a_snapshot_that_shares_a_chunk_being_written_is_found() {
    finds("snapshot_revokes_leases", "Snapshots Never Change");
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_write_acknowledged_before_its_sync_is_found() {
    finds("mutation_is_synced", "is lost");
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_checkpoint_that_frees_the_only_durable_copy_is_found() {
    // These seeds have a journal, and the mix with the most crashes.
    finds_among((4..3_000).step_by(24), "checkpoint_syncs_chunks", "is lost");
}

#[test]
#[ignore = "long: computes for most of a minute"]
fn cut_bytes_that_return_are_found() {
    finds("cut_bytes_stay_cut", "An Edited File Reads As Written");
}

#[test]
fn a_put_that_ignores_its_condition_is_found() {
    finds("put_checks_its_condition", "A Put Obeys Its Condition");
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_lock_granted_beside_a_delegation_is_found() {
    finds("lock_recalls_delegation", "Locks Exclude Each Other");
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn a_delegation_that_outlives_its_session_is_found() {
    finds("delegation_ends_with_session", "Locks Exclude Each Other");
}

#[test]
#[ignore = "ci: computes for several seconds"]
fn each_gap_in_the_fence_of_a_lost_lock_is_found() {
    for rule in ["lost_lock_fences_process", "ended_session_is_refused", "leases_end_with_session"]
    {
        // Only these seeds reach feature level 9.
        finds_among((4..1_000).step_by(6), rule, "A Lost Lock Changes Nothing");
    }
}
