//! Greedy clients of the etcd API stall nobody else, and cost a node bounded memory.
//!
//! The tests assert that other clients are served while the greedy ones are stuck, and print the
//! latency. `SYNOD_TEST_FULL_SIZE=PROGRAM` runs them at full size against an optimised `synod`, as
//! `.ci/long greedy` does.

#![cfg(target_os = "linux")]

use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use synod_kv_etcd::client::{Client, Receiver, Sender};
use synod_kv_etcd::messages::{
    CompactionRequest, PutRequest, RangeRequest, Request, RequestOp, TxnRequest, WatchAction,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, TIMEOUT};

const MIB: usize = 1 << 20;

fn optimised_program() -> Option<PathBuf> {
    std::env::var_os("SYNOD_TEST_FULL_SIZE").map(PathBuf::from)
}

fn size(small: usize, full: usize) -> usize {
    if optimised_program().is_some() { full } else { small }
}

async fn start() -> Cluster {
    let mut cluster = Cluster::make(1, "services = [\"kv\", \"etcd\"]");
    match optimised_program() {
        Some(program) => cluster.run_program(1, &program),
        None => cluster.run(1),
    }
    cluster.ready().await;
    cluster
}

async fn connect(cluster: &Cluster) -> Client {
    Client::connect(&cluster.clients[0]).await.unwrap()
}

fn resident_bytes(pid: u32) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() << 10
}

async fn put(client: &Client, key: impl Into<Bytes>, value: Bytes) -> i64 {
    let request = PutRequest { key: key.into(), value, ..PutRequest::default() };
    client.call(&request).await.unwrap().header.unwrap().revision
}

struct Watches {
    _requests: Sender<WatchRequest>,
    responses: Receiver<WatchResponse>,
}

impl Watches {
    async fn create(client: &Client, keys: &[String]) -> Self {
        let (mut requests, mut responses) = client.stream::<WatchRequest>().await.unwrap();
        for key in keys {
            let create = WatchCreateRequest { key: key.clone().into(), ..Default::default() };
            requests
                .send(&WatchRequest { request_union: Some(WatchAction::Create(create)) })
                .unwrap();
        }
        for _ in keys {
            let response = responses.next().await.unwrap().unwrap();
            assert!(response.created && !response.canceled, "{response:?}");
        }
        Self { _requests: requests, responses }
    }

    async fn next(&mut self) -> WatchResponse {
        timeout(TIMEOUT, self.responses.next()).await.expect("a stall").unwrap().unwrap()
    }
}

fn revisions(response: &WatchResponse) -> impl Iterator<Item = i64> {
    response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision)
}

/// Runs `load` while a bystander puts a key and waits for its event, at least 20 times. Prints the
/// bystander's latency, and returns the node's peak resident memory in bytes.
async fn beside_a_bystander(
    cluster: &Cluster,
    name: &str,
    load: impl Future<Output = ()>,
) -> usize {
    let (address, pid) = (cluster.clients[0].clone(), cluster.pid(1));
    let (is_running, load_alive) = tokio::sync::oneshot::channel::<()>();
    let (started, has_started) = tokio::sync::oneshot::channel();
    let bystander = async move {
        let client = Client::connect(&address).await.unwrap();
        let mut watches = Watches::create(&client, &["bystander".into()]).await;
        started.send(()).unwrap();
        let (mut latencies, mut peak_bytes) = (Vec::new(), 0);
        while latencies.len() < 20 || !is_running.is_closed() {
            let begin = Instant::now();
            let revision = timeout(TIMEOUT, put(&client, "bystander", "v".into())).await;
            assert!(revisions(&watches.next().await).eq([revision.expect("a stall")]));
            latencies.push(begin.elapsed());
            peak_bytes = peak_bytes.max(resident_bytes(pid));
            sleep(Duration::from_millis(10)).await;
        }
        (latencies, peak_bytes)
    };
    // A separate thread keeps the greedy clients' decoding out of the bystander's latency.
    let bystander = tokio::task::spawn_blocking(move || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
            .block_on(bystander)
    });
    has_started.await.unwrap();
    load.await;
    drop(load_alive);
    let (mut latencies, peak_bytes) = bystander.await.unwrap();
    latencies.sort();
    let [median, p99, max] =
        [50, 99, 100].map(|share| latencies[(latencies.len() - 1) * share / 100]);
    println!(
        "{name}: peak {} MiB; put and event: median {median:.1?}, p99 {p99:.1?}, max {max:.1?} of {}",
        peak_bytes / MIB,
        latencies.len()
    );
    peak_bytes
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn watchers_that_do_not_read_hold_back_no_events() {
    const VALUE_BYTES: usize = 256 << 10;
    let total_bytes = size(96, 1_024) * MIB;
    let cluster = start().await;
    let (client, key) = (connect(&cluster).await, ["large".to_owned()]);
    let mut reader = Watches::create(&client, &key).await;
    let mut write = async || {
        for number in 0..total_bytes / VALUE_BYTES {
            let revision = put(&client, "large", vec![7; VALUE_BYTES].into()).await;
            assert!(revisions(&reader.next().await).eq([revision]));
            // Without compaction, the history would hide a queue of events. The margin spares the
            // bystander's watch.
            if number % 16 == 15 {
                let compaction = CompactionRequest { revision: revision - 8, physical: false };
                client.call(&compaction).await.unwrap();

                // Compacted events stay for a second, and a fast machine writes all of them in less.
                sleep(Duration::from_millis(150)).await;
            }
        }
    };
    let before = beside_a_bystander(&cluster, "no stuck watcher", write()).await;
    let mut stuck = Vec::new();
    for _ in 0..4 {
        stuck.push(Watches::create(&client, &key).await);
    }
    let after = beside_a_bystander(&cluster, "4 stuck watchers", write()).await;
    assert!(after < before + total_bytes * 3 / 4, "from {before} to {after} bytes");

    let mut versions = Vec::new();
    let last = loop {
        let response = stuck[0].next().await;
        versions.extend(response.events.iter().map(|event| event.kv.as_ref().unwrap().version));
        if response.canceled {
            break response;
        }
    };
    let first = (total_bytes / VALUE_BYTES) as i64 + 1;
    assert!(versions.iter().copied().eq(first..first + versions.len() as i64), "{versions:?}");
    assert!(versions.len() * VALUE_BYTES < 16 * MIB && last.compact_revision > 0, "{last:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn thousands_of_watchers_each_get_their_events() {
    const PER_STREAM: usize = 10;
    const ROUNDS: usize = 10;
    let count = size(1_000, 10_000);
    let cluster = start().await;
    let before = beside_a_bystander(&cluster, "no watchers", async {}).await;
    // Half of the watches share a key. Each of the others has its own.
    let (mut client, mut streams) = (connect(&cluster).await, Vec::new());
    for stream in 0..count / PER_STREAM {
        if stream % 10 == 9 {
            client = connect(&cluster).await;
        }
        let key = |n| if n % 2 == 0 { "shared".into() } else { format!("own/{stream}/{n}") };
        streams.push(Watches::create(&client, &Vec::from_iter((0..PER_STREAM).map(key))).await);
    }
    beside_a_bystander(&cluster, &format!("{count} idle watchers"), async {}).await;
    let load = async {
        for _ in 0..ROUNDS {
            let revision = put(&client, "shared", vec![7; 1_024].into()).await;
            for stream in &mut streams {
                let mut ids = std::collections::BTreeSet::new();
                while ids.len() < PER_STREAM / 2 {
                    let response = stream.next().await;
                    assert!(revisions(&response).eq([revision]) && ids.insert(response.watch_id));
                }
            }
        }
    };
    let after = beside_a_bystander(&cluster, &format!("{count} busy watchers"), load).await;
    assert!(after < before + 32 * MIB + count * (8 << 10), "from {before} to {after} bytes");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn many_watches_of_one_stream_that_lags_each_get_their_events_in_order() {
    const WATCHES: usize = 100;
    let cluster = start().await;
    let client = connect(&cluster).await;
    let keys = Vec::from_iter((0..WATCHES).map(|number| format!("key/{number}")));
    let mut watches = Watches::create(&client, &keys).await;

    // The client reads nothing yet. These 12 MB exceed its window, so later events pile up at the node.
    let mut expected = vec![Vec::new(); WATCHES];
    for round in 0..30 {
        let written = Vec::from_iter((0..WATCHES).filter(|number| (number + round) % 5 != 0));
        let put = |number: &usize| {
            let (key, value) = (keys[*number].clone().into(), vec![7; 5_000].into());
            let put = PutRequest { key, value, ..PutRequest::default() };
            RequestOp { request: Some(Request::Put(put)) }
        };
        let txn = TxnRequest { success: written.iter().map(put).collect(), ..Default::default() };
        let revision = client.call(&txn).await.unwrap().header.unwrap().revision;
        written.into_iter().for_each(|number| expected[number].push(revision));
    }

    let mut received = vec![Vec::new(); WATCHES];
    while received.iter().flatten().count() < expected.iter().flatten().count() {
        let response = watches.next().await;
        let number = response.watch_id as usize;
        assert!(response.events.iter().all(|event| event.kv.as_ref().unwrap().key == keys[number]));
        received[number].extend(revisions(&response));
    }
    assert_eq!(received, expected);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn huge_ranges_are_not_assembled_in_memory() {
    const RANGES: usize = 8;
    let (count, value_bytes) = (size(10_000, 1_000_000), size(2_000, 100));
    let cluster = start().await;
    let (client, value) = (connect(&cluster).await, Bytes::from(vec![7; value_bytes]));
    for first in (0..count).step_by(125) {
        let put = |number| {
            let key = format!("key/{number:07}").into();
            let put = PutRequest { key, value: value.clone(), ..PutRequest::default() };
            RequestOp { request: Some(Request::Put(put)) }
        };
        let success = (first..first + 125).map(put).collect();
        client.call(&TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
    }
    let before = beside_a_bystander(&cluster, &format!("{count} keys"), async {}).await;
    let all = RangeRequest { key: "key/".into(), range_end: "key0".into(), ..Default::default() };
    let mut unread = Vec::new();
    let load = async {
        for _ in 1..RANGES {
            let client = connect(&cluster).await;
            let (mut requests, responses) = client.stream::<RangeRequest>().await.unwrap();
            requests.send(&all).unwrap();
            requests.finish();
            unread.push(responses);
        }
        let response = client.call(&all).await.unwrap();
        assert_eq!((response.kvs.len(), response.more), (count, false));
    };
    let after = beside_a_bystander(&cluster, &format!("{RANGES} whole ranges"), load).await;
    let values_bytes = RANGES * count * value_bytes;
    assert!(after < before + values_bytes / 2, "from {before} to {after} bytes");
    assert_eq!(unread[0].next().await.unwrap().unwrap().kvs.len(), count);
}
