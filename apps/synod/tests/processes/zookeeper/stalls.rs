//! Sessions outlast disks that hang, as long as a majority is reachable.

use std::time::Duration;

use futures_util::future::join_all;
use synod::engines::EngineName;
use synod_zookeeper_client::{Request, Response};
use synod_zookeeper_core::Handshake;
use synod_zookeeper_core::client::{Client, Received};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{EPHEMERAL, SERVICE, addresses, ask, children, client, create, exchange, word};
use crate::cluster::{Cluster, TIMEOUT, steady, until};

/// A session that never connects again.
struct Session {
    stream: TcpStream,
    client: Client<()>,
}

impl Session {
    async fn open(address: &str, ephemeral: &str) -> Self {
        until("the node serves", async || {
            word(address, "srvr").await.contains("Mode").then_some(())
        })
        .await;
        let stream = TcpStream::connect(address).await.unwrap();
        let mut session = Self { stream, client: Client::new(10_000, Vec::new()) };
        let mut bytes = Vec::new();
        session.client.handshake().write(&mut bytes);
        let welcome = session.exchange(&bytes).await;
        session.client.open(&welcome, &mut bytes).unwrap();
        session.call(&Request::create(ephemeral, b"", EPHEMERAL)).await;
        session
    }

    async fn exchange(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.stream.write_all(bytes).await.unwrap();
        let length = timeout(TIMEOUT, self.stream.read_u32()).await.unwrap();
        let mut frame = vec![0; length.expect("the connection stays open") as usize];
        self.stream.read_exact(&mut frame).await.unwrap();
        frame
    }

    async fn call(&mut self, request: &Request<'_>) -> Response {
        let mut bytes = Vec::new();
        self.client.send(request, (), &mut bytes);
        let frame = self.exchange(&bytes).await;
        let Ok(Received::Answer((), _, result)) = self.client.receive(&frame) else {
            panic!("{frame:?}")
        };
        result.unwrap()
    }
}

/// Lets the first `bad` of three disks hang. The leader is among them, unless there is only one.
async fn sessions_outlast(engine: EngineName, bad: usize) {
    let mut cluster = Cluster::make_on(engine, 3, &format!("{SERVICE}\n{}", steady(engine)));
    let order = if bad == 1 { [2, 3, 1] } else { [1, 2, 3] };
    for node in order {
        if node == order[2] {
            let first = super::address(&cluster.https[order[0] - 1]).await;
            create(&client(&[first]), "/count", b"", 0).await;
        }
        if node <= bad { cluster.run_on_bad_disk(node) } else { cluster.run(node) }
    }
    cluster.ready().await;
    let servers = addresses(&cluster).await;
    let paths = ["/1", "/2", "/3"];
    let mut sessions =
        join_all(servers.iter().zip(paths).map(|(server, path)| Session::open(server, path))).await;

    cluster.set_hung(true);
    let others = async {
        if bad == 1 {
            // These writes exceed the usual limit on the messages that a follower has not acknowledged.
            let writer = client(&servers[1..]);
            for _ in 0..1_000 {
                ask(&writer, &Request::SetData { path: "/count", data: None, version: -1 })
                    .await
                    .unwrap();
            }
        }
        let is_hung = async || {
            word(&servers[0], "srvr").await.contains("not currently serving").then_some(())
        };
        until("the disk counts as hung", is_hung).await;
        let mut handshake = Vec::new();
        Handshake::default().write(&mut handshake);
        assert_eq!(exchange(&servers[0], &handshake).await, b"", "no new session opens");

        // A leader that had handed over would have no successor, and its clients would be closed by now.
        sleep(Duration::from_secs(12)).await;
        cluster.set_hung(false);
        cluster.caught_up(1).await;
        sleep(Duration::from_secs(6)).await;
    };
    let read = async {
        loop {
            for session in &mut sessions {
                session.call(&Request::Exists { path: "/count", watch: false }).await;
            }
            sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        () = others => {}
        () = read => {}
    }
    assert_eq!(children(&client(&servers), "/").await, ["1", "2", "3", "count", "zookeeper"]);
}

async fn sessions_outlast_any_disks(engine: EngineName) {
    join_all((1..=3).map(|bad| sessions_outlast(engine, bad))).await;
}

#[tokio::test]
async fn sessions_outlast_hung_disks_on_raft() {
    sessions_outlast_any_disks(EngineName::Raft).await;
}

#[tokio::test]
async fn sessions_outlast_hung_disks_on_paxos() {
    sessions_outlast_any_disks(EngineName::Paxos).await;
}

#[tokio::test]
async fn sessions_outlast_hung_disks_on_zab() {
    sessions_outlast_any_disks(EngineName::Zab).await;
}
