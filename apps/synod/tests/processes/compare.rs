//! A value that changes in the memory of one node is found, and that replica is replaced.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use synod_client::{WatchError, WatchOptions};
use synod_engines::EngineName;
use synod_kv_etcd::client::Client as EtcdClient;
use synod_kv_etcd::messages::{AlarmRequest, AlarmType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::cache_clients::resp::Client;
use crate::cluster::{Cluster, STEADY, TIMEOUT, run, steady, synod, until};
use crate::etcd_api::{Watch, all_events};
use crate::operations::data::Clients;
use crate::operations::site::{Site, ensure, eventually};
use crate::serving::{counter_of, get};
use crate::{conformance, redis, zookeeper};

const PAGE_BYTES: usize = 4_096;

/// Replaces the last byte of every copy of each marker in the memory of a node, as bad memory would.
fn change_memory(pid: u32, markers: &[String], byte: u8) {
    let memory = File::options().read(true).write(true).open(format!("/proc/{pid}/mem")).unwrap();
    let pages = File::open(format!("/proc/{pid}/pagemap")).unwrap();
    let is_first = |byte: &u8| markers.iter().any(|marker| marker.as_bytes()[0] == *byte);
    let is_first: [bool; 256] = std::array::from_fn(|byte| is_first(&(byte as u8)));

    let mut found = Vec::new();
    for line in fs::read_to_string(format!("/proc/{pid}/maps")).unwrap().lines() {
        let (range, rest) = line.split_once(' ').unwrap();
        let (start, end) = range.split_once('-').unwrap();
        let [start, end] = [start, end].map(|address| usize::from_str_radix(address, 16).unwrap());
        let mut flags =
            vec![0; if rest.starts_with("rw-p") { (end - start) / PAGE_BYTES * 8 } else { 0 }];
        pages.read_exact_at(&mut flags, (start / PAGE_BYTES * 8) as u64).unwrap();

        // The allocator reserves far more than it uses. The top bit marks a page that is present.
        let used = (start..).step_by(PAGE_BYTES).zip(flags.chunks(8));
        for (page, _) in used.filter(|(_, flags)| flags[7] >= 0x80) {
            let mut bytes = [0; PAGE_BYTES + 64];
            let read = memory.read_at(&mut bytes, page as u64).unwrap_or(0);
            for at in (0..read.min(PAGE_BYTES)).filter(|at| is_first[usize::from(bytes[*at])]) {
                let here = markers.iter().find(|marker| bytes[at..].starts_with(marker.as_bytes()));
                found.extend(here.map(|marker| ((page + at) as u64, marker)));
            }
        }
    }
    assert_eq!(BTreeSet::from_iter(found.iter().map(|copy| copy.1)), markers.iter().collect());

    // A copy in freed memory may be overwritten at any time, unless the process stands still.
    let process = Pid::from_raw(pid as i32).unwrap();
    kill_process(process, Signal::STOP).unwrap();
    for (address, marker) in found {
        let mut bytes = vec![0; marker.len()];
        if memory.read_exact_at(&mut bytes, address).is_ok() && bytes == marker.as_bytes() {
            memory.write_all_at(&[byte], address + marker.len() as u64 - 1).unwrap();
        }
    }
    kill_process(process, Signal::CONT).unwrap();
}

/// The services of which `doctor` says that `node` has replaced their replicas.
fn replaced(doctor: &str, node: usize) -> BTreeSet<String> {
    let checks = doctor.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let findings = checks.flat_map(|check| check["findings"].as_array().unwrap().clone());
    let is_named = |finding: &Value| {
        let what = finding["what"].as_str().unwrap();
        finding["kind"] == "replica_replaced" && what.starts_with(&format!("node {node} "))
    };
    findings.filter(is_named).map(|finding| finding["service"].as_str().unwrap().into()).collect()
}

/// Waits until `node` has replaced its rejected replicas, and all members have agreed on each since.
async fn until_it_votes_again(cluster: &Cluster, node: usize) {
    let is_mark = |name: &str| name.starts_with("rejected-") || name.starts_with("copied-");
    until("the node votes again", async || {
        let mut files = fs::read_dir(cluster.path(&format!("node{node}"))).unwrap();
        (!files.any(|file| is_mark(&file.unwrap().file_name().to_string_lossy()))).then_some(())
    })
    .await;
}

async fn lead(site: &Site, node: usize) {
    eventually(async || {
        site.attempt(&format!("members lead {node}")).await;
        let page = get(&site.cluster.https[node - 1], "/status");
        let status: Value = serde_json::from_str(page.split_once("\r\n\r\n").unwrap().1).unwrap();
        let mut services = status["services"].as_object().unwrap().values();
        ensure(services.all(|service| service["leader"] == node), || status.to_string())
    })
    .await;
}

/// Stores a marker in each service, and returns them all.
async fn write_markers(site: &Site) -> Vec<String> {
    let cluster = &site.cluster;
    site.synod("kv put key Mark-kv-a").await;
    site.synod("queue push Mark-queue-a").await;
    site.synod("store keyspace create mark-store-a").await;
    site.synod("fs mkdir /Mark-fs-a").await;
    let weights = json!({ "weight_infos": [{ "role": "Mark-tasks-a", "weight": 2 }] });
    let call = json!({ "type": "UPDATE_WEIGHTS", "update_weights": weights });
    Clients::connect(site).await.post("/api/v1", &call).await;

    let mut client = Client::open(&redis::locate(cluster, 1).await.0).await;
    assert_eq!(client.send("HSET key field Mark-redis-a").await, ":1");
    let client = zookeeper::client(&[zookeeper::address(&cluster.https[0]).await]);
    zookeeper::create(&client, "/key", b"Mark-zookeeper-a", 0).await;

    // The job stays in the history, whatever its result.
    eventually(async || {
        site.attempt("fs put cluster.toml /input").await;
        site.attempt("job run --map cat;#Mark-jobs-a --input synod:///input --run-on cluster")
            .await;
        let jobs = site.attempt("job list --run-on cluster --json").await;
        ensure(jobs.out.contains("Mark-jobs-a"), || format!("{jobs:?}"))
    })
    .await;

    // The cache's map holds only numbers and addresses. With a letter, this is no address at all.
    let cache = site.json("cache status --wait").await;
    let address = cache["hosts"][2]["plain"].as_str().unwrap().to_owned();
    let names = ["kv", "queue", "fs", "tasks", "redis", "zookeeper", "jobs"];
    let markers = names.map(|name| format!("Mark-{name}-a"));
    markers.into_iter().chain(["mark-store-a".into(), address]).collect()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn doctor_finds_a_changed_value_in_each_service_of_a_follower_and_of_a_leader() {
    let services = ["kv", "queue", "store", "fs", "tasks", "jobs", "redis", "cache", "zookeeper"];
    let ports = conformance::free_ports();
    let ports = ports.lines().filter(|line| !line.starts_with("s3."));
    let settings =
        format!("services = {services:?}\n{}\n{STEADY}", Vec::from_iter(ports).join("\n"));
    let mut site = Site::new(Cluster::make(3, &settings));
    site.members.iter().for_each(|node| site.tolerate_late_agents(*node));
    site.cluster.run_all();
    site.cluster.ready().await;
    lead(&site, 1).await;
    let mut markers = write_markers(&site).await;
    let mut expected = BTreeSet::from(services.map(String::from));

    for node in [2, 1] {
        site.cluster.caught_up(node).await;
        let redis = redis::locate(&site.cluster, node).await.0;
        let mut subscriber = TcpStream::connect(&redis).await.unwrap();
        subscriber.write_all(b"SUBSCRIBE news\r\n").await.unwrap();
        assert_eq!(subscriber.read_u8().await.unwrap(), b'*');

        change_memory(site.cluster.pid(node), &markers, b'x');
        eventually(async || {
            let doctor = site.attempt("doctor --json").await;
            let is_complete = replaced(&doctor.out, node) == expected;
            ensure(is_complete && !doctor.out.contains("\"replica_differs"), || {
                format!("{doctor:?}")
            })
        })
        .await;
        until_it_votes_again(&site.cluster, node).await;
        timeout(TIMEOUT, subscriber.read_to_end(&mut Vec::new())).await.unwrap().unwrap();

        // Reads at a leader come from its own copy.
        lead(&site, node).await;
        assert_eq!(site.synod("kv get key").await.trim(), "Mark-kv-a");
        assert!(site.synod("fs ls /").await.contains("Mark-fs-a"));
        Client::open(&redis).await.expect(&[("HGET key field", "$12 Mark-redis-a")]).await;
        lead(&site, 1).await;

        // The leader of the cache replaces a whole map whose addresses are not those of the hosts.
        markers.retain(|marker| !marker.contains(':'));
        expected.remove("cache");
    }

    // Each replica was replaced once, and the replaced ones agree with the third.
    site.attempt("doctor").await;
    let differences =
        [1, 2, 3].map(|node| site.cluster.log(node).matches("the replica differs from").count());
    assert_eq!(differences, [services.len() - 1, services.len(), 0]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_changed_role_is_replaced_on_a_follower_and_on_a_leader() {
    let dir = tempfile::tempdir().unwrap();
    run(synod(dir.path()).args("up --secure --detach --port 0 --dir .".split(' '))).expect_code(0);
    let site = Site::new(Cluster::adopt(dir));
    site.synod("roles grant mark-auth-a read kv").await;

    for node in [2, 1] {
        eventually(async || {
            ensure(site.attempt("members lead 1").await.code == Some(0), String::new)
        })
        .await;
        let status = site.synod("status --json").await;
        let mut nodes = status.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let pid = nodes.find(|status| status["node"] == node).unwrap()["pid"].as_u64().unwrap();

        change_memory(pid as u32, &["mark-auth-a".into()], b'x');
        eventually(async || {
            let doctor = site.attempt("doctor --json").await;
            ensure(replaced(&doctor.out, node) == ["auth".into()].into(), || format!("{doctor:?}"))
        })
        .await;
        until_it_votes_again(&site.cluster, node).await;
    }
    assert!(site.synod("roles list").await.contains("mark-auth-a"));
}

async fn start_etcd(engine: EngineName, interval_ms: u64) -> (Cluster, usize) {
    let limits = format!("limits.compare_interval_ms = {interval_ms}");
    let settings = format!("services = ['kv', 'etcd']\n{limits}\n{}", steady(engine));
    let mut cluster = Cluster::start_on(engine, 3, &settings).await;
    let leader = cluster.ready().await;
    cluster.kv(TIMEOUT).await.put("key", "Mark-kv-a").await.unwrap();
    for node in 1..=3 {
        cluster.caught_up(node).await;
    }
    (cluster, leader)
}

async fn value(cluster: &Cluster, node: usize) -> bytes::Bytes {
    cluster.reader(node, TIMEOUT).await.get("key").await.unwrap().unwrap().value
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_idle_leader_is_replaced_unasked_and_its_watchers_must_read_again() {
    let engines = [EngineName::Raft, EngineName::Paxos, EngineName::Zab];
    futures_util::future::join_all(engines.map(async |engine| {
        let (mut cluster, leader) = start_etcd(engine, 200).await;
        let reader = cluster.reader(leader, TIMEOUT).await;
        let (mut watcher, _) = reader.watch(WatchOptions::key("key")).await.unwrap();
        let etcd = EtcdClient::connect(&cluster.clients[leader - 1]).await.unwrap();
        let mut watch = Watch::open(&etcd, all_events()).await;

        change_memory(cluster.pid(leader), &["Mark-kv-a".into()], b'x');
        let ended = timeout(TIMEOUT, watcher.next()).await.unwrap();
        assert!(matches!(ended, Err(WatchError::Compacted { .. })), "{engine}: {ended:?}");
        assert!(watch.next().await.unwrap().compact_revision > 0, "{engine}");

        let is_replaced = || cluster.log(leader).contains("the replica is replaced");
        until("the replica is replaced", async || is_replaced().then_some(())).await;
        assert_eq!(counter_of(&cluster, leader, "synod_replicas_replaced_total"), Some(1));
        assert_eq!(value(&cluster, leader).await, "Mark-kv-a");

        // The history that new watches get is the majority's too.
        let options = WatchOptions::key("key").from(1);
        let (mut watcher, _) = reader.watch(options).await.unwrap();
        assert_eq!(watcher.next().await.unwrap().entry().unwrap().value, "Mark-kv-a");

        cluster.kill(leader);
        cluster.run(leader);
        cluster.ready().await;
        assert_eq!(value(&cluster, leader).await, "Mark-kv-a");
    }))
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn without_a_majority_every_signal_gives_the_alarm_and_nothing_changes() {
    let (mut cluster, _) = start_etcd(EngineName::Raft, 0).await;
    let is_sound =
        |cluster: &Cluster| get(&cluster.clients[2], "/readyz/data_corruption").contains("200 OK");
    assert!(is_sound(&cluster));
    change_memory(cluster.pid(1), &["Mark-kv-a".into()], b'x');
    change_memory(cluster.pid(2), &["Mark-kv-a".into()], b'y');

    until("doctor gives the alarm", async || {
        let doctor = cluster.synod(&["doctor"]);
        (doctor.code == Some(1) && doctor.out.matches("no majority agrees").count() == 3)
            .then_some(())
    })
    .await;
    assert!(!is_sound(&cluster));
    assert!(get(&cluster.clients[2], "/health").contains("ALARM CORRUPT"));
    for liveness in ["/livez", "/health?serializable=true"] {
        assert!(get(&cluster.clients[2], liveness).contains("200 OK"), "{liveness}");
    }
    assert_eq!(counter_of(&cluster, 3, "synod_replicas_disputed"), Some(1));
    let etcd = EtcdClient::connect(&cluster.clients[2]).await.unwrap();
    let alarms = etcd.call(&AlarmRequest::default()).await.unwrap().alarms;
    assert_eq!(Vec::from_iter(alarms.iter().map(|alarm| alarm.alarm)), [AlarmType::Corrupt as i32]);
    for (node, expected) in (1..).zip(["Mark-kv-x", "Mark-kv-y", "Mark-kv-a"]) {
        assert_eq!(value(&cluster, node).await, expected);
    }

    // The log of node 2 is intact. Its restart makes a majority, which replaces node 1.
    cluster.kill(2);
    cluster.run(2);
    let is_replaced = || counter_of(&cluster, 1, "synod_replicas_replaced_total") == Some(1);
    until("the alarm ends", async || (is_replaced() && is_sound(&cluster)).then_some(())).await;
    assert_eq!(value(&cluster, 1).await, "Mark-kv-a");

    // The replaced state is kept. A backup can read it, and only its removal ends the alarm.
    let kept =
        fs::read_dir(cluster.path("node1/blobs/kept")).unwrap().next().unwrap().unwrap().path();
    until_it_votes_again(&cluster, 1).await;
    cluster.kill(1);

    // A node that has not finished the replacement gives the kept state too, and only that.
    let (group, _) = kept.file_name().unwrap().to_str().unwrap().split_once('-').unwrap();
    let marker = cluster.path(&format!("node1/rejected-{group}"));
    fs::write(&marker, "").unwrap();
    assert_ne!(cluster.synod(&["backup", "refused", "--from", "node1"]).code, Some(0));
    let saved =
        cluster.synod(&["backup", "saved", "--from", "node1", "--kept", kept.to_str().unwrap()]);
    assert_eq!(saved.code, Some(0), "{saved:?}");
    fs::remove_file(marker).unwrap();
    assert!(
        String::from_utf8_lossy(&fs::read(cluster.path("saved")).unwrap()).contains("Mark-kv-x")
    );

    cluster.run(1);
    cluster.ready().await;
    let doctor = cluster.synod(&["doctor", "--json"]);
    assert!(doctor.code == Some(1) && replaced(&doctor.out, 1).contains("kv"), "{doctor:?}");
    fs::remove_file(kept).unwrap();
    assert!(replaced(&cluster.synod(&["doctor", "--json"]).out, 1).is_empty());
}
