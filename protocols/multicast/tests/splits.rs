//! Members that are dropped for a while and return.

use synod_engine::NodeId;
use synod_multicast::{Event, Order};

use crate::table::{Fate, Table};

fn views(events: &[Event]) -> Vec<Vec<u64>> {
    let views = events.iter().filter_map(|event| match event {
        Event::View { members, .. } => Some(members.iter().map(|member| member.node.0).collect()),
        _ => None,
    });
    views.collect()
}

#[test]
fn an_answer_is_not_delivered_when_its_question_is_lost_with_the_view() {
    let mut table = Table::new(3, |_| {});
    table.network(|from, to, _| match (from, to) {
        (NodeId(1), NodeId(3)) => Fate::Lost,
        _ => Fate::Arrives,
    });
    table.cast(1, Order::Total, &["question"]);
    table.run(1);
    assert_eq!(table.heard(2), ["n1: question"]);
    table.cast(2, Order::Total, &["answer"]);
    table.run(1);
    [1, 2].into_iter().for_each(|id| table.kill(id));
    table.run(1000);
    assert_eq!(table.engine(3).members().len(), 1);
    assert_eq!(table.heard(3), [""; 0]);
}

#[test]
fn a_dropped_member_returns_without_waiting_for_its_own_timeout() {
    let mut table = Table::new(3, |config| config.silent_heartbeats = 50);
    drop(table.events(3));
    table.pause(3, 2200);
    table.run(2200 + 400);
    assert_eq!(views(&table.events(3)), [vec![3], vec![1, 2, 3]]);
}

#[test]
fn messages_beyond_the_catch_up_are_counted_for_a_returning_member_but_not_for_a_new_one() {
    let mut table = Table::empty(4, |config| config.past_messages = 3);
    (1..=3).for_each(|id| table.start(id));
    table.run(400);
    table.pause(3, 600);
    table.run(300);
    table.cast(1, Order::Total, &["a", "b"]);
    table.run(10);
    table.cast(2, Order::Total, &["c", "d", "e", "f"]);
    table.run(1000);
    assert_eq!(*table.engine(3).missed(), [(NodeId(1), 2), (NodeId(2), 1)].into());
    assert!(table.events(3).contains(&Event::Lost { sender: NodeId(1), from: 1 }));
    table.start(4);
    table.run(400);
    assert_eq!(table.heard(4), ["earlier n2: d", "earlier n2: e", "earlier n2: f"]);
    assert!([1, 2, 4].iter().all(|id| table.engine(*id).missed().is_empty()));
}

#[test]
fn a_member_that_leaves_right_after_a_pause_still_hands_over_its_last_message() {
    let mut table = Table::new(3, |config| config.past_messages = 3);
    table.pause(3, 400);
    table.run(400);
    table.cast(3, Order::Fifo, &["bye"]);
    table.leave(3);
    table.run(2000);
    assert!(table.engine(3).has_left());
    assert_eq!(table.heard(1), ["earlier n3: bye"]);
}
