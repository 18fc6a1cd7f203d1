//! Nodes that die, bits that flip, disks that fill up, and directories that are not what they should be.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use serde_json::Value;
use synod_fs_client::inode::InodeError;
use synod_fs_client::{Attribute, Change, Client, Error, Layout, Refusal, Session};
use tokio::task::JoinSet;

use super::{ALL, QUICK, SMALL, configure, healthy, noise, path, put, read, start};
use crate::cluster::{Cluster, run, synod, until};
use crate::serving::get;
use crate::volumes::declare_replaced;

/// The offset of the contents in a chunk's file.
pub(super) const HEADER_BYTES: usize = 24 << 10;
const WRITERS: u64 = 4;

pub(crate) fn chunk_files(cluster: &Cluster, node: usize) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.path(&format!("node{node}/chunks"))).unwrap();
    let files = entries.map(|entry| entry.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|it| it == "chunk")).collect()
}

/// Removes the journal of a killed node, whose replay would undo damage to its newest chunk files.
pub(crate) fn remove_journal(cluster: &Cluster, node: usize) {
    fs::remove_file(cluster.path(&format!("node{node}/chunks/journal"))).ok();
}

/// Waits until a chunk on this node's disk has these contents.
async fn on_disk(cluster: &Cluster, node: usize, contents: &[u8]) {
    let look = async || {
        let mut chunks = chunk_files(cluster, node).into_iter().flat_map(fs::read);
        chunks.any(|chunk| chunk.get(HEADER_BYTES..) == Some(contents)).then_some(())
    };
    until("the copy is repaired", look).await;
}

fn flip_a_bit(cluster: &Cluster, node: usize, contents: &[u8], offset: usize) {
    let file = fs::File::options().write(true).open(&chunk_files(cluster, node)[0]).unwrap();
    file.write_all_at(&[contents[offset] ^ 4], (HEADER_BYTES + offset) as u64).unwrap();
}

/// The master has a leader of its own, which need not be the store's.
pub(super) async fn leader(cluster: &Cluster) -> usize {
    let leads = |http: &String| {
        let page = get(http, "/status");
        let status: Value = serde_json::from_str(page.split_once("\r\n\r\n").unwrap().1).unwrap();
        status["services"]["fs"]["role"] == "leader"
    };
    1 + until("the master has a leader", async || cluster.https.iter().position(leads)).await
}

/// Repeatedly writes a file, overwrites a part of a shared file and appends a record, until `stop`
/// is set. Counts its rounds in `rounds`, and returns their number.
async fn load(client: Client, writer: u64, rounds: Arc<AtomicU64>, stop: Arc<AtomicBool>) -> u64 {
    let shared = client.open(&path("/shared")).await.unwrap();
    let (log, own) =
        (client.open(&path("/log")).await.unwrap(), 50_000 * writer..50_000 * (writer + 1));
    let mut round = 0;
    while !stop.load(Relaxed) {
        let bytes = noise(round * WRITERS + writer, 50_000);
        put(&client, &format!("/{writer}/{round}"), SMALL, &bytes).await.unwrap();
        shared.write(own.start, bytes.clone()).await.unwrap();
        log.append(&[[&[writer as u8], &bytes[..9_000]].concat()]).await.unwrap();
        assert!(shared.read(own.clone()).await.unwrap() == bytes);
        round += 1;
        rounds.fetch_add(1, Relaxed);
    }
    round
}

#[tokio::test]
async fn no_acknowledged_byte_is_lost_when_the_leader_and_chunk_servers_are_killed_under_load() {
    // The default allows each server 128 small repairs a second. Five unoptimised servers on one
    // machine cannot keep up with that, and writes then time out behind the repairs.
    let settings = format!("{QUICK}repair_bytes_per_s = {}", 8 << 20);
    let (mut cluster, client) = start(5, &settings).await;
    put(&client, "/shared", SMALL, &vec![0; 200_000]).await.unwrap();
    put(&client, "/log", SMALL, &[]).await.unwrap();
    let rounds: [Arc<AtomicU64>; WRITERS as usize] = Default::default();
    let (stop, mut writers) = (Arc::<AtomicBool>::default(), JoinSet::new());
    for (writer, rounds) in (0..).zip(&rounds) {
        let load = load(client.clone(), writer, rounds.clone(), stop.clone());
        writers.spawn(async move { (writer, load.await) });
    }

    let progress = async || {
        for (goal, rounds) in rounds.each_ref().map(|rounds| (rounds.load(Relaxed) + 3, rounds)) {
            until("writes go on", async || (rounds.load(Relaxed) >= goal).then_some(())).await;
        }
    };
    for turn in 0..3 {
        progress().await;
        let holder = client.open(&path("/shared")).await.unwrap().chunks(ALL).await.unwrap()[0]
            .1
            .holders[turn % 2];
        let mut victims = vec![leader(&cluster).await, holder.0 as usize];
        victims.dedup();
        for victim in &victims {
            cluster.kill(*victim);
            progress().await;
        }
        victims.into_iter().for_each(|victim| cluster.run(victim));
        cluster.ready().await;
    }
    cluster.kill_all();
    cluster.run_all();
    progress().await;
    stop.store(true, Relaxed);
    let done = writers.join_all().await;

    // One node stays down, and the others replace its copies.
    cluster.kill(1);
    healthy(&client, 4).await;
    let (mut records, mut seen) =
        (client.open(&path("/log")).await.unwrap().records(), [0; WRITERS as usize]);
    while let Some(record) = records.next().await.unwrap() {
        let (writer, round) = (u64::from(record[0]), &mut seen[usize::from(record[0])]);
        let bytes = noise(*round * WRITERS + writer, 50_000);
        assert!(record[1..] == bytes[..9_000], "record {round} of writer {writer}");
        assert!(read(&client, &format!("/{writer}/{round}")).await.unwrap() == bytes);
        *round += 1;
    }
    let shared = read(&client, "/shared").await.unwrap();
    for (writer, rounds) in done {
        assert_eq!(seen[writer as usize], rounds);
        assert!(
            shared[50_000 * writer as usize..]
                .starts_with(&noise((rounds - 1) * WRITERS + writer, 50_000))
        );
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_flipped_bit_is_served_by_nobody_and_repaired() {
    let (mut cluster, client) = start(3, QUICK).await;
    let contents = noise(1, 200_000);
    put(&client, "/f", SMALL, &contents).await.unwrap();
    // A server that stood still gets its copy later.
    for node in 1..=3 {
        on_disk(&cluster, node, &contents).await;
    }
    // Only the scrub reads this copy.
    flip_a_bit(&cluster, 2, &contents, 7);
    on_disk(&cluster, 2, &contents).await;

    // No copy is whole, but every block is somewhere.
    (1..=3).for_each(|node| flip_a_bit(&cluster, node, &contents, node << 16));
    assert!(read(&client, "/f").await.unwrap() == contents);
    for node in 1..=3 {
        on_disk(&cluster, node, &contents).await;
    }

    cluster.kill_all();
    (1..=3).for_each(|node| flip_a_bit(&cluster, node, &contents, 7));
    cluster.run_all();
    assert_eq!(read(&client, "/f").await, Err(Error::Damaged(0)));
    until("health says so", async || (client.health().await.ok()?.unavailable == 1).then_some(()))
        .await;
    assert_eq!(cluster.synod(&["fs", "health"]).code, Some(1));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn two_copies_with_different_damage_are_not_lost_and_heal_while_the_third_is_down() {
    let (mut cluster, client) = start(3, "silence_ms = 2000").await;
    let contents = noise(1, 200_000);
    put(&client, "/f", SMALL, &contents).await.unwrap();
    for node in 1..=3 {
        on_disk(&cluster, node, &contents).await;
    }
    cluster.kill(3);
    await_servers(&client, 2).await;
    (1..=2).for_each(|node| flip_a_bit(&cluster, node, &contents, node << 16));

    let check = cluster.synod_with_long_timeout(&["fs", "check", "--verify"]);
    assert!(check.out.contains("lost files: 0, under-replicated: 1"), "{check:?}");
    assert!(read(&client, "/f").await.unwrap() == contents);
    for node in 1..=2 {
        on_disk(&cluster, node, &contents).await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_first_check_after_a_restart_names_the_lost_files() {
    let (mut cluster, client) = start(3, "").await;
    put(&client, "/f", SMALL, &noise(1, 200_000)).await.unwrap();
    cluster.kill_all();
    for node in 1..=3 {
        remove_journal(&cluster, node);
        chunk_files(&cluster, node).into_iter().try_for_each(fs::remove_file).unwrap();
    }
    cluster.run_all();

    let check = client.check(&path("/")).await.unwrap();
    assert_eq!((check.lost_files, check.under_replicated_files), (1, 0));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn damage_is_known_after_a_restart_until_the_chunk_is_whole_again() {
    let (mut cluster, client) = start(1, "scrub_bytes_per_s = 1024").await;
    let contents = noise(1, 200_000);
    put(&client, "/f", Layout { copies: 1, ..SMALL }, &contents).await.unwrap();
    cluster.kill(1);
    remove_journal(&cluster, 1);
    flip_a_bit(&cluster, 1, &contents, 199_000);
    cluster.run(1);
    assert!(read(&client, "/f").await.is_err());
    let list = cluster.path("node1/chunks/damaged");
    until("the damage is listed", async || list.exists().then_some(())).await;

    cluster.kill(1);
    cluster.run(1);
    assert_eq!(client.check(&path("/")).await.unwrap().lost_files, 1);

    cluster.kill(1);
    let file = fs::File::options().write(true).open(&chunk_files(&cluster, 1)[0]).unwrap();
    file.write_all_at(&contents, HEADER_BYTES as u64).unwrap();
    cluster.run(1);
    until("the list is gone", async || (!list.exists()).then_some(())).await;
    healthy(&client, 1).await;
}

async fn await_servers(client: &Client, count: usize) {
    let up = async || Some(client.servers().await.ok()?.values().filter(|node| node.is_up).count());
    until("the leader knows who is up", async || (up().await? == count).then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn flipped_bits_in_a_header_and_in_the_owner_are_repaired_and_reported() {
    let (mut cluster, client) = start(3, QUICK).await;
    let contents = noise(1, 200_000);
    put(&client, "/f", SMALL, &contents).await.unwrap();
    on_disk(&cluster, 2, &contents).await;
    let flip = |path: &PathBuf, offset: usize| {
        let byte = fs::read(path).unwrap()[offset] ^ 0x80;
        let file = fs::File::options().write(true).open(path).unwrap();
        file.write_all_at(&[byte], offset as u64).unwrap();
    };
    let reported = async |cluster: &Cluster, words: &str| {
        until(words, async || {
            let problem = super::lifecycle::problem(cluster, "chunks_damaged").await;
            problem.what.contains(words).then_some(())
        })
        .await;
    };

    let owner = cluster.path("node2/chunks/owner");
    let intact = fs::read(&owner).unwrap();
    flip(&owner, 0);
    reported(&cluster, "1 of its chunk files").await;
    assert_eq!(fs::read(&owner).unwrap(), intact);

    cluster.kill(2);
    remove_journal(&cluster, 2);
    let chunk = chunk_files(&cluster, 2).remove(0);
    flip(&owner, 0);
    flip(&chunk, 3);
    flip(&chunk, HEADER_BYTES / 2 + 3);
    let damaged = fs::read(&chunk).unwrap();
    cluster.run(2);
    reported(&cluster, "2 of its chunk files").await;
    until("the copy is replaced", async || (fs::read(&chunk).ok()? != damaged).then_some(())).await;
    healthy(&client, 3).await;
    on_disk(&cluster, 2, &contents).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_old_or_empty_directory_is_refilled_and_a_foreign_one_refused() {
    let (mut cluster, client) = start(3, "silence_ms = 3000").await;
    let file = client.create(&path("/f"), SMALL).await.unwrap();
    file.write(0, "old").await.unwrap();
    let first = client.open(&path("/f")).await.unwrap().chunks(ALL).await.unwrap()[0].1.holders[0].0
        as usize;
    let chunk = chunk_files(&cluster, first).remove(0);
    let old = fs::read(&chunk).unwrap();
    file.write(0, "new").await.unwrap();
    cluster.kill(first);
    remove_journal(&cluster, first);
    fs::write(&chunk, old).unwrap();
    cluster.run(first);
    cluster.ready().await;
    assert_eq!(read(&client, "/f").await.unwrap(), b"new");
    on_disk(&cluster, first, b"new").await;

    cluster.kill(2);
    fs::write(cluster.path("node2/chunks/owner"), "node 1 of cluster 00000000000000ff\n").unwrap();
    let refused = run(synod(&cluster.path("")).args(["node", "--config"]).arg(cluster.config(2)));
    assert!(
        refused.code == Some(6) && refused.err.contains("holds the chunks of node 1"),
        "{refused:?}"
    );
    assert_eq!(chunk_files(&cluster, 2).len(), 1);
    fs::remove_dir_all(cluster.path("node2/chunks")).unwrap();
    declare_replaced(&cluster, 2, "chunks");
    cluster.run(2);
    cluster.ready().await;
    on_disk(&cluster, 2, b"new").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn full_disks_refuse_writes_and_still_serve_reads_and_deletions() {
    let (mut cluster, client) = start(1, "").await;
    put(&client, "/f", SMALL, b"kept").await.unwrap();
    cluster.kill(1);
    configure(&cluster, 1, &format!("reserve_bytes = {}", i64::MAX));
    cluster.run(1);
    assert_eq!(put(&client, "/g", SMALL, b"more").await, Err(Refusal::Full.into()));
    assert_eq!(read(&client, "/f").await.unwrap(), b"kept");
    for change in [Change::Delete { recursive: false }, Change::Purge] {
        client.change(&path("/f"), change).await.unwrap();
    }
    until("the space is free", async || chunk_files(&cluster, 1).is_empty().then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_new_node_gets_its_share_and_surplus_copies_go() {
    let (mut cluster, client) = start(2, QUICK).await;
    let contents = noise(1, 30 << 16);
    put(&client, "/f", Layout { copies: 2, chunk_bytes: 1 << 16 }, &contents).await.unwrap();
    let new = cluster.join();
    until("it listens", async || cluster.status(new).await).await;
    let added =
        cluster.synod(&["members", "add", &cluster.clients[new - 1], "--timeout-ms", "60000"]);
    assert_eq!(added.code, Some(0), "{added:?}");
    client.change(&path("/f"), Change::Set(vec![Attribute::Copies(1)])).await.unwrap();
    let balanced = async || {
        let counts = [1, 2, 3].map(|node| chunk_files(&cluster, node).len());
        // The last chunk stays as it is while its lease lasts.
        (counts.iter().sum::<usize>() <= 31 && !counts.contains(&0)).then_some(())
    };
    until("chunks are balanced", balanced).await;
    assert!(read(&client, "/f").await.unwrap() == contents);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_vanished_disk_is_noticed_and_chunks_lost_with_it_do_not_hold_up_repairs() {
    // One repair at a time, and more lost chunks than can be tried before the first is due again.
    let (mut cluster, client) = start(2, "silence_ms = 1000\nrepair_bytes_per_s = 2097152").await;
    put(&client, "/lost", Layout { copies: 1, chunk_bytes: 1 << 16 }, &noise(1, 24 << 16))
        .await
        .unwrap();
    put(&client, "/kept", SMALL, b"kept").await.unwrap();
    // A removal would fail if the running node created a file meanwhile.
    fs::rename(cluster.path("node2/chunks"), cluster.path("unmounted")).unwrap();
    until("it counts as down", async || {
        (client.health().await.ok()?.unavailable > 0).then_some(())
    })
    .await;
    cluster.kill(2);
    declare_replaced(&cluster, 2, "chunks");
    cluster.run(2);
    cluster.ready().await;
    on_disk(&cluster, 2, b"kept").await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_fenced_file_sends_no_write_after_its_session_is_lost() {
    let (_cluster, client) = start(1, "").await;
    let session = Session::begin(&client, Duration::from_mins(1)).await.unwrap();
    let file = client.create(&path("/f"), SMALL).await.unwrap();
    let fenced = session.fence(&file, Some(session.id()));
    fenced.write(0, b"held".to_vec()).await.unwrap();
    session.abandon();
    let late = fenced.write(0, b"late".to_vec()).await;
    assert!(matches!(late, Err(Error::Inode(InodeError::SessionEnded))), "{late:?}");
    assert_eq!(read(&client, "/f").await.unwrap(), b"held");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_master_refuses_the_changes_of_a_session_whose_client_knows_of_no_loss() {
    let (_cluster, client) = start(1, "").await;
    let file = client.create(&path("/f"), SMALL).await.unwrap();
    for is_command in [false, true] {
        let session = Session::begin(&client, Duration::from_mins(10)).await.unwrap();
        let held = Some(session.id());
        let fenced = session.fence(&file, held);
        fenced.write(0, b"held".to_vec()).await.unwrap();

        // This stops the renewals, so the client believes in its session, and keeps its lease.
        session.end().await.unwrap();
        let late = match is_command {
            true => session.client(held).truncate(&path("/f"), 0).await.map(drop),
            false => fenced.write(0, b"late".to_vec()).await,
        };
        assert_eq!(late, Err(Error::Inode(InodeError::SessionEnded)));
        assert_eq!(read(&client, "/f").await.unwrap(), b"held");

        // A change that relies on no lock goes on in a new session.
        session.fence(&file, None).write(0, b"free".to_vec()).await.unwrap();
        assert_ne!(Some(session.id()), held);
    }
}
