//! The memory quota: a full node refuses new data, stays up, restarts, and lets the data be deleted.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use synod_error::ErrorMessage;
use synod_tls::Connector;
use tokio::task::JoinSet;

use crate::cache_cluster::FREE_PORTS;
use crate::cluster::{Cluster, TIMEOUT, synod_of, until};
use crate::fs::noise;
use crate::kv_http::Reply;
use crate::serving::{counter_of, get, queue};

#[cfg(target_os = "linux")]
mod allocator;
mod buffers;

const SMALL_QUOTA: &str = "[limits]\nmemory_quota_bytes = 4194304\nlog_segment_bytes = 16777216";
/// The size of most writes. A multiple of 3 needs no padding in Base64.
const VALUE_BYTES: usize = 600_000;

/// A way to fill a node.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Load {
    Keys,
    Etcd,
    Queue,
    Directories,
    Jobs,
}

/// A single node with all services, under the limits that a shell command sets.
struct Node {
    cluster: Cluster,
    ulimit: &'static str,
}

impl Node {
    async fn start(ulimit: &'static str, settings: &str) -> Self {
        let services = "['kv', 'etcd', 'queue', 'fs', 'tasks', 'jobs', 'cache', 'store']";
        let cluster = Cluster::make(1, &format!("services = {services}\n{FREE_PORTS}\n{settings}"));
        fs::create_dir(cluster.path("node1")).unwrap();
        let tasks = "agent.enabled = false";
        fs::write(cluster.path("node1/tasks.toml"), tasks).unwrap();
        fs::write(cluster.path("node1/jobs.toml"), "worker = false").unwrap();
        let mut node = Self { cluster, ulimit };
        node.run().await;
        node
    }

    async fn run(&mut self) {
        let mut shell = synod_of(Path::new("sh"), &self.cluster.path(""));
        shell.args([
            "-c",
            &format!("{} && exec \"$0\" \"$@\"", self.ulimit),
            env!("CARGO_BIN_EXE_synod"),
        ]);
        self.cluster.run_command(1, shell);
        self.cluster.ready().await;
        until("all services are ready", async || self.http("GET /readyz", "").await.ok()).await;
    }

    fn gauge(&self, name: &str) -> u64 {
        counter_of(&self.cluster, 1, &format!("synod_{name}_bytes")).expect(name)
    }

    async fn http(&self, request: &str, body: &str) -> Result<String, ErrorMessage> {
        let address = &self.cluster.https[0];
        let reply = Reply::open(&Connector::default(), address, request, "", body.as_bytes()).await;
        match reply.code {
            ..300 => Ok(reply.text().await),
            code => Err(format!("{code} {}", reply.text().await).into()),
        }
    }

    async fn post(&self, path: &str, body: Value) -> Result<String, ErrorMessage> {
        self.http(&format!("POST {path}"), &body.to_string()).await
    }

    fn synod(&self, line: &str) -> Result<String, ErrorMessage> {
        let ran = self.cluster.synod_with_long_timeout(&Vec::from_iter(line.split(' ')));
        if ran.code == Some(0) { Ok(ran.out) } else { Err((ran.out + &ran.err).into()) }
    }

    async fn add(&self, load: Load, item: u64) -> Result<String, ErrorMessage> {
        match load {
            Load::Keys => self.http(&format!("PUT /kv/k{item}"), &"v".repeat(VALUE_BYTES)).await,
            Load::Etcd => {
                let put = json!({ "key": format!("etcd{item:04}"), "value": "AAAA".repeat(VALUE_BYTES / 3) });
                self.post("/v3/kv/put", put).await
            }
            Load::Queue => {
                self.post("/queue/push", json!({ "work": "w".repeat(VALUE_BYTES) })).await
            }
            Load::Directories => {
                self.http(&format!("PUT /webhdfs/v1/d/{item}{}?op=MKDIRS", "/a".repeat(900)), "")
                    .await
            }
            Load::Jobs => {
                let hash = [0; 32];
                let paths = json!({ "folder": format!("/.job-{item}"), "seal": { "header": hash, "whole": hash } });
                let splits = vec![json!({ "bytes": 1, "hosts": [] }); 100];
                let job = json!({
                    "what": "count", "paths": paths, "splits": splits, "reduces": 1_000,
                    "max_attempts": 1, "backups": false,
                });
                self.post("/jobs/submit", job).await
            }
        }
    }

    async fn delete(&self, load: Load, item: u64) -> Result<String, ErrorMessage> {
        match load {
            Load::Keys => self.http(&format!("DELETE /kv/k{item}"), "").await,
            Load::Etcd => {
                self.post("/v3/kv/deleterange", json!({ "key": format!("etcd{item:04}") })).await
            }
            Load::Queue => {
                let offer =
                    queue(&self.cluster.https[0], "take", json!({ "silence_ms": 60_000 })).await;
                self.post("/queue/done", json!({ "attempt": offer["Offered"]["attempt"] })).await
            }
            Load::Directories if item > 0 => Ok(String::new()),
            Load::Directories => {
                self.synod("fs rm -r /d").and_then(|_| self.synod("fs trash --empty"))
            }
            Load::Jobs => self.post("/jobs/cancel", json!({ "job": item + 1 })).await,
        }
    }

    /// Adds items until one is refused. Returns their number.
    async fn fill(&self, load: Load) -> u64 {
        let expected = if load == Load::Etcd { "database space exceeded" } else { "memory quota" };
        for item in 0..1_000 {
            if let Err(why) = self.add(load, item).await {
                assert!(item > 0 && why.to_string().contains(expected), "{load:?} {item}: {why}");
                return item;
            }
        }
        panic!("{load:?} was never refused");
    }

    async fn fill_through_each_service(&mut self) {
        let quota_bytes = self.gauge("memory_quota");
        for load in [Load::Keys, Load::Etcd, Load::Queue, Load::Directories, Load::Jobs] {
            let items = self.fill(load).await;
            let report = self.synod("doctor").unwrap_or_else(String::from);
            assert!(report.contains("of its memory quota"), "{load:?}: {report}");
            eprintln!(
                "{load:?}: {items} items, {} MiB resident",
                self.gauge("memory_resident") >> 20
            );

            self.cluster.kill(1);
            self.run().await;
            assert!(self.gauge("memory_state") > quota_bytes / 10 * 8, "{load:?}");
            assert!(self.add(load, items).await.is_err(), "{load:?}");

            for item in 0..items {
                self.delete(load, item).await.unwrap();
            }

            // A large tree is freed in many steps, each of which gets the whole timeout.
            while let before @ 100_000.. = self.gauge("memory_state") {
                let has_shrunk = async || (self.gauge("memory_state") < before).then_some(());
                until("memory is freed", has_shrunk).await;
            }
        }
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_with_a_small_quota_is_filled_through_each_service() {
    Node::start("true", SMALL_QUOTA).await.fill_through_each_service().await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn uploaded_files_are_on_the_disk_and_outside_the_quota() {
    let mut node = Node::start("true", SMALL_QUOTA).await;
    let contents = noise(1, 3 * node.gauge("memory_quota") as usize);
    fs::write(node.cluster.path("upload"), &contents).unwrap();
    fs::write(node.cluster.path("app.toml"), "name = 'a'\ncommand = 'true'\nfiles = ['upload']")
        .unwrap();
    node.synod("tasks apply --detach app.toml").unwrap();

    node.cluster.kill(1);
    node.run().await;
    let pieces = fs::read_dir(node.cluster.path("node1/uploads")).unwrap();
    let stored: u64 = pieces.map(|piece| piece.unwrap().metadata().unwrap().len()).sum();
    assert_eq!(stored, contents.len() as u64);
    assert!(node.gauge("memory_state") < 200_000);
}

/// `SYNOD_TEST_CGROUP=DIR` puts the node into that cgroup of 512 MiB instead of using `ulimit`. Files in
/// a tmpfs count as its memory, so `TMPDIR` must then be on a disk.
#[tokio::test]
#[ignore = "long: writes more than a gigabyte"]
async fn a_node_with_512_mib_is_filled_through_each_service() {
    let (limit, quota_bytes) = match std::env::var("SYNOD_TEST_CGROUP") {
        Ok(cgroup) => (&*format!("echo $$ > '{cgroup}/cgroup.procs'").leak(), 128 << 20),
        Err(_) => ("ulimit -d 524288", 64 << 20),
    };
    let mut node = Node::start(limit, "").await;
    assert_eq!(node.gauge("memory_quota"), quota_bytes);

    // The cache evicts and the store keeps its rows on disk, so neither has a lasting refusal.
    let cache = synod_redis_client::Client::new(node.cluster.https.clone(), TIMEOUT);
    let value = "v".repeat(500_000);
    for key in (0..1_200).map(|key: u32| key.to_string()) {
        let set = [b"SET", key.as_bytes(), value.as_bytes()];
        until("the cache takes a key", async || cache.call(&set).await.ok()).await;
        let put = format!("PUT /store/keys/default/{key}");
        until("the store takes a row", async || node.http(&put, &value).await.ok()).await;
    }
    node.fill_through_each_service().await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_cluster_above_its_quota_opens_and_keeps_leases_members_and_other_services_working() {
    let services = "services = ['kv', 'queue']";
    let mut cluster = Cluster::start_with(1, &format!("{services}\n# limits")).await;
    let kv = cluster.kv(TIMEOUT).await;
    let ttl = Duration::from_secs(600);
    let lease = until("leases work", async || kv.grant(ttl).await.ok()).await.id;
    for key in 0..12 {
        kv.put(key.to_string(), vec![0; 1 << 20]).await.unwrap();
    }
    cluster.kill(1);
    let settings = fs::read_to_string(cluster.config(1)).unwrap();
    fs::write(
        cluster.config(1),
        settings.replace("# limits", "limits.memory_quota_bytes = 4194304"),
    )
    .unwrap();
    cluster.run(1);
    cluster.ready().await;

    assert!(kv.put("k", "v").await.unwrap_err().to_string().contains("memory quota"));
    assert!(kv.grant(ttl).await.is_err());
    assert!(kv.get("0").await.unwrap().is_some());
    kv.renew(lease).await.unwrap();
    kv.revoke(lease).await.unwrap();
    assert_eq!(queue(&cluster.https[0], "push", json!({ "work": "w" })).await["Pushed"], 1);
    assert!(get(&cluster.https[0], "/metrics").contains("memory_quota_full"));

    cluster.join_with(&format!("{services}\n{SMALL_QUOTA}"));
    crate::members::up(&cluster, 2).await;
    cluster.synod_with_long_timeout(&["members", "add", &cluster.clients[1]]).expect_code(0);
    kv.delete_prefix("", |_| {}).await.unwrap();
    kv.put("k", "v").await.unwrap();
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_full_store_shows_an_alarm_limits_roles_and_lets_a_service_be_added() {
    let cluster = Cluster::make(1, &format!("services = ['kv', 'etcd']\n{SMALL_QUOTA}"));
    let mut node = Node { cluster, ulimit: "true" };
    node.run().await;
    node.fill(Load::Keys).await;
    assert!(node.add(Load::Keys, 0).await.unwrap_err().to_string().starts_with("507"));
    let etcd = async |node: &Node, route: &str, body: Value| {
        until(route, async || node.post(&format!("/v3/{route}"), body.clone()).await.ok()).await
    };
    assert!(etcd(&node, "maintenance/alarm", json!({})).await.contains("NOSPACE"));
    assert!(etcd(&node, "maintenance/status", json!({})).await.contains("NOSPACE"));

    // Roles get their eighth of the quota, which is about 64 of these ranges.
    etcd(&node, "auth/role/add", json!({ "name": "large" })).await;
    for range in 0.. {
        let keys = json!({ "key": format!("{range:A>5400}"), "range_end": "z".repeat(5_400) });
        match node.post("/v3/auth/role/grant", json!({ "name": "large", "perm": keys })).await {
            Err(why) if why.to_string().contains("memory quota") => break,
            outcome => assert!(range < 100, "{outcome:?}"),
        }
    }
    etcd(&node, "auth/role/delete", json!({ "role": "large" })).await;

    node.cluster.kill(1);
    let settings = fs::read_to_string(node.cluster.config(1)).unwrap();
    fs::write(node.cluster.config(1), settings.replace("'etcd'", "'etcd', 'queue'")).unwrap();
    node.run().await;
    let push = async || node.post("/queue/push", json!({ "work": "w" })).await.ok();
    until("the new service runs", push).await;

    node.http("DELETE /kv?prefix=k", "").await.unwrap();
    assert!(!etcd(&node, "maintenance/alarm", json!({})).await.contains("NOSPACE"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_burst_stops_at_the_quota_and_overwrites_never_reach_it() {
    let cluster = Cluster::start_with(1, SMALL_QUOTA).await;
    let kv = cluster.kv(TIMEOUT).await;
    let burst = async |keys: usize| {
        let puts = (0..200).map(|put| {
            let kv = kv.clone();
            async move { kv.put((put % keys).to_string(), vec![0; 100_000]).await }
        });
        JoinSet::from_iter(puts).join_all().await.iter().flatten().count()
    };
    assert_eq!(burst(1).await, 200);
    until("the history is compacted", async || {
        counter_of(&cluster, 1, "synod_kv_history_bytes").filter(|bytes| *bytes <= 1 << 20)
    })
    .await;
    assert!(cluster.synod(&["kv", "history", "--limit", "2M"]).err.contains("memory_quota_bytes"));

    let stored = burst(200).await;
    assert!((40..50).contains(&stored), "{stored}");
}
