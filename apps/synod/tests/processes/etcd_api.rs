//! The gRPC transport, and the parts of KV, Watch and Lease that `etcd_differential` cannot compare.

use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_engines::EngineName;
use synod_kv_etcd::client::{Client, Receiver, Sender};
use synod_kv_etcd::messages::{
    CompactionRequest, DeleteRangeRequest, EventType, LeaseGrantRequest, LeaseKeepAliveRequest,
    PutRequest, RangeRequest, Request, RequestOp, Response, TxnRequest, WatchAction,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use synod_kv_etcd::{Code, Status};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::addresses::Up;
use crate::cluster::{Cluster, TIMEOUT, run, steady, synod, until};

const SERVICES: &str = "services = [\"kv\", \"etcd\"]\n";

async fn start(nodes: usize, settings: &str) -> (Cluster, Client) {
    let cluster = Cluster::start_with(nodes, &format!("{SERVICES}{settings}")).await;
    let client = Client::connect(&cluster.clients[0]).await.unwrap();
    (cluster, client)
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

fn all_keys() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

pub(crate) fn all_events() -> WatchCreateRequest {
    WatchCreateRequest { range_end: "\0".into(), ..WatchCreateRequest::default() }
}

pub(crate) struct Watch {
    _sender: Sender<WatchRequest>,
    receiver: Receiver<WatchResponse>,
}

impl Watch {
    pub(crate) async fn open(client: &Client, request: WatchCreateRequest) -> Self {
        let (mut sender, receiver) = client.stream().await.unwrap();
        sender.send(&WatchRequest { request_union: Some(WatchAction::Create(request)) }).unwrap();
        let mut watch = Self { _sender: sender, receiver };
        assert!(watch.next().await.unwrap().created);
        watch
    }

    pub(crate) async fn next(&mut self) -> Result<WatchResponse, Status> {
        timeout(TIMEOUT, self.receiver.next()).await.unwrap().map(Option::unwrap)
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn followers_of_every_engine_answer_and_share_keys_with_the_native_protocol() {
    for engine in [EngineName::Raft, EngineName::Paxos, EngineName::Zab] {
        let mut cluster =
            Cluster::start_on(engine, 3, &format!("{SERVICES}{}", steady(engine))).await;
        let follower = cluster.ready().await % 3;
        let client = Client::connect(&cluster.clients[follower]).await.unwrap();
        let header = client.call(&put("a", "by etcd")).await.unwrap().header.unwrap();
        assert_eq!((header.revision, header.member_id), (2, follower as u64 + 1), "{engine}");
        assert_eq!(cluster.synod_with_long_timeout(&["kv", "get", "a"]).out.trim(), "by etcd");
        cluster.synod_with_long_timeout(&["kv", "put", "b", "native"]);
        let keys = client.call(&all_keys()).await.unwrap().kvs;
        assert_eq!((&keys[1].value[..], keys[1].mod_revision), (&b"native"[..], 3));
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn sizes_are_limited_as_in_etcd_and_large_responses_arrive_whole() {
    let (_cluster, client) = start(1, "").await;
    let refused = async |bytes| client.call(&put("k", vec![0; bytes])).await.unwrap_err();
    assert_eq!(refused(1_600_000).await, Status::REQUEST_TOO_LARGE);
    assert_eq!(refused(2_200_000).await.code, Code::ResourceExhausted);
    let value = Bytes::from_iter((0..1_400_000).map(|index| (index % 251) as u8));
    for key in ["a".to_owned(), "b".repeat(100_000), "c".to_owned()] {
        client.call(&put(key, value.clone())).await.unwrap();
    }
    let read = RequestOp { request: Some(Request::Range(all_keys())) };
    let txn = TxnRequest { success: vec![read; 2], ..TxnRequest::default() };
    let responses = client.call(&txn).await.unwrap().responses;
    assert_eq!(responses.len(), 2);
    for op in responses {
        let Some(Response::Range(range)) = op.response else { panic!("{op:?}") };
        assert!(range.kvs.len() == 3 && range.kvs.iter().all(|key| key.value == value));
    }

    let with_previous = WatchCreateRequest { prev_kv: true, ..all_events() };
    let mut whole = Watch::open(&client, with_previous.clone()).await;
    let mut parts =
        Watch::open(&client, WatchCreateRequest { fragment: true, ..with_previous }).await;
    let delete = DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: false };
    client.call(&delete).await.unwrap();
    let events = whole.next().await.unwrap().events;
    for (event, more_follow) in events.iter().zip([true, true, false]) {
        let part = parts.next().await.unwrap();
        assert!(part.events == [event.clone()] && part.fragment == more_follow);
    }
    assert_eq!(events.len(), 3);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_connection_carries_many_streams_and_survives_cancelled_calls() {
    let (_cluster, client) = start(1, "").await;
    let mut watches = Vec::new();
    for _ in 0..300 {
        watches.push(Watch::open(&client, all_events()).await);
    }
    for _ in 0..5 {
        let mut calls = Vec::new();
        for _ in 0..300 {
            calls.push(client.stream::<RangeRequest>().await.unwrap());
        }
        tokio::task::yield_now().await;
    }
    let unknown = client.stream_at::<PutRequest>("/etcdserverpb.KV/Missing").await;
    assert_eq!(unknown.unwrap().1.next().await.unwrap_err().code, Code::Unimplemented);
    client.call(&put("k", "v")).await.unwrap();
    for watch in &mut watches {
        assert_eq!(watch.next().await.unwrap().events.len(), 1);
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn calls_end_at_their_deadline_or_without_a_required_leader() {
    let (mut cluster, client) = start(3, "").await;
    client.call(&put("k", "v")).await.unwrap();
    let needs_leader = client.clone().with_metadata("hasleader", "true").unwrap();
    let hasty = client.clone().with_metadata("grpc-timeout", "200m").unwrap();
    let mut watch = Watch::open(&needs_leader, all_events()).await;
    cluster.kill(2);
    cluster.kill(3);
    assert_eq!(watch.next().await, Err(Status::NO_LEADER));
    assert_eq!(hasty.call(&put("k", "w")).await.unwrap_err().code, Code::DeadlineExceeded);
    let (_sender, mut receiver) = hasty.stream::<WatchRequest>().await.unwrap();
    assert_eq!(receiver.next().await.unwrap_err().code, Code::DeadlineExceeded);
    assert_eq!(needs_leader.call(&all_keys()).await, Err(Status::NO_LEADER));
    let stale = client.call(&RangeRequest { serializable: true, ..all_keys() }).await.unwrap();
    assert_eq!(stale.kvs[0].value, "v");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_lease_lives_while_it_is_renewed_and_an_idle_watch_gets_progress() {
    let (_cluster, client) = start(1, "[limits]\netcd_progress_notify_ms = 100").await;
    let id = client.call(&LeaseGrantRequest { ttl: 2, id: 0 }).await.unwrap().id;
    client.call(&PutRequest { lease: id, ..put("k", "v") }).await.unwrap();
    let mut watch = Watch::open(&client, all_events()).await;
    let other =
        WatchCreateRequest { key: "other".into(), progress_notify: true, ..Default::default() };
    let mut idle = Watch::open(&client, other).await;
    let (mut sender, mut receiver) = client.stream().await.unwrap();
    let mut renewed_at = Instant::now();
    for _ in 0..4 {
        sleep(Duration::from_millis(200)).await;
        renewed_at = Instant::now();
        sender.send(&LeaseKeepAliveRequest { id }).unwrap();
        assert_eq!(receiver.next().await.unwrap().unwrap().ttl, 2);
    }
    assert_eq!(watch.next().await.unwrap().events[0].kind, EventType::Delete as i32);
    assert!(renewed_at.elapsed() >= Duration::from_secs(2));
    loop {
        let progress = idle.next().await.unwrap();
        assert!(progress.watch_id == 0 && progress.events.is_empty());
        if progress.header.unwrap().revision == 3 {
            break;
        }
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn compacting_the_current_revision_does_not_cancel_a_live_watch() {
    let (mut cluster, _) = start(3, steady(EngineName::Raft)).await;
    let leader = cluster.ready().await;
    let client = Client::connect(&cluster.clients[leader - 1]).await.unwrap();
    let follower = Client::connect(&cluster.clients[leader % 3]).await.unwrap();
    let mut watch = Watch::open(&follower, all_events()).await;
    // The follower applies the puts and the compaction in one batch.
    cluster.signal(leader % 3 + 1, rustix::process::Signal::STOP);
    let write = |key: u8| {
        let client = client.clone();
        async move { client.call(&put(vec![key], "v")).await.unwrap() }
    };
    JoinSet::from_iter((1..=20).map(write)).join_all().await;
    client.call(&CompactionRequest { revision: 21, physical: false }).await.unwrap();
    cluster.signal(leader % 3 + 1, rustix::process::Signal::CONT);
    let mut received = 0;
    while received < 20 {
        let response = watch.next().await.unwrap();
        assert!(!response.canceled, "{response:?}");
        received += response.events.len();
    }
    until("the follower has compacted", async || {
        follower.call(&RangeRequest { revision: 20, ..all_keys() }).await.err()
    })
    .await;
    let mut late =
        Watch::open(&follower, WatchCreateRequest { start_revision: 20, ..all_events() }).await;
    assert_eq!(late.next().await.unwrap().compact_revision, 21);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn up_prints_the_endpoints_and_metrics_count_the_calls() {
    let up = Up::start("etcd");
    let endpoints = up.printed.lines().find_map(|line| line.strip_prefix("etcd endpoints: "));
    let endpoint = endpoints.unwrap().split(',').next().unwrap();
    let client = Client::connect(endpoint).await.unwrap();
    assert_eq!(client.call(&all_keys()).await.unwrap().header.unwrap().revision, 1);
    let address = endpoint.strip_prefix("http://").unwrap();
    let metrics = crate::serving::get(address, "/metrics");
    assert!(metrics.contains("synod_etcd_calls_total 1"), "{metrics}");
}

#[test]
#[ignore = "ci: starts real processes"]
fn a_node_that_forwards_no_writes_cannot_host_the_api() {
    let cluster = Cluster::make(1, &format!("{SERVICES}[log]\nforward_proposals = false"));
    let check = run(synod(&cluster.path("")).args(["node", "--check", "--config", "node1.toml"]));
    assert!(check.err.contains("the service etcd needs it"), "{}", check.err);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_write_that_reads_too_many_keys_is_refused_and_changes_nothing() {
    let (_cluster, client) = start(1, "").await;
    let op = |request| RequestOp { request: Some(request) };
    for batch in 0..10 {
        let puts = (0..100).map(|index| op(Request::Put(put(format!("{batch}/{index}"), ""))));
        client.call(&TxnRequest { success: puts.collect(), ..Default::default() }).await.unwrap();
    }
    let txn = |ranges| {
        let mut success = vec![op(Request::Range(all_keys())); ranges];
        success.push(op(Request::Put(put("0/0", "v"))));
        TxnRequest { success, ..TxnRequest::default() }
    };
    assert_eq!(client.call(&txn(101)).await.unwrap_err().code, Code::InvalidArgument);
    assert_eq!(client.call(&txn(2)).await.unwrap().header.unwrap().revision, 12);
}

#[tokio::test]
async fn a_restarted_node_serves_nothing_older_than_before() {
    let (mut cluster, client) = start(1, "[log]\nsnapshot_every = 50").await;
    for index in 0..75 {
        client.call(&put(format!("{index}"), "v")).await.unwrap();
    }
    cluster.kill(1);
    cluster.run(1);
    let stale = RangeRequest { serializable: true, ..all_keys() };
    let first = until("the node answers", async || {
        Client::connect(&cluster.clients[0]).await.ok()?.call(&stale).await.ok()
    });
    assert_eq!(first.await.count, 75);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_deletion_larger_than_the_history_cancels_no_watch_and_is_logged() {
    let (cluster, client) = start(1, "").await;
    client.call(&put("config", "old")).await.unwrap();
    assert_eq!(
        cluster.synod_with_long_timeout(&["kv", "history", "--limit", "1MiB"]).code,
        Some(0)
    );
    for number in 0..8 {
        client.call(&put(format!("junk/{number}"), vec![7; 300_000])).await.unwrap();
    }

    let request = WatchCreateRequest { key: "config".into(), ..WatchCreateRequest::default() };
    let mut watch = Watch::open(&client, request).await;
    let junk =
        DeleteRangeRequest { key: "junk/".into(), range_end: "junk0".into(), prev_kv: false };
    assert_eq!(client.call(&junk).await.unwrap().deleted, 8);
    client.call(&put("config", "new")).await.unwrap();
    let response = watch.next().await.unwrap();
    assert!(!response.canceled && response.events.len() == 1, "{response:?}");

    let log = || cluster.log(1);
    until("a warning", async || log().contains("has reached its size limit").then_some(())).await;
}
