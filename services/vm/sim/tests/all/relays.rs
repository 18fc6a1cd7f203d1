//! Relays that die, are paused, or are cut off.

use synod_engine::{Engine, NodeId};
use synod_vm_core::{Notice, Standing, Suspicion, Vm};
use synod_vm_sim::{CONFIG, Cluster};

use crate::scenarios::{SECOND, answers_within, assert_finishes, begin, count_notices};

fn standing(cluster: &Cluster, node: NodeId) -> Standing {
    cluster.sim.engine(node).unwrap().view().standing
}

#[test]
fn replicas_fail_over_and_recruit_without_a_relay() {
    for takes_snapshots in [false, true] {
        let (mut cluster, _) = begin(CONFIG);
        cluster.environment.borrow_mut().takes_snapshots = takes_snapshots;
        cluster.sim.crash(Vm::RELAY);
        // The guest's last answers and the end of its connections are now outputs that nobody confirms.
        cluster.sim.run_for(3 * SECOND);
        for _ in 0..3 {
            let [primary, backup] = Cluster::pair(&cluster.sim).unwrap();
            cluster.sim.crash(primary);
            let has_moved = |sim: &_| Cluster::pair(sim).is_some_and(|pair| pair[0] == backup);
            assert!(cluster.sim.run_until(2 * SECOND, has_moved));
        }
        cluster.start_relay().unwrap();
        assert!(answers_within(&mut cluster, SECOND / 2) > 20);
        assert_finishes(&mut cluster);
    }
}

#[test]
fn a_paused_relay_continues_unless_it_was_replaced() {
    let (mut cluster, pair) = begin(CONFIG);
    cluster.sim.pause(Vm::RELAY, SECOND);
    cluster.sim.run_for(SECOND);
    assert!(answers_within(&mut cluster, SECOND / 2) > 20);
    cluster.sim.pause(Vm::RELAY, SECOND / 2);
    let relay = cluster.start_relay().unwrap();
    cluster.sim.run_for(SECOND);
    assert_eq!(standing(&cluster, Vm::RELAY), Standing::Halted);
    assert_eq!(standing(&cluster, relay), Standing::Relay);
    assert_eq!(Cluster::pair(&cluster.sim), Some(pair));
    assert_finishes(&mut cluster);
}

#[test]
fn a_primary_that_the_relay_cannot_reach_hands_over_once() {
    let (mut cluster, [primary, backup]) = begin(CONFIG);
    cluster.sim.chain(&[Vm::RELAY, backup, primary]);
    cluster.sim.run_for(SECOND);
    assert!(answers_within(&mut cluster, SECOND) > 40);
    assert!(matches!(standing(&cluster, backup), Standing::Primary { epoch: 1, .. }));
    assert_eq!(count_notices(&cluster, |notice| matches!(notice, Notice::Suspects(..))), 1);
    let handover = Notice::Suspects(primary, Suspicion::Unreachable);
    assert_eq!(count_notices(&cluster, |notice| *notice == handover), 1);
    assert_finishes(&mut cluster);
}

#[test]
fn a_relay_that_is_cut_off_from_all_replicas_moves_nothing() {
    let (mut cluster, pair) = begin(CONFIG);
    for _ in 0..3 {
        cluster.sim.isolate(&[Vm::RELAY]);
        cluster.sim.run_for(SECOND);
        cluster.sim.heal();
        assert!(answers_within(&mut cluster, SECOND / 2) > 10);
    }
    assert_eq!(Cluster::pair(&cluster.sim), Some(pair));
    assert_finishes(&mut cluster);
}

#[test]
fn a_relay_that_dies_after_the_guests_exit_leaves_the_exit_to_its_successor() {
    let (mut cluster, _) = begin(CONFIG);
    let environment = cluster.environment.clone();
    assert!(cluster.sim.run_until(20 * SECOND, |_| environment.borrow().has_ended));
    cluster.sim.run_for(SECOND / 10);
    cluster.sim.crash(Vm::RELAY);
    environment.borrow_mut().has_ended = false;
    cluster.start_relay().unwrap();
    assert!(cluster.sim.run_until(SECOND, |_| environment.borrow().has_ended));
}
