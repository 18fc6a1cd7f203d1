//! The file system under operator commands: drain, restart, recover, moved disks and full disks.

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};

use rustix::process::Signal;
use synod_client::ask_admin;
use synod_engine::NodeId;
use synod_fs_client::inode::{Kind, Make};
use synod_fs_client::{Change, Client, Layout, Options};
use synod_lifecycle::{AdminReply, AdminRequest, ClusterCommand, Departure, Problem};

use super::faults::{HEADER_BYTES, chunk_files, leader, remove_journal};
use super::{ALL, QUICK, configure, healthy, noise, path, put, read, start};
use crate::cluster::{Cluster, run, synod, until};
use crate::serving::counter_of;
use crate::volumes::declare_replaced;

pub(super) const fn copies(copies: u8) -> Layout {
    Layout { copies, chunk_bytes: 1 << 16 }
}

/// The replies of all nodes that run.
async fn ask_all(cluster: &Cluster, request: &AdminRequest) -> Vec<AdminReply> {
    let mut replies = Vec::new();
    for address in &cluster.clients {
        replies.extend(ask_admin(address, request, &Default::default()).await.ok());
    }
    replies
}

async fn change(cluster: &Cluster, command: ClusterCommand) {
    let request = AdminRequest::Change(command);
    let change = async || ask_all(cluster, &request).await.contains(&AdminReply::Changed);
    until("the leader accepts the change", async || change().await.then_some(())).await;
}

async fn departure(cluster: &Cluster, node: u64) -> Option<Departure> {
    let replies = ask_all(cluster, &AdminRequest::Departure(NodeId(node))).await;
    replies.into_iter().find_map(|reply| match reply {
        AdminReply::Departure(mut services) => services.remove("fs")?,
        _ => None,
    })
}

pub(super) async fn problem(cluster: &Cluster, kind: &str) -> Problem {
    let find = async || {
        ask_all(cluster, &AdminRequest::Health).await.into_iter().find_map(|reply| {
            let AdminReply::Health(mut node) = reply else { return None };
            node.services.remove("fs")?.health.problems.into_iter().find(|p| p.kind == kind)
        })
    };
    until(kind, find).await
}

async fn holders(client: &Client, at: &str) -> Vec<usize> {
    let chunks = client.open(&path(at)).await.unwrap().chunks(ALL).await.unwrap();
    chunks[0].1.holders.iter().map(|node| node.0 as usize).collect()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_drained_node_can_be_stopped_and_a_dead_one_names_what_it_takes_along() {
    let (mut cluster, client) = start(3, QUICK).await;
    let contents = noise(1, 30 << 16);
    put(&client, "/single", copies(1), &contents).await.unwrap();
    put(&client, "/triple", copies(3), &contents).await.unwrap();
    let before = until("the leader answers", async || departure(&cluster, 3).await).await;
    assert!(before.pending > 0 && before.losses[0].affected == ["/single"], "{before:?}");

    change(&cluster, ClusterCommand::Drain(NodeId(3))).await;
    let is_done = |departure: &Departure| departure.pending == 0 && departure.losses.is_empty();
    until("node 3 is drained", async || departure(&cluster, 3).await.filter(is_done)).await;
    cluster.kill(3);
    assert!(read(&client, "/single").await.unwrap() == contents);
    healthy(&client, 2).await;

    // Node 3 returns only to vote. It would offer any chunk that it has not deleted yet.
    fs::remove_dir_all(cluster.path("node3/chunks")).unwrap();
    declare_replaced(&cluster, 3, "chunks");
    cluster.run(3);
    cluster.ready().await;
    cluster.kill(2);
    assert_eq!(problem(&cluster, "chunks_lost").await.affected, ["/single"]);
    let dead = until("the leader answers", async || departure(&cluster, 2).await).await;
    assert_eq!(dead.losses[0].affected, ["/single"]);
    let health = cluster.synod(&["fs", "health"]);
    assert!(health.out.contains("lost: /single\n"), "{health:?}");
    assert!(health.out.contains("under-replicated: /triple\n"), "{health:?}");
    let gauge = |node| counter_of(&cluster, node, "synod_fs_files_lost");
    let lost = until("a leader exports the gauge", async || gauge(1).or_else(|| gauge(3))).await;
    assert_eq!(lost, 1);
}

#[tokio::test]
#[ignore = "long: waits for a frozen node to count as down"]
async fn a_surplus_copy_stays_if_the_holders_have_lost_a_later_block() {
    let (cluster, client) = start(3, "silence_ms = 2000").await;
    let contents = noise(1, 200_000);
    put(&client, "/f", super::SMALL, &contents).await.unwrap();
    healthy(&client, 3).await;

    // The node misses its own drain, and so still has the copy that the master lists no more.
    let surplus = 1 + leader(&cluster).await % 3;
    let others = || (1..=3).filter(|node| *node != surplus);
    let client = Client::new(others().map(|node| &cluster.https[node - 1]), Options::default());
    cluster.signal(surplus, Signal::STOP);
    let drain = AdminRequest::Change(ClusterCommand::Drain(NodeId(surplus as u64)));
    until("the node holds nothing", async || {
        for node in others() {
            ask_admin(&cluster.clients[node - 1], &drain, &Default::default()).await.ok();
        }
        (!holders(&client, "/f").await.contains(&surplus)).then_some(())
    })
    .await;

    for node in others() {
        let file = fs::File::options().write(true).open(&chunk_files(&cluster, node)[0]).unwrap();
        file.write_all_at(b"damage", (HEADER_BYTES + 150_000) as u64).unwrap();
    }
    cluster.signal(surplus, Signal::CONT);
    // Only the audit's probe may find the damage, so the test does not read the file.
    let is_repaired = |node| {
        let copy = chunk_files(&cluster, node).pop().and_then(|file| fs::read(file).ok());
        copy.is_some_and(|copy| copy.get(HEADER_BYTES..) == Some(&contents))
    };
    until("the holders are repaired", async || others().all(is_repaired).then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_planned_restart_copies_nothing_and_a_returning_node_uses_its_chunks() {
    let (mut cluster, client) = start(3, QUICK).await;
    put(&client, "/f", copies(2), &noise(1, 20 << 16)).await.unwrap();
    healthy(&client, 3).await;
    let inodes = |cluster: &Cluster, node| {
        let files = chunk_files(cluster, node).into_iter();
        let mut inodes: Vec<_> = files.flat_map(fs::metadata).map(|file| file.ino()).collect();
        inodes.sort_unstable();
        inodes
    };
    let before = [1, 2, 3].map(|node| inodes(&cluster, node));

    cluster.kill(3);
    healthy(&client, 2).await;
    cluster.run(3);
    // The last chunk stays as it is while its lease lasts.
    let count = |cluster: &Cluster| (1..=3).map(|n| chunk_files(cluster, n).len()).sum::<usize>();
    until("the surplus is deleted", async || (count(&cluster) <= 41).then_some(())).await;
    // The balance may move a few chunks to the node, or take a few from it.
    let kept = inodes(&cluster, 3).into_iter().filter(|inode| before[2].contains(inode)).count();
    assert!(3 * kept >= 2 * before[2].len(), "{kept} of {before:?}");

    let total = count(&cluster);
    cluster.signal(3, Signal::TERM);
    cluster.ended(3).await;
    let short = problem(&cluster, "chunks_under_replicated").await;
    assert_eq!(short.affected, ["/f"]);
    // Without the announcement, repairs would start within a quarter of a second.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    // Those would add a dozen copies. A move for balance that was in flight adds one.
    assert!(count(&cluster) <= total + 3);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_disk_of_a_dead_node_is_used_in_another_node() {
    let (mut cluster, client) = start(3, QUICK).await;
    put(&client, "/f", copies(1), b"precious").await.unwrap();
    let dead = holders(&client, "/f").await[0];
    let (successor, disk) = (dead % 3 + 1, cluster.path(&format!("node{dead}/chunks")));
    cluster.kill(successor);
    configure(&cluster, successor, &format!("{QUICK}dir = {disk:?}"));
    let shared =
        run(synod(&cluster.path("")).args(["node", "--config"]).arg(cluster.config(successor)));
    assert!(shared.err.contains("another node uses it"), "{shared:?}");

    cluster.kill(dead);
    fs::set_permissions(&disk, fs::Permissions::from_mode(0o755)).unwrap();
    cluster.run(successor);
    assert_eq!(read(&client, "/f").await.unwrap(), b"precious");
    assert_eq!(fs::metadata(&disk).unwrap().mode() & 0o777, 0o700);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_survivor_serves_its_chunks_after_recover_whichever_version_did_it() {
    let (mut cluster, client) = start(3, QUICK).await;
    put(&client, "/f", copies(3), b"kept").await.unwrap();
    healthy(&client, 3).await;
    // A linearizable read at node 1 shows that its log has the file.
    Client::new(&cluster.https[..1], Default::default()).servers().await.unwrap();
    cluster.kill_all();
    let owner = cluster.path("node1/chunks/owner");
    let old_owner = fs::read_to_string(&owner).unwrap();
    let recovered = cluster.synod(&["recover", "node1", "--accept-data-loss", "--json"]);
    let report: serde_json::Value = serde_json::from_str(&recovered.out).unwrap();
    let new_id = report["cluster"].as_str().unwrap();
    assert!(fs::read_to_string(&owner).unwrap().contains(new_id));
    let config = fs::read_to_string(cluster.config(1)).unwrap();
    fs::write(cluster.config(1), config.replace("00000000000000c1", new_id)).unwrap();

    // Earlier versions left the file as it was.
    fs::write(&owner, old_owner).unwrap();
    cluster.run(1);
    cluster.ready().await;
    let client = Client::new(&cluster.https[..1], Default::default());
    assert_eq!(read(&client, "/f").await.unwrap(), b"kept");
    put(&client, "/g", copies(3), b"new").await.unwrap();
    healthy(&client, 1).await;
    assert!(fs::read_to_string(&owner).unwrap().contains(new_id));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_chunks_of_another_cluster_are_kept_and_reported() {
    let (mut cluster, client) = start(1, "").await;
    put(&client, "/f", copies(1), b"foreign").await.unwrap();
    cluster.kill(1);
    remove_journal(&cluster, 1);
    let foreign = cluster.path("node1/chunks/00000000000000ff.chunk");
    fs::rename(&chunk_files(&cluster, 1)[0], &foreign).unwrap();
    fs::write(cluster.path("node1/chunks/owner"), "node 1 of cluster 00000000000000ff\n").unwrap();
    cluster.run(1);
    cluster.ready().await;
    assert!(problem(&cluster, "chunk_directory_failed").await.what.contains("another cluster"));
    assert!(foreign.exists());
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_full_node_fetches_nothing_and_the_trash_yields() {
    let (mut cluster, client) = start(3, QUICK).await;
    put(&client, "/kept", copies(3), &noise(1, 3 << 16)).await.unwrap();
    put(&client, "/old/deleted", copies(3), &noise(2, 1 << 10)).await.unwrap();
    healthy(&client, 3).await;
    client.change(&path("/old"), Change::Delete { recursive: true }).await.unwrap();
    let du = cluster.synod(&["fs", "du", "/"]);
    assert!(du.out.contains("in the trash: 1.00 KiB (3.00 KiB with copies)"), "{du:?}");

    cluster.kill(3);
    fs::remove_dir_all(cluster.path("node3/chunks")).unwrap();
    declare_replaced(&cluster, 3, "chunks");
    configure(&cluster, 3, &format!("{QUICK}reserve_bytes = {}", i64::MAX));
    cluster.run(3);
    assert!(problem(&cluster, "chunk_disk_full").await.what.contains("node 3"));
    let is_empty = async || client.trash(&path("/")).await.unwrap().is_empty().then_some(());
    until("the trash is emptied", is_empty).await;
    until("its chunk is deleted", async || (chunk_files(&cluster, 1).len() == 3).then_some(()))
        .await;
    assert_eq!(problem(&cluster, "chunks_under_replicated").await.affected, ["/kept"]);
    assert_eq!(chunk_files(&cluster, 3), [] as [std::path::PathBuf; 0]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn an_old_backup_cannot_list_a_snapshot_whose_links_it_would_lose() {
    let (_cluster, client) = start(1, QUICK).await;
    client.make(Make::new(&path("/link"), Kind::Symlink("target".into()))).await.unwrap();
    let snapshot = path("/.snapshot/backup-4000000000-0000abcd");
    client.make_directory(&path("/.snapshot")).await.ok();
    client.change(&path("/"), Change::Snapshot(snapshot.clone())).await.unwrap();

    let refusal = client.list(&snapshot).await.unwrap_err().to_string();
    assert!(refusal.contains("upgrade the program that takes the backup"), "{refusal}");
}
