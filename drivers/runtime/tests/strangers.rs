//! The peer port and other users of the machine. Root can give a socket to another user.

use std::os::fd::AsFd;
use std::os::unix::fs::fchown;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};

use crate::harness::{CLUSTER, addresses, begin, config};
use crate::raw_peer::{REFUSED, WELCOME, hello};

/// Position of a frame's kind.
const KIND_AT: usize = 13;

fn give_to_other_user(socket: impl AsFd) -> bool {
    let is_given = fchown(socket, Some(65_533), None).is_ok();
    if !is_given {
        synod_skip::skipped("needs root");
    }
    is_given
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn another_user_cannot_call_as_a_peer() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(2);
    let _node = begin(&config(2, dir.path(), &addresses)).unwrap();
    let other = TcpSocket::new_v4().unwrap();
    if !give_to_other_user(&other) {
        return;
    }

    for (socket, expected) in [(other, REFUSED), (TcpSocket::new_v4().unwrap(), WELCOME)] {
        let mut stream = socket.connect(addresses[1]).await.unwrap();
        stream.write_all(&hello(14, CLUSTER, 1, 2)).await.unwrap();
        let mut answer = [0; KIND_AT + 1];
        stream.read_exact(&mut answer).await.unwrap();
        assert_eq!(answer[KIND_AT], expected);
    }
}

#[tokio::test]
#[ignore = "ci: needs root"]
async fn a_node_sends_nothing_to_another_user_at_the_port_of_a_peer() {
    let dir = tempfile::tempdir().unwrap();
    let addresses = addresses(2);
    let listener = TcpListener::bind(addresses[1]).await.unwrap();
    if !give_to_other_user(&listener) {
        return;
    }
    let _node = begin(&config(1, dir.path(), &addresses)).unwrap();

    // An accepted socket belongs to this process's user again, so the node gets time to decide first.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let (mut stream, _) = listener.accept().await.unwrap();
    give_to_other_user(&stream);
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
}
