//! Nodes that find damage and rejoin by themselves, or keep their files if that is not safe.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::Signal;
use synod_consensus::MemberRole;
use synod_engine::NodeId;
use synod_engines::EngineName;

use crate::cluster::{Cluster, TIMEOUT, until};
use crate::serving::get;

const FIRST_SEGMENT: &str = "log/0000000000000001.wal";
const MARKER: &str = "a value that will be damaged";

fn flip(path: &Path, offset: usize) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset as u64).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset as u64).unwrap();
}

/// Flips a bit in the first record of the log in the node's directory `dir`.
pub(crate) fn damage_log(dir: &Path) {
    let path = dir.join(FIRST_SEGMENT);
    let file = File::open(&path).unwrap();
    // A node that idled before it was added begins with empty batches, of one sector each.
    let has_record = |batch: &usize| {
        let mut header = [0; 25];
        file.read_exact_at(&mut header, *batch as u64 + 64).unwrap();
        header != [0; 25]
    };
    flip(&path, (4096..).step_by(512).find(has_record).unwrap() + 70);
}

/// Waits until the node with the directory `dir` has finished a rejoin that filled `damaged-N`.
pub(crate) async fn until_rejoined(dir: &Path, number: u32) {
    until("the node has rejoined", async || {
        let record = fs::read_to_string(dir.join("rejoin")).ok()?;
        let record: serde_json::Value = serde_json::from_str(record.lines().nth(1)?).unwrap();
        (record["aside"] == number && record["finished_at_s"].is_u64()).then_some(())
    })
    .await;
}

fn dir(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.path(&format!("node{node}"))
}

fn find_marker(path: &Path) -> Option<usize> {
    let bytes = fs::read(path).ok()?;
    bytes.windows(MARKER.len()).take(1 << 20).position(|part| part == MARKER.as_bytes())
}

/// The checksums of the files that hold a node's data and identity.
fn data(cluster: &Cluster, node: usize) -> BTreeMap<PathBuf, u64> {
    let dir = dir(cluster, node);
    let files = ["log", "blobs"].into_iter().flat_map(|name| fs::read_dir(dir.join(name)).unwrap());
    let files = files.map(|file| file.unwrap().path()).chain([dir.join("identity.toml")]);
    files.map(|path| (path.clone(), synod_codec::hash(&fs::read(path).unwrap()))).collect()
}

/// Starts a cluster in which every node has the marker and knows the members.
async fn start(engine: EngineName, nodes: usize, settings: &str) -> Cluster {
    let cluster = Cluster::start_on(engine, nodes, settings).await;
    let kv = cluster.kv(TIMEOUT).await;
    kv.put("marked", MARKER).await.unwrap();
    for number in 0..30 {
        kv.put("other", number.to_string()).await.unwrap();
    }
    for node in 1..=nodes {
        cluster.caught_up(node).await;
        let file = dir(&cluster, node).join("last-members");
        until("the members are saved", async || file.exists().then_some(())).await;
    }
    cluster
}

fn assert_serves(cluster: &Cluster) {
    let ran = cluster.synod_with_long_timeout(&["kv", "get", "marked"]);
    assert_eq!(ran.out.trim(), MARKER, "{ran:?}");
}

pub(crate) async fn each_node_in_turn_rejoins_after_another_kind_of_damage(engine: EngineName) {
    let settings = "services = ['kv', 'queue']\n[log]\nsnapshot_every = 20";
    let mut cluster = start(engine, 3, settings).await;

    cluster.kill(1);
    damage_log(&dir(&cluster, 1));
    let damaged = fs::read(dir(&cluster, 1).join(FIRST_SEGMENT)).unwrap();
    cluster.run(1);
    until_rejoined(&dir(&cluster, 1), 1).await;
    assert!(fs::read(dir(&cluster, 1).join("damaged-1").join(FIRST_SEGMENT)).unwrap() == damaged);

    // A start checks only the size of a snapshot. This one fails when it is restored.
    until("node 2 has a snapshot", async || {
        cluster.status(2).await.filter(|node| node.log.snapshot.0 > 0)
    })
    .await;
    cluster.signal(2, Signal::TERM);
    cluster.ended(2).await;
    for file in fs::read_dir(dir(&cluster, 2).join("blobs")).unwrap() {
        let path = file.unwrap().path();
        find_marker(&path).into_iter().for_each(|offset| flip(&path, offset));
    }
    cluster.run(2);
    until_rejoined(&dir(&cluster, 2), 1).await;

    // The last step needs the votes of both new incarnations.
    cluster.kill(3);
    fs::remove_file(dir(&cluster, 3).join(FIRST_SEGMENT)).unwrap();
    cluster.run(3);
    until_rejoined(&dir(&cluster, 3), 1).await;
    cluster.kill(1);
    assert_serves(&cluster);
    let report = cluster.synod(&["doctor"]).out;
    assert!(report.contains("node 3 has rejoined after damage"), "{report}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_damaged_node_waits_for_the_others_and_two_damaged_nodes_give_up_nothing() {
    let mut cluster = start(EngineName::Raft, 3, "").await;
    cluster.kill_all();
    damage_log(&dir(&cluster, 2));
    damage_log(&dir(&cluster, 3));
    let before = [data(&cluster, 2), data(&cluster, 3)];

    // Node 2 might merely be slow to start.
    cluster.run(1);
    cluster.run(3);
    let reason = "no majority of the other nodes serves kv";
    until("node 3 waits", async || cluster.log(3).contains(reason).then_some(())).await;
    let answer = get(&cluster.https[2], "/readyz");
    assert!(answer.contains(" 503 ") && answer.contains(reason), "{answer}");
    for command in ["status", "doctor"] {
        let shows =
            async || cluster.synod(&[command]).out.contains("waits to rejoin").then_some(());
        until(command, shows).await;
    }

    cluster.run(2);
    for node in [2, 3] {
        assert_eq!(cluster.ended(node).await, Some(6));
        let log = cluster.log(node);
        let last = log.lines().last().unwrap();
        assert!(last.contains("damaged: 2, 3") && last.contains("recover DIR --merge"), "{last}");
    }
    assert_eq!([data(&cluster, 2), data(&cluster, 3)], before);

    // The second flip restores the log of node 2, which then starts as it was.
    cluster.run(3);
    damage_log(&dir(&cluster, 2));
    cluster.run(2);
    until_rejoined(&dir(&cluster, 3), 1).await;
    assert!(!dir(&cluster, 2).join("damaged-1").exists());
    assert_serves(&cluster);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_removed_node_does_not_add_itself() {
    let mut cluster = start(EngineName::Raft, 3, "").await;
    cluster.kill(3);
    assert_eq!(cluster.synod_with_long_timeout(&["members", "remove", "3"]).code, Some(0));
    damage_log(&dir(&cluster, 3));
    let before = data(&cluster, 3);
    cluster.run(3);
    assert_eq!(cluster.ended(3).await, Some(6));
    assert!(cluster.log(3).contains("it was removed from the cluster"));
    assert_eq!(data(&cluster, 3), before);
    assert!(!cluster.status(1).await.unwrap().log.members.contains(NodeId(3)));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_keeps_the_data_of_a_service_that_is_switched_off() {
    let mut cluster = start(EngineName::Raft, 3, "services = ['kv', 'queue']").await;
    let restart_with = |cluster: &mut Cluster, old: &str, new: &str| {
        for file in (1..=3).map(|node| cluster.config(node)) {
            fs::write(&file, fs::read_to_string(&file).unwrap().replace(old, new)).unwrap();
        }
        cluster.kill_all();
        cluster.run_all();
    };
    restart_with(&mut cluster, "['kv', 'queue']", "['kv']");
    cluster.ready().await;
    cluster.kill(3);
    fs::remove_file(dir(&cluster, 3).join("last-members")).unwrap();
    fs::remove_file(dir(&cluster, 3).join(FIRST_SEGMENT)).unwrap();
    cluster.run(3);
    let waits = async || cluster.log(3).contains("no other node hosts queue").then_some(());
    until("node 3 waits", waits).await;
    assert!(!dir(&cluster, 3).join("damaged-1").exists());

    restart_with(&mut cluster, "['kv']", "['kv', 'queue']");
    until_rejoined(&dir(&cluster, 3), 1).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_rejoin_resumes_after_crashes_and_old_damaged_files_are_deleted() {
    let mut cluster = start(EngineName::Raft, 3, "services = ['kv', 'queue']").await;
    let dir = dir(&cluster, 3);
    let aside = |number: u32| dir.join(format!("damaged-{number}"));

    // The node is killed as soon as each step has left its trace.
    cluster.kill(3);
    damage_log(&dir);
    for trace in [dir.join("rejoin"), aside(1), aside(1).join("log"), dir.join(FIRST_SEGMENT)] {
        cluster.run(3);
        let begin = std::time::Instant::now();
        while !trace.exists() {
            assert!(begin.elapsed() < TIMEOUT, "{} never appeared", trace.display());
            std::thread::sleep(Duration::from_micros(200));
        }
        cluster.kill(3);
    }
    cluster.run(3);
    until_rejoined(&dir, 1).await;

    // A running node stops on the loss of its log, and rejoins on a new disk within the same process.
    for number in 2..=3 {
        fs::rename(dir.join("log"), cluster.path(&format!("lost-{number}"))).unwrap();
        crate::volumes::declare_replaced(&cluster, 3, "log");
        until_rejoined(&dir, number).await;
    }
    assert!(!cluster.has_ended(3));
    assert_eq!([1, 2, 3].map(|number| aside(number).exists()), [false, true, true]);

    // No disk has this much room, so the node gives up the remaining ones too.
    cluster.kill(3);
    let file = fs::read_to_string(cluster.config(3)).unwrap();
    let low = format!("limits.disk_reserve_bytes = {}\n{file}", 1_u64 << 50);
    fs::write(cluster.config(3), low).unwrap();
    cluster.run(3);
    until("they are gone", async || (!aside(2).exists() && !aside(3).exists()).then_some(())).await;
    cluster.kill(3);
    fs::write(cluster.config(3), file).unwrap();
    cluster.run(3);
    cluster.kill(1);
    assert_serves(&cluster);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_founder_finds_members_that_its_file_does_not_name() {
    let mut cluster = start(EngineName::Raft, 1, "").await;
    for _ in 0..2 {
        let node = cluster.join();
        let ran = cluster.synod_with_long_timeout(&["members", "add", &cluster.clients[node - 1]]);
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }
    let file = dir(&cluster, 1).join("last-members");
    let knows =
        async || fs::read_to_string(&file).unwrap().contains(&cluster.clients[2]).then_some(());
    until("node 1 has saved the members", knows).await;

    cluster.kill(1);
    damage_log(&dir(&cluster, 1));
    cluster.run(1);
    until_rejoined(&dir(&cluster, 1), 1).await;
    let members = cluster.status(1).await.unwrap().log.members;
    assert_eq!(members.member(NodeId(1)).unwrap().seat, MemberRole::Voter);

    // A node that has joined also hosts the services that its cluster lacks.
    cluster.kill(2);
    damage_log(&dir(&cluster, 2));
    cluster.run(2);
    until_rejoined(&dir(&cluster, 2), 1).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_keeps_the_only_copies_of_its_chunks_and_rows() {
    let mut cluster = Cluster::start_with(3, "services = ['kv', 'etcd', 'fs', 'store']").await;
    let done = |cluster: &Cluster, words: &str| {
        let ran = cluster.synod_with_long_timeout(&Vec::from_iter(words.split(' ')));
        (ran.code == Some(0)).then_some(ran.out)
    };
    let contents = "x".repeat(300_000);
    fs::write(cluster.path("file"), &contents).unwrap();
    let keyspace = async || done(&cluster, "store keyspace create single -n 1");
    until("the keyspace exists", keyspace).await;
    for number in 0..6 {
        for words in [
            format!("fs put file /{number} --copies 1"),
            format!("store put {number} row --keyspace single"),
        ] {
            until(&words, async || done(&cluster, &words)).await;
        }
    }

    // A directory of an earlier release has no list of members.
    cluster.kill(3);
    fs::remove_file(dir(&cluster, 3).join("last-members")).ok();
    damage_log(&dir(&cluster, 3));
    cluster.run(3);
    until_rejoined(&dir(&cluster, 3), 1).await;
    let has_moved = |node| cluster.log(node).contains("data moves to nodes [1, 2]\n");
    assert!(!has_moved(1) && !has_moved(2), "the node stays in the ring while it is a learner");
    for number in 0..6 {
        let read = async |words: String| until(&words, async || done(&cluster, &words)).await;
        assert!(read(format!("fs cat /{number}")).await == contents);
        assert_eq!(read(format!("store get {number} --keyspace single")).await.trim(), "row");
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_single_node_survives_a_flipped_bit_in_its_last_batch_and_in_each_small_file() {
    let mut cluster = Cluster::start_with(1, "services = ['kv', 'queue']").await;
    let dir = dir(&cluster, 1);
    cluster.kv(TIMEOUT).await.put("marked", MARKER).await.unwrap();
    cluster.kill(1);

    // On a slow machine, more batches follow before the kill. A power cut could have come first.
    let segment = dir.join(FIRST_SEGMENT);
    let offset = find_marker(&segment).unwrap();
    let batches = synod_wal::Log::survey(&dir.join("log")).unwrap().unwrap().proven;
    if let Some(batch) = batches.iter().find(|batch| batch.contains(&(offset as u64))) {
        let file = File::options().write(true).open(&segment).unwrap();
        file.write_all_at(&vec![0; 1 << 20], batch.end).unwrap();
        fs::remove_file(dir.join("committed")).ok();
    }
    flip(&segment, offset);
    cluster.run(1);
    cluster.ready().await;
    assert_serves(&cluster);
    assert!(cluster.log(1).contains("corrected a damaged batch"));

    let files =
        ["identity.toml", "groups.toml", "committed", "last-members"].map(|name| dir.join(name));
    until("all files exist", async || files.iter().all(|file| file.exists()).then_some(())).await;
    cluster.kill(1);
    let intact = files.each_ref().map(|file| fs::read(file).unwrap());
    files.iter().zip(&intact).for_each(|(file, bytes)| flip(file, bytes.len() - 4));
    cluster.run(1);
    cluster.ready().await;
    assert_serves(&cluster);
    assert_eq!([0, 1].map(|file| fs::read(&files[file]).unwrap()), intact[..2]);
}
