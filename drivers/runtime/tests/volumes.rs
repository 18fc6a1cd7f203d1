//! A node uses only its own volumes, and takes neither a missing nor a foreign one for damage.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use synod_engine::{ClusterId, FoundingId, GroupId, NodeId};
use synod_raft::Raft;
use synod_runtime::volumes::{MARKER_FILE, Marker, Volume, Volumes};
use synod_runtime::{
    AnySeed, Endpoints, FaultKind, Identity, Lock, NodeConfig, Oneshot, Seed, StartError, repair,
    start_on_volumes,
};

use crate::harness::{Lines, addresses, begin, begin_with, blob_files, config, raft, write};

/// Leaves a stopped node with a snapshot in `dir`.
async fn used(dir: &Path) -> NodeConfig {
    let config = config(1, dir, &addresses(1));
    let mut raft = raft(&config);
    raft.bounds.snapshot_every = 10;
    let node = begin_with(&config, raft).unwrap();
    while node.handle().status().log.snapshot.0 < 10 {
        write(&[&node], "a line").await;
    }
    node.shutdown().await;
    config
}

fn assert_absent(config: &NodeConfig) {
    let assert_kind = |error: StartError| {
        assert_eq!(error.kind(), Some(FaultKind::Absent), "{error}");
    };
    // The check may need a record that the start writes, so a start that fails otherwise is reported first.
    assert_kind(begin(config).map(drop).unwrap_err());
    assert_kind(config.check().unwrap_err());
}

async fn assert_starts(config: &NodeConfig) {
    let node = begin(config).unwrap();
    write(&[&node], "again").await;
    node.shutdown().await;
}

fn bookkeeping(dir: &Path) -> [PathBuf; 4] {
    ["log/volume.toml", "blobs/volume.toml", "volumes.toml", "log/volumes.toml.copy"]
        .map(|name| dir.join(name))
}

#[tokio::test]
async fn an_empty_mount_point_stays_empty_also_at_the_first_start_after_an_upgrade() {
    let dir = tempfile::tempdir().unwrap();
    let config = used(dir.path()).await;
    let away = dir.path().join("away");
    for (name, is_upgrade) in [("log", false), ("blobs", false), ("log", true), ("blobs", true)] {
        if is_upgrade {
            bookkeeping(dir.path()).iter().for_each(|file| fs::remove_file(file).unwrap());
        }
        let folder = dir.path().join(name);
        fs::rename(&folder, &away).unwrap();
        fs::create_dir(&folder).unwrap();
        assert_absent(&config);

        fs::remove_dir(&folder).unwrap();
        fs::rename(&away, &folder).unwrap();
        assert_starts(&config).await;
    }
}

#[tokio::test]
async fn the_volume_of_another_node_founding_or_purpose_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = used(dir.path()).await;
    let blobs = dir.path().join("blobs");
    let own = Marker::read(&blobs).unwrap();
    for foreign in [
        Marker { node: NodeId(2), ..own.clone() },
        Marker { founding: Some(FoundingId::new(7)), ..own.clone() },
        Marker { volume: "log".into(), ..own.clone() },
    ] {
        foreign.write(&blobs).unwrap();
        assert_absent(&config);
    }
    own.write(&blobs).unwrap();
    assert_starts(&config).await;
}

#[tokio::test]
async fn a_log_that_is_not_this_directorys_deletes_no_snapshot() {
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let config = used(dir.path()).await;
    used(other.path()).await;
    let snapshots = blob_files(dir.path());
    fs::remove_dir_all(dir.path().join("log")).unwrap();
    fs::rename(other.path().join("log"), dir.path().join("log")).unwrap();
    assert_absent(&config);

    // Without its copy of the identity, only the missing snapshot exposes the log.
    fs::remove_file(dir.path().join("log/identity.toml.copy")).unwrap();
    assert!(begin(&config).is_err());
    assert_eq!(blob_files(dir.path()), snapshots);
}

#[tokio::test]
#[ignore = "ci: computes for several seconds"]
async fn no_flipped_bit_in_a_marker_or_the_record_prevents_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let config = used(dir.path()).await;
    for file in bookkeeping(dir.path()) {
        let intact = fs::read(&file).unwrap();
        for bit in 0..8 * intact.len() {
            let mut damaged = intact.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            fs::write(&file, damaged).unwrap();
            config.check().unwrap();
        }
        assert_starts(&config).await;
        assert_eq!(fs::read(&file).unwrap(), intact);
    }
}

#[tokio::test]
async fn a_rollback_may_delete_the_marker_and_a_start_keeps_entries_that_are_no_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(1, dir.path(), &addresses(1));
    let entries =
        ["lost+found", "cafe", MARKER_FILE].map(|name| dir.path().join("blobs").join(name));
    fs::create_dir_all(&entries[0]).unwrap();
    fs::write(&entries[1], "an operator's note").unwrap();
    assert_starts(&config).await;
    fs::remove_file(&entries[2]).unwrap();
    assert_starts(&config).await;
    assert!(entries.iter().all(|entry| entry.exists()));
}

#[test]
fn a_node_without_an_identity_may_join_with_the_data_of_a_service_but_founds_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let volume = Volume::new("rows", dir.path().into(), |name| name == "row");
    let volumes = Volumes::new(&dir.path().join("node"), vec![volume]);
    volumes.check_unused(false).unwrap();
    fs::write(dir.path().join("row"), "").unwrap();
    volumes.check_unused(false).unwrap_err();
    volumes.check_unused(true).unwrap();
}

#[tokio::test]
async fn the_original_of_a_copied_volume_is_refused_until_it_is_declared_the_volume() {
    let dir = tempfile::tempdir().unwrap();
    let config = used(dir.path()).await;
    let [blobs, below, disk] = ["blobs", "below", "disk"].map(|name| dir.path().join(name));
    fs::rename(&blobs, &below).unwrap();
    assert!(Command::new("cp").arg("-a").args([&below, &blobs]).status().unwrap().success());
    assert_starts(&config).await;

    fs::rename(&blobs, &disk).unwrap();
    fs::rename(&below, &blobs).unwrap();
    assert_absent(&config);

    let volumes = Volumes::new(dir.path(), Vec::new());
    let identity = Identity::stored(dir.path()).unwrap().unwrap();
    volumes.iter().for_each(|volume| volumes.replace(volume, &identity).unwrap());
    config.check().unwrap();

    // The declaration may have been hasty, so the later disk is still welcome.
    fs::rename(&blobs, &below).unwrap();
    fs::rename(&disk, &blobs).unwrap();
    assert_starts(&config).await;
}

#[tokio::test]
async fn a_service_needs_the_folder_that_it_had_under_an_earlier_release() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(1, dir.path(), &addresses(1));
    let [rows, disk] = ["rows", "disk"].map(|name| dir.path().join(name));
    let volume = Volume::new("rows", rows.clone(), |name| name == "row").used_by("lines");
    let volumes = Volumes::new(dir.path(), vec![volume.clone()]);
    let start = || {
        let seed = Seed { group: GroupId(0), engine: raft(&config), empty: Lines::default() };
        let seed = AnySeed::new::<Raft, Lines, Oneshot<Lines>>(seed).named("lines", "raft");
        let started =
            start_on_volumes(&config, Endpoints::default(), volumes.clone(), |_| vec![seed]);
        started.map(drop).map_err(|error| error.kind())
    };
    start().unwrap();
    bookkeeping(dir.path()).iter().for_each(|file| fs::remove_file(file).unwrap());
    fs::remove_file(rows.join(MARKER_FILE)).unwrap();
    assert_eq!(start(), Err(Some(FaultKind::Absent)), "the mount point is bare");

    fs::write(rows.join("row"), "new").unwrap();
    start().unwrap();
    fs::rename(&rows, disk).unwrap();
    fs::create_dir(&rows).unwrap();
    fs::write(rows.join("row"), "old").unwrap();
    assert_eq!(start(), Err(Some(FaultKind::Absent)), "the mount point has an old copy");

    fs::remove_file(rows.join("row")).unwrap();
    let own = Marker::read(&dir.path().join("log")).unwrap();
    Marker { founding: Some(FoundingId::new(7)), ..own }.write(&rows).unwrap();
    volumes.replace(&volume, &Identity::stored(dir.path()).unwrap().unwrap()).unwrap();
    assert_eq!(start(), Ok(()), "an empty disk of another founding was declared");
}

#[test]
fn a_joining_node_belongs_to_the_founding_of_the_data_that_it_brings() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(1, &dir.path().join("node"), &addresses(2));
    config.joins = true;
    let rows = dir.path().join("rows");
    let volumes =
        Volumes::new(&config.dir, vec![Volume::new("rows", rows.clone(), |name| name == "row")]);
    let founding_of = |config: &NodeConfig| {
        let seed = Seed { group: GroupId(0), engine: raft(config), empty: Lines::default() };
        let seeds = |_: &_| vec![AnySeed::new::<Raft, Lines, Oneshot<Lines>>(seed)];
        let endpoints = Endpoints::default().with_founding();
        start_on_volumes(config, endpoints, volumes.clone(), seeds).unwrap().founding().id()
    };
    let founding = Some(FoundingId::new(7));
    fs::create_dir(&rows).unwrap();
    fs::write(rows.join("row"), "").unwrap();
    let marker = Marker { volume: "rows".into(), node: NodeId(3), founding, inode: None, moves: 0 };
    marker.write(&rows).unwrap();
    assert_eq!(founding_of(&config), founding);

    // In another cluster, the node is free as soon as it has no rows.
    for (cluster, expected) in [(1, founding), (2, None)] {
        config.cluster = ClusterId(cluster);
        repair::give_up(&Lock::take(&config.dir).unwrap(), Some(config.cluster)).unwrap();
        assert_eq!(founding_of(&config), expected);
        assert_eq!(Marker::read(&rows).unwrap().founding, expected);
        fs::remove_file(rows.join("row")).ok();
    }
}
