//! Mistakes of other reliable multicast implementations, one test for each.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use synod_engine::{Engine, Input, NodeId, Token};
use synod_multicast::{Event, Message, Order, Request, Runs};

use crate::cluster::{Cluster, Fate, Group as _};

/// Drops the packets that match `is_lost`, once per sender and receiver.
fn loses_once(
    is_lost: impl Fn(NodeId, NodeId, u64) -> bool,
) -> impl FnMut(NodeId, NodeId, &Message) -> Fate {
    let mut lost = BTreeSet::new();
    move |from, to, message| match message {
        Message::Data { packet, .. }
            if is_lost(from, to, packet.number) && lost.insert((from, to, packet.number)) =>
        {
            Fate::Lost
        }
        _ => Fate::Arrives,
    }
}

#[test]
fn equal_texts_of_two_senders_with_equal_numbers_are_two_messages() {
    for order in Order::ALL {
        let mut cluster = Cluster::new(3, |_| {});
        cluster.cast(1, order, &["hi"]);
        cluster.cast(2, order, &["hi"]);
        cluster.run(100);
        for id in 1..=3 {
            let mut delivered = cluster.delivered(id);
            delivered.sort();
            assert_eq!(delivered, ["n1: hi", "n2: hi"], "{order}, member {id}");
        }
    }
}

#[test]
fn ones_own_message_is_delivered_in_every_order() {
    for order in Order::ALL {
        let mut cluster = Cluster::new(3, |_| {});
        cluster.cast(2, order, &["one", "two"]);
        cluster.run(100);
        assert_eq!(cluster.delivered(2), ["n2: one", "n2: two"], "{order}");
    }
}

#[test]
fn the_last_piece_of_a_window_is_lost() {
    let mut cluster = Cluster::new(3, |config| config.window_packets = 4);
    cluster.network(loses_once(|from, _, number| from == NodeId(1) && number % 4 == 0));
    let long = "0123456789".repeat(1000);
    cluster.cast(1, Order::Fifo, &[&long, "end"]);
    cluster.run(200);
    for id in 1..=3 {
        assert_eq!(cluster.delivered(id), [format!("n1: {long}"), "n1: end".into()], "member {id}");
    }
}

#[test]
fn a_retransmitted_piece_is_reassembled_in_order() {
    let mut cluster = Cluster::new(2, |_| {});
    cluster.network(|_, _, message| match message {
        Message::Data { packet, answers: None, .. } if packet.number == 2 => {
            Fate::Late(Duration::from_millis(3))
        }
        _ => Fate::Arrives,
    });
    let long: String = (0..1000).map(|number| format!("{number} ")).collect();
    cluster.cast(1, Order::Unordered, &[&long]);
    cluster.run(100);
    assert_eq!(cluster.delivered(2), [format!("n1: {long}")]);
    assert!(cluster.engine(2).counts().duplicates > 0, "it came late, and again");
}

#[test]
fn messages_that_cross_have_one_order() {
    let mut cluster = Cluster::new(4, |_| {});
    for text in ["a", "b", "c"] {
        (1..=4).for_each(|id| cluster.cast(id, Order::Total, &[text]));
        cluster.run(1);
    }
    cluster.run(100);
    let first = cluster.delivered(1);
    assert_eq!(first.len(), 12);
    (2..=4).for_each(|id| assert_eq!(cluster.delivered(id), first, "member {id}"));
}

#[test]
fn a_packet_of_the_sequencer_has_both_a_text_and_the_order_of_others() {
    let mut cluster = Cluster::new(3, |_| {});
    cluster.cast(3, Order::Total, &["theirs"]);
    let both = Rc::new(RefCell::new(false));
    let seen = both.clone();
    cluster.network(move |from, _, message| {
        if let Message::Data { packet, .. } = message {
            *seen.borrow_mut() |=
                from == NodeId(1) && !packet.ranges.is_empty() && !packet.content.is_empty();
        }
        Fate::Arrives
    });
    // The sequencer's message shares a packet with the range for the arriving one.
    let mut batch = cluster.take_arrivals(1, Duration::from_secs(1));
    let request = Request::Cast { order: Order::Total, uniform: false, payload: "mine".into() };
    batch.push(Input::Request { token: Token(u64::MAX), request });
    cluster.input(1, batch);
    cluster.run(100);
    assert!(*both.borrow());
    (1..=3).for_each(|id| {
        assert_eq!(cluster.delivered(id), ["n3: theirs", "n1: mine"], "member {id}");
    });
}

#[test]
fn a_message_names_just_the_causes_that_were_delivered_when_it_was_sent() {
    let mut cluster = Cluster::new(3, |_| {});
    // The third member receives the question late, and the answer at once.
    cluster.network(|from, to, message| match message {
        Message::Data { .. } if (from, to) == (NodeId(1), NodeId(3)) => {
            Fate::Late(Duration::from_millis(30))
        }
        _ => Fate::Arrives,
    });
    cluster.cast(1, Order::Causal, &["question"]);
    cluster.run(1);
    cluster.cast(2, Order::Causal, &["answer"]);
    cluster.cast(1, Order::Causal, &["unrelated"]);
    cluster.run(1);
    assert_eq!(cluster.delivered(3), [""; 0], "the answer waits for the question");
    cluster.run(100);
    let delivered = cluster.delivered(3);
    assert_eq!(delivered.len(), 3);
    assert_eq!(delivered[0], "n1: question");
}

#[test]
fn the_sequencer_is_killed_between_a_message_and_its_order() {
    let mut cluster = Cluster::new(4, |_| {});
    cluster.cast(1, Order::Total, &["first"]);
    cluster.run(50);
    // Only the second member receives the order of these messages.
    cluster.network(|from, to, message| match message {
        Message::Data { .. } if from == NodeId(1) && to != NodeId(2) => Fate::Lost,
        _ => Fate::Arrives,
    });
    cluster.cast(4, Order::Total, &["late"]);
    cluster.run(1);
    cluster.cast(3, Order::Total, &["later"]);
    cluster.run(1);
    cluster.kill(1);
    cluster.run(500);
    let second = cluster.delivered(2);
    assert_eq!(second, ["n1: first", "n4: late", "n3: later"]);
    (3..=4).for_each(|id| assert_eq!(cluster.delivered(id), second, "member {id}"));
}

#[test]
fn a_new_sequencer_orders_within_three_hundred_milliseconds() {
    for phase in 0..40 {
        let mut cluster = Cluster::new(4, |_| {});
        cluster.run(phase);
        cluster.kill(1);
        cluster.cast(3, Order::Total, &["go on"]);
        cluster.run(300);
        assert_eq!(cluster.delivered(4), ["n3: go on"], "killed {phase} ms after a heartbeat");
    }
}

#[test]
fn a_message_comes_after_its_order() {
    let mut cluster = Cluster::new(3, |_| {});
    cluster.network(|from, to, message| match message {
        Message::Data { .. } if (from, to) == (NodeId(2), NodeId(3)) => {
            Fate::Late(Duration::from_millis(5))
        }
        _ => Fate::Arrives,
    });
    cluster.cast(2, Order::Total, &["one"]);
    cluster.run(1);
    cluster.cast(1, Order::Total, &["two"]);
    cluster.run(50);
    (1..=3).for_each(|id| assert_eq!(cluster.delivered(id), ["n2: one", "n1: two"], "member {id}"));
}

#[test]
fn the_lost_last_message_of_a_leaving_member_is_repaired() {
    for order in Order::ALL {
        let mut cluster = Cluster::new(3, |_| {});
        cluster.network(loses_once(|from, _, _| from == NodeId(1)));
        cluster.cast(1, order, &["goodbye"]);
        cluster.request(1, [Request::Leave]);
        assert!(!cluster.engine(1).has_left(), "somebody lacks it");
        cluster.run(100);
        assert!(cluster.engine(1).has_left(), "{order}");
        cluster.kill(1);
        cluster.run(100);
        (2..=3).for_each(|id| {
            assert_eq!(cluster.delivered(id), ["n1: goodbye"], "{order}, member {id}");
        });
        assert_eq!(cluster.engine(2).members().len(), 2, "nobody waits for who has left");
    }
}

#[test]
fn a_member_that_joins_later_receives_the_right_messages() {
    for (past_messages, expected) in
        [(0, &["n1: new"][..]), (2, &["earlier n2: b", "earlier n1: c", "n1: new"])]
    {
        let mut cluster = Cluster::empty(3, |config| config.past_messages = past_messages);
        (1..=2).for_each(|id| cluster.start(id));
        cluster.run(300);
        for (id, text) in [(1, "a"), (2, "b"), (1, "c")] {
            cluster.cast(id, Order::Total, &[text]);
            cluster.run(10);
        }
        cluster.start(3);
        cluster.run(200);
        cluster.cast(1, Order::Total, &["new"]);
        cluster.run(50);
        assert_eq!(cluster.delivered(3), expected);
        assert_eq!(cluster.delivered(2), ["n1: a", "n2: b", "n1: c", "n1: new"], "delivered once");
    }
}

#[test]
fn a_dead_member_does_not_cost_traffic_for_ever() {
    let mut cluster = Cluster::new(3, |_| {});
    cluster.kill(3);
    cluster.run(1000);
    let to_the_dead = Rc::new(RefCell::new(0));
    let count = to_the_dead.clone();
    cluster.network(move |_, to, _| {
        *count.borrow_mut() += u32::from(to == NodeId(3));
        Fate::Arrives
    });
    cluster.run(60_000);
    let in_a_minute = to_the_dead.replace(0);
    (0..100).for_each(|_| {
        cluster.cast(1, Order::Total, &["go on"]);
        cluster.run(600);
    });
    assert!(in_a_minute < 50 && *to_the_dead.borrow() < 8, "{in_a_minute}, {to_the_dead:?}");
}

#[test]
fn memory_is_flat_over_a_million_messages() {
    let mut cluster = Cluster::new(3, |_| {});
    let (mut most, mut delivered) = (0, 0);
    for _ in 0..1000 {
        for id in 1..=2 {
            let payloads = vec![Bytes::from_static(b"small"); 500];
            cluster.cast_bytes(id, Order::Total, false, payloads);
        }
        cluster.run(1);
        most = most.max(cluster.engine(3).remembered());
        delivered += cluster.delivered(3).len();
        (1..=2).for_each(|id| drop(cluster.events(id)));
    }
    cluster.run(100);
    delivered += cluster.delivered(3).len();
    assert_eq!(delivered, 1_000_000);
    assert!(most <= 3 * 3 * 512, "{most} packets were remembered");
    assert_eq!(cluster.engine(3).remembered(), 0);
}

/// A `Nack` for packet 1 of the member at index 0 from each index in `indexes`, with the sender's
/// id.
fn nacks(cluster: &Cluster, indexes: impl Iterator<Item = u8>) -> Vec<(u64, Message)> {
    let view = cluster.engine(1).view().id;
    let nack = |index: u8| Message::Nack {
        view,
        of: 0,
        asks: 0,
        missing: Runs::of([1]),
        stamp_us: u32::from(index),
        round_trip_us: 1000,
    };
    indexes.map(|index| (u64::from(index) + 1, nack(index))).collect()
}

#[test]
fn repeated_and_reordered_nacks_are_answered_once_until_the_answer_may_be_lost() {
    let mut cluster = Cluster::new(3, |_| {});
    cluster.cast(1, Order::Fifo, &["hello"]);
    let ask = |cluster: &mut Cluster| {
        for (from, nack) in nacks(cluster, [1, 2, 1, 1, 2].into_iter()) {
            cluster.receive(1, from, vec![nack]);
        }
        cluster.engine(1).counts().repairs
    };
    assert_eq!(ask(&mut cluster), 2, "one for each who asks");
    cluster.run(2);
    assert_eq!(ask(&mut cluster), 4, "who asks again after a round trip lacks it still");
}

#[test]
fn a_thousand_nacks_for_one_loss_are_answered_once() {
    let mut cluster = Cluster::new(21, |config| config.is_shared = true);
    cluster.cast(1, Order::Fifo, &["hello"]);
    let before = cluster.sent.len();
    for _ in 0..50 {
        for (from, nack) in nacks(&cluster, 1..21) {
            cluster.receive(1, from, vec![nack]);
        }
    }
    assert_eq!(cluster.engine(1).counts().repairs, 1);
    assert_eq!(cluster.sent.len() - before, 20, "one datagram that reaches all");
}

#[test]
fn the_answer_to_a_nack_is_lost_and_asked_for_again_until_it_comes() {
    let mut cluster = Cluster::new(2, |_| {});
    let mut times = 0;
    cluster.network(move |_, _, message| match message {
        Message::Data { .. } => {
            times += 1;
            if times < 6 { Fate::Lost } else { Fate::Arrives }
        }
        _ => Fate::Arrives,
    });
    cluster.cast(1, Order::Fifo, &["hello"]);
    cluster.run(400);
    assert_eq!(cluster.delivered(2), ["n1: hello"]);
}

#[test]
fn on_a_slow_network_a_packet_that_was_often_lost_is_asked_for_again_within_two_seconds() {
    let loses_up_to = |last: u64| {
        move |_: NodeId, _: NodeId, message: &Message| match message {
            Message::Data { packet, .. } if packet.number <= last => Fate::Lost,
            _ => Fate::Late(Duration::from_millis(200)),
        }
    };
    let mut cluster = Cluster::new(2, |config| config.silent_heartbeats = 75);
    // Before its first reply, a member assumes a round trip of milliseconds and retries often.
    cluster.network(loses_up_to(2));
    cluster.cast(1, Order::Fifo, &["one"]);
    cluster.cast(1, Order::Fifo, &["two"]);
    cluster.run(1000);
    // The second packet gives a round-trip sample.
    cluster.network(loses_up_to(1));
    cluster.run(1000);
    assert_eq!(cluster.engine(2).counts().repaired, 1);
    assert_eq!(cluster.delivered(2), [""; 0], "the second waits for the first");
    cluster.network(loses_up_to(0));
    cluster.run(2500);
    assert_eq!(cluster.delivered(2), ["n1: one", "n1: two"]);
}

#[test]
fn messages_of_a_dead_member_are_repaired_by_their_receivers() {
    let mut cluster = Cluster::new(4, |_| {});
    cluster.network(|from, to, message| match message {
        Message::Data { .. } if from == NodeId(2) && to != NodeId(3) => Fate::Lost,
        _ => Fate::Arrives,
    });
    cluster.cast(2, Order::Causal, &["last words"]);
    cluster.run(1);
    cluster.kill(2);
    cluster.run(400);
    for id in [1, 3, 4] {
        assert_eq!(cluster.delivered(id), ["n2: last words"], "member {id}");
    }
}

#[test]
#[ignore = "ci: computes for ten seconds or more"]
fn no_message_exceeds_its_size_limit() {
    let longest = Rc::new(RefCell::new(0));
    for count in [2, 5, 32] {
        let mut cluster = Cluster::new(count, |config| config.window_packets = 64);
        let seen = longest.clone();
        let mut number = 0_u64;
        cluster.network(move |_, _, message| {
            let mut bytes = Vec::new();
            synod_codec::encode(message, &mut bytes);
            assert!(bytes.len() <= 1180, "{} bytes: {message}", bytes.len());
            let mut seen = seen.borrow_mut();
            *seen = bytes.len().max(*seen);
            number += 1;
            if matches!(message, Message::Data { .. }) && number.is_multiple_of(3) {
                Fate::Lost
            } else {
                Fate::Arrives
            }
        });
        for round in 0..20 {
            for id in 1..=count.min(6) {
                let payloads = (0..50).map(|size| Bytes::from(vec![b'x'; size * 37]));
                cluster.cast_bytes(id, Order::ALL[round % 4], round % 3 == 0, payloads.collect());
            }
            cluster.run(1);
        }
        cluster.kill(1);
        cluster.run(3000);
        assert!(cluster.engine(2).members().len() as u64 == count - 1);
        let lost = cluster.events(2).iter().any(|event| matches!(event, Event::Refused { .. }));
        assert!(!lost, "there was room for all");
    }
    assert!(*longest.borrow() > 1100, "packets are filled: {longest:?}");
}
