//! Backups of file systems at their limits.

use std::fs;
use std::io::Read;
use std::process::Stdio;

use futures_util::{StreamExt, stream};
use synod_fs_client::inode::{Op, Stat};
use synod_fs_client::{Change, Error, File, Layout, Path, Refusal};

use super::outside::{Both, SERVICES, path};
use super::{json_output, words};
use crate::cluster::{Cluster, TIMEOUT, until};

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_longest_path_is_saved_and_cannot_be_lengthened() {
    let both = Both::start(1).await;
    let longest = path(&format!("/{}", "d".repeat(199)).repeat(40));
    both.files.create(&longest, Layout::default()).await.unwrap().write(0, "deep").await.unwrap();
    let own_snapshot = path("/.snapshot/backup-2026-12-01");
    both.files.make_directory(&own_snapshot).await.unwrap();
    let tree = both.tree().await;
    json_output(&both.synod("backup saved --json").await);
    both.files.status(&own_snapshot).await.expect("a user's snapshot is not taken for abandoned");

    let top = &longest.as_str()[..200];
    let longer = path(&format!("{top}x"));
    let lengthen = Change::Rename { to: longer, replace: false };
    assert_eq!(
        both.files.change(&path(top), lengthen).await,
        Err(Error::Refused(Refusal::BadPath))
    );

    assert!(both.restored("saved").await.tree().await == tree);
}

/// The inodes from the root down through the last entry of each directory.
async fn last_entries(both: &Both) -> Vec<Stat> {
    let mut stats = vec![both.files.stat(&Path::root()).await.unwrap()];
    while let Some(last) = stats.last().filter(|last| last.status.is_directory()) {
        let (_, mut page) = both.files.entries_after(last.status.id, "").await.unwrap();
        stats.push(page.pop().unwrap().1);
    }
    stats
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn paths_that_renames_have_pushed_beyond_the_limit_are_restored() {
    let both = Both::start(1).await;
    let chain = format!("/{}", "d".repeat(249)).repeat(24);
    let file = path(&format!("/c{chain}/file"));
    both.files.create(&file, Layout::default()).await.unwrap().write(0, "deep").await.unwrap();

    // The walk reaches this second name after the first, whose path grows to 18,000 bytes.
    both.files.make_directory(&path("/0")).await.unwrap();
    both.files.perform(Op::Link((&file).into(), (&path("/0/link")).into())).await.unwrap();
    for (inner, outer) in [("/c", "/b"), ("/b", "/a")] {
        let to = path(&format!("{outer}{chain}{inner}"));
        both.files.make_directory(&to.parent()).await.unwrap();
        // A mount's rename is not checked, as on a local file system.
        let rename = Op::Rename { from: (&path(inner)).into(), to: (&to).into(), replace: false };
        both.files.perform(rename).await.unwrap();
    }
    let outline = |stats: &[Stat]| {
        Vec::from_iter(stats.iter().map(|stat| (stat.status.size, stat.links, stat.modified)))
    };
    // The first backup would otherwise change the root's time.
    both.files.make_directory(&path("/.snapshot")).await.unwrap();
    let expected = outline(&last_entries(&both).await);
    json_output(&both.synod("backup saved --json").await);
    let saved = fs::read(both.cluster.path("saved")).unwrap();

    let new = both.restored("saved").await;
    assert_eq!(outline(&last_entries(&new).await), expected);
    fs::write(new.cluster.path("saved"), saved).unwrap();
    json_output(&new.synod("restore saved --into cluster.toml --overwrite --json").await);
    let stats = last_entries(&new).await;
    assert_eq!(outline(&stats), expected);
    let file = new.files.file(&Path::root(), stats.last().unwrap()).unwrap();
    assert_eq!(file.read(0..4).await.unwrap(), b"deep");
}

/// Writes `bytes` at the start of each of 520 chunks.
async fn write_chunks(file: &File, bytes: &[u8]) {
    let writes = (0..520_u64).map(|index| file.write(index << 16, bytes.to_vec()));
    let results: Vec<_> = stream::iter(writes).buffer_unordered(16).collect().await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

/// A cluster that is too large for a snapshot, and its only file.
async fn too_large_for_a_snapshot(bytes_per_chunk: &[u8]) -> (Both, File) {
    // The limit of a million counts a file's chunks once for each of its names.
    let both = Both::start(1).await;
    let original = path("/file");
    let file =
        both.files.create(&original, Layout { copies: 1, chunk_bytes: 64 << 10 }).await.unwrap();
    write_chunks(&file, bytes_per_chunk).await;
    let link = async |number: u32| {
        let name = path(&format!("/{number}"));
        both.files.perform(Op::Link((&original).into(), (&name).into())).await.unwrap();
    };
    stream::iter(0..2_000).for_each_concurrent(32, link).await;
    let refused = both.files.change(&Path::root(), Change::Snapshot(path("/copy"))).await;
    assert_eq!(refused, Err(Error::Refused(Refusal::TooManyFiles)));
    (both, file)
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_file_that_is_overwritten_during_a_backup_without_a_snapshot_is_not_mixed() {
    let (both, file) = too_large_for_a_snapshot(&[b'a'; 8 << 10]).await;
    let mut command = both.cluster.command(&words("backup - --timeout-ms 60000"));
    let mut backup = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = backup.stdout.take().unwrap();

    // The backup waits for its pipe after a quarter of the file. A replica keeps two states of a
    // chunk, so only the second write removes the old bytes.
    let mut saved = vec![0; 1 << 20];
    output.read_exact(&mut saved).unwrap();
    for _ in 0..2 {
        write_chunks(&file, &[b'b'; 8 << 10]).await;
    }
    output.read_to_end(&mut saved).unwrap();
    assert!(backup.wait().unwrap().success());

    fs::write(both.cluster.path("saved"), saved).unwrap();
    let new = both.restored("saved").await;
    let restored = new.files.open(&path("/file")).await.unwrap();
    let bytes = restored.read(0..u64::MAX).await.unwrap();
    assert!(bytes.contains(&b'b') && !bytes.contains(&b'a'));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_file_system_that_is_too_large_for_a_snapshot_is_saved() {
    let (both, _) = too_large_for_a_snapshot(b"x").await;
    let ran = both.synod("backup saved --json").await;
    let copied = &json_output(&ran)["copied"]["fs"];
    assert!(copied["files"] == 2_001 && copied["bytes"] == 520, "{copied}");
    assert!(ran.err.contains("no snapshot could be taken"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_cluster_that_refuses_writes_for_lack_of_space_is_saved() {
    let mut both = Both::start(1).await;
    both.fill().await;
    let expected = (both.rows().await, both.tree().await);
    both.cluster.kill_all();
    let config = fs::read_to_string(both.cluster.config(1)).unwrap();
    let limits = "[limits]\ndisk_reserve_bytes = 1_000_000_000_000_000\n";
    fs::write(both.cluster.config(1), config + limits).unwrap();
    both.cluster.run(1);
    both.cluster.led().await;

    // The snapshot is tried until the timeout, which is therefore short.
    let ran = until("the backup is complete", async || {
        let ran = both.cluster.synod_aside(&words("backup saved --timeout-ms 2000")).await;
        (ran.code == Some(0)).then_some(ran)
    });
    let ran = ran.await;
    assert!(ran.err.contains("no snapshot") && !ran.err.contains("may be left"), "{ran:?}");
    let new = both.restored("saved").await;
    assert!((new.rows().await, new.tree().await) == expected);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_cluster_at_its_memory_quota_is_restored_with_that_quota() {
    let settings = format!("{SERVICES}\n[limits]\nmemory_quota_bytes = 4194304");
    let both = Both::of(Cluster::start_with(1, &settings).await).await;

    // The files take more than the share that each service has in a full node.
    for number in 0..12 {
        let file = path(&format!("/{number}"));
        both.files.create(&file, Layout::default()).await.unwrap();
        let value = Some(vec![0; 60_000].into());
        let set = Op::SetAttribute {
            subject: (&file).into(),
            name: "user.a".into(),
            value,
            exists: None,
        };
        both.files.perform(set).await.unwrap();
    }
    let kv = both.cluster.kv(TIMEOUT).await;
    for key in 0..4 {
        kv.put(key.to_string(), vec![0; 1 << 20]).await.unwrap();
    }
    let tree = both.tree().await;
    json_output(&both.synod("backup saved --json").await);

    let new = both.restored_with("saved", "--json").await;
    assert!(new.tree().await == tree);
    until("the quota applies again", async || {
        let made = new.files.create(&path("/more"), Layout::default()).await;
        matches!(made, Err(Error::Refused(Refusal::TooManyFiles))).then_some(())
    })
    .await;
}
