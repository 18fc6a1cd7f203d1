//! The protocols of each port, the routing of HTTP requests, and the limits on clients.

use bytes::Bytes;
use synod_kv_etcd::client::{Client, Receiver, Sender};
use synod_kv_etcd::messages::{
    MemberListRequest, MemberRemoveRequest, Request, RequestOp, StatusRequest, TxnRequest,
    WatchAction, WatchCreateRequest, WatchRequest, WatchResponse,
};
use synod_kv_etcd::{Code, Status};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Members, gateway, put, range};
use crate::cluster::{Cluster, TIMEOUT, run, synod, three_ports, until};

pub(super) type Watch = (Sender<WatchRequest>, Receiver<WatchResponse>);

/// Opens a watch of the key `a`.
pub(crate) async fn watch(client: &Client) -> Result<Watch, Status> {
    let (mut sender, mut receiver) = client.stream().await?;
    let create = WatchCreateRequest { key: Bytes::from("a"), ..WatchCreateRequest::default() };
    sender.send(&WatchRequest { request_union: Some(WatchAction::Create(create)) })?;
    assert!(receiver.next().await?.is_some_and(|response: WatchResponse| response.created));
    Ok((sender, receiver))
}

/// The status of each request, all on one connection. Routes below `/v3` get a POST.
async fn statuses(address: &str, paths: &[&str]) -> Vec<u16> {
    let mut stream = BufReader::new(TcpStream::connect(address).await.unwrap());
    let mut statuses = Vec::new();
    for path in paths {
        let (method, body) =
            if path.starts_with("/v3") { ("POST", r#"{"key": "YQ=="}"#) } else { ("GET", "") };
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.unwrap();

        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(stream.read_line(&mut head).await.unwrap() > 0, "{path}: {head}");
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        stream.read_exact(&mut vec![0; length.parse().unwrap()]).await.unwrap();
        statuses.push(head.split(' ').nth(1).unwrap().parse().unwrap());
    }
    statuses
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn each_listener_offers_only_what_its_flag_promises() {
    let members = Members::of_synod(1);
    let [client, peer, metrics] =
        [0, 1, 2].map(|offset| format!("127.0.0.1:{}", members.ports[0] + offset));
    let mut members = members.run(&format!("--listen-metrics-urls http://{metrics}")).await;
    let paths = ["/health", "/metrics", "/livez", "/readyz", "/v3/kv/put", "/kv/a", "/status"];
    assert_eq!(statuses(&client, &paths).await, [200, 200, 200, 200, 200, 404, 404]);
    assert_eq!(statuses(&metrics, &paths).await, [200, 200, 200, 200, 404, 404, 404]);
    assert_eq!(statuses(&peer, &["/status", "/v3/kv/put"]).await, [200, 404]);
    assert!(Client::connect(&metrics).await.unwrap().call(&range("a", "")).await.is_err());
    for address in [&client, &metrics] {
        let ran = run(synod(members.dir.path()).args(["members", "list", "--cluster", address]));
        assert!(ran.code != Some(0) && ran.err.contains("use the peer address"), "{ran:?}");
    }
    members.kill();

    let http = format!("127.0.0.1:{}", three_ports());
    members.spawn(&format!("--listen-client-http-urls http://{http} --enable-grpc-gateway=false"));
    let reads = async || Client::connect(&client).await.ok()?.call(&range("a", "")).await.ok();
    until("the client URL serves gRPC", reads).await;
    assert_eq!(gateway::get(members.ports[0], "/health").await.unwrap().0, 400);
    assert_eq!(statuses(&http, &["/health", "/metrics", "/v3/kv/put"]).await, [200, 200, 404]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_routes_each_request_of_a_connection_by_itself() {
    let cluster = Cluster::start_with(1, "services = [\"kv\", \"etcd\"]\n").await;
    let mut paths = ["/health", "/metrics", "/v3/kv/put", "/kv/a", "/livez", "/status"];
    for address in [&cluster.clients[0], &cluster.https[0]] {
        assert_eq!(statuses(address, &paths).await, [200; 6], "{address}");
        paths.swap(0, 1);
        assert_eq!(statuses(address, &paths).await, [200; 6], "{address}");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_limits_on_requests_are_those_of_the_flags() {
    let flags = "--max-request-bytes 1000 --max-txn-ops 2 --max-concurrent-streams 1";
    let mut members = Members::of_synod(1).run(flags).await;
    let client = members.client(0).await;
    client.call(&put("a", &"x".repeat(900))).await.unwrap();
    assert_eq!(client.call(&put("a", &"x".repeat(1_000))).await, Err(Status::REQUEST_TOO_LARGE));
    let txn = |count| {
        let read = RequestOp { request: Some(Request::Range(range("a", ""))) };
        TxnRequest { success: vec![read; count], ..TxnRequest::default() }
    };
    client.call(&txn(2)).await.unwrap();
    assert_eq!(client.call(&txn(3)).await, Err(Status::TOO_MANY_OPS));

    // The server's first frame is SETTINGS, in which number 3 is the limit on streams.
    let mut raw = TcpStream::connect(("127.0.0.1", members.ports[0])).await.unwrap();
    raw.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    let mut head = [0; 9];
    raw.read_exact(&mut head).await.unwrap();
    let mut settings = vec![0; head[2].into()];
    raw.read_exact(&mut settings).await.unwrap();
    assert!(settings.chunks(6).any(|setting| setting == [0, 3, 0, 0, 0, 1]), "{settings:?}");
    members.kill();

    let members = members.run("--max-request-bytes 10485760 --max-txn-ops 1000").await;
    let client = members.client(0).await;
    let write = |key: usize| RequestOp { request: Some(Request::Put(put(&key.to_string(), ""))) };
    let writes = TxnRequest { success: (0..1_000).map(write).collect(), ..TxnRequest::default() };
    assert_eq!(client.call(&writes).await.unwrap().responses.len(), 1_000);
    assert_eq!(client.call(&txn(1_000)).await.unwrap().responses.len(), 1_000);
    assert_eq!(client.call(&txn(1_001)).await, Err(Status::TOO_MANY_OPS));
    client.call(&put("a", &"x".repeat(2_000_000))).await.unwrap();
    assert!(members.read("m0.log").contains("requests beyond 2097152 are refused"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_quota_is_etcds_unless_it_is_set_or_switched_off() {
    let mut members = Members::of_synod(1);
    for (flag, expected) in [("", 2_u64 << 30), ("--quota-backend-bytes=-1", 3 << 30)] {
        members =
            members.run(&format!("{flag} --synod-limits memory_quota_bytes=3221225472")).await;
        let quota = members.metric(members.ports[0], "etcd_server_quota_backend_bytes").await;
        assert_eq!(quota, expected as f64, "{flag}");
        members.kill();
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn more_than_1024_connections_watch_a_key() {
    let members = Members::start(1).await;
    let count = if std::env::var_os("SYNOD_TEST_FULL_SIZE").is_some() { 10_000 } else { 1_100 };
    if members.metric(members.ports[0], "process_max_fds").await < 2_000.0 + f64::from(count) {
        return synod_skip::skipped("the limit on open files is too low");
    }
    let mut watches = Vec::new();
    for _ in 0..count {
        watches.push(watch(&members.client(0).await).await.unwrap());
    }
    members.client(0).await.call(&put("a", "1")).await.unwrap();
    for (_, receiver) in &mut watches {
        assert_eq!(receiver.next().await.unwrap().unwrap().events.len(), 1);
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn probes_and_operators_get_in_when_watches_hold_all_connections() {
    let members = Members::of_synod(1).run("--synod-limits max_connections=2").await;
    let mut watches = Vec::new();
    while watches.len() < 2 {
        // The slot of a probe that has just ended may still be taken.
        watches.push(
            until("a watch starts", async || watch(&members.client(0).await).await.ok()).await,
        );
    }

    // These clients stay connected, and are more than the reserve holds.
    let mut refused = Vec::new();
    for _ in 0..80 {
        let client = members.client(0).await;
        assert_eq!(watch(&client).await.err().unwrap().code, Code::Unavailable);
        refused.push(client);
    }
    assert_eq!(gateway::get(members.ports[0], "/livez").await.unwrap().0, 200);
    let operator = members.client(0).await;
    operator.call(&StatusRequest {}).await.unwrap();
    members.client(0).await.call(&put("a", "1")).await.unwrap();
    assert_eq!(watches[0].1.next().await.unwrap().unwrap().events.len(), 1);
    assert!(members.read("m0.log").contains("all 2 connections of the etcd API are taken"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_removed_member_ends_its_watches_and_exits_also_after_a_restart() {
    let mut members = Members::start(2).await;
    let (_sender, mut events) = watch(&members.client(1).await).await.unwrap();
    let client = members.client(0).await;
    let id =
        members.client(1).await.call(&StatusRequest {}).await.unwrap().header.unwrap().member_id;
    client.call(&MemberRemoveRequest { id }).await.unwrap();
    assert_eq!(timeout(TIMEOUT, events.next()).await.unwrap().unwrap_err().code, Code::Unavailable);

    for is_restarted in [false, true] {
        if is_restarted {
            members.running.pop();
            members.spawn("");
        }
        let exit = until("the member exits", async || members.running[1].try_wait().unwrap()).await;
        assert!(exit.success() && members.read("m1.log").contains("was removed from the cluster"));
    }
    let listed = client.call(&MemberListRequest { linearizable: true }).await.unwrap();
    assert_eq!(listed.members.len(), 1);
    // The users have a log of their own, which must not have lost its majority.
    super::auth::enable(&client).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_removed_node_ends_its_watches_and_fails_its_probes() {
    let cluster = Cluster::start_with(2, "services = [\"kv\", \"etcd\"]\n").await;
    let client = Client::connect(&cluster.clients[1]).await.unwrap();
    let (_sender, mut events) = watch(&client).await.unwrap();
    cluster.synod_aside(&["members", "remove", "2", "--timeout-ms", "30000"]).await.expect_code(0);

    assert_eq!(timeout(TIMEOUT, events.next()).await.unwrap().unwrap_err().code, Code::Unavailable);
    assert_eq!(statuses(&cluster.clients[1], &["/livez", "/v3/kv/range"]).await, [503, 503]);
}
