//! A node whose syncs hang reports that at every port, and serves again when they complete.

use std::fs;
use std::process::Command;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cache_clients::plain_port::Client;
use crate::cluster::{Cluster, STEADY, TIMEOUT, run, synod, until};
use crate::operations::site::{ensure, eventually};
use crate::s3::{KEYS, S3};
use crate::serving::{counter_of, get};
use crate::{redis, zookeeper};

/// A library whose syncs wait while the file `$HANG` exists.
const LIBRARY: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static void hang(void) { while (access(getenv("HANG"), F_OK) == 0) usleep(20000); }
int fsync(int file) { hang(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { hang(); return syscall(SYS_fdatasync, file); }
"#;

/// Starts three nodes. The syncs of the first hang while the file `hang` exists.
async fn start() -> Cluster {
    let services = "['kv', 'etcd', 'zookeeper', 'redis', 'store', 'fs', 's3']";
    let ports = ["zookeeper", "redis", "s3"].map(|name| format!("{name}.listen = '127.0.0.1:0'\n"));
    let settings =
        format!("services = {services}\n{}{KEYS}s3.buckets = ['box']\n{STEADY}", ports.concat());
    let mut cluster = Cluster::make(3, &settings);

    fs::write(cluster.path("hang.c"), LIBRARY).unwrap();
    let arguments = ["-shared", "-fPIC", "-o", "hang.so", "hang.c"];
    let built = run(Command::new("cc").current_dir(cluster.path("")).args(arguments));
    assert_eq!(built.code, Some(0), "{built:?}");

    let mut command = synod(&cluster.path(""));
    command.env("LD_PRELOAD", cluster.path("hang.so")).env("HANG", cluster.path("hang"));
    cluster.run_command(1, command);
    (2..=3).for_each(|node| cluster.run(node));
    cluster.ready().await;
    cluster
}

#[tokio::test]
async fn every_port_of_an_idle_node_reports_its_hung_disk() {
    let cluster = start().await;
    let http = &cluster.https[0];
    let (redis, _) = redis::locate(&cluster, 1).await;
    let zookeeper = zookeeper::address(http).await;
    let s3 = S3::at(http).await;
    let all_report = async |is_healthy: bool| {
        let signals = [
            ("/readyz", get(http, "/readyz").contains("200 OK")),
            ("metrics", counter_of(&cluster, 1, "synod_ready") == Some(1)),
            ("etcd", get(&cluster.clients[0], "/health").contains("200 OK")),
            ("PING", Client::open(&redis).await.send("PING").await == "+PONG"),
            ("srvr", zookeeper::word(&zookeeper, "srvr").await.contains("Mode:")),
            ("store", get(http, "/store/keys/default/absent").contains("404 Not Found")),
            ("S3", s3.send("GET /box", &[]).await.status == 200),
        ];
        ensure(signals.iter().all(|signal| signal.1 == is_healthy), || format!("{signals:?}"))
    };
    eventually(async || all_report(true).await).await;
    let mut subscriber = TcpStream::connect(&redis).await.unwrap();
    subscriber.write_all(b"SUBSCRIBE news\r\n").await.unwrap();
    assert_eq!(subscriber.read_u8().await.unwrap(), b'*');

    fs::write(cluster.path("hang"), "").unwrap();
    eventually(async || all_report(false).await).await;
    timeout(TIMEOUT, subscriber.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    until("status and doctor name the disk", async || {
        let doctor = cluster.synod(&["doctor"]);
        let is_named = doctor.code != Some(0) && doctor.out.contains("the disk of node 1 hangs");
        (is_named && cluster.synod(&["status"]).out.contains("disk hangs")).then_some(())
    })
    .await;

    // A restart would not help, so the checks of liveness pass.
    until("it is alive", async || get(http, "/healthz").contains("200 OK").then_some(())).await;
    assert_eq!(zookeeper::word(&zookeeper, "ruok").await, "imok");
    until("the node gets no chunks", async || {
        cluster.synod(&["doctor"]).out.contains("no heartbeats").then_some(())
    })
    .await;

    fs::remove_file(cluster.path("hang")).unwrap();
    eventually(async || all_report(true).await).await;
}
