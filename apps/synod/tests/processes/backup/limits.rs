//! Backups of file systems at their limits.

use std::fs;

use futures_util::{StreamExt, stream};
use synod_fs_client::inode::Op;
use synod_fs_client::{Change, Error, Layout, Path, Refusal};

use super::outside::{Both, SERVICES, path};
use super::{json_output, words};
use crate::cluster::{Cluster, TIMEOUT, until};

async fn start() -> Both {
    let both = Both::start(1).await;
    until("the level is 3", async || both.files.is_extended().await.ok()?.then_some(())).await;
    both
}

#[tokio::test]
async fn the_longest_path_is_saved_and_a_longer_one_is_reported() {
    let both = start().await;
    let longest = path(&format!("/{}", "d".repeat(199)).repeat(40));
    both.files.create(&longest, Layout::default()).await.unwrap().write(0, "deep").await.unwrap();
    let own_snapshot = path("/.snapshot/backup-2026-12-01");
    both.files.make_directory(&own_snapshot).await.unwrap();
    let tree = both.tree().await;
    json_output(&both.synod("backup saved --json").await);
    both.files.status(&own_snapshot).await.expect("a user's snapshot is not taken for abandoned");

    let top = &longest.as_str()[..200];
    let longer = path(&format!("{top}x"));
    let lengthen = Change::Rename { to: longer.clone(), replace: false };
    assert_eq!(
        both.files.change(&path(top), lengthen).await,
        Err(Error::Refused(Refusal::BadPath))
    );

    // A mount's rename is not checked, as on a local file system.
    let rename = Op::Rename { from: (&path(top)).into(), to: (&longer).into(), replace: false };
    both.files.perform(rename).await.unwrap();
    both.files.create(&path("/a/later"), Layout::default()).await.unwrap();
    let ran = both.synod("backup partial").await;
    let is_named = ran.err.matches("MISSING").count() == 1 && ran.err.contains("too long");
    assert!(ran.code == Some(4) && is_named && ran.out.contains("files 1"), "{ran:?}");

    assert!(both.restored("saved").await.tree().await == tree);
}

#[tokio::test]
async fn a_file_system_that_is_too_large_for_a_snapshot_is_saved() {
    // The limit of a million counts a file's chunks once for each of its names.
    let both = start().await;
    let original = path("/file");
    let file =
        both.files.create(&original, Layout { copies: 1, chunk_bytes: 64 << 10 }).await.unwrap();
    let write = async |index: u64| file.write(index << 16, "x").await.unwrap();
    stream::iter(0..520).for_each_concurrent(16, write).await;
    let link = async |number: u32| {
        let name = path(&format!("/{number}"));
        both.files.perform(Op::Link((&original).into(), (&name).into())).await.unwrap();
    };
    stream::iter(0..2_000).for_each_concurrent(32, link).await;
    let refused = both.files.change(&Path::root(), Change::Snapshot(path("/copy"))).await;
    assert_eq!(refused, Err(Error::Refused(Refusal::TooManyFiles)));

    let ran = both.synod("backup saved --json").await;
    let copied = &json_output(&ran)["copied"]["fs"];
    assert!(copied["files"] == 2_001 && copied["bytes"] == 520, "{copied}");
    assert!(ran.err.contains("no snapshot could be taken"), "{ran:?}");
}

#[tokio::test]
async fn a_cluster_that_refuses_writes_for_lack_of_space_is_saved() {
    let mut both = start().await;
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
async fn a_cluster_at_its_memory_quota_is_restored_with_that_quota() {
    let settings = format!("{SERVICES}\n[limits]\nmemory_quota_bytes = 4194304");
    let both = Both::of(Cluster::start_with(1, &settings).await).await;
    until("the level is 3", async || both.files.is_extended().await.ok()?.then_some(())).await;

    // The files take more than the share that each service has in a full node.
    for number in 0..8 {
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
    let clerk = both.cluster.clerk(TIMEOUT).await;
    for key in 0..4 {
        clerk.put(key.to_string(), vec![0; 1 << 20]).await.unwrap();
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
