//! Tests of three nodes that replicate a small queue (`Tray`).

use std::collections::{BTreeMap, VecDeque};
use std::net::{SocketAddr, TcpListener as Free};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Extension;
use bytes::Bytes;
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use synod_codec::{decode, to_vec};
use synod_consensus::{Index, Refusal, RestoreError, Role, StateMachine};
use synod_engine::{ClusterId, NodeId, SmallMap};
use synod_io::sync::lock;
use synod_raft::{Config, Raft};
use synod_runtime::{Node, NodeConfig, Oneshot, Operation, Outcome, start};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::{
    Calls, Hosted, HttpLimits, HttpServer, JsonRequest, JsonService, NodeAddresses, RequestContext,
};

/// More than the buffers of a connection hold.
const LARGE_BYTES: usize = 16 << 20;

#[derive(Clone, Default)]
struct Tray(VecDeque<String>);

#[derive(Serialize, Deserialize)]
enum Command {
    Put(String),
    Take,
}

#[derive(Deserialize)]
struct Take {
    wait_ms: u64,
}

#[derive(Serialize, PartialEq, Debug)]
enum Response {
    Put(usize),
    Taken(String),
    Nothing,
}

impl StateMachine for Tray {
    type Response = Response;
    type Query = ();
    type Answer = usize;
    type Frozen = Self;

    fn apply(&mut self, _: Index, command: &[u8]) -> Response {
        match decode(command) {
            Ok(Command::Put(what)) => {
                self.0.push_back(what);
                Response::Put(self.0.len())
            }
            Ok(Command::Take) => self.0.pop_front().map_or(Response::Nothing, Response::Taken),
            Err(_) => Response::Nothing,
        }
    }

    fn read(&self, (): &()) -> usize {
        self.0.len()
    }

    fn freeze(&self) -> Self {
        self.clone()
    }

    fn chunks(frozen: &Self) -> impl Iterator<Item = Bytes> {
        frozen.0.iter().map(|what| Bytes::copy_from_slice(what.as_bytes()))
    }

    fn restore(&self, chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Ok(Self(chunks.map(|what| String::from_utf8_lossy(&what).into_owned()).collect()))
    }
}

struct Running {
    node: Node<Tray, Oneshot<Tray>>,
    http: HttpServer,
}

struct Cluster {
    nodes: BTreeMap<u64, Running>,
    https: BTreeMap<u64, SocketAddr>,
    _dir: TempDir,
}

impl Cluster {
    /// Configures `size` nodes and starts those in `runs`. Returns once all know the leader, if
    /// there can be one.
    ///
    /// The leader is stable: only the first node has short timeouts, and it transfers leadership
    /// once elected.
    async fn start(size: u64, runs: &[u64], limits: HttpLimits) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // The ports are released before the nodes take them. On an address of their own, no other
        // test can be given one in between.
        let [a, b, ..] = synod_io::random::u64().to_le_bytes();
        let ip = if cfg!(target_os = "linux") { [127, a, b, 2] } else { [127, 0, 0, 1] };
        let free: Vec<_> =
            (0..size).map(|_| Free::bind(SocketAddr::from((ip, 0))).unwrap()).collect();
        let ids = (1..=size).map(NodeId);
        let peers: SmallMap<_, _> =
            ids.clone().zip(free.iter().map(|free| free.local_addr().unwrap())).collect();
        let (mut https, mut listeners) = (BTreeMap::new(), BTreeMap::new());
        for id in 1..=size {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            https.insert(id, listener.local_addr().unwrap());
            listeners.insert(id, listener);
        }
        drop(free);
        let mut nodes = BTreeMap::new();
        for id in runs {
            let (me, home) = (NodeId(*id), dir.path().join(id.to_string()));
            let config = NodeConfig::new(me, ClusterId(7), home, peers[&me], peers.clone());
            let mut raft = Config::new(me, ids.clone());
            if *id != 1 || size == 1 {
                raft.timing.election_timeout_min_ms = 3_000;
                raft.timing.election_timeout_max_ms = 6_000;
            }
            let node = start::<Raft, _, _>(&config, |_| raft, Tray::default()).unwrap();
            let http = shown(me, &node, limits).located(
                https
                    .iter()
                    .map(|(id, at)| {
                        (
                            NodeId(*id),
                            NodeAddresses {
                                http: Some(at.to_string()),
                                ..NodeAddresses::default()
                            },
                        )
                    })
                    .collect(),
            );
            let (listener, served) = (listeners.remove(id).unwrap(), http.clone());
            tokio::spawn(async move { served.serve(listener).await });
            nodes.insert(*id, Running { node, http });
        }
        let cluster = Self { nodes, https, _dir: dir };
        let is_led = |running: &Running| {
            let leader = running.node.handle().status().log.leader;
            leader.is_some_and(|leader| size == 1 || leader != NodeId(1))
        };
        while runs.len() as u64 > size / 2 && !cluster.nodes.values().all(is_led) {
            if size > 1 && cluster.leader() == Some(1) {
                match cluster.nodes[&1].node.handle().operate(Operation::Transfer(None)).await {
                    Outcome::Done(()) | Outcome::Refused(_) | Outcome::Unknown => {}
                }
            }
            sleep(Duration::from_millis(5)).await;
        }
        cluster
    }

    fn leader(&self) -> Option<u64> {
        let leads = |running: &Running| running.node.handle().status().log.role == Role::Leader;
        self.nodes.iter().find(|(_, running)| leads(running)).map(|(id, _)| *id)
    }

    async fn post(&self, node: u64, path: &str, body: Value) -> (u16, Value) {
        ask(self.https[&node], "POST", path, &body.to_string()).await
    }

    async fn get(&self, node: u64, path: &str) -> (u16, Value) {
        ask(self.https[&node], "GET", path, "").await
    }
}

fn shown(me: NodeId, node: &Node<Tray, Oneshot<Tray>>, limits: HttpLimits) -> HttpServer {
    let calls = Calls::new(node.handle());
    let takers = calls.clone();
    let take = async move |request: JsonRequest| {
        let Take { wait_ms } = serde_json::from_slice(request.body()).unwrap();
        let command = to_vec(&Command::Take);
        let is_nothing = |response: &Response| *response == Response::Nothing;
        let is_there = |tray: &Tray| !tray.0.is_empty();
        let present = std::future::ready;
        takers.answer_when(&request, command.into(), wait_ms, is_nothing, is_there, present).await
    };
    // The leader answers with the number of connections on which it has got this request.
    let (counter, handle) = (calls.clone(), node.handle());
    let seen = Arc::new(Mutex::new(Vec::new()));
    let count = async move |Extension(context): Extension<RequestContext>, request: JsonRequest| {
        if !lock(&seen).iter().any(|auth| Arc::ptr_eq(auth, &context.auth)) {
            lock(&seen).push(context.auth.clone());
        }
        let answer = async || match handle.status().log.leader {
            Some(leader) if leader == me => Outcome::Done(lock(&seen).len()),
            leader => Outcome::Refused(Refusal::NotLeader { leader }),
        };
        counter.answer(&request, answer).await
    };
    let tray = JsonService::new("tray", node.handle(), ())
        .shows(|tray| json!({ "holds": tray.0.len() }))
        .route("/put", calls.write(Command::Put))
        .route("/take", axum::routing::post(take))
        .route("/connections", axum::routing::post(count))
        .route("/large", axum::routing::get(async || vec![b'x'; LARGE_BYTES]))
        .route("/bug", axum::routing::any(async || -> () { panic!("an injected bug") }))
        .route("/size", calls.read(|()| ()));
    HttpServer::new((ClusterId(7), me), limits, Hosted::new(tray), Registry::default())
}

/// Returns the status and the body. A body that is not JSON becomes a string.
async fn ask(at: SocketAddr, method: &str, path: &str, body: &str) -> (u16, Value) {
    ask_with(at, method, path, "", body).await
}

async fn ask_with(
    at: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> (u16, Value) {
    let mut stream = TcpStream::connect(at).await.unwrap();
    let length = body.len();
    let asked = format!(
        "{method} {path} HTTP/1.1\r\nhost: {at}\r\ncontent-length: {length}\r\n{headers}connection: close\r\n\r\n\
         {body}"
    );
    // A server may answer before it has read all.
    stream.write_all(asked.as_bytes()).await.ok();
    let mut page = String::new();
    stream.read_to_string(&mut page).await.ok();
    let (head, body) = page.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{path}: {page:?}"));
    let code = head.split(' ').nth(1).unwrap().parse().unwrap();
    (code, serde_json::from_str(body).unwrap_or_else(|_| body.into()))
}

#[tokio::test]
async fn any_node_answers_regardless_of_the_leader() {
    let limits = HttpLimits { leader_timeout_ms: 60_000, ..HttpLimits::default() };
    let mut cluster = Cluster::start(3, &[1, 2, 3], limits).await;
    for node in 1..=3 {
        let put = cluster.post(node, "/tray/put", json!("it")).await;
        assert_eq!(put, (200, json!({ "Put": node })));
    }
    let leader = cluster.leader().unwrap();
    let stopped = cluster.nodes.remove(&leader).unwrap();
    stopped.http.stop().await;
    stopped.node.shutdown().await;
    let left = *cluster.nodes.keys().next().unwrap();
    let put = cluster.post(left, "/tray/put", json!("more")).await;
    assert_eq!(put, (200, json!({ "Put": 4 })), "it waits for the next leader");
    assert_eq!(cluster.post(left, "/tray/size", Value::Null).await, (200, json!(4)));
}

#[tokio::test]
async fn a_follower_reuses_its_connection_to_the_leader_only_under_a_steady_load() {
    let cluster = Cluster::start(3, &[1, 2, 3], HttpLimits::default()).await;
    let connections =
        async || cluster.post(1, "/tray/connections", Value::Null).await.1.as_u64().unwrap();
    for _ in 0..99 {
        connections().await;
    }
    let under_load = connections().await;
    assert!(under_load < 50, "100 requests took {under_load} connections");

    sleep(Duration::from_millis(200)).await;
    assert_eq!(connections().await, under_load + 1);
}

#[tokio::test]
async fn a_route_that_panics_fails_only_its_request() {
    let cluster = Cluster::start(1, &[1], HttpLimits::default()).await;
    assert_eq!(cluster.get(1, "/tray/bug").await.0, 500);
    assert_eq!(cluster.post(1, "/tray/bug", Value::Null).await.0, 504, "the outcome is unknown");
    assert_eq!(cluster.post(1, "/tray/size", Value::Null).await, (200, json!(0)));
}

#[tokio::test]
async fn a_long_poll_waits_for_an_item_or_its_deadline() {
    let cluster = Cluster::start(3, &[1, 2, 3], HttpLimits::default()).await;
    let take = |node, wait_ms: u64| cluster.post(node, "/tray/take", json!({ "wait_ms": wait_ms }));
    assert_eq!(take(1, 20).await, (200, json!("Nothing")));
    let put = async {
        sleep(Duration::from_millis(50)).await;
        cluster.post(1, "/tray/put", json!("cup")).await;
        cluster.post(1, "/tray/put", json!("plate")).await;
    };
    let (second, third, ()) = tokio::join!(take(2, 20_000), take(3, 20_000), put);
    let mut taken = [second.1["Taken"].clone(), third.1["Taken"].clone()];
    taken.sort_by_key(Value::to_string);
    assert_eq!(taken, [json!("cup"), json!("plate")]);
}

#[tokio::test]
async fn an_invalid_request_gets_a_reason_and_changes_nothing() {
    let limits = HttpLimits { max_request_bytes: 1_000, ..HttpLimits::default() };
    let cluster = Cluster::start(1, &[1], limits).await;
    let at = cluster.https[&1];
    let long = format!("\"{}\"", "x".repeat(1_000));
    let another_site = "origin: http://evil.example\r\n";
    for (headers, path, body, code, word) in [
        ("", "/tray/put", "{", 400, "line 1"),
        ("", "/tray/put", "7", 400, "expected a string"),
        ("", "/tray/put", "", 400, "null, expected a string"),
        ("", "/tray/put", &long, 413, "nothing was changed"),
        (another_site, "/tray/put", "\"a\"", 403, "another site"),
    ] {
        let (response, why) = ask_with(at, "POST", path, headers, body).await;
        let why = why["error"].as_str().unwrap_or_default();
        assert!(response == code && why.contains(word), "{path} {body:.20}: {response} {why}");
        assert!(why.contains("nothing was changed"), "{why}");
    }
    assert_eq!(ask(at, "GET", "/tray/put", "").await.0, 405);
    assert_eq!(ask(at, "POST", "/tray/nothing", "").await.0, 404);
    let own = format!("origin: http://{at}\r\n");
    assert_eq!(ask_with(at, "POST", "/tray/put", &own, "\"a\"").await.1, json!({ "Put": 1 }));
}

#[tokio::test]
async fn without_a_majority_the_error_names_the_cause() {
    let limits = HttpLimits { leader_timeout_ms: 200, ..HttpLimits::default() };
    let cluster = Cluster::start(3, &[2], limits).await;
    let (code, why) = cluster.post(2, "/tray/put", json!("it")).await;
    let why = why["error"].as_str().unwrap();
    assert!(
        code == 503 && why.contains("a majority must be up") && why.contains("nothing was changed"),
        "{why}"
    );
    let (code, why) = cluster.get(2, "/readyz").await;
    assert_eq!((code, &why), (503, &json!("no leader is known\n")));
}

#[tokio::test]
async fn the_pages_describe_the_node_its_service_and_the_members() {
    let cluster = Cluster::start(3, &[1, 2, 3], HttpLimits::default()).await;
    cluster.post(1, "/tray/put", json!("it")).await;
    let leader = cluster.leader().unwrap();
    for node in 1..=3 {
        let handle = cluster.nodes[&node].node.handle();
        let applied = async {
            while handle.look(|tray: &Tray| tray.0.len()).await != Some(1) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(60), applied).await.expect("every node applies it");
        assert_eq!(cluster.get(node, "/readyz").await, (200, json!("ready\n")));
        let (_, status) = cluster.get(node, "/status").await;
        let own = &status["services"]["tray"];
        for response in [&status, own] {
            let ready = (&response["ready"], &response["leader"], &response["holds"]);
            assert_eq!(ready, (&json!(true), &json!(leader), &json!(1)), "{status}");
        }
        let (_, members) = cluster.get(node, "/members").await;
        let leads: Vec<_> =
            members.as_array().unwrap().iter().map(|member| &member["leads"]).collect();
        assert_eq!(leads, [1, 2, 3].map(|id| json!(id == leader)).each_ref(), "{members}");
        assert_eq!(members[0]["http"], json!(cluster.https[&1]));
    }
}

#[tokio::test]
async fn waiting_requests_do_not_block_health_checks_and_end_when_the_node_stops() {
    let limits = HttpLimits { max_connections: 4, drain_ms: 30_000, ..HttpLimits::default() };
    let cluster = Cluster::start(1, &[1], limits).await;
    let at = cluster.https[&1];
    let wait = || tokio::spawn(ask(at, "POST", "/tray/take", "{\"wait_ms\": 60000}"));
    let waiting = [wait(), wait(), wait()];
    let requests = &cluster.nodes[&1].http.common.requests;
    while requests.in_flight() < 3 {
        sleep(Duration::from_millis(5)).await;
    }
    let (code, busy) = cluster.post(1, "/tray/size", Value::Null).await;
    assert_eq!(code, 503);
    assert!(busy["error"].as_str().unwrap().contains("max_http_connections"), "{busy}");
    for _ in 0..20 {
        assert_eq!(cluster.get(1, "/healthz").await.0, 200);
    }
    let begin = Instant::now();
    cluster.nodes[&1].http.stop().await;
    for response in waiting {
        assert_eq!(response.await.unwrap().0, 200);
    }
    assert!(begin.elapsed() < Duration::from_secs(20), "{:?}", begin.elapsed());
}

#[tokio::test]
async fn the_reader_of_a_download_may_pause_for_longer_than_a_host_may_be_silent() {
    let cluster = Cluster::start(1, &[1], HttpLimits::default()).await;
    let mut stream = TcpStream::connect(cluster.https[&1]).await.unwrap();
    let request = "GET /tray/large HTTP/1.1\r\nhost: synod\r\nconnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    sleep(Duration::from_millis(4 * crate::http::SILENCE_MS)).await;
    let mut page = String::new();
    stream.read_to_string(&mut page).await.unwrap();
    assert_eq!(page.split_once("\r\n\r\n").unwrap().1.len(), LARGE_BYTES);
    drop(stream);
    cluster.nodes[&1].http.common.slots.all_free().await;
}
