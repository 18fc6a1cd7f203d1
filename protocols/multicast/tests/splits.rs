//! Members that are dropped for a while and return.

use synod_engine::NodeId;
use synod_multicast::{Event, Order, Request};

use crate::cluster::{Cluster, Fate, Group as _};

fn views(events: &[Event]) -> Vec<Vec<u64>> {
    let views = events.iter().filter_map(|event| match event {
        Event::View { members, .. } => Some(members.iter().map(|member| member.node.0).collect()),
        _ => None,
    });
    views.collect()
}

#[test]
fn an_answer_is_not_delivered_when_its_question_is_lost_with_the_view() {
    let mut cluster = Cluster::new(3, |_| {});
    cluster.network(|from, to, _| match (from, to) {
        (NodeId(1), NodeId(3)) => Fate::Lost,
        _ => Fate::Arrives,
    });
    cluster.cast(1, Order::Total, &["question"]);
    cluster.run(1);
    assert_eq!(cluster.delivered(2), ["n1: question"]);
    cluster.cast(2, Order::Total, &["answer"]);
    cluster.run(1);
    [1, 2].into_iter().for_each(|id| cluster.kill(id));
    cluster.run(1000);
    assert_eq!(cluster.engine(3).members().len(), 1);
    assert_eq!(cluster.delivered(3), [""; 0]);
}

#[test]
fn a_dropped_member_returns_without_waiting_for_its_own_timeout() {
    let mut cluster = Cluster::new(3, |config| config.silent_heartbeats = 50);
    drop(cluster.events(3));
    cluster.pause(3, 2200);
    cluster.run(2200 + 400);
    assert_eq!(views(&cluster.events(3)), [vec![3], vec![1, 2, 3]]);
}

#[test]
fn messages_beyond_the_catch_up_are_counted_for_a_returning_member_but_not_for_a_new_one() {
    let mut cluster = Cluster::empty(4, |config| config.past_messages = 3);
    (1..=3).for_each(|id| cluster.start(id));
    cluster.run(400);
    cluster.pause(3, 600);
    cluster.run(300);
    cluster.cast(1, Order::Total, &["a", "b"]);
    cluster.run(10);
    cluster.cast(2, Order::Total, &["c", "d", "e", "f"]);
    cluster.run(1000);
    assert_eq!(*cluster.engine(3).missed(), [(NodeId(1), 2), (NodeId(2), 1)].into());
    assert!(cluster.events(3).contains(&Event::Lost { sender: NodeId(1), from: 1 }));
    cluster.start(4);
    cluster.run(400);
    assert_eq!(cluster.delivered(4), ["earlier n2: d", "earlier n2: e", "earlier n2: f"]);
    assert!([1, 2, 4].iter().all(|id| cluster.engine(*id).missed().is_empty()));
}

#[test]
fn a_member_that_leaves_right_after_a_pause_still_hands_over_its_last_message() {
    let mut cluster = Cluster::new(3, |config| config.past_messages = 3);
    cluster.pause(3, 400);
    cluster.run(400);
    cluster.cast(3, Order::Fifo, &["bye"]);
    cluster.request(3, [Request::Leave]);
    cluster.run(2000);
    assert!(cluster.engine(3).has_left());
    assert_eq!(cluster.delivered(1), ["earlier n3: bye"]);
}
