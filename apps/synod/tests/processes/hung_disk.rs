//! A node whose syncs hang reports that at every port, gets no work, and serves again when they
//! complete. Syncs that are only slow change nothing. If all disks hang, reads go on. A hang of
//! another volume takes only that volume out of service.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::time::Duration;

use synod_engines::EngineName;
use synod_fs_client::{Client as FsClient, Layout, NodeId, Options};
use synod_kv_etcd::client::Client as EtcdClient;
use synod_kv_etcd::messages::{HealthCheckRequest, ServingStatus};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cache_clients::resp::Client;
use crate::cluster::{Cluster, TIMEOUT, steady, synod, until};
use crate::fs::storage::StorageNode;
use crate::fs::{healthy, noise};
use crate::operations::site::{ensure, eventually};
use crate::s3::{KEYS, S3};
use crate::serving::{counter_of, get};
use crate::{redis, zookeeper};

/// Starts three nodes. The first `bad` disks can hang.
async fn start(engine: EngineName, bad: usize) -> Cluster {
    let services = "['kv', 'etcd', 'zookeeper', 'redis', 'store', 'fs', 's3', 'tasks', 'jobs']";
    let ports = ["zookeeper", "redis", "s3"].map(|name| format!("{name}.listen = '127.0.0.1:0'\n"));
    let settings = format!(
        "services = {services}\n{}{KEYS}s3.buckets = ['box']\n{}",
        ports.concat(),
        steady(engine)
    );
    let mut cluster = Cluster::make_on(engine, 3, &settings);
    for node in 1..=3 {
        if node <= bad { cluster.run_on_bad_disk(node) } else { cluster.run(node) }
    }
    cluster.ready().await;
    cluster
}

async fn is_serving_grpc(address: &str) -> bool {
    let client = EtcdClient::connect(address).await.unwrap();
    let response = client.call(&HealthCheckRequest::default()).await;
    response.is_ok_and(|response| response.status == ServingStatus::Serving as i32)
}

/// Waits until a command prints `words`, or no longer does.
async fn await_output(cluster: &Cluster, command: &str, words: &str, is_wanted: bool) {
    eventually(async || {
        let ran = cluster.synod_aside(&Vec::from_iter(command.split(' '))).await;
        ensure(!ran.out.is_empty() && ran.out.contains(words) == is_wanted, || format!("{ran:?}"))
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn every_port_of_an_idle_node_reports_its_hung_disk() {
    let cluster = start(EngineName::Raft, 1).await;
    let http = &cluster.https[0];
    let (redis, _) = redis::locate(&cluster, 1).await;
    let zookeeper = zookeeper::address(http).await;
    let s3 = S3::at(http).await;
    let all_report = async |is_healthy: bool| {
        let signals = [
            ("/readyz", get(http, "/readyz").contains("200 OK")),
            ("metrics", counter_of(&cluster, 1, "synod_ready") == Some(1)),
            ("etcd", get(&cluster.clients[0], "/health").contains("200 OK")),
            ("gRPC", is_serving_grpc(&cluster.clients[0]).await),
            ("PING", Client::open(&redis).await.send("PING").await == "+PONG"),
            ("srvr", zookeeper::word(&zookeeper, "srvr").await.contains("Mode:")),
            ("store", get(http, "/store/keys/default/absent").contains("404 Not Found")),
            ("S3", s3.send("GET /box", &[]).await.status == 200),
        ];
        ensure(signals.iter().all(|signal| signal.1 == is_healthy), || format!("{signals:?}"))
    };
    eventually(async || all_report(true).await).await;
    await_output(&cluster, "job workers", "node 1", true).await;
    let mut subscriber = TcpStream::connect(&redis).await.unwrap();
    subscriber.write_all(b"SUBSCRIBE news\r\n").await.unwrap();
    assert_eq!(subscriber.read_u8().await.unwrap(), b'*');
    let reader = cluster.reader(1, TIMEOUT).await;

    // The disk is only slow so far.
    cluster.set_hung(true);
    let mut messages = Vec::new();
    let closed = timeout(Duration::from_secs(5), subscriber.read_to_end(&mut messages)).await;
    assert!(closed.is_err(), "the subscriber was sent away");

    eventually(async || all_report(false).await).await;
    timeout(TIMEOUT, subscriber.read_to_end(&mut messages)).await.unwrap().unwrap();
    assert_eq!(reader.get("absent").await, Ok(None), "a client finds another node");
    await_output(&cluster, "doctor", "the disk of node 1 hangs", true).await;
    await_output(&cluster, "status", "disk hangs", true).await;

    // A restart would not help, so the checks of liveness pass.
    until("it is alive", async || get(http, "/healthz").contains("200 OK").then_some(())).await;
    assert_eq!(zookeeper::word(&zookeeper, "ruok").await, "imok");

    // The node gets no chunks, no tasks of apps, and none of jobs.
    await_output(&cluster, "doctor", "no heartbeats", true).await;
    await_output(&cluster, "doctor", "its node does not serve", true).await;
    await_output(&cluster, "job workers", "node 1", false).await;

    cluster.set_hung(false);
    eventually(async || all_report(true).await).await;
    await_output(&cluster, "doctor", "its node does not serve", false).await;
    await_output(&cluster, "job workers", "node 1", true).await;
}

/// Reads from every service, through `node` where a command can choose one.
async fn read_all(cluster: &Cluster, node: usize) {
    let http = &cluster.https[node - 1];
    let (redis, _) = redis::locate(cluster, node).await;
    let s3 = S3::at(http).await;
    eventually(async || {
        let reads = [
            ("/readyz", get(http, "/readyz").contains("200 OK")),
            ("kv", get(http, "/kv/absent").contains("404 Not Found")),
            ("etcd", get(&cluster.clients[node - 1], "/health").contains("200 OK")),
            ("Redis", Client::open(&redis).await.send("EXISTS absent").await == ":0"),
            ("store", get(http, "/store/keys/default/absent").contains("404 Not Found")),
            ("S3", s3.send("GET /box", &[]).await.status == 200),
        ];
        ensure(reads.iter().all(|read| read.1), || format!("node {node}: {reads:?}"))
    })
    .await;
    await_output(cluster, "fs ls /", "cluster.toml", true).await;
    await_output(cluster, "job workers", "node 1", true).await;
}

async fn reads_go_on_while_all_disks_hang(engine: EngineName) {
    let cluster = start(engine, 3).await;
    let put = ["fs", "put", "--force", "cluster.toml", "/cluster.toml"];
    until("a file is stored", async || {
        (cluster.synod_aside(&put).await.code == Some(0)).then_some(())
    })
    .await;
    for node in 1..=3 {
        read_all(&cluster, node).await;
    }

    cluster.set_hung(true);
    let mut writer = TcpStream::connect(&cluster.https[0]).await.unwrap();
    writer
        .write_all(b"PUT /kv/waits HTTP/1.1\r\nhost: synod\r\ncontent-length: 1\r\n\r\n1")
        .await
        .unwrap();
    for node in 1..=3 {
        await_output(&cluster, "doctor", &format!("the disk of node {node} hangs"), true).await;
    }
    for node in 1..=3 {
        read_all(&cluster, node).await;
    }

    cluster.set_hung(false);
    await_output(&cluster, "doctor", "hangs", false).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn reads_go_on_while_all_disks_hang_on_raft() {
    reads_go_on_while_all_disks_hang(EngineName::Raft).await;
}

#[tokio::test]
#[ignore = "long: disks hang for half a minute"]
async fn reads_go_on_while_all_disks_hang_on_paxos() {
    reads_go_on_while_all_disks_hang(EngineName::Paxos).await;
}

#[tokio::test]
#[ignore = "long: disks hang for half a minute"]
async fn reads_go_on_while_all_disks_hang_on_zab() {
    reads_go_on_while_all_disks_hang(EngineName::Zab).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn writers_avoid_a_node_whose_chunks_hang() {
    let mut cluster = Cluster::make(3, "services = ['kv', 'fs']");
    let mut command = synod(&cluster.path(""));
    cluster.hang_in("/node3/chunks", &mut command);
    cluster.run_command(3, command);
    (1..=2).for_each(|node| cluster.run(node));
    cluster.ready().await;
    let new_client = || FsClient::new(&cluster.https, Options::default());
    healthy(&new_client(), 3).await;

    // Each client is new, so none remembers that node 3 has failed.
    let put = async |name: &str| {
        let path = name.parse().unwrap();
        let file = new_client().create(&path, Layout::default()).await.unwrap();
        file.write(0, noise(1, 200_000)).await.unwrap();
        new_client().open(&path).await.unwrap().chunks(0..1).await.unwrap().remove(0).1.holders
    };
    cluster.set_hung(true);
    assert!(!put("/delayed").await.contains(&NodeId(3)));
    await_output(&cluster, "doctor", "chunks on node 3 hangs", true).await;
    await_output(&cluster, "doctor", "no heartbeats from the chunk server of node 3", true).await;
    assert_eq!(put("/prompt").await.len(), 2);
    assert!(get(&cluster.https[2], "/readyz").contains("200 OK"));

    cluster.set_hung(false);
    healthy(&new_client(), 3).await;
    await_output(&cluster, "doctor", "hangs", false).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_hang_is_noticed_on_idle_volumes_and_storage_nodes() {
    let mut cluster = Cluster::make(1, "services = ['kv', 'fs', 'store']");
    let device = |dir: &std::path::Path| fs::metadata(dir).map(|found| found.dev()).ok();
    let is_other = |dir: &&str| device(dir.as_ref()) != device(&cluster.path(""));
    let other = ["/dev/shm", "/var/tmp"].into_iter().find(is_other);
    let disk = tempfile::Builder::new().prefix("bad-disk").tempdir_in(other.unwrap()).unwrap();
    let volumes = ["blobs", "chunks", "store"];
    fs::create_dir_all(cluster.path("node1")).unwrap();
    for volume in volumes {
        fs::create_dir(disk.path().join(volume)).unwrap();
        symlink(disk.path().join(volume), cluster.path("node1").join(volume)).unwrap();
    }
    fs::write(cluster.path("node1/fs.toml"), "silence_ms = 3000").unwrap();

    let mut node = synod(&cluster.path(""));
    let mut storage = StorageNode::command(&cluster, "storage", &["bad-disk"]);
    cluster.hang_in("/bad-disk", &mut node);
    cluster.hang_in("/bad-disk", &mut storage);
    cluster.run_command(1, node);
    cluster.ready().await;
    let _storage = StorageNode::spawn(storage);
    let client = FsClient::new(&cluster.https, Options::default());
    healthy(&client, 2).await;
    let path = "/earlier".parse().unwrap();
    let file = client.create(&path, Layout { copies: 1, ..Layout::default() }).await.unwrap();
    file.write(0, noise(1, 200_000)).await.unwrap();
    let chunk = client.open(&path).await.unwrap().chunks(0..1).await.unwrap().remove(0).1;

    cluster.set_hung(true);
    for volume in volumes {
        await_output(&cluster, "doctor", &format!("{volume} on node 1 hangs"), true).await;
    }
    await_output(&cluster, "doctor", "no heartbeats from disk", true).await;

    // The disk of the only holder hangs, and its cache still serves.
    assert_eq!(client.links().read(&chunk, 0..100).await.unwrap().len(), 100);
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "put", "key", "value"]).code, Some(0));

    cluster.set_hung(false);
    healthy(&client, 2).await;
    await_output(&cluster, "doctor", "hangs", false).await;
}
