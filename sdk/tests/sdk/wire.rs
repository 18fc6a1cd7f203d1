//! The handshake, and the bytes that clients and nodes of release 0.1.6 write and read.

use std::io;

use synod_codec::frame::{self, Frame};
use synod_net::Framed;
use synod_net::hello::{Hello, Version};
use synod_sdk::Cluster;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::group::{Command, Group, TIMEOUT, client};

async fn receive(connection: &mut Framed<TcpStream>) -> io::Result<Frame> {
    connection.receive(|buffer| frame::read(buffer, 1 << 20)).await
}

/// A frame as release 0.1.6 writes it.
fn framed(payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::write(1, 0, &mut bytes, |out| out.extend_from_slice(payload));
    bytes
}

/// Sends `first` to the group's first node.
async fn open(group: &Group, first: &[u8]) -> Framed<TcpStream> {
    let mut connection = Framed::new(TcpStream::connect(&group.peers[&1]).await.unwrap());
    connection.send(first).await.unwrap();
    connection
}

fn greeting(name: &str) -> Vec<u8> {
    let id = synod_codec::hash(format!("replicate {name}").as_bytes());
    framed(&[&b"Rep2"[..], &id.to_le_bytes()].concat())
}

#[tokio::test]
async fn a_node_answers_a_hello_with_its_own() {
    let group = Group::start(1, |_, _| {});
    for (oldest, is_served) in [(1, true), (2, false)] {
        let mut hello = Vec::new();
        Hello { oldest: Version(oldest), newest: Version(2) }.write_frame(&mut hello);
        let mut connection = open(&group, &hello).await;
        let own = Hello::from_frame(&receive(&mut connection).await.unwrap());
        assert_eq!(own.unwrap().newest, Version(1));

        let introduction = receive(&mut connection).await;
        let has_name = |frame: Frame| frame.payload.starts_with(br#"{"Ok":{"name":"ledger""#);
        assert_eq!(introduction.is_ok_and(has_name), is_served);
    }
}

#[tokio::test]
async fn a_client_of_0_1_6_is_served() {
    let group = Group::start(1, |_, _| {});
    client(&group.cluster()).write(Command::Push(1)).await.unwrap();

    let refusal = receive(&mut open(&group, &greeting("other")).await).await.unwrap();
    assert!(refusal.group == 0 && refusal.payload.starts_with(&[1, 2]), "{refusal:?}");

    let mut connection = open(&group, &greeting("ledger")).await;
    let welcome = receive(&mut connection).await.unwrap();
    assert_eq!((welcome.kind, welcome.group), (1, 1));
    let (is_error, node, (_incarnation, address, _), _cluster, leader) =
        synod_codec::decode::<(bool, u64, (u64, String, String), u64, Option<u64>)>(
            &welcome.payload,
        )
        .unwrap();
    assert_eq!((is_error, node, &address, leader), (false, 1, &group.peers[&1], Some(1)));

    // Each request, and the start of its response.
    let refused = &[1, 2][..];
    let changed = &[0, 2][..];
    for (name, request, start) in [
        ("inspect", &[8][..], &[0, 6, 0, 1][..]),
        ("open a session", &[0, 0], &[0, 0, 0]),
        ("remove a stranger", &[2, 3, 9], changed),
        ("read with an empty query", &[3, 0, 1, 100], refused),
        ("transfer", &[4, 1], changed),
        ("describe", &[5], &[0, 5, 1]),
        ("decode an empty command", &[7, 1, 0], refused),
    ] {
        connection.send(&framed(request)).await.unwrap();
        let response = receive(&mut connection).await.unwrap();
        assert!(response.kind == 1 && response.payload.starts_with(start), "{name}: {response:?}");
    }
}

#[tokio::test]
async fn a_node_that_ignores_the_hello_serves_the_client() {
    let group = Group::start(1, |_, _| {});
    client(&group.cluster()).write(Command::Push(1)).await.unwrap();

    // Behind this relay the node sees no hello, and so answers as in release 0.1.6.
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = Cluster::new([relay.local_addr().unwrap().to_string()]).with_timeout(TIMEOUT);
    let address: std::net::SocketAddr = group.peers[&1].parse().unwrap();
    tokio::spawn(synod_net::serve(relay, 16, move |caller| async move {
        let mut caller = Framed::new(caller);
        let first = framed(&receive(&mut caller).await?.payload);
        assert_eq!(first, greeting("ledger"));
        let mut node = TcpStream::connect(address).await?;
        node.write_all(&first).await?;
        tokio::io::copy_bidirectional(caller.stream_mut(), &mut node).await
    }));

    let client = client(&cluster);
    assert_eq!(client.write(Command::Push(2)).await.unwrap(), "1");
    assert_eq!(client.read(()).await.unwrap(), [1, 2]);
    client.remove_member(9).await.unwrap();
}
