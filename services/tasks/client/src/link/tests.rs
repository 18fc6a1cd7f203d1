//! Tests of the encodings of the link's frames.

use std::fmt::Debug;

use synod_tasks_core::AppTaskId;
use synod_tasks_core::routes::Target;

use super::*;

/// Checks that `message` survives both versions, and that 0.1.6 writes it with this kind and payload.
fn check<T: Direction + Debug>(message: &T, old_kind: u8, old_payload: &[u8]) {
    for version in [release_0_1_6::VERSION, HELLO.newest] {
        let mut bytes = Vec::new();
        message.write(version, &mut bytes);
        let frame = frame::read(&mut bytes[..].into(), MAX_FRAME_BYTES).unwrap().unwrap();
        assert_eq!(format!("{:?}", T::read(version, &frame).unwrap()), format!("{message:?}"));
        if version == release_0_1_6::VERSION {
            assert_eq!((frame.kind, &frame.payload[..]), (old_kind, old_payload), "{message:?}");
        }
    }
}

#[test]
fn the_frames_of_an_agent_survive_both_versions() {
    check(&Up::Message(ToMaster::Ping { trouble: None }), 0, b"\x00\x01\x00");
    let piece = Piece { next: 9, bytes: b"log".into() };
    check(&Up::Piece(7, Ok(piece)), 0, b"\x01\x07\x00\x09\x03log");
    let states = [(80, Ok(())), (81, Err("taken".into()))].into();
    check(&Up::Ports { states }, 0, b"\x02\x02\x50\x00\x51\x01\x05taken");
}

#[test]
fn the_frames_of_a_master_survive_both_versions() {
    let container = ContainerId(5);
    let read = Read { container, is_stderr: true, offset: -1 };
    check(&Down::Message(ToAgent::Pong), 0, b"\x00\x03");
    check(&Down::Read { number: 7, read }, 0, b"\x01\x07\x05\x01\x01");
    check(&Down::Masters { addresses: vec!["a:1".into()] }, 0, b"\x02\x01\x03a:1");
    check(&Down::Measure { number: 7 }, 0, b"\x04\x07");
    check(&Down::Exec { number: 7, container, ticket: 9 }, 0, b"\x05\x07\x05\x09");
    check(&Down::Times { number: 7, read, since_ms: 9 }, 0, b"\x06\x07\x05\x01\x01\x09");

    let target = Target { proxy_protocol: true, ..Target::unconfirmed("h".into(), 9) };
    let table = Arc::new(Table::from([(80, ("web".into(), vec![target]))]));
    check(&Down::Routes { table }, 2, b"\x01\x50\x03web\x01\x01h\x00\x00\x00\x09\x00\x00\x00\x01");
}

#[test]
fn a_named_frame_may_have_a_field_of_a_later_release() {
    let payload = r#"{"Measure": {"number": 7, "later": true}}"#.into();
    let down = Down::read(HELLO.newest, &Frame { kind: NAMED, group: 0, payload });
    assert!(matches!(down, Ok(Down::Measure { number: 7 })));
}

#[test]
fn an_agent_without_a_hello_needs_the_parameter_of_0_1_6() {
    let is_older = |version, uri: &str| is_older_agent(version, &uri.parse().unwrap());
    assert!(is_older(release_0_1_6::VERSION, "/tasks/link?follows=masters"));
    assert!(!is_older(release_0_1_6::VERSION, "/tasks/link?follows=masters&proxy_protocol=1"));
    assert!(!is_older(HELLO.newest, "/tasks/link"));
}

#[test]
fn the_id_of_a_task_asks_for_the_proxy_protocol_as_in_0_1_6() {
    for (text, has_proxy_protocol) in [("my-proxy.2.7", false), ("my-proxy.2.7-proxy", true)] {
        let id = AppTaskId { app: "my-proxy", instance: 2, launch: 7, has_proxy_protocol };
        assert_eq!(AppTaskId::parse(text), Some(id));
        assert_eq!(id.to_string(), text);
    }
}
