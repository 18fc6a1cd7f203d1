//! Backups of clusters that serve and fail, and the clusters that are made of them.

mod folder;
mod inodes;
mod limits;
mod outside;
mod settings;
mod stopped;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rustix::process::Signal;
use serde_json::{Value, json};
use synod_client::wire::{FromServer, HELLO};
use synod_client::{Entry, KvClient, Options, WatchError, WatchOptions};
use synod_cluster::{Local, LocalOptions, Program};
use synod_engine::ClusterId;
use synod_engines::EngineName;
use synod_kv_core::message::{Command, Rejected, Response};
use synod_kv_core::wire::{Outcome, write_command};

use crate::cluster::{Cluster, Ran, run, until, words};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Every write that was acknowledged, by its revision.
#[derive(Default)]
struct Writes(RefCell<BTreeMap<u64, (Bytes, Bytes)>>);

impl Writes {
    async fn put(&self, kv: &KvClient, key: String, value: impl Into<Bytes>) {
        let value = value.into();
        let revision = kv.put(key.clone(), value.clone()).await.unwrap();
        self.0.borrow_mut().insert(revision, (key.into(), value));
    }

    fn newest(&self) -> u64 {
        self.0.borrow().keys().next_back().copied().unwrap_or(0)
    }

    async fn go_on(&self, count: u64) {
        let goal = self.newest() + count;
        until("writes go on", async || (self.newest() >= goal).then_some(())).await;
    }

    /// The store's contents at this revision.
    fn keys_at(&self, revision: u64) -> BTreeMap<Bytes, Entry> {
        let mut keys = BTreeMap::<_, Entry>::new();
        for (&mod_revision, (key, value)) in self.0.borrow().range(..=revision) {
            let before = keys.get(key).map(|entry| (entry.create_revision, entry.version));
            let (create_revision, version) = before.unwrap_or((mod_revision, 0));
            let (value, version) = (value.clone(), version + 1);
            keys.insert(key.clone(), Entry { value, create_revision, mod_revision, version });
        }
        keys
    }
}

#[track_caller]
fn json_output(ran: &Ran) -> Value {
    assert_eq!(ran.code, Some(0), "{ran:?}");
    serde_json::from_str(&ran.out).unwrap()
}

fn revision(backup: &Value) -> u64 {
    backup["services"][0]["facts"]["revision"].as_u64().unwrap()
}

async fn connect(addresses: &[String], cluster: Option<u64>) -> KvClient {
    let (cluster, timeout_ms) = (cluster.map(ClusterId), TIMEOUT.as_millis() as u64);
    let options = Options { cluster, timeout_ms, ..Options::default() };
    until("a node welcomes", async || KvClient::connect(addresses, options.clone()).await.ok())
        .await
}

async fn all_keys(kv: &KvClient) -> BTreeMap<Bytes, Entry> {
    let (mut keys, mut start) = (BTreeMap::new(), Vec::new());
    loop {
        let range = kv.range(start, None, u64::MAX).await.unwrap();
        keys.extend(range.entries);
        if !range.more {
            return keys;
        }
        start = [&keys.last_key_value().unwrap().0[..], &[0]].concat();
    }
}

/// Writes the backups `during`, which is being sent when the leader dies, and `after`, which is
/// begun while there is no leader. Returns the revisions that were acknowledged before each.
async fn lose_the_leader(cluster: &mut Cluster, writes: &Writes) -> [u64; 2] {
    let leader = cluster.ready().await;
    let follower = 1 + leader % 3;
    // The follower will be behind when the backup is requested.
    cluster.signal(follower, Signal::STOP);
    writes.go_on(200).await;
    let before_the_first = writes.newest();
    let command = format!("backup - --node {follower} --timeout-ms 60000");
    let mut backup = cluster.command(&words(&command)).stdout(Stdio::piped()).spawn().unwrap();
    cluster.signal(follower, Signal::CONT);
    let (mut pipe, file) = (backup.stdout.take().unwrap(), cluster.path("during"));
    let (begun, has_begun) = tokio::sync::oneshot::channel();
    let (killed, is_killed) = std::sync::mpsc::channel();
    let reader = tokio::task::spawn_blocking(move || {
        let mut bytes = vec![0; 1 << 20];
        pipe.read_exact(&mut bytes).unwrap();
        begun.send(()).unwrap();
        is_killed.recv().unwrap();
        pipe.read_to_end(&mut bytes).unwrap();
        fs::write(file, bytes).unwrap();
        assert!(backup.wait().unwrap().success());
    });
    has_begun.await.unwrap();
    cluster.kill(leader);
    killed.send(()).unwrap();
    let before_the_second = writes.newest();
    json_output(&cluster.synod_aside(&words("backup after --json --timeout-ms 60000")).await);
    reader.await.unwrap();
    writes.go_on(20).await;
    [before_the_first, before_the_second]
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_backup_under_load_while_the_leader_dies_is_restored_on_any_nodes_and_engine() {
    let mut cluster = Cluster::start_with(3, "services = [\"kv\", \"queue\"]").await;
    let (kv, writes, is_over) =
        (connect(&cluster.clients, None).await, Writes::default(), Cell::new(false));
    for large in 0..5 {
        writes.put(&kv, format!("large/{large}"), vec![large; 1 << 20]).await;
    }
    queue(&cluster.https[0], "push", 1, json!({ "work": "kept" })).await;
    let write = async |writer: u64| {
        for count in (0..).take_while(|_| !is_over.get()) {
            writes.put(&kv, format!("{writer}/{}", count % 70), count.to_string()).await;
        }
    };
    let back_up = async {
        let acknowledged = lose_the_leader(&mut cluster, &writes).await;
        is_over.set(true);
        acknowledged
    };
    let ([during, after], ..) = tokio::join!(back_up, write(1), write(2), write(3), write(4));
    cluster.kill_all();

    for (file, acknowledged, nodes, engine) in
        [("during", during, 1, "raft"), ("during", during, 5, "paxos"), ("after", after, 3, "zab")]
    {
        let command = format!(
            "restore {file} --dir {engine} --nodes {nodes} --engine {engine} --port 0 --json"
        );
        let revision = revision(&json_output(&cluster.synod(&words(&command)))["backup"]);
        assert!((acknowledged..writes.newest()).contains(&revision), "{acknowledged}, {revision}");
        let program = Program::from(env!("CARGO_BIN_EXE_synod"));
        let mut new =
            Local::start(&cluster.path(engine), &LocalOptions::default(), &[], program).unwrap();
        let described = new.described.clone();
        assert_eq!((described.nodes.len(), described.engine.name()), (nodes, engine));
        assert_ne!(described.cluster, 0xc1);
        let addresses: Vec<_> = described.nodes.iter().map(|node| node.client.clone()).collect();
        let kv = connect(&addresses, Some(described.cluster)).await;
        assert!(all_keys(&kv).await == writes.keys_at(revision), "other keys on {engine}");
        assert!(kv.put("new", "").await.unwrap() > writes.newest());
        let http = described.nodes[0].http.as_ref().unwrap();
        assert_eq!(take(http, 2, 60_000).await["work"], "kept");
        kv.close().await;
        new.nodes.stop().await;
    }
}

/// Calls the queue until it responds. The request has a number, so it can be repeated across
/// elections.
async fn queue(http: &str, call: &str, number: u64, mut body: Value) -> Value {
    (body["client"], body["number"]) = (1.into(), number.into());
    let (body, mut page) = (body.to_string(), String::new());
    let head = format!("POST /queue/{call} HTTP/1.1\r\nhost: synod\r\nconnection: close\r\n");
    until("the queue answers", async || {
        let mut stream = TcpStream::connect(http).ok()?;
        write!(stream, "{head}content-length: {}\r\n\r\n{body}", body.len()).ok()?;
        page.clear();
        stream.read_to_string(&mut page).ok()?;
        let (_, said) = page.strip_prefix("HTTP/1.1 200")?.split_once("\r\n\r\n")?;
        serde_json::from_str(said).ok().filter(|said: &Value| said != "Empty")
    })
    .await
}

/// The next task of the queue.
async fn take(http: &str, number: u64, silence_ms: u64) -> Value {
    queue(http, "take", number, json!({ "silence_ms": silence_ms })).await["Offered"].take()
}

/// Sends a raw command to the cluster's only node. A client would silently open another session.
fn apply(cluster: &Cluster, command: &Command) -> Response {
    let mut stream = TcpStream::connect(&cluster.clients[0]).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (mut request, mut input) = (Vec::new(), BytesMut::new());
    HELLO.write_frame(&mut request);
    write_command(1, command, &mut request);
    stream.write_all(&request).unwrap();
    loop {
        match FromServer::read(&mut input).unwrap() {
            Some(FromServer::Reply(reply)) => match reply.outcome {
                Outcome::Written(response) => return response,
                other => panic!("{other:?}"),
            },
            Some(_) => {}
            None => {
                let mut bytes = [0; 256];
                let count = stream.read(&mut bytes).unwrap();
                assert_ne!(count, 0, "the node hung up");
                input.extend_from_slice(&bytes[..count]);
            }
        }
    }
}

/// Opens a session; the command that keeps it alive.
fn session(cluster: &Cluster) -> Command {
    match apply(cluster, &Command::Open { lease_ms: 3_600_000 }) {
        Response::Opened { session, .. } => Command::KeepAlive { session, answered_below: 1 },
        other => panic!("{other:?}"),
    }
}

/// Starts the one node that was restored on Raft into `new`, as the guide has it for machines of their own: the new directory
/// and id, at the old addresses. Returns the id.
pub(crate) async fn move_in(cluster: &mut Cluster, restored: &Value) -> String {
    let id = restored["cluster"].as_str().unwrap().to_owned();
    fs::rename(cluster.path("node1"), cluster.path("old")).unwrap();
    fs::rename(cluster.path("new/node1"), cluster.path("node1")).unwrap();
    for file in [cluster.config(1), cluster.path("cluster.toml")] {
        let text = fs::read_to_string(&file).unwrap().replace("paxos", "raft");
        fs::write(file, text.replace("00000000000000c1", &id)).unwrap();
    }
    cluster.run(1);
    cluster.ready().await;
    id
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_restored_cluster_refuses_old_clients_and_reports_missing_data() {
    let services = "services = [\"kv\", \"queue\", \"store\", \"fs\"]";
    let mut cluster = Cluster::start_on(EngineName::Paxos, 1, services).await;
    let http = cluster.https[0].clone();
    let anyones = connect(&cluster.clients, None).await;
    let this_ones = connect(&cluster.clients, Some(0xc1)).await;
    let kept = anyones.put("key", "kept").await.unwrap();
    let earlier = session(&cluster);
    assert_eq!(cluster.synod(&words("fs put cluster.toml /file")).code, Some(0));
    queue(&http, "push", 1, json!({ "work": "twice" })).await;
    let saved = cluster.synod(&words("backup saved --without store,fs --timeout-ms 60000"));
    assert!(saved.code == Some(0) && saved.out.contains("kv: keys 1, revision 1"), "{saved:?}");
    for service in ["store", "fs"] {
        assert!(saved.err.contains(&format!("NOT in this backup: {service}")), "{saved:?}");
    }
    let lost = anyones.put("key", "lost").await.unwrap();
    let (later, attempt) = (session(&cluster), take(&http, 2, 60_000).await["attempt"].clone());
    let (mut watcher, _) = anyones.watch(WatchOptions::key("key")).await.unwrap();
    let (mut named_watcher, _) = this_ones.watch(WatchOptions::key("key")).await.unwrap();

    cluster.kill_all();
    let restored = cluster.synod(&words("restore saved --dir new --engine raft --port 0 --json"));
    assert!(restored.err.contains("NOT in this backup: fs"), "{restored:?}");
    let id = move_in(&mut cluster, &json_output(&restored)).await;

    for old in [earlier, later] {
        session(&cluster);
        assert_eq!(apply(&cluster, &old), Response::Rejected(Rejected::NoSession));
    }
    let ended =
        tokio::time::timeout(TIMEOUT, async { (watcher.next().await, named_watcher.next().await) });
    let (ended, named_ended) = ended.await.unwrap();
    assert!(matches!(ended, Err(WatchError::Compacted { .. })), "{ended:?}");
    assert!(
        named_ended.unwrap_err().to_string().contains(&format!("cluster {id} answers in place"))
    );
    assert_eq!(anyones.get("key").await.unwrap().unwrap().mod_revision, kept);
    assert!(anyones.put("key", "anew").await.unwrap() > lost, "no revision is given out twice");
    // The task comes again only if the new leader has its duties, though Raft's terms are less than ballots.
    take(&http, 3, 1).await;
    assert_ne!(take(&http, 4, 60_000).await["attempt"], attempt);
    assert_eq!(queue(&http, "done", 5, json!({ "attempt": attempt })).await, "Over");
    let files = cluster.synod(&words("fs ls /"));
    assert_eq!((files.code, &*files.out), (Some(0), ""), "no name without its chunks");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_backup_that_is_cut_short_or_has_a_flipped_bit_is_refused_and_changes_nothing() {
    let mut cluster = Cluster::start(1).await;
    connect(&cluster.clients, None).await.put("large", vec![7; 600 << 10]).await.unwrap();
    let saved = json_output(&cluster.synod(&words("backup good --json --timeout-ms 60000")));
    assert_eq!(json_output(&cluster.synod(&words("backup good --verify --json"))), saved);
    let good = fs::read(cluster.path("good")).unwrap();
    let refused = |cluster: &Cluster, command: &str, code, why: &str| {
        let names = || fs::read_dir(cluster.path("")).unwrap().count();
        let (before, ran) = (names(), cluster.synod(&words(command)));
        assert!(ran.code == Some(code) && ran.err.contains(why), "{command}: {ran:?}");
        assert_eq!(names(), before, "{command} left something behind");
    };
    let flipped = |place: usize| {
        let mut bad = good.clone();
        bad[place] ^= 0x10;
        bad
    };
    let (middle, end) = (good.len() / 2, good.len());
    for (bad, why) in [
        (Vec::new(), "cut short"),
        (good[..middle].to_vec(), "cut short"),
        // Every key is there, and only the last frame is not.
        (good[..end - 26].to_vec(), "cut short"),
        (flipped(0), "not a synod backup"),
        (flipped(8), "has format 17"),
        (flipped(40), "damaged from byte 12"),
        (flipped(middle), "damaged"),
        (flipped(end - 1), "damaged"),
    ] {
        fs::write(cluster.path("bad"), bad).unwrap();
        refused(&cluster, "backup bad --verify", 6, why);
        refused(&cluster, "restore bad --dir new/cluster --port 0", 6, why);
    }
    refused(&cluster, "restore good --dir node1 --port 0", 6, "not empty");
    refused(&cluster, "backup cluster.toml", 6, "is not a backup");
    let port = cluster.clients[0].rsplit(':').next().unwrap().to_owned();
    refused(&cluster, &format!("restore good --dir new/cluster --port {port}"), 7, "--port");
    cluster.kill_all();
    refused(&cluster, "backup good", 5, "no node answers");
    let piped = fs::File::open(cluster.path("good")).unwrap();
    let still = run(cluster.command(&words("backup - --verify --json")).stdin(piped));
    assert_eq!(json_output(&still), saved, "an attempt that fails leaves the older backup");
}
