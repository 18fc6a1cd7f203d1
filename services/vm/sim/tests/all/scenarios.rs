//! The failure scenarios that the guide describes, one test each.

use std::time::Duration;

use synod_engine::{NodeId, Without};
use synod_sim::Plan;
use synod_vm_core::{Config, Notice, Suspicion, Vm};
use synod_vm_sim::{CONFIG, Cluster, Environment, MIXES, Side};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Starts a long run without random faults, and returns it at its twentieth entry.
pub(crate) fn begin(config: Config) -> (Cluster, [NodeId; 2]) {
    let plan = Plan { seed: 1, mix: MIXES[0].clone(), ..Plan::default() };
    let mut cluster = Cluster::new(plan, config, Environment::new(Without::default(), 300));
    let pair = cluster.run_to(Side::Primary, 20, 2 * SECOND).unwrap();
    (cluster, pair)
}

pub(crate) fn answers_within(cluster: &mut Cluster, time: Duration) -> u64 {
    let before = cluster.environment.borrow().answers;
    cluster.sim.run_for(time);
    cluster.environment.borrow().answers - before
}

pub(crate) fn count_notices(cluster: &Cluster, matches: impl Fn(&Notice) -> bool) -> usize {
    cluster.environment.borrow().notices.iter().filter(|notice| matches(notice)).count()
}

pub(crate) fn assert_finishes(cluster: &mut Cluster) {
    cluster.finish(20 * SECOND);
    let report = cluster.sim.report();
    assert!(report.verdict.is_sound(), "{report}");
}

#[test]
fn partitioned_replicas_wait_for_the_arbiter_and_then_one_halts() {
    let (mut cluster, _) = begin(CONFIG);
    cluster.environment.borrow_mut().is_arbiter_down = true;
    assert!(answers_within(&mut cluster, SECOND / 10) > 0, "a pair needs no arbiter");
    cluster.sim.star(Vm::RELAY);
    cluster.sim.run_for(SECOND / 10);
    assert_eq!(answers_within(&mut cluster, 10 * SECOND), 0);
    assert_eq!(count_notices(&cluster, |notice| matches!(notice, Notice::NoArbiter(_))), 2);
    cluster.environment.borrow_mut().is_arbiter_down = false;
    assert!(answers_within(&mut cluster, SECOND / 4) > 0);
    assert_eq!(count_notices(&cluster, |notice| *notice == Notice::Live), 1);
    assert_eq!(
        count_notices(
            &cluster,
            |notice| matches!(notice, Notice::Halts(why) if why.contains("test-and-set"))
        ),
        1
    );
    assert_finishes(&mut cluster);
}

#[test]
fn a_false_suspicion_costs_nothing_while_the_arbiter_is_unreachable() {
    let (mut cluster, [_, backup]) = begin(CONFIG);
    cluster.environment.borrow_mut().is_arbiter_down = true;
    cluster.sim.pause(backup, SECOND / 4);
    cluster.sim.run_for(SECOND / 2);
    assert_eq!(
        count_notices(&cluster, |notice| *notice == Notice::Suspects(backup, Suspicion::Silent)),
        1
    );
    assert!(answers_within(&mut cluster, SECOND / 2) > 20);
    assert_finishes(&mut cluster);
}

#[test]
fn a_slow_backup_slows_the_primary_and_the_user_is_notified() {
    let by_size = Config { buffer_bytes: 500, max_lag_ms: 3_600_000, ..CONFIG };
    let unbounded = Config { max_lag_ms: 3_600_000, ..CONFIG };
    for (config, is_bounded) in [(CONFIG, true), (by_size, true), (unbounded, false)] {
        let (mut cluster, [_, backup]) = begin(config);
        cluster.environment.borrow_mut().slow.insert(backup, SECOND / 100);
        assert!(answers_within(&mut cluster, 8 * SECOND) > 100);
        assert_eq!(cluster.environment.borrow().max_unread_bytes < 2_000, is_bounded);
        assert_eq!(
            count_notices(&cluster, |notice| *notice == Notice::Slowed(backup)),
            usize::from(is_bounded)
        );
        assert_eq!(count_notices(&cluster, |notice| matches!(notice, Notice::Suspects(..))), 0);
        cluster.environment.borrow_mut().slow.clear();
        assert_finishes(&mut cluster);
    }
}

#[test]
fn a_backup_whose_guest_stalls_is_replaced() {
    let (mut cluster, [primary, backup]) = begin(CONFIG);
    cluster.environment.borrow_mut().slow.insert(backup, 1_000 * SECOND);
    cluster.sim.run_for(4 * SECOND);
    assert_eq!(
        count_notices(&cluster, |notice| *notice == Notice::Suspects(backup, Suspicion::TooSlow)),
        1
    );
    assert!(
        Cluster::pair(&cluster.sim).is_some_and(|pair| pair[0] == primary && pair[1] != backup)
    );
    assert_finishes(&mut cluster);
}

#[test]
fn a_new_backup_that_is_no_faster_than_the_primary_still_catches_up() {
    let (mut cluster, [primary, _]) = begin(CONFIG);
    // All guests are busy all the time.
    cluster.environment.borrow_mut().slow.extend((1..=6).map(|id| (NodeId(id), SECOND / 200)));
    cluster.sim.run_for(SECOND);
    cluster.sim.crash(primary);
    cluster.sim.run_for(SECOND / 2);
    assert!(Cluster::pair(&cluster.sim).is_none());
    assert!(cluster.sim.run_until(8 * SECOND, |sim| Cluster::pair(sim).is_some()));
    assert!(!cluster.environment.borrow().has_ended);
    assert_finishes(&mut cluster);
}

#[test]
fn either_side_can_crash_at_every_entry_of_the_log() {
    for side in [Side::Primary, Side::Backup] {
        for entry in 0..50 {
            // The log's length varies with the seed, so not every run reaches every entry.
            let is_tested = (0..200).any(|seed| {
                let mix = MIXES[seed as usize % MIXES.len()].clone();
                let plan = Plan { seed: 200 * entry + seed, mix, ..Plan::default() };
                let mut cluster =
                    Cluster::new(plan, CONFIG, Environment::new(Without::default(), 5));
                let Some(pair) = cluster.run_to(side, entry, 2 * SECOND) else { return false };
                let is_exact = cluster.entries(pair[side as usize]) == entry;
                cluster.sim.crash(pair[side as usize]);
                assert_finishes(&mut cluster);
                is_exact
            });
            assert!(is_tested, "{side:?} never crashed at entry {entry}");
        }
    }
}
