//! Tests on a really full disk: a small file system, where the system allows mounting one.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::harness::{LineNode, addresses, begin, begin_with, config, raft, until, write};
use bytes::Bytes;
use rustix::fs::FallocateFlags;
use synod_consensus::{Index, Refusal, RestoreError, StateMachine};
use synod_engine::{GroupId, NodeId};
use synod_raft::Raft;
use synod_runtime::{Disk, Node, NodeConfig, Oneshot, Outcome, Seed, start, start_groups};

/// A file system in memory, taken down when dropped.
pub(crate) struct SmallDisk {
    dir: tempfile::TempDir,
}

impl SmallDisk {
    /// Mounts the file system. Prints the reason and returns `None` if that is not permitted.
    pub(crate) fn make(mebibytes: u32) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let size = format!("size={mebibytes}m");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(dir.path());
        match mount.output() {
            Ok(output) if output.status.success() => Some(Self { dir }),
            Ok(output) => {
                let why = String::from_utf8_lossy(&output.stderr).into_owned();
                synod_skip::skipped(&format!("no file system could be mounted: {}", why.trim()));
                None
            }
            Err(error) => {
                synod_skip::skipped(&format!("no file system could be mounted: {error}"));
                None
            }
        }
    }

    pub(crate) fn node(&self) -> PathBuf {
        self.dir.path().join("node")
    }

    fn ballast(&self) -> PathBuf {
        self.dir.path().join("ballast")
    }

    /// Takes every byte that is left.
    pub(crate) fn fill(&self) {
        let mut ballast = File::options().create(true).append(true).open(self.ballast()).unwrap();
        for size in [1 << 20, 1 << 12, 1] {
            let piece = vec![7; size];
            while ballast.write_all(&piece).is_ok() {}
        }
    }

    fn free_bytes(&self) -> u64 {
        let system = rustix::fs::statvfs(self.dir.path()).unwrap();
        system.f_bavail * system.f_frsize
    }

    /// Takes all but `bytes` in one step.
    fn leave(&self, bytes: u64) {
        let ballast = File::create(self.ballast()).unwrap();
        let taken_bytes = self.free_bytes() - bytes;
        rustix::fs::fallocate(&ballast, FallocateFlags::empty(), 0, taken_bytes).unwrap();
    }

    pub(crate) fn free(&self) {
        std::fs::remove_file(self.ballast()).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let files = descriptors.filter_map(|descriptor| descriptor.path().read_link().ok());
        let open: Vec<_> = files.filter(|file| file.starts_with(self.dir.path())).collect();

        // A child that another test is starting shares all descriptors for a moment, so a plain
        // unmount could fail although the node has closed everything.
        let unmounted = Command::new("umount").arg("--lazy").arg(self.dir.path()).status();

        // A second failure would abort all tests.
        if !std::thread::panicking() {
            assert!(unmounted.is_ok_and(|status| status.success()), "the file system stays");
            assert!(open.is_empty(), "a stopped node has files open: {open:?}");
        }
    }
}

/// Lines of 100 KB, each known by its number.
fn line(number: usize) -> Vec<u8> {
    let mut line = format!("{number:08}").into_bytes();
    line.resize(100_000, b'.');
    line
}

/// Writes lines from `first` on until one is refused; those that were acknowledged by then, and those
/// that wait.
async fn write_until_refused(
    node: &LineNode,
    first: usize,
) -> (Vec<usize>, Vec<(usize, tokio::task::JoinHandle<Outcome<usize>>)>) {
    let (mut done, mut waiting) = (Vec::new(), Vec::new());
    for number in first..first + 1000 {
        let handle = node.handle();
        let mut writing = tokio::spawn(async move { handle.write(line(number)).await });
        match tokio::time::timeout(Duration::from_millis(500), &mut writing).await {
            Ok(Ok(Outcome::Done(_))) => done.push(number),
            Ok(Ok(Outcome::Refused(Refusal::DiskFull { .. }))) => return (done, waiting),
            Ok(other) => panic!("{other:?}"),
            // The write was accepted before the disk was known to be full, and waits for space.
            Err(_) => waiting.push((number, writing)),
        }
    }
    panic!("the disk takes more than it can hold");
}

async fn numbers(node: &LineNode) -> Vec<usize> {
    let Outcome::Done(lines) = node.handle().query(()).await else { panic!("no answer") };
    lines.iter().filter_map(|line| std::str::from_utf8(&line[..8]).unwrap().parse().ok()).collect()
}

fn limits(disk: &SmallDisk) -> NodeConfig {
    let mut config = config(1, &disk.node(), &addresses(1));
    // With no reserve, the log itself must notice the full disk.
    config.limits.disk_reserve_bytes = 0;
    config
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn a_truly_full_disk_loses_nothing_and_the_node_goes_on_when_there_is_space() {
    let Some(disk) = SmallDisk::make(32) else { return };
    let config = limits(&disk);
    let node = begin(&config).unwrap();
    write(&[&node], "00000000 the first").await;
    disk.fill();
    let (mut done, waiting) = write_until_refused(&node, 1).await;
    assert!(!done.is_empty(), "a segment lies ready");
    until("the disk is low", || node.handle().status().disk == Disk::Low).await;
    let known = numbers(&node).await;
    assert!(done.iter().all(|number| known.contains(number)), "reads go on");
    disk.free();
    for (number, writing) in waiting {
        assert!(matches!(writing.await.unwrap(), Outcome::Done(_)), "{number} was taken");
        done.push(number);
    }
    until("there is space", || node.handle().status().disk == Disk::Ample).await;
    assert!(matches!(node.handle().write(line(5000)).await, Outcome::Done(_)));
    done.push(5000);
    drop(node);
    let node = begin(&config).unwrap();
    write(&[&node], "00006000 the last").await;
    let known = numbers(&node).await;
    let lost = done.iter().find(|number| !known.contains(number));
    assert_eq!(lost, None);
}

/// Keeps the last command only: its log outgrows it. An empty command is a deletion.
#[derive(Clone, Default)]
struct Latest<const COPIES_IN_SNAPSHOT: usize = 1>(Bytes);

impl<const COPIES_IN_SNAPSHOT: usize> StateMachine for Latest<COPIES_IN_SNAPSHOT> {
    type Response = ();
    type Query = ();
    type Answer = Bytes;
    type Frozen = Bytes;

    fn apply(&mut self, _: Index, command: &[u8]) {
        self.0 = Bytes::copy_from_slice(command);
    }

    fn uses_disk_reserve(command: &[u8]) -> bool {
        command.is_empty()
    }

    fn read(&self, (): &()) -> Bytes {
        self.0.clone()
    }

    fn freeze(&self) -> Bytes {
        self.0.clone()
    }

    fn chunks(frozen: &Bytes) -> impl Iterator<Item = Bytes> {
        std::iter::repeat_n(frozen.clone(), COPIES_IN_SNAPSHOT)
    }

    fn restore(&self, mut chunks: impl Iterator<Item = Bytes>) -> Result<Self, RestoreError> {
        Ok(Self(chunks.next().unwrap_or_default()))
    }
}

type LatestNode<const COPIES: usize = 1> = Node<Latest<COPIES>, Oneshot<Latest<COPIES>>>;

/// A node with a reserve of 16 MiB, whose disk is measured at this interval.
fn with_reserve(disk: &SmallDisk, watch_ms: u64) -> NodeConfig {
    let mut config = limits(disk);
    config.limits.disk_reserve_bytes = 16 << 20;
    config.limits.disk_watch_ms = watch_ms;
    config
}

fn begin_latest<const COPIES: usize>(disk: &SmallDisk, watch_ms: u64) -> LatestNode<COPIES> {
    let config = with_reserve(disk, watch_ms);
    start::<Raft, _, _>(&config, |_| raft(&config), Latest::default()).unwrap()
}

/// Writes `command` until it is taken. Returns whether a full disk refused it first.
async fn write_eventually<const COPIES: usize>(
    node: &LatestNode<COPIES>,
    command: Vec<u8>,
) -> bool {
    let writing = async {
        let mut was_full = false;
        loop {
            match node.handle().write(command.clone()).await {
                Outcome::Done(()) => return was_full,
                Outcome::Refused(why) => was_full |= matches!(why, Refusal::DiskFull { .. }),
                Outcome::Unknown => panic!("it was stopped"),
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), writing).await.expect("the disk stays full")
}

/// Writes 350 lines to a disk of 64 MiB, which stays above its reserve.
async fn write_nine_segments(node: &LatestNode, disk: &SmallDisk) {
    for number in 0..350 {
        assert!(!write_eventually(node, line(number)).await);
    }

    // The tenth segment is made in the background, and would take what a test leaves free.
    until("the next segment is ready", || disk.free_bytes() <= 24 << 20).await;
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn a_node_that_fills_its_disk_with_log_shortens_it_by_itself() {
    let Some(disk) = SmallDisk::make(64) else { return };
    let node: LatestNode = begin_latest(&disk, 20);
    let mut was_low = false;
    for number in 0..1000 {
        was_low |= write_eventually(&node, line(number)).await;
    }
    assert!(was_low, "the disk was never low");
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn a_log_that_outruns_the_disk_monitor_leaves_room_for_its_snapshot() {
    // Whole segments would leave 1 MiB of this disk, which is too little for the snapshot.
    let Some(disk) = SmallDisk::make(61) else { return };
    let node: LatestNode = begin_latest(&disk, 1_000);
    for number in 0..100 {
        write_eventually(&node, vec![number; 900_000]).await;
    }
    assert_eq!(node.handle().query(()).await, Outcome::Done(vec![99; 900_000].into()));
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn a_node_shortens_its_log_after_another_program_took_most_of_the_reserve() {
    let Some(disk) = SmallDisk::make(64) else { return };
    let node: LatestNode = begin_latest(&disk, 200);
    write_nine_segments(&node, &disk).await;
    disk.leave(3 << 20);
    until("the log is shortened", || node.handle().status().log.snapshot > Index(350)).await;
    write_eventually(&node, line(350)).await;
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn a_snapshot_that_found_no_room_is_soon_tried_again() {
    let Some(disk) = SmallDisk::make(64) else { return };
    let node: LatestNode = begin_latest(&disk, 20);
    write_nine_segments(&node, &disk).await;

    // A running node could shorten its log while the disk is still being filled.
    drop(node);
    disk.leave(256 << 10);
    let node: LatestNode = begin_latest(&disk, 20);
    until("the disk is low", || node.handle().status().disk == Disk::Low).await;
    tokio::time::sleep(Duration::from_millis(500)).await;

    // This is room for the snapshot, but too little to end the low state.
    let ballast = File::options().write(true).open(disk.ballast()).unwrap();
    ballast.set_len(ballast.metadata().unwrap().len() - (3 << 20)).unwrap();
    write_eventually(&node, line(350)).await;
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn a_snapshot_that_is_larger_than_its_log_leaves_room_for_deletions() {
    let Some(disk) = SmallDisk::make(64) else { return };
    let node: LatestNode<110> = begin_latest(&disk, 20);
    for number in 0..60 {
        assert!(!write_eventually(&node, line(number)).await);
    }
    until("the next segment is ready", || disk.free_bytes() <= 52 << 20).await;

    // The snapshot of 11 MB would fit, but no segment of the log would be removed for it.
    disk.leave(15 << 20);
    until("the disk is low", || node.handle().status().disk == Disk::Low).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    write_eventually(&node, Vec::new()).await;
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn a_group_without_a_leader_does_not_keep_the_disk_full() {
    let Some(disk) = SmallDisk::make(64) else { return };
    let config = with_reserve(&disk, 20);

    // The second group lacks a majority. It has no snapshot to take, so its records must be copied.
    let engines = [raft(&config), synod_raft::Config::new(config.node, [1, 2, 3].map(NodeId))];
    let seed = |(engine, group)| Seed { group: GroupId(group), engine, empty: Latest::default() };
    let seeds: Vec<_> = engines.into_iter().zip(0..).map(seed).collect();
    let node: LatestNode = start_groups::<Raft, _, _, _>(&config, |_| seeds).unwrap();
    for number in 0..1000 {
        write_eventually(&node, line(number)).await;
    }
    assert_eq!(node.group(GroupId(1)).unwrap().status().log.snapshot, Index(0));
}

#[tokio::test]
#[ignore = "ci: needs root, to mount a small disk"]
async fn a_node_that_is_killed_on_a_full_disk_starts_on_a_full_disk() {
    let Some(disk) = SmallDisk::make(32) else { return };
    let config = limits(&disk);
    let mut raft = raft(&config);
    raft.bounds.snapshot_every = 50;
    let node = begin_with(&config, raft.clone()).unwrap();
    write(&[&node], "00000000 the first").await;
    disk.fill();
    let (mut done, _) = write_until_refused(&node, 1).await;
    drop(node);
    disk.fill();
    let node = begin_with(&config, raft.clone()).unwrap();
    until("it has read its log", || {
        let log = node.handle().status().log;
        log.applied.0 as usize >= done.len()
    })
    .await;
    disk.free();
    until("there is space", || node.handle().status().disk == Disk::Ample).await;
    for number in 2000..2100 {
        write(&[&node], std::str::from_utf8(&line(number)).unwrap()).await;
        done.push(number);
    }
    drop(node);
    let node = begin_with(&config, raft).unwrap();
    write(&[&node], "00006000 the last").await;
    let known = numbers(&node).await;
    let lost = done.iter().find(|number| !known.contains(number));
    assert_eq!(lost, None);
}
