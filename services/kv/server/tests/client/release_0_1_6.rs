//! The bytes that clients and nodes of release 0.1.6 write and read.

use bytes::BytesMut;
use synod_client::wire::release_0_1_6::{WelcomeReader, write_greeting};
use synod_client::wire::{
    FromClient, FromServer, HELLO, Opening, write_goodbye, write_operation, write_reply,
    write_welcome,
};
use synod_client::{OpenError, Operator, Options, Reason, WriteError, operate, status_of};
use synod_codec::frame;
use synod_consensus::Change;
use synod_engine::{ClusterId, FoundingId, NodeId};
use synod_kv_core::wire::{
    Affiliation, Ask, Goodbye, Leader, Limits, Operation, Outcome, Reply, Request, Welcome,
};
use synod_net::hello::Version;

use crate::fake::{Act, Fake, World, kv, promptly};
use crate::wire::buffer;

const OLD: Version = Version::WITHOUT_HELLO;

fn framed(kind: u8, group: u32, payload: &[u8]) -> BytesMut {
    buffer(|out| frame::write(kind, group, out, |out| out.extend_from_slice(payload)))
}

#[test]
fn a_greeting_is_checked_unless_it_carries_a_hello() {
    let opening = Opening::read(&mut framed(1, 1, &[6, 1, 7])).unwrap().unwrap();
    let Opening::WithoutHello(greeting) = opening else { panic!("{opening:?}") };
    assert_eq!(greeting.check(ClusterId(7)), Ok(()));
    assert_eq!(greeting.check(ClusterId(8)), Err(Goodbye::OtherCluster { cluster: ClusterId(8) }));

    let mut own = buffer(|out| write_greeting(Some(ClusterId(7)), out));
    assert_eq!(own, framed(1, 0x1_0001, &[6, 1, 7]));
    assert_eq!(Opening::read(&mut own), Ok(Some(Opening::Hello(HELLO))));
}

#[test]
fn a_welcome_follows_the_founding() {
    let welcome = Welcome {
        cluster: ClusterId(7),
        affiliation: Affiliation::Of(FoundingId(5)),
        node: NodeId(3),
        leader: Some(Leader { node: NodeId(2), address: Some("a:1".into()) }),
        limits: Limits { max_request_bytes: 9, max_in_flight: 8 },
    };
    let mut bytes = framed(18, 0, &[2, 5]);
    bytes.extend(framed(2, 0, b"\x06\x07\x03\x01\x02\x01\x03a:1\x09\x08"));
    assert_eq!(buffer(|out| write_welcome(OLD, &welcome, out)), bytes);
    assert_eq!(WelcomeReader::default().read(&mut bytes), Ok(Some(FromServer::Welcome(welcome))));
}

#[test]
fn a_denial_is_the_text_of_a_goodbye_for_malformed_input() {
    let denied = |reason: &str, is_lasting| Goodbye::Denied { reason: reason.into(), is_lasting };
    for (payload, goodbye) in [
        (&b"\x03\x14permission denied: x"[..], denied("permission denied: x", true)),
        (b"\x03\x19permission denied for now", denied("permission denied for now", false)),
        (b"\x03\x01x", Goodbye::Malformed("x".into())),
    ] {
        let mut bytes = framed(3, 0, payload);
        assert_eq!(buffer(|out| write_goodbye(OLD, goodbye.clone(), out)), bytes);
        let read = WelcomeReader::default().read(&mut bytes);
        assert_eq!(read, Ok(Some(FromServer::Goodbye(goodbye))));
    }
}

#[tokio::test]
async fn the_denial_of_a_request_is_the_text_of_a_bad_request() {
    const WHY: &str = "permission denied: x";
    let reply = Reply { id: 1, outcome: Outcome::Denied(WHY.into()) };
    let bytes = framed(7, 0, b"\x01\x07\x14permission denied: x");
    assert_eq!(buffer(|out| write_reply(OLD, &reply, out)), bytes);

    // Only the text of a node without a hello is parsed.
    for (has_hello, why) in [(false, WHY), (true, "any text")] {
        let server = Fake::start(&World::default()).await;
        if !has_hello {
            server.sends_no_hello();
        }
        server.will([], Act::Deny(why));
        let put = kv(&[&server]).await.put("a", "1").await;
        assert_eq!(put, Err(WriteError::NotDone(Reason::Denied(why.into()))));
        let transfer = Operation::Transfer { to: None };
        let operated = operate(&server.address, &transfer, &Options::default()).await;
        assert!(operated.as_ref().is_err_and(OpenError::is_lasting_denial), "{operated:?}");
    }
}

fn operation_of(payload: &[u8]) -> BytesMut {
    framed(13, 0, &[&1_u64.to_le_bytes(), payload].concat())
}

fn read_operation(mut bytes: BytesMut) -> Operation {
    match FromClient::read(&mut bytes, 100) {
        Ok(Some(FromClient::Request(Request { id: 1, ask: Ask::Operate(operation) }))) => operation,
        other => panic!("{other:?}"),
    }
}

#[test]
fn removals_that_are_listed_twice_accept_the_loss() {
    let change = |changes: &[Change], accepts_loss| Operation::Change {
        changes: changes.to_vec(),
        accepts_loss,
    };
    let exchange = [Change::Promote(NodeId(4)), Change::Remove(NodeId(2))];
    for (payload, operation) in [
        (&[0, 2, 1, 4, 3, 2][..], change(&exchange, false)),
        (&[0, 3, 1, 4, 3, 2, 3, 2], change(&exchange, true)),
        (&[0, 1, 1, 4], change(&exchange[..1], false)),
        (&[1, 1, 2], Operation::Transfer { to: Some(NodeId(2)) }),
    ] {
        assert_eq!(buffer(|out| write_operation(OLD, 1, &operation, out)), operation_of(payload));
        assert_eq!(read_operation(operation_of(payload)), operation);
    }

    // The loss of one node's data is no consent to that of another's.
    let removals = [Change::Remove(NodeId(2)), Change::Remove(NodeId(4))];
    assert_eq!(read_operation(operation_of(&[0, 3, 3, 2, 3, 2, 3, 4])), change(&removals, false));
}

#[test]
fn a_report_has_no_names() {
    let report = [
        &[1, 4][..],
        // The log: node, role, leader, five numbers, members, whether they are settled, and peers.
        &[3, 1, 1, 2, 5, 9, 8, 7, 6, 0, 1, 0],
        b"\x04\x01p\x01c",
        b"\x01\x2a\x050.1.6\x63",
    ];
    let bytes = framed(7, 0, &report.concat());
    let Ok(Some(FromServer::Reply(reply))) = FromServer::read(&mut bytes.clone()) else {
        panic!("no reply")
    };
    assert!(matches!(&reply.outcome, Outcome::Status(report) if report.pid == 42), "{reply:?}");
    assert_eq!(buffer(|out| write_reply(OLD, &reply, out)), bytes);

    let mut named = buffer(|out| write_reply(HELLO.newest, &reply, out));
    assert!(String::from_utf8_lossy(&named).contains(r#""pid":42"#));
    assert_eq!(FromServer::read(&mut named), Ok(Some(FromServer::Reply(reply))));
}

#[tokio::test]
async fn a_node_without_a_hello_serves_and_denies_the_client() {
    let server = Fake::start(&World::default()).await;
    server.sends_no_hello();
    assert_eq!(kv(&[&server]).await.put("a", "1").await, Ok(1));
    let report = status_of(&server.address, &Options::default()).await.unwrap();
    assert_eq!(report.log.node, server.node());

    server.denies("permission denied: x", true);
    let operator = Operator::new([&server.address], Options::default());
    assert!(promptly(operator.led()).await.unwrap_err().to_string().contains("denied: x"));
}
