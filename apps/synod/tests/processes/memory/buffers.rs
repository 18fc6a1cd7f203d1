//! The buffers of clients: large responses wait in turn, and stalled clients are disconnected.

use std::path::Path;

use futures_util::future::join_all;
use synod_client::wire::HELLO;
use synod_kv_etcd::client::{Client, Receiver};
use synod_kv_etcd::messages::{PutRequest, RangeRequest, RangeResponse};
use synod_zookeeper_client::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::{Cluster, TIMEOUT, synod_of, until};
use crate::serving::counter_of;
use crate::zookeeper;

const WITH_ZOOKEEPER: &str =
    "['kv', 'etcd', 'store', 'zookeeper']\nzookeeper.listen = '127.0.0.1:0'";

/// Starts a node with 32 MiB of buffers.
async fn start(services: &str) -> Cluster {
    let limits = "limits.memory_quota_bytes = 16777216";
    Cluster::start_with(1, &format!("services = {services}\n{limits}")).await
}

fn evictions(cluster: &Cluster) -> u64 {
    counter_of(cluster, 1, "synod_memory_evicted_connections_total").unwrap()
}

async fn buffers_fall_below(cluster: &Cluster, max_bytes: u64) {
    let used_bytes = || counter_of(cluster, 1, "synod_memory_buffers_bytes");
    until("the buffers shrink", async || used_bytes().filter(|bytes| *bytes < max_bytes)).await;
}

async fn put(client: &Client, key: String, value_bytes: usize) {
    let value = vec![7; value_bytes].into();
    let request = PutRequest { key: key.into(), value, ..PutRequest::default() };
    until("the put succeeds", async || client.call(&request).await.ok()).await;
}

fn all_keys() -> RangeRequest {
    RangeRequest { key: "0".into(), range_end: "z".into(), ..RangeRequest::default() }
}

/// Requests all keys without reading the response. `None` if the connection is closed.
async fn unread_range(client: &Client) -> Option<Receiver<RangeResponse>> {
    let (mut requests, responses) = client.stream::<RangeRequest>().await.ok()?;
    requests.send(&all_keys()).ok()?;
    requests.finish();
    Some(responses)
}

/// Small values are copied into buffers. Large ones are shared, until they leave the history.
#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_etcd_client_that_never_reads_loses_its_connection_and_no_other_does() {
    for (keys, value_bytes, calls, further_calls) in [(60, 30_000, 200, 10), (3, 1 << 20, 12, 3)] {
        let cluster = start("['kv', 'etcd']").await;
        let bystander = Client::connect(&cluster.clients[0]).await.unwrap();
        for key in 0..keys {
            put(&bystander, key.to_string(), value_bytes).await;
        }

        let greedy = Client::connect(&cluster.clients[0]).await.unwrap();
        let mut unread = Vec::new();
        for _ in 0..calls {
            unread.push(unread_range(&greedy).await);
        }
        until("the connection is closed", async || {
            put(&bystander, "0".into(), value_bytes).await;
            // The node may refuse further calls first. Then another connection fills the buffers.
            // Each holds more than the bystander.
            let another = Client::connect(&cluster.clients[0]).await.unwrap();
            for _ in 0..further_calls {
                unread.push(unread_range(&another).await);
            }
            (evictions(&cluster) > 0).then_some(())
        })
        .await;
        buffers_fall_below(&cluster, 32 << 20).await;

        drop((greedy, unread));
        buffers_fall_below(&cluster, 100_000).await;
        let all = until("the read succeeds", async || bystander.call(&all_keys()).await.ok()).await;
        assert_eq!(all.kvs.len(), keys);
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_compaction_disconnects_no_reader_of_a_large_range() {
    let cluster = start("['kv', 'etcd']").await;
    let writer = Client::connect(&cluster.clients[0]).await.unwrap();
    for key in 0..8 {
        put(&writer, key.to_string(), 1 << 20).await;
    }
    let mut readers = Vec::new();
    for _ in 0..8 {
        let client = Client::connect(&cluster.clients[0]).await.unwrap();
        readers.push((unread_range(&client).await.unwrap(), client));
    }

    // The history holds 4 MiB, so these writes compact it.
    for _ in 0..10 {
        put(&writer, "0".into(), 1 << 20).await;
    }
    tokio::time::sleep(std::time::Duration::from_millis(1_500)).await;
    let ranges = join_all(readers.iter_mut().map(|(responses, _)| responses.next())).await;
    assert!(ranges.iter().all(|range| matches!(range, Ok(Some(_)))));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn incomplete_requests_of_every_protocol_share_one_bound() {
    let cluster = start("['kv', 'fs']").await;
    let length = 2_000_000_u32.to_le_bytes();
    let mut hello = Vec::new();
    HELLO.write_frame(&mut hello);
    let files = b"GET /fs/connect HTTP/1.1\r\nconnection: upgrade\r\nupgrade: synod-fs/1\r\n\r\n";
    let put = b"PUT /kv/k HTTP/1.1\r\ncontent-length: 1000000\r\n\r\n";
    let protocols: [(&str, &[u8], &[u8]); 3] = [
        (&cluster.clients[0], &hello, &length),
        (&cluster.https[0], files, &length),
        (&cluster.https[0], b"GET /healthz HTTP/1.1\r\n\r\n", put),
    ];
    for (address, greeting, start_of_request) in protocols {
        let before = evictions(&cluster);
        let mut stalled = Vec::new();
        until("a connection is closed", async || {
            while stalled.len() < 30 {
                let mut stream = TcpStream::connect(address).await.ok()?;
                stream.write_all(greeting).await.ok()?;
                stream.read_u8().await.ok()?;
                stream.write_all(start_of_request).await.ok()?;
                stalled.push(stream);
            }
            (evictions(&cluster) > before).then_some(())
        })
        .await;
        cluster.kv(TIMEOUT).await.put("k", vec![7; 1 << 20]).await.unwrap();

        drop(stalled);
        buffers_fall_below(&cluster, 1 << 20).await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn uploads_that_exceed_the_buffers_together_all_finish() {
    let cluster = start("['kv', 'fs']").await;
    let files = synod_fs_client::Client::new(&cluster.https, synod_fs_client::Options::default());
    crate::fs::healthy(&files, 1).await;
    let contents = vec![7; 3 << 20];
    let mut uploads = Vec::new();
    for name in 0..6 {
        let head = format!(
            "PUT /webhdfs/v1/{name}?op=CREATE&data=true HTTP/1.1\r\nhost: localhost\r\n\
             connection: close\r\nexpect: 100-continue\r\ncontent-length: {}\r\n\r\n",
            contents.len()
        );
        let mut upload = TcpStream::connect(&cluster.https[0]).await.unwrap();
        upload.write_all(head.as_bytes()).await.unwrap();
        // The interim response shows that the upload has begun.
        upload.read_u8().await.unwrap();
        uploads.push(upload);
    }

    for mut upload in uploads {
        upload.write_all(&contents).await.unwrap();
        let mut response = String::new();
        upload.read_to_string(&mut response).await.unwrap();
        assert!(response.contains("201 Created"), "{response}");
    }
    assert_eq!(evictions(&cluster), 0);
}

/// Makes a request, and returns the length of its successful response.
async fn fetch(cluster: &Cluster, request: &str, body: &[u8]) -> Option<usize> {
    let mut stream = TcpStream::connect(&cluster.https[0]).await.ok()?;
    let head = format!("{request} HTTP/1.0\r\ncontent-length: {}\r\n\r\n", body.len());
    stream.write_all(&[head.as_bytes(), body].concat()).await.ok()?;
    // The responses of all clients pile up meanwhile.
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.ok()?;
    (response.get(9) == Some(&b'2')).then_some(response.len())
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn responses_that_exceed_the_buffers_together_all_arrive() {
    let cluster = start(WITH_ZOOKEEPER).await;
    let servers = [zookeeper::address(&cluster.https[0]).await];
    let clients = [(); 8].map(|()| zookeeper::client(&servers));
    zookeeper::create(&clients[0], "/a", &vec![7; 500_000], 0).await;
    let read = Request::MultiRead(vec![Request::GetData { path: "/a", watch: false }; 30]);
    let answers = join_all(clients.iter().map(|client| client.call(&read))).await;
    assert!(answers.iter().all(Result::is_ok));

    put(&Client::connect(&cluster.clients[0]).await.unwrap(), "a".into(), 900_000).await;
    let store = async || fetch(&cluster, "PUT /store/keys/default/k", &vec![7; 500_000]).await;
    until("the store takes a value", store).await;
    let ranges = [r#"{"request_range": {"key": "YQ=="}}"#; 5].join(",");
    let requests = [
        ("POST /v3/kv/txn", format!(r#"{{"success": [{ranges}]}}"#)),
        ("GET /kv?prefix=a", String::new()),
        ("POST /store/v2/calls", "\x10".to_owned() + &"\x07default\0\x01k\0\0\0\0".repeat(16)),
    ];
    for (request, body) in requests {
        let sizes = join_all((0..8).map(|_| fetch(&cluster, request, body.as_bytes()))).await;
        assert!(sizes.iter().all(Option::is_some), "{request}");
        assert!(sizes.iter().any(|bytes| *bytes > Some(5_000_000)), "{request}: {sizes:?}");
        assert_eq!(evictions(&cluster), 0, "{request}");
    }
}

#[tokio::test]
#[ignore = "long: takes over a minute on busy cores"]
async fn large_tasks_wait_for_room_before_they_become_json() {
    let cluster = start("['kv', 'queue']").await;
    let task = format!(r#"{{"work": "{}"}}"#, "x".repeat(900_000));
    until("the push succeeds", async || fetch(&cluster, "POST /queue/push", task.as_bytes()).await)
        .await;

    // Each repetition of a request gets the same task. Six responses exceed a socket's buffer.
    let take = r#"{"client": 1, "number": 1, "silence_ms": 600000}"#;
    let head = format!("POST /queue/take HTTP/1.1\r\ncontent-length: {}\r\n", take.len());
    let requests =
        format!("{head}\r\n{take}").repeat(5) + &format!("{head}connection: close\r\n\r\n{take}");
    let sizes = join_all((0..80).map(async |_| {
        let mut stream = TcpStream::connect(&cluster.https[0]).await.unwrap();
        stream.write_all(requests.as_bytes()).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.unwrap()
    }));
    assert!(sizes.await.iter().all(|bytes| *bytes > 6 * 900_000));
    assert_eq!(evictions(&cluster), 0);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_service_without_descriptors_refuses_its_clients_and_others_get_in() {
    let settings = format!("services = {WITH_ZOOKEEPER}\nlimits.max_connections = 1000");
    let mut cluster = Cluster::make(1, &settings);
    let mut shell = synod_of(Path::new("sh"), &cluster.path(""));
    shell.args(["-c", "ulimit -n 400 && exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_synod")]);
    cluster.run_command(1, shell);
    cluster.ready().await;

    let mut watches = Vec::new();
    let refusal = loop {
        assert!(watches.len() < 200, "the node keeps half of so few descriptors for itself");
        let client = Client::connect(&cluster.clients[0]).await.unwrap();
        match crate::etcd_admin::ports::watch(&client).await {
            Ok(watch) => watches.push(watch),
            Err(status) => break status,
        }
    };
    assert!(refusal.message.contains("all connections are taken"), "{refusal}");

    cluster.kv(TIMEOUT).await.put("k", "v").await.unwrap();
    let servers = [zookeeper::address(&cluster.https[0]).await];
    zookeeper::create(&zookeeper::client(&servers), "/a", b"", 0).await;
    assert!(fetch(&cluster, "GET /healthz", b"").await.is_some());
}
