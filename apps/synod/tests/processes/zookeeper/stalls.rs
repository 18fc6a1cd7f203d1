//! Sessions outlast disks that hang, as long as a majority is reachable.

use std::time::Duration;

use futures_util::future::join_all;
use synod_engines::EngineName;
use synod_zookeeper_client::{Request, Response};
use synod_zookeeper_core::Handshake;
use synod_zookeeper_core::client::{Client, Received};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{EPHEMERAL, SERVICE, addresses, ask, children, client, create, exchange, word};
use crate::cluster::{Cluster, TIMEOUT, steady, until};

const ENGINES: [EngineName; 3] = [EngineName::Raft, EngineName::Paxos, EngineName::Zab];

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

async fn leads(server: &str) -> bool {
    word(server, "srvr").await.contains("Mode: leader")
}

async fn write(servers: &[String], count: usize) {
    let writer = client(servers);
    let request = Request::SetData { path: "/count", data: Some(&[0; 4_096]), version: -1 };
    for _ in 0..count {
        ask(&writer, &request).await.unwrap();
    }
}

/// Starts three nodes with these settings of the log. Node 1 leads, and the first `bad` disks can hang.
async fn start(engine: EngineName, bad: usize, settings: &str) -> (Cluster, Vec<String>) {
    let settings = format!("{SERVICE}\n{}\n{settings}", steady(engine));
    let mut cluster = Cluster::make_on(engine, 3, &settings);
    for node in 1..=3 {
        if node <= bad { cluster.run_on_bad_disk(node) } else { cluster.run(node) }
    }
    cluster.ready().await;
    let servers = addresses(&cluster).await;
    create(&client(&servers), "/count", b"", 0).await;
    until("node 1 leads", async || {
        cluster.synod_aside(&["members", "lead", "1"]).await;
        leads(&servers[0]).await.then_some(())
    })
    .await;
    (cluster, servers)
}

async fn await_handover(servers: &[String]) {
    until("another node leads", async || {
        (leads(&servers[1]).await || leads(&servers[2]).await).then_some(())
    })
    .await;
}

/// Lets the first `bad` of three disks hang. The leader is among them.
async fn sessions_outlast(engine: EngineName, bad: usize) {
    let (cluster, servers) = start(engine, bad, "").await;
    let paths = ["/1", "/2", "/3"];
    let mut sessions =
        join_all(servers.iter().zip(paths).map(|(server, path)| Session::open(server, path))).await;

    cluster.set_hung(true);
    let others = async {
        if bad == 1 {
            await_handover(&servers).await;
            // These writes exceed one message, and the usual limit on the messages that a follower
            // has not acknowledged.
            write(&servers[1..], 1_000).await;
        }
        let is_hung = async || {
            word(&servers[0], "srvr").await.contains("not currently serving").then_some(())
        };
        until("the disk counts as hung", is_hung).await;
        let mut handshake = Vec::new();
        Handshake::default().write(&mut handshake);
        assert_eq!(exchange(&servers[0], &handshake).await, b"", "no new session opens");

        // A leader that had handed over without a majority of disks would have no successor, and its clients would be closed by now.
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
#[ignore = "long: disks hang for half a minute"]
async fn sessions_outlast_hung_disks_on_raft() {
    sessions_outlast_any_disks(EngineName::Raft).await;
}

#[tokio::test]
#[ignore = "long: disks hang for half a minute"]
async fn sessions_outlast_hung_disks_on_paxos() {
    sessions_outlast_any_disks(EngineName::Paxos).await;
}

#[tokio::test]
#[ignore = "long: disks hang for half a minute"]
async fn sessions_outlast_hung_disks_on_zab() {
    sessions_outlast_any_disks(EngineName::Zab).await;
}

/// Node 3 needs old data from the leader's hung disk, and nothing is committed without node 3.
async fn a_hung_leader_makes_way(engine: EngineName, settings: &str) {
    let (mut cluster, mut servers) = start(engine, 1, settings).await;
    cluster.kill(3);
    write(&servers[..2], 200).await;

    cluster.set_hung(true);
    let writer = client(&servers[1..2]);
    let blocked = create(&writer, "/after", b"", 0);
    let restart = async {
        // The leader's reads and snapshots wait only once an entry waits for its disk.
        until("the disk counts as hung", async || {
            word(&servers[0], "srvr").await.contains("not currently serving").then_some(())
        })
        .await;
        cluster.run(3);
    };
    tokio::join!(blocked, restart);
    servers[2] = super::address(&cluster.https[2]).await;
    await_handover(&servers).await;
    cluster.set_hung(false);
}

#[tokio::test]
#[ignore = "long: disks hang for half a minute"]
async fn a_hung_leader_hands_over_if_a_follower_needs_its_snapshot() {
    let settings = "snapshot_every = 20\nsnapshot_growth = 1\nkeep_log_bytes = 1";
    join_all(ENGINES.map(|engine| a_hung_leader_makes_way(engine, settings))).await;
}

#[tokio::test]
#[ignore = "long: disks hang for half a minute"]
async fn a_hung_leader_hands_over_if_a_follower_needs_its_old_log() {
    let settings = "max_cached_log_bytes = 1";
    join_all(ENGINES.map(|engine| a_hung_leader_makes_way(engine, settings))).await;
}
