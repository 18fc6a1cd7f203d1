//! The limits that a node puts on greedy clients, without harm to others.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use serde_json::Value;
use synod_client::wire::{FromServer, HELLO};
use synod_kv_core::message::{Query, Span};
use synod_kv_core::wire::{Filter, Watch, write_query, write_watch};

use crate::cluster::{Cluster, TIMEOUT, until};

/// A counter of the first node.
fn counter(cluster: &Cluster, name: &str) -> Option<u64> {
    counter_of(cluster, 1, name)
}

pub(crate) fn counter_of(cluster: &Cluster, node: usize, name: &str) -> Option<u64> {
    let page = get(&cluster.https[node - 1], "/metrics");
    page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// A page of a node, with its head.
pub(crate) fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nhost: synod\r\nconnection: close\r\n\r\n").unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page
}

/// Posts to a node and returns the JSON response.
pub(crate) fn post(address: &str, path: &str, body: &Value) -> Value {
    json_body(&posted(address, path, body))
}

/// Calls the queue at this node. The request has a number, so it is repeated after an election, as
/// workers do.
pub(crate) async fn queue(address: &str, call: &str, mut body: Value) -> Value {
    static NUMBER: AtomicU64 = AtomicU64::new(1);
    if body["client"].is_null() {
        body["client"] = 1.into();
        body["number"] = NUMBER.fetch_add(1, Ordering::Relaxed).into();
    }
    until("the queue answers", async || {
        let page = posted(address, &format!("/queue/{call}"), &body);
        let is_open = page.starts_with("HTTP/1.1 503") || page.starts_with("HTTP/1.1 504");
        (!is_open).then(|| json_body(&page))
    })
    .await
}

/// The page that a node answers to this, with its head.
pub(crate) fn posted(address: &str, path: &str, body: &Value) -> String {
    let (body, mut stream) = (body.to_string(), TcpStream::connect(address).unwrap());
    let length = body.len();
    write!(
        stream,
        "POST {path} HTTP/1.1\r\nhost: synod\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}"
    )
    .unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    page
}

fn json_body(page: &str) -> Value {
    let (head, body) = page.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200"), "{page}");
    serde_json::from_str(body).unwrap()
}

/// Occupies `count` client slots with watches. Connections without a hello are soon closed and idle
/// ones are evicted, but watchers stay.
pub(crate) async fn take_places(address: &str, count: usize) -> Vec<TcpStream> {
    let mut asks = Vec::new();
    HELLO.write_frame(&mut asks);
    write_watch(1, &watch_all(), &mut asks);
    let mut taken = Vec::new();
    for _ in 0..count {
        taken.push(until("there is a place", async || welcomed(address, &asks)).await);
    }
    taken
}

fn watch_all() -> Watch {
    Watch { keys: Span::all(), from: None, seen: 0, filter: Filter::All, prev: false }
}

/// Connects and sends `asks`. Returns `None` if the node refuses the connection.
fn welcomed(address: &str, asks: &[u8]) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(asks).ok()?;
    receives(&mut stream, |message| matches!(message, FromServer::Welcome(_))).then_some(stream)
}

/// Whether the node sends a matching message before it disconnects. Reads nothing beyond that
/// message.
fn receives(stream: &mut TcpStream, is_it: fn(&FromServer) -> bool) -> bool {
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (mut received, mut byte) = (BytesMut::new(), [0]);
    while stream.read_exact(&mut byte).is_ok() {
        received.extend_from_slice(&byte);
        if FromServer::read(&mut received).unwrap().as_ref().is_some_and(is_it) {
            return true;
        }
    }
    false
}

/// Waits until the node there is ready, which it is not while it answers slowly.
pub(crate) async fn reports_ready(http: &str) {
    until("it is ready", async || get(http, "/readyz").starts_with("HTTP/1.1 200").then_some(()))
        .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_client_that_never_reads_its_answers_is_disconnected() {
    let limits = "[limits]\nstall_timeout_ms = 500\nmax_output_bytes = 4194304";
    let cluster = Cluster::start_with(1, limits).await;
    let kv = cluster.kv(Duration::from_secs(20)).await;
    kv.put("large", vec![7; 1 << 20]).await.unwrap();
    let mut greedy = TcpStream::connect(&cluster.clients[0]).unwrap();
    greedy.set_nonblocking(true).unwrap();
    let mut requests = Vec::new();
    HELLO.write_frame(&mut requests);
    for id in 0..10_000 {
        write_query(id, &Query::Get { key: "large".into() }, &mut requests);
    }
    let mut sent = 0;
    until("the greedy client is disconnected", async || {
        if sent < requests.len() {
            match greedy.write(&requests[sent..]) {
                Ok(count) => sent += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => sent = requests.len(),
            }
        }
        (counter(&cluster, "synod_client_stalled_total") == Some(1)).then_some(())
    })
    .await;
    assert!(kv.get("large").await.unwrap().is_some(), "others are served");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_client_that_asked_nothing_for_long_has_not_stalled() {
    let cluster = Cluster::start_with(1, "[limits]\nstall_timeout_ms = 500").await;
    let (mut hello, mut ask) = (Vec::new(), Vec::new());
    HELLO.write_frame(&mut hello);
    write_watch(1, &watch_all(), &mut ask);
    let rested: Vec<_> = (0..10).map(|_| welcomed(&cluster.clients[0], &hello).unwrap()).collect();
    tokio::time::sleep(Duration::from_secs(1)).await;
    for mut stream in rested {
        stream.write_all(&ask).unwrap();
        let is_answered =
            receives(&mut stream, |message| matches!(message, FromServer::Watch(1, _)));
        assert!(is_answered, "it was cut off");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn connections_beyond_the_limit_are_refused_with_the_reason() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_connections = 2").await;
    let first = cluster.kv(Duration::from_secs(20)).await;
    let second = cluster.kv(Duration::from_secs(20)).await;
    first.put("k", "v").await.unwrap();
    let refused = cluster.synod(&["kv", "get", "k"]).expect_code(5);
    assert!(refused.err.contains("2 connections, which is its limit"), "{refused:?}");
    second.close().await;
    until("there is room again", async || {
        (cluster.synod(&["kv", "get", "k"]).code == Some(0)).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn metrics_health_and_status_are_served() {
    let cluster = Cluster::start(1).await;
    let kv = cluster.kv(Duration::from_secs(20)).await;
    kv.put("k", "v").await.unwrap();
    let http = &cluster.https[0];
    assert!(get(http, "/healthz").starts_with("HTTP/1.1 200"));
    reports_ready(http).await;
    assert!(get(http, "/status").contains("\"role\":\"leader\""));
    until("only the client is connected", async || {
        (counter(&cluster, "synod_client_connections") == Some(1)).then_some(())
    })
    .await;
    assert!(counter(&cluster, "synod_client_requests_total") >= Some(2));
    assert!(get(http, "/nowhere").starts_with("HTTP/1.1 404"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_leader_advances_the_replicated_clock_while_idle() {
    let cluster = Cluster::start(1).await;
    let kv = cluster.kv(Duration::from_secs(20)).await;
    kv.put("k", "v, and a session stays open").await.unwrap();
    let commit = async || cluster.status(1).await.map(|report| report.log.commit);
    let begin = until("it tells what is committed", async || commit().await).await;
    until("two ticks are committed", async || (commit().await?.0 >= begin.0 + 2).then_some(()))
        .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_without_a_majority_is_healthy_but_not_ready() {
    let mut cluster = Cluster::make(3, "");
    cluster.run(1);
    until("it serves", async || cluster.status(1).await).await;
    assert!(get(&cluster.https[0], "/healthz").starts_with("HTTP/1.1 200"));
    assert!(get(&cluster.https[0], "/readyz").starts_with("HTTP/1.1 503"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_that_is_not_ready_reports_why() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_connections = 2").await;
    let why = |wanted: &str| {
        let (page, status) = (get(&cluster.https[0], "/readyz"), get(&cluster.https[0], "/status"));
        (page.contains(wanted) && status.contains(wanted)).then_some(page)
    };
    let taken = take_places(&cluster.clients[0], 2).await;
    let page = until("its connections are taken", async || why("all 2 connections")).await;
    assert!(page.starts_with("HTTP/1.1 503"), "{page}");
    drop(taken);
    until("there is room", async || why("ready")?.starts_with("HTTP/1.1 200").then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn connections_that_idle_keep_nobody_from_the_health_check() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_http_connections = 4").await;
    let http = &cluster.https[0];
    let idle: Vec<_> = (0..20).map(|_| TcpStream::connect(http).unwrap()).collect();
    let begin = std::time::Instant::now();
    for _ in 0..10 {
        assert!(get(http, "/healthz").starts_with("HTTP/1.1 200"));
    }
    assert!(begin.elapsed() < Duration::from_secs(10), "they went at once");
    drop(idle);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn metrics_come_in_the_format_that_is_asked_for() {
    let cluster = Cluster::start(1).await;
    let page = get(&cluster.https[0], "/metrics");
    assert!(page.contains("content-type: text/plain; version=0.0.4; charset=utf-8"), "{page}");
    let (_, series) = page.split_once("\r\n\r\n").unwrap();
    for line in series.lines().filter(|line| !line.starts_with('#')) {
        let name = line.split(['{', ' ']).next().unwrap();
        let is_described = |name: &str| {
            ["# HELP", "# TYPE"]
                .iter()
                .all(|word| page.matches(&format!("{word} {name} ")).count() == 1)
        };
        let parts = ["_bucket", "_sum", "_count"].iter().filter_map(|part| name.strip_suffix(part));
        assert!(is_described(name) || parts.into_iter().any(is_described), "{name} in {page}");
    }
    let mut stream = TcpStream::connect(&cluster.https[0]).unwrap();
    let accept = "accept: application/openmetrics-text;version=1.0.0,text/plain;q=0.5";
    write!(stream, "GET /metrics HTTP/1.1\r\nhost: synod\r\n{accept}\r\nconnection: close\r\n\r\n")
        .unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).unwrap();
    assert!(page.contains("content-type: application/openmetrics-text; version=1.0.0"), "{page}");
    assert!(page.ends_with("# EOF\n"), "{page}");
}
