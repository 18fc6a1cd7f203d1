//! Replicated services without TLS, and the callers that they refuse.

use std::io;

use synod_codec::{encode, frame};
use synod_net::Framed;
use synod_sdk::replicate::{Config, Node};
use tokio::net::TcpStream;

use crate::group::{Group, Ledger, free_address};
use crate::upgrade::FIRST;

#[test]
fn an_address_beyond_loopback_needs_insecure() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut config = Config::new("ledger", 1, [(1, free_address())], &data);
    config.listen = Some(([0, 0, 0, 0], 0).into());
    let error = Node::start::<Ledger>(&config).err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
    assert!(error.to_string().contains("Config::insecure") && !data.exists(), "{error}");

    config.insecure = true;
    Node::found(&config).unwrap();
    Node::start::<Ledger>(&config).unwrap();
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "ci: needs root"]
async fn each_node_of_a_process_decides_on_other_users() {
    use std::os::unix::fs::fchown;

    use synod_sdk::{Cluster, ErrorKind};
    use tokio::net::{TcpListener, TcpSocket};

    use crate::group::{Command, Group, TIMEOUT, client};

    const OTHER: u32 = 65_533;
    if synod_io::socket::own_uid() != 0 {
        return synod_skip::skipped("needs root");
    }
    let groups = [
        Group::start(1, |_, _| {}),
        Group::start(1, |config, _| config.local_users = vec![OTHER.to_string()]),
        Group::start(1, |config, _| config.insecure = true),
    ];
    for (group, expected) in groups.iter().zip([Err(ErrorKind::Refused), Ok(()), Ok(())]) {
        // A node without a leader would redirect the client past the relay.
        client(&group.cluster()).write(Command::Push(1)).await.unwrap();

        // The relay's connections to the node belong to the other user.
        let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cluster = Cluster::new([relay.local_addr().unwrap().to_string()]).with_timeout(TIMEOUT);
        let node = group.peers[&1].parse().unwrap();
        tokio::spawn(synod_net::serve(relay, 16, move |mut caller| async move {
            let socket = TcpSocket::new_v4()?;
            fchown(&socket, Some(OTHER), None)?;
            tokio::io::copy_bidirectional(&mut caller, &mut socket.connect(node).await?).await
        }));
        let read = client(&cluster).read(()).await;
        assert_eq!(read.map(drop).map_err(|error| error.kind()), expected);
    }
}

#[tokio::test]
async fn a_client_of_an_older_release_is_told_to_upgrade() {
    let group = Group::of(FIRST, 1, |_, _| ());
    let mut hello = Vec::new();
    frame::write(1, 0, &mut hello, |out| {
        encode(&(*b"Rep1", synod_codec::hash(b"replicate ledger").to_le_bytes()), out);
    });

    let mut connection = Framed::new(TcpStream::connect(&group.peers[&1]).await.unwrap());
    connection.send(&hello).await.unwrap();
    let answer = connection.receive(|buffer| frame::read(buffer, 1 << 20)).await.unwrap();
    assert!(String::from_utf8_lossy(&answer.payload).contains("0.1.6 or later"));
}
