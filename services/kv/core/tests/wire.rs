//! A server recognises the commands that clients may not send.

use bytes::Bytes;
use synod_codec::encode;
use synod_kv_core::message::{Command, Op, SessionId};
use synod_kv_core::wire::is_for_hosts;

#[test]
fn only_ticks_are_for_hosts() {
    let session = SessionId(4);
    let op = Op::Delete { key: Bytes::new() };
    let of_clients = [
        Command::Open { lease_ms: 4 },
        Command::KeepAlive { session, answered_below: 4 },
        Command::Close { session },
        Command::Write { session, number: 4, answered_below: 4, op },
    ];
    let encoded = |command: &Command| {
        let mut bytes = Vec::new();
        encode(command, &mut bytes);
        bytes
    };
    assert!(of_clients.iter().all(|command| !is_for_hosts(&encoded(command))));
    assert!(is_for_hosts(&encoded(&Command::Tick { elapsed_ms: 1 })));
}

#[test]
fn a_tick_in_a_longer_spelling_is_a_tick_too() {
    // Numbers have longer spellings: 4 is also [0x84, 0x00]. All of them decode.
    for spelling in [&[0x84, 0x00, 0x01][..], &[0x84, 0x80, 0x00, 0x01], &[0x04, 0x81, 0x00]] {
        let tick = Command::Tick { elapsed_ms: 1 };
        assert_eq!(synod_codec::decode::<Command>(spelling), Ok(tick), "{spelling:?}");
        assert!(is_for_hosts(spelling), "{spelling:?}");
    }
    assert!(!is_for_hosts(&[]));
}
