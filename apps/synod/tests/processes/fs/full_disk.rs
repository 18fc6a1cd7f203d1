//! Chunk directories on small file systems of their own. These tests need the right to mount.

use std::process::Command;

use synod_fs_client::{Change, Client, Options, Refusal};
use tempfile::TempDir;

use super::lifecycle::{copies, problem};
use super::{QUICK, SMALL, configure, healthy, noise, path, put, read, start};
use crate::cluster::{Cluster, until};

const RESERVE_BYTES: u64 = 4 << 20;

/// A file system in memory, by default of 8 MiB, which is unmounted on drop.
struct SmallDisk(TempDir);

impl SmallDisk {
    fn mount(inodes: u32) -> Option<Self> {
        Self::of_size("8m", inodes)
    }

    fn of_size(size: &str, inodes: u32) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let options = format!("size={size},nr_inodes={inodes},mode=700");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &options, "tmpfs"]).arg(dir.path());
        if !mount.output().is_ok_and(|output| output.status.success()) {
            synod_skip::skipped("no file system could be mounted");
            return None;
        }
        Some(Self(dir))
    }

    fn settings(&self) -> String {
        format!("{QUICK}dir = {:?}\nreserve_bytes = {RESERVE_BYTES}", self.0.path())
    }

    fn free_bytes(&self) -> u64 {
        let system = rustix::fs::statvfs(self.0.path()).unwrap();
        system.f_bavail * system.f_frsize
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        Command::new("umount").arg("-l").arg(self.0.path()).status().ok();
    }
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn repair_stops_at_the_reserve() {
    let Some(disk) = SmallDisk::mount(1_000) else { return };
    let (mut cluster, client) = start(3, QUICK).await;
    let contents = noise(1, 12 << 20);
    put(&client, "/f", SMALL, &contents).await.unwrap();
    cluster.kill(3);
    configure(&cluster, 3, &disk.settings());
    crate::volumes::declare_replaced(&cluster, 3, "chunks");
    cluster.run(3);
    problem(&cluster, "chunk_disk_full").await;
    // The headers of the last chunks are not booked in advance.
    let free_bytes = disk.free_bytes();
    assert!(free_bytes.abs_diff(RESERVE_BYTES) < 512 << 10, "{free_bytes}");
    assert!(read(&client, "/f").await.unwrap() == contents);
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn a_write_waits_for_the_space_of_the_trash() {
    let Some(disk) = SmallDisk::mount(1_000) else { return };
    let (_cluster, client) = start(1, &disk.settings()).await;
    put(&client, "/old", SMALL, &noise(1, 3 << 20)).await.unwrap();
    client.change(&path("/old"), Change::Delete { recursive: false }).await.unwrap();
    put(&client, "/new", SMALL, &noise(2, 3 << 20)).await.unwrap();
    assert_eq!(client.trash(&path("/")).await.unwrap(), []);
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn a_disk_without_free_inodes_is_full() {
    let Some(disk) = SmallDisk::mount(70) else { return };
    let (cluster, client) = start(1, &disk.settings()).await;
    let mut files = 0;
    let refusal = loop {
        match put(&client, &format!("/{files}"), copies(1), b"x").await {
            Ok(()) => files += 1,
            Err(refusal) => break refusal,
        }
    };
    assert!(files < 10 && refusal == Refusal::Full.into(), "{files}: {refusal}");
    assert!(problem(&cluster, "chunk_disk_full").await.what.contains("no free inodes"));
    problem(&cluster, "no_space").await;
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn files_leave_inodes_to_the_other_services() {
    let Some(disk) = SmallDisk::of_size("2g", 420) else { return };
    let mut cluster = Cluster::make(1, "services = ['kv', 'fs', 'store']");
    std::os::unix::fs::symlink(disk.0.path(), cluster.path("node1")).unwrap();
    cluster.run_all();
    cluster.ready().await;
    let client = Client::new(&cluster.https, Options::default());
    healthy(&client, 1).await;

    let mut files = 0;
    while put(&client, &format!("/{files}"), copies(1), b"x").await.is_ok() {
        files += 1;
    }
    assert!(problem(&cluster, "chunk_disk_full").await.what.contains("no free inodes"));
    assert!(files > 0 && rustix::fs::statvfs(disk.0.path()).unwrap().f_favail > 200, "{files}");
    for service in ["kv", "store"] {
        let write = async || {
            cluster.synod(&[service, "put", "key", "value"]).code.filter(|code| *code == 0)
        };
        until(service, write).await;
    }
}
