//! Recovery from a damaged majority, by the steps that `doctor` and `recover --merge` print.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use synod_engines::EngineName;
use synod_store_client::{Client, View};

use super::OLD;
use super::survivors::{edit, succeed};
use crate::cluster::{Cluster, TIMEOUT, run, until};
use crate::members::{members, up};
use crate::store::surely;

const KEYS: [&str; 4] = ["first", "second", "third", "fourth"];

fn value(key: &str) -> String {
    format!("the value of {key}")
}

async fn put_keys(cluster: &Cluster) {
    let kv = cluster.kv(TIMEOUT).await;
    for key in KEYS {
        kv.put(key, value(key)).await.unwrap();
    }
}

/// The contents of the files in a folder of the cluster, without those in subfolders.
fn files(cluster: &Cluster, folder: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(cluster.path(folder)).unwrap().map(|file| file.unwrap().path());
    paths.filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
}

fn checksum(cluster: &Cluster, node: usize) -> u64 {
    let folders = ["", "log", "blobs"].map(|folder| format!("node{node}/{folder}"));
    let files = folders.iter().flat_map(|folder| files(cluster, folder));
    files.fold(0, |sum, (_, bytes)| synod_codec::hash_chained(sum, &bytes))
}

/// Overwrites a few bytes in each copy of the value of `key` in `folder`.
fn damage(cluster: &Cluster, folder: &str, key: &str) {
    let value = value(key);
    let mut count = 0;
    for (path, bytes) in files(cluster, folder) {
        let file = File::options().write(true).open(path).unwrap();
        let parts = (0..).zip(bytes.windows(value.len()).take(1 << 20));
        for (offset, _) in parts.filter(|(_, part)| *part == value.as_bytes()) {
            file.write_all_at(b"THE", offset).unwrap();
            count += 1;
        }
    }
    assert!(count > 0, "{folder} has no value of {key}");
}

/// The arguments of the first command in `text` that starts with `start`.
fn quoted<'a>(text: &'a str, start: &str) -> &'a str {
    let command = text.split('`').find(|part| part.starts_with(start));
    command.unwrap_or_else(|| panic!("no `{start}` in {text}")).strip_prefix("synod ").unwrap()
}

/// Runs a command that needs no cluster, and so takes no timeout. Returns its output.
fn offline(cluster: &Cluster, command: &str) -> String {
    let ran = cluster.synod(&Vec::from_iter(command.split(' ')));
    assert_eq!(ran.code, Some(0), "{command}: {ran:?}");
    ran.out
}

/// Follows the steps in `printed`, which `recover` wrote for the directory of node 1.
async fn follow(cluster: &mut Cluster, printed: &str, others: &[usize]) {
    let id = printed.split('"').nth(1).unwrap();
    for file in ["cluster.toml", "node1.toml"] {
        edit(cluster, file, OLD, id);
    }
    cluster.run(1);
    cluster.ready().await;

    for &node in others {
        offline(cluster, &quoted(printed, "synod repair").replace("DIR", &format!("node{node}")));
        let file = format!("node{node}.toml");
        edit(cluster, &file, OLD, id);
        edit(cluster, &file, "", "join = true\n");
        cluster.run(node);
        up(cluster, node).await;
        members(cluster, &["add", &cluster.clients[node - 1]]).await;
    }
    cluster.ready().await;
}

fn present(cluster: &Cluster) -> Vec<&'static str> {
    let has =
        |key: &&str| cluster.synod_with_long_timeout(&["kv", "get", key]).out.trim() == value(key);
    KEYS.into_iter().filter(has).collect()
}

/// Keys, rows and a file exist only on the two nodes that are then damaged.
async fn the_only_undamaged_node_is_stale(engine: EngineName) {
    const ROWS: usize = 10;
    let mut cluster = Cluster::start_on(engine, 3, r#"services = ["kv", "store", "fs"]"#).await;
    let store = Client::new(&cluster.https[1..]).within(TIMEOUT);
    store.until(View::is_settled).await.unwrap();
    crate::fs::healthy(&synod_fs_client::Client::new(&cluster.https, Default::default()), 3).await;
    cluster.kill(1);
    put_keys(&cluster).await;
    for key in 0..ROWS {
        surely(async || store.put(key.to_string(), "kept").await).await;
    }
    let contents = "0123456789".repeat(30_000);
    fs::write(cluster.path("file"), &contents).unwrap();
    succeed(&cluster, "fs put file /file");
    cluster.kill_all();
    damage(&cluster, "node2/log", "first");
    damage(&cluster, "node3/log", "third");

    cluster.run(1);
    let advice = until("doctor finds the damage", async || {
        Some(cluster.synod(&["doctor"]).out).filter(|out| out.contains("no undamaged majority"))
    })
    .await;
    assert!(advice.contains("node3/log/") && !advice.contains("members replace"), "{advice}");
    let command = quoted(&advice, "synod recover");
    cluster.synod(&Vec::from_iter(command.split(' '))).expect_code(6);
    cluster.kill_all();

    let before = [1, 2, 3].map(|node| checksum(&cluster, node));
    assert!(offline(&cluster, &format!("{command} --dry-run")).contains("Nothing was changed"));
    assert_eq!(checksum(&cluster, 1), before[0]);
    let printed = offline(&cluster, command);
    assert_eq!([2, 3].map(|node| checksum(&cluster, node)), before[1..]);

    follow(&mut cluster, &printed, &[2, 3]).await;
    assert_eq!(present(&cluster), KEYS);
    store.until(|view| view.is_settled() && view.ring.nodes.len() == 3).await.unwrap();
    assert_eq!(store.scan("", 0).await.unwrap().entries.len(), ROWS);
    let is_read = async || (cluster.synod(&["fs", "cat", "/file"]).out == contents).then_some(());
    until("the file is read", is_read).await;
}

/// Two nodes have damaged snapshots, and each node has lost another of the entries after them.
async fn all_nodes_are_damaged(engine: EngineName) {
    let settings = "[log]\nsnapshot_every = 100\nkeep_log_bytes = 0";
    let mut cluster = Cluster::start_on(engine, 3, settings).await;
    let kv = cluster.kv(TIMEOUT).await;
    kv.put("early", value("early")).await.unwrap();
    for node in 1..=3 {
        until("the node has a snapshot", async || {
            kv.put("other", "x".repeat(2_000)).await.unwrap();
            (cluster.status(node).await?.log.snapshot.0 > 0).then_some(())
        })
        .await;
    }
    put_keys(&cluster).await;
    for node in 1..=3 {
        cluster.caught_up(node).await;
    }
    cluster.kill_all();
    for (node, key) in (1..=3).zip(KEYS) {
        damage(&cluster, &format!("node{node}/log"), key);
    }
    damage(&cluster, "node1/blobs", "early");
    damage(&cluster, "node2/blobs", "early");
    let mut damaged = files(&cluster, "node1/blobs");
    damaged.remove(&cluster.path("node1/blobs/volume.toml"));

    let advice = cluster.synod(&["doctor"]).err;
    let printed = offline(&cluster, quoted(&advice, "synod recover"));
    follow(&mut cluster, &printed, &[2]).await;
    assert_eq!(present(&cluster), KEYS);
    assert_eq!(succeed(&cluster, "kv get early").trim(), value("early"));
    assert!(files(&cluster, "node1/damaged-1/blobs").into_values().eq(damaged.into_values()));
}

macro_rules! on_each_log {
    ($($module:ident: $engine:ident, $level_with_stale_node:literal;)*) => {$(
        mod $module {
            #[tokio::test]
            #[ignore = $level_with_stale_node]
            async fn the_only_undamaged_node_is_stale() {
                super::the_only_undamaged_node_is_stale(super::EngineName::$engine).await;
            }

            #[tokio::test]
            #[ignore = "ci: starts real processes"]
            async fn all_nodes_are_damaged() {
                super::all_nodes_are_damaged(super::EngineName::$engine).await;
            }
        }
    )*};
}
on_each_log! {
    raft: Raft, "ci: starts real processes";
    paxos: Paxos, "long: CI runs it on Raft";
    zab: Zab, "long: CI runs it on Raft";
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_loss_is_named_and_needs_confirmation() {
    const MERGE: [&str; 5] = ["recover", "node1", "--merge", "node2", "node3"];
    let mut cluster = Cluster::start(3).await;
    cluster.kill(1);
    put_keys(&cluster).await;
    cluster.kill_all();
    damage(&cluster, "node2/log", "second");
    damage(&cluster, "node3/log", "second");
    // The log that a repair has moved aside still counts.
    damage(&cluster, "node2/log", "third");
    offline(&cluster, "repair node3");

    let before = files(&cluster, "node1/log");
    let merge = |flags: &[&str]| cluster.synod(&[&MERGE[..], flags].concat());
    let refused = merge(&[]);
    let is_named = refused.err.contains("kv has no intact and current copy of entry");
    assert!(refused.code == Some(2) && is_named, "{refused:?}");
    let tried = merge(&["--dry-run", "--stop-at-loss", "--json"]);
    let report: Value = serde_json::from_str(&tried.out).unwrap();
    assert!(tried.code == Some(1) && report["logs"][0]["left_out"].as_u64() >= Some(2), "{report}");
    let alone = cluster.synod(&["recover", "node1", "--merge", "node2"]);
    assert!(alone.code == Some(2), "{alone:?}");

    run(Command::new("cp").current_dir(cluster.path("")).args(["-r", "node1", "foreign"]));
    offline(&cluster, "repair --force --cluster 00000000000000ff foreign");
    let foreign = merge(&["foreign", "--accept-data-loss"]);
    assert!(foreign.code == Some(6) && foreign.err.contains("belongs to cluster"), "{foreign:?}");
    assert!(files(&cluster, "node1/log") == before && !cluster.path("node1/damaged-1").exists());

    let printed = merge(&["--accept-data-loss"]).out;
    follow(&mut cluster, &printed, &[]).await;
    assert_eq!(present(&cluster), ["first", "third", "fourth"]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_single_node_continues_with_what_is_intact() {
    let mut cluster = Cluster::start(1).await;
    put_keys(&cluster).await;
    cluster.kill_all();
    damage(&cluster, "node1/log", "third");

    let marker = cluster.path("node1/rejected-0");
    fs::write(&marker, "").unwrap();
    for command in [["recover", "node1", "--merge"], ["backup", "saved", "--from=node1"]] {
        assert!(cluster.synod(&command).err.contains("differs from the majority"), "{command:?}");
    }
    fs::remove_file(marker).unwrap();

    assert_eq!(cluster.synod(&["recover", "node1", "--merge"]).code, Some(2));
    let printed = offline(&cluster, "recover node1 --merge --stop-at-loss --accept-data-loss");
    follow(&mut cluster, &printed, &[]).await;
    assert_eq!(present(&cluster), ["first", "second"]);
}
