//! Tests of the settings: slow members, partitions, and the speed of loss detection.

use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Engine, NodeId};
use synod_multicast::{Event, Hello, Message, Order, Refusal, Slow, ViewId};

use crate::table::{Fate, HOP, Table};

/// The members of the last view in `events`.
fn last_view(events: &[Event]) -> Option<Vec<u64>> {
    events.iter().rev().find_map(|event| match event {
        Event::View { members, .. } => Some(members.iter().map(|member| member.node.0).collect()),
        _ => None,
    })
}

/// Partitions the network between `side` and the other members.
fn part(table: &mut Table, side: &'static [u64]) {
    let is_here = |node: NodeId| side.contains(&node.0);
    table.network(move |from, to, _| match is_here(from) == is_here(to) {
        true => Fate::Arrives,
        false => Fate::Lost,
    });
}

#[test]
fn a_slow_member_has_a_name_and_is_waited_for_or_left_behind() {
    for (slow, expected) in [(Slow::Wait, vec![]), (Slow::Leave, vec![1, 2])] {
        let mut table = Table::new(3, |config| {
            (config.slow, config.slow_ms, config.window_packets) = (slow, 200, 8);
        });
        (1..=3).for_each(|id| drop(table.events(id)));
        // Member 3 sends heartbeats but receives no data.
        table.network(|_, to, message| match message {
            Message::Data { .. } if to == NodeId(3) => Fate::Lost,
            _ => Fate::Arrives,
        });
        table.cast_bytes(1, Order::Fifo, false, vec![Bytes::from(vec![0; 1000]); 20]);
        table.run(300);
        let events = table.events(1);
        let named = events
            .iter()
            .filter(|event| matches!(event, Event::Slow { member: NodeId(3), behind_packets: 8 }));
        assert_eq!(named.count(), 1);
        assert_eq!(last_view(&events).unwrap_or_default(), expected);
        let heard = table.heard(2).len();
        assert_eq!(heard, if slow == Slow::Wait { 8 } else { 20 });
    }
}

#[test]
fn both_sides_of_a_partition_go_on_and_tell_each_other_when_they_meet() {
    let mut table = Table::new(4, |config| config.past_messages = 10);
    table.cast(1, Order::Total, &["together"]);
    table.run(10);
    part(&mut table, &[1, 2]);
    table.run(400);
    table.cast(1, Order::Total, &["left"]);
    table.cast(4, Order::Total, &["right"]);
    table.run(100);
    (1..=4).for_each(|id| {
        let side = if id < 3 { "n1: left" } else { "n4: right" };
        assert_eq!(table.heard(id), ["n1: together", side], "member {id}");
    });
    table.heal();
    table.run(500);
    table.cast(3, Order::Total, &["again"]);
    table.run(50);
    (1..=4).for_each(|id| {
        let missed = if id < 3 { "earlier n4: right" } else { "earlier n1: left" };
        assert_eq!(table.heard(id), [missed, "n3: again"], "member {id}");
    });
}

#[test]
fn only_a_majority_goes_on_if_that_is_asked_for() {
    let mut table = Table::new(3, |config| config.min_members = 2);
    part(&mut table, &[1]);
    table.run(400);
    table.cast(1, Order::Total, &["alone"]);
    table.cast(3, Order::Total, &["two of three"]);
    table.run(100);
    assert_eq!(table.heard(1), [""; 0], "it waits for others");
    assert_eq!(table.heard(2), ["n3: two of three"]);
    table.heal();
    table.run(500);
    (1..=3).for_each(|id| assert!(table.heard(id).contains(&"n1: alone".into()), "member {id}"));
}

#[test]
fn who_leaves_alone_is_told_what_was_never_said() {
    let mut table = Table::empty(2, |config| config.min_members = 2);
    table.start(1);
    table.cast(1, Order::Fifo, &["anybody?"]);
    table.leave(1);
    let events = table.events(1);
    let refused = |event: &Event| matches!(event, Event::Refused { refusal: Refusal::Leaving, .. });
    assert!(events.iter().any(refused) && events.contains(&Event::Left), "{events:?}");
}

#[test]
fn with_acks_at_once_a_lost_last_message_comes_within_two_round_trips() {
    let mut table = Table::new(3, |config| config.acks_at_once = true);
    table.cast(1, Order::Fifo, &["first"]);
    table.run(10);
    assert_eq!(table.heard(3), ["n1: first"]);
    let mut is_first = true;
    table.network(move |_, to, message| match message {
        Message::Data { .. } if to == NodeId(3) && std::mem::take(&mut is_first) => Fate::Lost,
        _ => Fate::Arrives,
    });
    table.cast(1, Order::Fifo, &["last"]);
    table.run((HOP * 2 * 2 + Duration::from_micros(800)).as_millis() as u64);
    assert_eq!(table.heard(3), ["n1: last"]);
}

#[test]
fn nobody_delivers_a_uniform_message_before_all_have_it() {
    for order in Order::ALL {
        let mut table = Table::new(3, |_| {});
        table.network(|_, to, message| match message {
            Message::Data { .. } if to == NodeId(3) => Fate::Late(Duration::from_millis(20)),
            _ => Fate::Arrives,
        });
        table.cast_bytes(2, order, true, vec![Bytes::from_static(b"safe")]);
        table.run(15);
        (1..=3).for_each(|id| assert_eq!(table.heard(id), [""; 0], "{order}, member {id}"));
        table.run(100);
        (1..=3).for_each(|id| assert_eq!(table.heard(id), ["n2: safe"], "{order}, member {id}"));
    }
}

#[test]
fn a_member_that_stood_still_takes_nobody_for_dead() {
    let mut table = Table::new(3, |_| {});
    drop(table.events(2));
    table.pause(2, 130);
    table.run(500);
    assert_eq!(last_view(&table.events(2)), None);
}

#[test]
fn who_starts_again_is_a_member_again_at_once_and_one_that_runs_twice_is_named() {
    let mut table = Table::new(3, |_| {});
    let before = table.engine(3).members()[2];
    table.restart(3, |_| {});
    table.run(130);
    let members = table.engine(1).members();
    assert!(members.len() == 3 && members[2] != before, "before its silence would be noticed");
    drop(table.events(1));
    // The earlier incarnation is still running and knows the group's view.
    let view = ViewId { number: 1, nonce: 7 };
    let answers = Some(table.engine(1).view().id);
    let hello = Hello { view, members: [before].into(), answers };
    table.hear(1, 3, vec![Message::Hello(hello.into())]);
    assert_eq!(table.events(1), [Event::Twins(NodeId(3))]);
    table.run(300);
    assert_eq!(table.engine(1).members().len(), 3, "it is not taken in");
}
