//! Tests of the handshake with peers of other releases.
//!
//! These bytes are those of released versions. Never change them: a
//! failure means that compatibility is broken.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use crate::harness::{CLUSTER, TIMEOUT, addresses, begin, config, write};
use crate::raw_peer::{CONTACTS, REFUSED, WELCOME, admit, exchange, hello, leaderless, ready};
use bytes::BytesMut;
use synod_codec::frame::{self, Frame};
use synod_engine::Incarnation;
use synod_runtime::{NodeConfig, PeerVersion, StartError};

/// The hello of node 1 (cluster 5eed, incarnation 7) to node 2, in version 2, which transfers still use.
const HELLO_2: &str = "1f000000f45d18633b6a9d7c01010000000073796e6f642f70320200edbd0101020700";
/// The welcome of node 2, incarnation 9.
const WELCOME_2: &str = "190000006d90cf43f66516fd01020000000073796e6f642f7032020009";
/// The dialler's `READY`.
const READY_2: &str = "180000006e82321b4138774701040000000073796e6f642f70320200";
/// Version 2 is the newest that the other side speaks.
const REFUSED_2: &str = "1a000000633a35df652afbf101030000000073796e6f642f703202000202";

fn bytes(hex: &str) -> Vec<u8> {
    let digits = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(digits).collect()
}

fn next_bytes(stream: &mut TcpStream) -> Vec<u8> {
    let mut frame = vec![0; 4];
    stream.read_exact(&mut frame).expect("the peer hung up");
    let length = u32::from_le_bytes(frame[..4].try_into().unwrap());
    assert!(length < 1 << 20);
    frame.resize(4 + length as usize, 0);
    stream.read_exact(&mut frame[4..]).expect("the peer hung up");
    frame
}

fn next(stream: &mut TcpStream) -> Frame {
    frame::read(&mut BytesMut::from(&next_bytes(stream)[..]), 1 << 20).unwrap().unwrap()
}

/// The welcome of a node with `incarnation`, in `version`.
fn welcome(version: u16, incarnation: Incarnation) -> Vec<u8> {
    let mut welcome = Vec::new();
    frame::write(WELCOME, 0, &mut welcome, |out| {
        out.extend_from_slice(b"synod/p2");
        out.extend_from_slice(&version.to_le_bytes());
        synod_codec::encode(&incarnation, out);
    });
    welcome
}

/// Sends `request` to a new node. Returns its incarnation, its response and the next frame.
async fn call(request: Vec<u8>) -> (Incarnation, Vec<u8>, Frame) {
    let (_dir, node, address) = leaderless();
    admit(&node).await;
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(&request).unwrap();
    let received =
        tokio::task::spawn_blocking(move || (next_bytes(&mut stream), next(&mut stream)));
    let (welcome, first) = received.await.unwrap();
    (node.identity().incarnation, welcome, first)
}

#[test]
fn the_test_helpers_write_the_released_bytes() {
    assert_eq!(hex::encode(hello(2, CLUSTER, 1, 2)), HELLO_2);
    assert_eq!(hex::encode(ready(2)), READY_2);
    assert_eq!(hex::encode(welcome(2, Incarnation(9))), WELCOME_2);
}

#[tokio::test]
async fn a_peer_of_version_14_is_answered_in_version_14() {
    let (incarnation, answer, first) = call([hello(14, CLUSTER, 1, 2), ready(14)].concat()).await;
    assert_eq!(hex::encode(answer), hex::encode(welcome(14, incarnation)));
    assert_eq!(first.kind, CONTACTS);
}

#[tokio::test]
async fn any_other_version_is_refused_and_the_newest_is_named() {
    let (_dir, node, address) = leaderless();
    admit(&node).await;
    for unknown in [0, 1, 2, 13, PeerVersion::NEWEST.0 + 1, u16::MAX] {
        let frames = exchange(address, &hello(unknown, CLUSTER, 1, 2)).unwrap();
        assert_eq!(frames[0].kind, REFUSED);
        let named = &frames[0].payload[8..10];
        assert_eq!(named, PeerVersion::NEWEST.0.to_le_bytes(), "to version {unknown}");
    }
    write(&[&node], "unharmed").await;
}

/// Node 2 listens here as a program of version 2 does.
#[tokio::test]
async fn a_peer_of_an_older_release_is_never_dialled_in_its_own_version() {
    let dir = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let old = listener.local_addr().unwrap();
    let _node = begin(&config(1, dir.path(), &[addresses(1)[0], old])).unwrap();
    let refuse = tokio::task::spawn_blocking(move || {
        for _ in 0..3 {
            let (mut stream, _) = listener.accept().unwrap();
            assert_eq!(next(&mut stream).payload[8..10], PeerVersion::NEWEST.0.to_le_bytes());
            stream.write_all(&bytes(REFUSED_2)).unwrap();
        }
    });
    refuse.await.unwrap();
}

#[test]
fn a_node_configured_with_an_unknown_version_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    for unknown in [PeerVersion(PeerVersion::OLDEST.0 - 1), PeerVersion(PeerVersion::NEWEST.0 + 1)]
    {
        let config = NodeConfig { peer_version: unknown, ..config(1, dir.path(), &addresses(1)) };
        let refused = begin(&config).map(drop).unwrap_err();
        assert!(matches!(refused, StartError::Version(version) if version == unknown));
    }
}
