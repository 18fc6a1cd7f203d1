//! ZooKeeper's protocol on a cluster of `synod node`.
//!
//! [`serve`] runs servers from `zoo.cfg`, [`differential`] compares answers with ZooKeeper's, and
//! [`peers`] uses ZooKeeper's files and clients.

mod differential;
mod ensemble;
pub(crate) mod machines;
mod membership;
mod moving;
mod peers;
mod ports;
mod secured;
mod serve;
mod sources;
mod stalls;
mod stores;

use std::time::Duration;

use futures_util::future::join_all;
use synod_engines::EngineName;
use synod_tls::Connector;
use synod_zookeeper_client::{Client, Error, Event, EventKind, Options, Request, Response, Stat};
use synod_zookeeper_core::Handshake;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cluster::{Cluster, TIMEOUT, until};

const SERVICE: &str = "services = ['kv', 'zookeeper']\nzookeeper.listen = '127.0.0.1:0'";
const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;

/// The port for clients of the node with this HTTP address.
pub(crate) async fn address(http: &str) -> String {
    until("the port is open", async || {
        let status =
            synod_zookeeper_client::status(&[http.into()], &Connector::default()).await.ok()?;
        status.own_address().map(Into::into)
    })
    .await
}

async fn addresses(cluster: &Cluster) -> Vec<String> {
    join_all(cluster.https.iter().map(|http| address(http))).await
}

fn options() -> Options {
    Options { connect_timeout: TIMEOUT, session_timeout: TIMEOUT, ..Options::default() }
}

pub(crate) fn client(servers: &[String]) -> Client {
    Client::new(servers.into(), options())
}

/// Makes a request that is safe to repeat, until it is answered.
async fn ask(client: &Client, request: &Request<'_>) -> Result<Response, Error> {
    let attempt = async || {
        Some(client.call(request).await).filter(|result| *result != Err(Error::ConnectionLoss))
    };
    until("the request is answered", attempt).await
}

pub(crate) async fn create(client: &Client, path: &str, data: &[u8], flags: i32) {
    let result = ask(client, &Request::create(path, data, flags)).await;
    assert!(matches!(result, Ok(_) | Err(Error::NodeExists)), "{path}: {result:?}");
}

/// The data of a node, as of the last committed write.
async fn read(client: &Client, path: &str) -> Result<(Vec<u8>, Stat), Error> {
    ask(client, &Request::Sync { path }).await?;
    match ask(client, &Request::GetData { path, watch: false }).await? {
        Response::Data(data, stat) => Ok((data.unwrap_or_default(), stat)),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn children(client: &Client, path: &str) -> Vec<String> {
    ask(client, &Request::Sync { path }).await.unwrap();
    let found = ask(client, &Request::GetChildren { path, watch: false, with_stat: false }).await;
    let Ok(Response::Names(mut names, _)) = found else { panic!("{path}: {found:?}") };
    names.sort();
    names
}

async fn next_event(client: &Client) -> Event {
    until("a watch fires", async || timeout(TIMEOUT, client.next_event()).await.unwrap().unwrap())
        .await
}

/// Sends bytes, and returns all that arrives until the server closes the connection.
async fn exchange(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut answer = Vec::new();
    if let Ok(mut stream) = TcpStream::connect(address).await {
        stream.write_all(bytes).await.ok();
        timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("the server closes").ok();
    }
    answer
}

pub(crate) async fn word(address: &str, word: &str) -> String {
    String::from_utf8(exchange(address, word.as_bytes()).await).unwrap()
}

async fn a_session_moves_when_its_leader_dies(engine: EngineName) {
    let mut cluster = Cluster::start_on(engine, 3, SERVICE).await;
    let mut servers = addresses(&cluster).await;
    let leader = until("a node leads", async || {
        let modes = join_all(servers.iter().map(|server| word(server, "srvr"))).await;
        modes.iter().position(|answer| answer.contains("Mode: leader"))
    })
    .await;
    servers.rotate_left(leader);

    let (mover, other) = (client(&servers), client(&servers[1..]));
    let brief = Client::new(
        servers[..1].into(),
        Options { session_timeout: Duration::from_secs(8), ..options() },
    );
    create(&mover, "/kept", b"1", EPHEMERAL).await;
    create(&brief, "/lost", b"", EPHEMERAL).await;
    ask(&mover, &Request::GetData { path: "/kept", watch: true }).await.unwrap();
    ask(&mover, &Request::Sync { path: "/" }).await.unwrap();
    ask(&mover, &Request::Exists { path: "/lost", watch: true }).await.unwrap();
    let session = mover.session();

    cluster.kill(leader + 1);
    ask(&other, &Request::SetData { path: "/kept", data: Some(b"2"), version: -1 }).await.unwrap();
    let mut events =
        [next_event(&mover).await, next_event(&mover).await].map(|event| (event.path, event.kind));
    events.sort();
    assert_eq!(
        events,
        [("/kept".into(), EventKind::DataChanged), ("/lost".into(), EventKind::Deleted)]
    );
    let (data, stat) = read(&mover, "/kept").await.unwrap();
    assert_eq!((&*data, stat.ephemeral_owner, mover.session()), (&b"2"[..], session, session));
}

#[tokio::test]
async fn a_session_moves_on_raft() {
    a_session_moves_when_its_leader_dies(EngineName::Raft).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_session_moves_on_paxos() {
    a_session_moves_when_its_leader_dies(EngineName::Paxos).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_session_moves_on_zab() {
    a_session_moves_when_its_leader_dies(EngineName::Zab).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_commands_read_and_write_the_tree() {
    let cluster = Cluster::start_with(1, SERVICE).await;
    for (words, code, text) in [
        ("create /a/b v", 1, "--parents"),
        ("create /a/b v --parents", 0, "/a/b\n"),
        ("create /a/b", 1, "exists already"),
        ("create /a/n- --sequential", 0, "/a/n-0000000001\n"),
        ("set /a/b w --if-version 3", 1, "another version"),
        ("set /a/b w --if-version 0", 0, "written"),
        ("get /a/b", 0, "w\n"),
        ("stat /a/b --json", 0, r#""version":1"#),
        ("ls /a", 0, "b\nn-0000000001\n"),
        ("tree /a", 0, "/a\n/a/b\n/a/n-0000000001\n"),
        ("get a", 2, "starts with a slash"),
        ("create /own s --acl auth::cdrwa --digest ann:pw", 0, "/own"),
        ("get /own", 3, "permission denied"),
        ("get /own --digest ann:pw", 0, "s\n"),
        ("rm /a", 3, "has children"),
        ("rm -r /a", 0, "deleted"),
        ("get /a", 1, "no such node"),
        ("status", 0, "connect string: 127.0.0.1:"),
    ] {
        let ran = cluster.synod_with_long_timeout(&Vec::from_iter(
            ["zookeeper"].into_iter().chain(words.split(' ')),
        ));
        assert!(
            ran.code == Some(code) && (ran.out.contains(text) || ran.err.contains(text)),
            "{words}: {ran:?}"
        );
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn malformed_and_oversized_requests_end_only_their_connection() {
    let cluster = Cluster::start_with(1, SERVICE).await;
    let servers = addresses(&cluster).await;
    let bystander = client(&servers);
    create(&bystander, "/a", b"v", 0).await;

    let mut handshake = Vec::new();
    Handshake { timeout_ms: 40_000, ..Handshake::default() }.write(&mut handshake);
    let frame = |numbers: &[i32]| {
        [handshake.clone(), numbers.iter().flat_map(|n| n.to_be_bytes()).collect()].concat()
    };
    for bytes in [
        b"GET / HTTP/1.1\r\n\r\n".to_vec(),
        vec![0, 0, 0, 3, 1, 2, 3],
        frame(&[-1]),
        frame(&[2 << 20, 1, 5]),
        frame(&[0]),
        // An unknown operation, and a list of watches that claims two billion paths before a close.
        frame(&[8, 1, 999]),
        frame(&[20, 1, 101, 0, 0, i32::MAX, 8, 2, -11]),
    ] {
        assert!(exchange(&servers[0], &bytes).await.len() < 100);
    }
    assert_eq!(read(&bystander, "/a").await.unwrap().0, b"v");
    assert_eq!(word(&servers[0], "ruok").await, "imok");
    assert!(word(&servers[0], "dump").await.contains("not in the whitelist"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_full_memory_refuses_new_nodes_and_allows_deletions() {
    let cluster =
        Cluster::start_with(1, &format!("{SERVICE}\n[limits]\nmemory_quota_bytes = 16_777_216"))
            .await;
    let client = client(&addresses(&cluster).await);
    let large = vec![b'x'; 200_000];
    let mut count = 0;
    while ask(&client, &Request::create("/n", &large, SEQUENTIAL)).await.is_ok() {
        count += 1;
        assert!(count < 100, "the quota is not enforced");
    }
    assert_eq!(
        ask(&client, &Request::create("/n", &large, SEQUENTIAL)).await,
        Err(Error::QuotaExceeded)
    );
    for name in children(&client, "/").await.iter().filter(|name| name.starts_with('n')) {
        ask(&client, &Request::Delete { path: &format!("/{name}"), version: -1 }).await.unwrap();
    }
    until("there is room", async || client.call(&Request::create("/again", &large, 0)).await.ok())
        .await;
}
