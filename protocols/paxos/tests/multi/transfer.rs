//! Leadership transfer, on request and by priority.

use std::time::Duration;

use synod_consensus::{Change, Event, Refusal, Role};
use synod_engine::{NodeId, Token};
use synod_log::Lease;
use synod_paxos::multi::{Message, Timer};

use crate::multi::cluster::{Cluster, Envelope, Founded as _};

#[test]
fn a_successor_takes_over_and_waiting_proposals_are_redirected_to_it() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.at(1, |node| node.propose(1, "x"));
    cluster.at(1, |node| node.transfer(2, 3));
    cluster.at(1, |node| node.propose(3, "y"));
    cluster.settle();
    assert_eq!(cluster.leader(), Some(3));
    let events = &cluster.nodes[&1].events;
    assert!(events.contains(&Event::Transferred { token: Token(2) }));
    let refusal = Refusal::NotLeader { leader: Some(NodeId(3)) };
    assert!(events.contains(&Event::Refused { token: Token(3), refusal }));
    assert_eq!(cluster.commits(), [1, 1, 1]);
    cluster.assert_sound();
}

#[test]
fn a_transfer_that_no_node_takes_times_out_and_the_leader_continues() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.isolate(&[3]);
    cluster.at(1, |node| node.transfer(1, 3));
    cluster.at(1, |node| node.propose(2, "x"));
    cluster.settle();
    assert_eq!(cluster.commits()[0], 0, "it waits");
    cluster.at(1, |node| node.fire(Timer::Transfer));
    cluster.settle();
    let refused = Event::Refused { token: Token(1), refusal: Refusal::NoSuccessor };
    assert!(cluster.nodes[&1].events.contains(&refused));
    assert_eq!(cluster.commits(), [1, 1, 0]);
    cluster.at(1, |node| node.transfer(3, 9));
    let refused = Event::Refused { token: Token(3), refusal: Refusal::NoSuccessor };
    assert!(cluster.nodes[&1].events.contains(&refused), "9 is no voter");
}

#[test]
fn a_take_over_is_ignored_after_more_values_were_sent() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.at(1, |node| node.transfer(1, 2));
    let position = cluster
        .network
        .iter()
        .position(|envelope| matches!(envelope.message, Message::TakeOver { .. }))
        .unwrap();
    let late = cluster.network.remove(position);
    cluster.at(1, |node| node.fire(Timer::Transfer));
    cluster.at(1, |node| node.propose(2, "x"));
    cluster.settle();
    cluster.network.push(late);
    cluster.settle();
    assert_eq!(cluster.leader(), Some(1));
}

/// The successor has not promised its own ballot yet, so the old leader's messages are still valid.
#[test]
fn a_heartbeat_that_crosses_the_prepare_does_not_end_a_transfer() {
    let mut cluster = Cluster::with(3, |config| {
        config.timing.lease = Some(Lease { max_drift_percent: 1 });
    });
    cluster.elect(1);
    cluster.beat(1);
    cluster.at(1, |node| node.transfer(1, 2));
    // The read starts a round of heartbeats.
    cluster.at(1, |node| node.read(2));
    cluster.settle();
    assert_eq!(cluster.leader(), Some(2), "no timeout is needed");
    assert!(cluster.nodes[&1].events.contains(&Event::Transferred { token: Token(1) }));
    cluster.assert_sound();
}

#[test]
fn a_successor_that_reaches_no_acceptor_returns_to_the_leader() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.at(1, |node| node.transfer(1, 2));
    let is_prepare = |envelope: &Envelope| matches!(envelope.message, Message::Prepare { .. });
    cluster.run_but(Duration::from_secs(10), is_prepare);
    assert_eq!(cluster.node(2).view().leader, Some(NodeId(1)));
    cluster.assert_sound();
}

/// A new leader proposes nothing of its own, so an idle group never overwrites such a value.
#[test]
fn a_former_leader_takes_over_although_it_has_a_value_that_no_other_node_accepted() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.isolate(&[1]);
    cluster.at(1, |node| node.propose(1, "x"));
    cluster.settle();
    cluster.elect(2);
    cluster.heal();
    assert!(cluster.run_until(|cluster| cluster.node(1).view().leader == Some(NodeId(2))));
    assert_eq!(cluster.lasts(), [1, 0, 0]);

    cluster.at(2, |node| node.transfer(2, 1));
    cluster.settle();
    assert_eq!(cluster.leader(), Some(1));
    cluster.assert_sound();
}

#[test]
fn leadership_moves_to_the_highest_priority_voter_after_a_delay() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.at(1, |node| node.change(1, [Change::Prioritise { node: NodeId(2), priority: 5 }]));
    cluster.settle();
    cluster.run(Duration::from_secs(4));
    assert_eq!(cluster.leader(), Some(1));
    cluster.run(Duration::from_secs(3));
    assert_eq!(cluster.leader(), Some(2));
    assert_eq!(cluster.sometimes.count("leadership goes to a higher priority"), 1);
    cluster.assert_sound();
}

#[test]
fn a_voter_of_priority_0_never_leads() {
    let mut cluster = Cluster::start(3);
    cluster.elect(1);
    cluster.at(1, |node| node.change(1, [Change::Prioritise { node: NodeId(2), priority: 0 }]));
    cluster.settle();
    cluster.isolate(&[1]);
    cluster.campaign(2);
    assert_ne!(cluster.node(2).view().role, Role::Leader);
    cluster.elect(3);
    cluster.assert_sound();
}
