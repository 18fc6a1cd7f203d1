//! Tests of the outbox, without sockets.

use bytes::BytesMut;
use prometheus_client::metrics::gauge::Gauge;
use synod_client::wire::FromServer;
use synod_engine::{NodeId, SmallMap};
use synod_kv_core::message::{Entry, Query};
use synod_kv_core::wire::Outcome as WireOutcome;

use super::*;

fn outbox(max_bytes: usize) -> Arc<Outbox> {
    let configured = SmallMap::from([(NodeId(2), "there:1".to_owned())]);
    let addresses = Addresses::new(configured, Arc::default, |_| None);
    Arc::new(Outbox::new(
        max_bytes / 2,
        max_bytes,
        Arc::new(addresses),
        Unread::new(Gauge::default(), synod_http::Buffers::alone(1 << 30)),
    ))
}

fn replies(outbox: &Outbox) -> Vec<(u64, WireOutcome)> {
    let mut bytes = Vec::new();
    outbox.take(&mut bytes).unwrap();
    let mut bytes = BytesMut::from(&bytes[..]);
    let next = || match FromServer::read(&mut bytes).unwrap()? {
        FromServer::Reply(reply) => Some((reply.id, reply.outcome)),
        other => panic!("{other:?} is no reply"),
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn a_refusal_names_the_leader() {
    let outbox = outbox(1_000);
    outbox.expect(1);
    let refusal = Refusal::NotLeader { leader: Some(NodeId(2)) };
    ReplyTo::client(outbox.clone(), 7).written(Outcome::Refused(refusal));
    let leader = Some(Leader { node: NodeId(2), address: Some("there:1".into()) });
    assert_eq!(replies(&outbox), [(7, WireOutcome::Refused { refusal, leader })]);
    assert_eq!(outbox.in_flight(), 0);
}

#[test]
fn a_batch_of_answers_wakes_a_connection_once() {
    let outbox = outbox(1_000);
    outbox.expect(4);
    let push = |id| outbox.push(id, WireOutcome::Unknown);
    assert_eq!([push(1), push(2), push(3)], [true, false, false]);
    assert_eq!(replies(&outbox).len(), 3);
    assert!(push(4), "what was taken does not wake for what comes next");
}

#[test]
fn a_read_without_room_for_its_answer_comes_back_and_is_asked_again() {
    let outbox = outbox(1_000);
    let read = |id| ReplyTo::weighty(outbox.clone(), id, 0, 5);
    let value = |bytes: usize| {
        let entry = Some(Entry { value: vec![0; bytes].into(), ..Entry::default() });
        Outcome::Done(Answered::Plain(KvAnswer::Value { revision: 1, entry }))
    };
    outbox.expect(3);
    let [first, second] = [read(1), read(2)];
    assert_eq!((first.has_room(), outbox.active_weight()), (true, 10));
    first.read(value(600));
    assert!(!second.has_room());
    second.postponed(Question::Plain(Query::Get { key: "k".into() }));
    assert_eq!((outbox.active_weight(), outbox.in_flight()), (0, 2));
    let mut bytes = Vec::new();
    let postponed = outbox.take(&mut bytes).unwrap();
    assert!(matches!(postponed[..], [Asked { id: 2, ask: Ask::Read { is_local: true, .. } }]));
    assert!(outbox.has_room());
}

#[test]
fn answers_beyond_the_bound_are_dropped_and_the_connection_is_notified() {
    let outbox = outbox(100);
    outbox.expect(100);
    for id in 0..100 {
        outbox.push(id, WireOutcome::Unknown);
    }
    let mut bytes = Vec::new();
    assert!(outbox.take(&mut bytes).is_err());
    assert!(bytes.len() < 200);
    assert_eq!(outbox.in_flight(), 0, "dropped answers are answers");
}
