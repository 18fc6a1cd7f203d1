//! Tests of the settings: slow members, partitions, and the speed of loss detection.

use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Engine, NodeId};
use synod_multicast::{Event, Hello, Message, Order, Refusal, Request, Slow, ViewId};

use crate::cluster::{Cluster, Fate, Group as _, HOP};

/// The members of the last view in `events`.
fn last_view(events: &[Event]) -> Option<Vec<u64>> {
    events.iter().rev().find_map(|event| match event {
        Event::View { members, .. } => Some(members.iter().map(|member| member.node.0).collect()),
        _ => None,
    })
}

/// Partitions the network between `side` and the other members.
fn part(cluster: &mut Cluster, side: &'static [u64]) {
    let is_here = |node: NodeId| side.contains(&node.0);
    cluster.network(move |from, to, _| match is_here(from) == is_here(to) {
        true => Fate::Arrives,
        false => Fate::Lost,
    });
}

#[test]
fn a_slow_member_is_reported_and_waited_for_or_dropped() {
    for (slow, expected) in [(Slow::Wait, vec![]), (Slow::Leave, vec![1, 2])] {
        let mut cluster = Cluster::new(3, |config| {
            (config.slow, config.slow_ms, config.window_packets) = (slow, 200, 8);
        });
        (1..=3).for_each(|id| drop(cluster.events(id)));
        // Member 3 sends heartbeats but receives no data.
        cluster.network(|_, to, message| match message {
            Message::Data { .. } if to == NodeId(3) => Fate::Lost,
            _ => Fate::Arrives,
        });
        cluster.cast_bytes(1, Order::Fifo, false, vec![Bytes::from(vec![0; 1000]); 20]);
        cluster.run(300);
        let events = cluster.events(1);
        let named = events
            .iter()
            .filter(|event| matches!(event, Event::Slow { member: NodeId(3), behind_packets: 8 }));
        assert_eq!(named.count(), 1);
        assert_eq!(last_view(&events).unwrap_or_default(), expected);
        let delivered = cluster.delivered(2).len();
        assert_eq!(delivered, if slow == Slow::Wait { 8 } else { 20 });
    }
}

#[test]
fn both_sides_of_a_partition_continue_and_catch_up_when_they_merge() {
    let mut cluster = Cluster::new(4, |config| config.past_messages = 10);
    cluster.cast(1, Order::Total, &["together"]);
    cluster.run(10);
    part(&mut cluster, &[1, 2]);
    cluster.run(400);
    cluster.cast(1, Order::Total, &["left"]);
    cluster.cast(4, Order::Total, &["right"]);
    cluster.run(100);
    (1..=4).for_each(|id| {
        let side = if id < 3 { "n1: left" } else { "n4: right" };
        assert_eq!(cluster.delivered(id), ["n1: together", side], "member {id}");
    });
    cluster.heal();
    cluster.run(500);
    cluster.cast(3, Order::Total, &["again"]);
    cluster.run(50);
    (1..=4).for_each(|id| {
        let missed = if id < 3 { "earlier n4: right" } else { "earlier n1: left" };
        assert_eq!(cluster.delivered(id), [missed, "n3: again"], "member {id}");
    });
}

#[test]
fn only_a_majority_continues_if_so_configured() {
    let mut cluster = Cluster::new(3, |config| config.min_members = 2);
    part(&mut cluster, &[1]);
    cluster.run(400);
    cluster.cast(1, Order::Total, &["alone"]);
    cluster.cast(3, Order::Total, &["two of three"]);
    cluster.run(100);
    assert_eq!(cluster.delivered(1), [""; 0], "it waits for others");
    assert_eq!(cluster.delivered(2), ["n3: two of three"]);
    cluster.heal();
    cluster.run(500);
    (1..=3)
        .for_each(|id| assert!(cluster.delivered(id).contains(&"n1: alone".into()), "member {id}"));
}

#[test]
fn a_member_that_leaves_alone_learns_which_messages_were_not_sent() {
    let mut cluster = Cluster::empty(2, |config| config.min_members = 2);
    cluster.start(1);
    cluster.cast(1, Order::Fifo, &["anybody?"]);
    cluster.request(1, [Request::Leave]);
    let events = cluster.events(1);
    let refused = |event: &Event| matches!(event, Event::Refused { refusal: Refusal::Leaving, .. });
    assert!(events.iter().any(refused) && events.contains(&Event::Left), "{events:?}");
}

#[test]
fn with_acks_at_once_a_lost_last_message_comes_within_two_round_trips() {
    let mut cluster = Cluster::new(3, |config| config.acks_at_once = true);
    cluster.cast(1, Order::Fifo, &["first"]);
    cluster.run(10);
    assert_eq!(cluster.delivered(3), ["n1: first"]);
    let mut is_first = true;
    cluster.network(move |_, to, message| match message {
        Message::Data { .. } if to == NodeId(3) && std::mem::take(&mut is_first) => Fate::Lost,
        _ => Fate::Arrives,
    });
    cluster.cast(1, Order::Fifo, &["last"]);
    cluster.run((HOP * 2 * 2 + Duration::from_micros(800)).as_millis() as u64);
    assert_eq!(cluster.delivered(3), ["n1: last"]);
}

#[test]
fn no_member_delivers_a_uniform_message_before_all_have_it() {
    for order in Order::ALL {
        let mut cluster = Cluster::new(3, |_| {});
        cluster.network(|_, to, message| match message {
            Message::Data { .. } if to == NodeId(3) => Fate::Late(Duration::from_millis(20)),
            _ => Fate::Arrives,
        });
        cluster.cast_bytes(2, order, true, vec![Bytes::from_static(b"safe")]);
        cluster.run(15);
        (1..=3).for_each(|id| assert_eq!(cluster.delivered(id), [""; 0], "{order}, member {id}"));
        cluster.run(100);
        (1..=3)
            .for_each(|id| assert_eq!(cluster.delivered(id), ["n2: safe"], "{order}, member {id}"));
    }
}

#[test]
fn a_paused_member_suspects_no_other() {
    let mut cluster = Cluster::new(3, |_| {});
    drop(cluster.events(2));
    cluster.pause(2, 130);
    cluster.run(500);
    assert_eq!(last_view(&cluster.events(2)), None);
}

#[test]
fn a_restarted_member_rejoins_at_once_and_a_duplicate_is_reported() {
    let mut cluster = Cluster::new(3, |_| {});
    let before = cluster.engine(3).members()[2];
    cluster.restart(3);
    cluster.run(130);
    let members = cluster.engine(1).members();
    assert!(members.len() == 3 && members[2] != before, "before its silence would be noticed");
    drop(cluster.events(1));
    // The earlier incarnation is still running and knows the group's view.
    let view = ViewId { number: 1, nonce: 7 };
    let answers = Some(cluster.engine(1).view().id);
    let hello = Hello { view, members: [before].into(), answers };
    cluster.receive(1, 3, vec![Message::Hello(hello.into())]);
    assert_eq!(cluster.events(1), [Event::Twins(NodeId(3))]);
    cluster.run(300);
    assert_eq!(cluster.engine(1).members().len(), 3, "it is not taken in");
}
