//! Messages survive encoding and decoding, and invalid input yields a specific error.

use bytes::{Bytes, BytesMut};
use synod_client::wire::{
    FromClient, FromServer, HELLO, Opening, write_goodbye, write_operation, write_welcome,
};
use synod_codec::{encode, frame};
use synod_consensus::{Change, Index, Refusal, StateMachine};
use synod_engine::{ClusterId, NodeId};
use synod_kv_core::Store;
use synod_kv_core::limits::MIN_LEASE_MS;
use synod_kv_core::message::{Command, Op, Query, Response, SessionId, Span};
use synod_kv_core::wire::{
    Affiliation, Ask, Ended, Filter, Garbled, Goodbye, Leader, Limits, Operation, Outcome, Reply,
    Request, Watch, WatchMessage, Welcome, kind, write_cancel, write_command, write_events,
    write_members, write_progress, write_query, write_services, write_stale, write_status,
    write_watch, write_watch_message,
};

const MAX: usize = 1 << 16;

pub(crate) fn buffer(write: impl FnOnce(&mut Vec<u8>)) -> BytesMut {
    let mut out = Vec::new();
    write(&mut out);
    BytesMut::from(&out[..])
}

#[test]
fn client_messages_round_trip() {
    let removal =
        Operation::Change { changes: vec![Change::Remove(NodeId(3))], accepts_loss: true };
    let op = Op::Delete { key: Bytes::from_static(b"k") };
    let command = Command::Write { session: SessionId(3), number: 1, answered_below: 1, op };
    let query = Query::Get { key: Bytes::from_static(b"k") };
    let mut stream = buffer(|out| {
        HELLO.write_frame(out);
        write_command(1, &command, out);
        write_query(2, &query, out);
        write_status(3, out);
        write_services(4, out);
        write_operation(HELLO.newest, 5, &removal, out);
    });
    assert_eq!(Opening::read(&mut stream), Ok(Some(Opening::Hello(HELLO))));
    let mut next = || FromClient::read(&mut stream, MAX).unwrap();
    let request = |id, ask| Some(FromClient::Request(Request { id, ask }));
    let mut encoded = Vec::new();
    encode(&command, &mut encoded);
    assert_eq!(next(), request(1, Ask::Write(encoded.into())));
    assert_eq!(next(), request(2, Ask::Read(query)));
    assert_eq!(next(), request(3, Ask::Status));
    assert_eq!(next(), request(4, Ask::Services));
    assert_eq!(next(), request(5, Ask::Operate(removal)));
    assert_eq!(next(), None);
}

#[test]
fn server_messages_round_trip() {
    let leader = Some(Leader { node: NodeId(2), address: Some("localhost:7".into()) });
    let limits = Limits { max_request_bytes: 9, max_in_flight: 8 };
    let welcome = Welcome {
        cluster: ClusterId(7),
        affiliation: Affiliation::Pending,
        node: NodeId(1),
        leader: leader.clone(),
        limits,
    };
    let denied = Goodbye::Denied { reason: "not yet".into(), is_lasting: false };
    let refusal = Refusal::NotLeader { leader: Some(NodeId(2)) };
    let reply = Reply { id: 5, outcome: Outcome::Refused { refusal, leader } };
    let mut stream = buffer(|out| {
        write_welcome(HELLO.newest, &welcome, out);
        write_members(&["localhost:7".into()], out);
        reply.write(out);
        write_goodbye(HELLO.newest, denied.clone(), out);
    });
    let mut next = || FromServer::read(&mut stream).unwrap();
    assert_eq!(next(), Some(FromServer::Hello(HELLO)));
    assert_eq!(next(), Some(FromServer::Welcome(welcome)));
    assert_eq!(next(), Some(FromServer::Members(vec!["localhost:7".into()])));
    assert_eq!(next(), Some(FromServer::Reply(reply)));
    assert_eq!(next(), Some(FromServer::Goodbye(denied)));
    assert_eq!(next(), None);
}

#[test]
fn an_operation_may_lack_a_field_or_have_an_unknown_one() {
    let payload = br#"12345678{"Change":{"changes":[{"Remove":3}],"later":1}}"#;
    let mut stream = buffer(|out| frame::write(kind::OPERATE, 0, out, |out| out.extend(payload)));
    let Ok(Some(FromClient::Request(request))) = FromClient::read(&mut stream, MAX) else {
        panic!("no request")
    };
    let changes = vec![Change::Remove(NodeId(3))];
    assert_eq!(request.ask, Ask::Operate(Operation::Change { changes, accepts_loss: false }));
}

#[test]
fn an_invalid_request_is_refused_by_name() {
    let read = |kind: u8, payload: &'static [u8]| {
        let mut stream =
            buffer(|out| frame::write(kind, 0, out, |out| out.extend_from_slice(payload)));
        FromClient::read(&mut stream, 64)
    };
    assert_eq!(read(kind::WELCOME, b"12345678"), Err(Garbled::Kind(kind::WELCOME)));
    assert_eq!(read(kind::WRITE, b"short"), Err(Garbled::Kind(kind::WRITE)));
    assert!(matches!(read(kind::STATUS, b"12345678+"), Err(Garbled::Content(_))));
    assert!(matches!(read(kind::WRITE, &[0; 100]), Err(Garbled::Frame(_))));
}

#[test]
fn watch_messages_round_trip() {
    let keys = Span::prefix("k");
    let (from, filter) = (Some(7), Filter::Puts);
    let watch = Watch { keys, from, seen: 5, filter, prev: true };
    let query = Query::Get { key: "k".into() };
    let mut stream = buffer(|out| {
        write_watch(1, &watch, out);
        write_cancel(1, out);
        write_stale(2, &query, 9, out);
    });
    let request = |id, ask| Some(FromClient::Request(Request { id, ask }));
    let mut next = || FromClient::read(&mut stream, MAX).unwrap();
    assert_eq!(next(), request(1, Ask::Watch(watch)));
    assert_eq!(next(), request(1, Ask::Cancel));
    assert_eq!(next(), request(2, Ask::Stale { query, at_least: 9 }));

    let mut store = Store::new();
    let mut apply =
        |index, command: Command| store.apply(Index(index), &buffer(|out| encode(&command, out)));
    let Response::Opened { session, .. } = apply(1, Command::Open { lease_ms: MIN_LEASE_MS })
    else {
        panic!("no session")
    };
    let ops = [Op::Put { key: "k".into(), value: "v".into() }, Op::Delete { key: "k".into() }];
    for (number, op) in (1..).zip(ops) {
        apply(1 + number, Command::Write { session, number, answered_below: number, op });
    }
    let events: Vec<_> = store.events_after(0).cloned().collect();
    assert_eq!(events.len(), 2);
    let mut encoded = Vec::new();
    events.iter().for_each(|event| encode(event, &mut encoded));
    let ended = WatchMessage::Ended(Ended::Compacted { compacted: 3 });
    let mut stream = buffer(|out| {
        write_watch_message(1, &WatchMessage::Begun { from: 7 }, out);
        write_events(1, 300, events.len(), &encoded, out);
        write_progress(301, out);
        write_watch_message(1, &ended, out);
    });
    let mut next = || FromServer::read(&mut stream).unwrap();
    assert_eq!(next(), Some(FromServer::Watch(1, WatchMessage::Begun { from: 7 })));
    assert_eq!(next(), Some(FromServer::Watch(1, WatchMessage::Events { through: 300, events })));
    assert_eq!(next(), Some(FromServer::Progress(301)));
    assert_eq!(next(), Some(FromServer::Watch(1, ended)));
}
