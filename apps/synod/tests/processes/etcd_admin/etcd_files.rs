//! Starting synod on what real etcd has written: its snapshots, and its data directories.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use synod_kv_etcd::Status;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    AlarmAction, AlarmRequest, AlarmType, LeaseTimeToLiveRequest, StatusRequest,
};

use super::import::{contents, fill};
use super::runbooks::save_snapshot;
use super::{Members, auth, peer, put, range};
use crate::cluster::until;

/// Keeps etcd from saving its database, so that the writes are in its log only.
const LOG_ONLY: &str = "--backend-batch-interval 1h --bcrypt-cost 4";

impl Members {
    /// Kills the members, and puts `program` in their place.
    fn swap(&mut self, program: impl AsRef<Path>) {
        self.kill();
        let link = self.dir.path().join("etcd");
        fs::remove_file(&link).unwrap();
        symlink(program, link).unwrap();
    }
}

/// A hash of each file below `dir`.
fn hashes(dir: &Path) -> BTreeMap<PathBuf, u64> {
    let hash = |path: PathBuf| match path.is_dir() {
        true => hashes(&path),
        false => [(path.clone(), synod_codec::hash(&fs::read(path).unwrap()))].into(),
    };
    fs::read_dir(dir).unwrap().flat_map(|file| hash(file.unwrap().path())).collect()
}

/// Checks the users of `auth::enable`, and returns root's client.
async fn check_users(anonymous: &Client) -> Client {
    let refusal = anonymous.call(&range("a", "")).await.unwrap_err();
    assert_eq!(refusal.message, "etcdserver: user name is empty");
    let ann = auth::log_in(anonymous, "ann").await;
    ann.call(&range("a", "c")).await.unwrap();
    assert_eq!(ann.call(&range("c", "")).await, Err(Status::PERMISSION_DENIED));
    auth::log_in(anonymous, "root").await
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn a_killed_etcd_goes_on_as_synod_and_its_files_stay_unchanged() {
    let Some(etcd) = peer("etcd") else { return };
    let mut members = Members::of(&etcd, 1).run(LOG_ONLY).await;
    let client = members.client(0).await;
    auth::enable(&client).await;
    let root = auth::log_in(&client, "root").await;
    fill(&root).await;
    // etcd logs this request before it denies it.
    let denied = auth::log_in(&client, "ann").await.call(&put("secret", "")).await;
    assert_eq!(denied.err(), Some(Status::PERMISSION_DENIED));
    let expected = contents(&root).await;
    let synod = Members::of_synod(1);
    let dir = members.dir.path().join("m0.etcd");
    assert!(synod.refused(0, &format!("--data-dir {}", dir.display())).err.contains("stop etcd"));

    members.swap(env!("CARGO_BIN_EXE_synod"));
    let before = hashes(&dir.join("member"));
    assert!(members.synod("backup old.backup --from m0.etcd").out.contains("kv: keys 512,"));
    assert!(members.synod("repair m0.etcd").err.contains("never changes those files"));
    for _ in 0..2 {
        members.start_one(0, "");
        let root = check_users(&members.healthy(0).await).await;
        assert!(contents(&root).await == expected);
        let lease = root.call(&LeaseTimeToLiveRequest { id: 7, keys: true }).await.unwrap();
        assert_eq!((lease.granted_ttl, lease.keys.len()), (600, 1));
        members.kill();
    }
    assert!(hashes(&dir.join("member")) == before);

    // Once etcd has run here again, neither cluster's data may be ignored.
    members.swap(&etcd);
    members.start_one(0, "--backend-batch-limit 1");
    let client = until("etcd listens", async || Client::connect(&members.url(0)).await.ok()).await;
    auth::log_in(&client, "root").await.call(&put("later", "")).await.unwrap();
    members.swap(env!("CARGO_BIN_EXE_synod"));
    assert!(members.refused(0, "").err.contains("holds two clusters"));
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn members_at_different_positions_agree_and_keep_every_acknowledged_write() {
    let Some(etcd) = peer("etcd") else { return };
    // The count makes etcd write `.snap` files, from which the members are then read.
    let mut members = Members::of(etcd, 3).run("--snapshot-count 10 --bcrypt-cost 4").await;
    let mut roles = Vec::new();
    for member in 0..3 {
        let status = members.client(member).await.call(&StatusRequest {}).await.unwrap();
        roles.push((status.leader == status.header.unwrap().member_id, member));
    }
    roles.sort_unstable();
    let [behind, current, leader] = [0, 1, 2].map(|position| roles[position].1);
    let client = members.client(leader).await;
    members.kill_one(behind);
    fill(&client).await;
    let expected = contents(&client).await;
    auth::enable(&client).await;
    let root = auth::log_in(&client, "root").await;
    // Only the leader stores this write.
    members.kill_one(current);
    let unanswered = put("unanswered", "");
    let answer = tokio::time::timeout(Duration::from_millis(500), root.call(&unanswered)).await;
    assert!(!matches!(answer, Ok(Ok(_))));

    members.swap(env!("CARGO_BIN_EXE_synod"));
    members.start_one(behind, "");
    members.start_one(current, "");
    let root = check_users(&members.healthy(behind).await).await;
    assert!(contents(&root).await == expected);
    until("a write succeeds", async || root.call(&put("new", "")).await.ok()).await;
    members.start_one(leader, "");
    let late = check_users(&members.healthy(leader).await).await;
    assert!(contents(&late).await == contents(&root).await);
    assert_eq!(late.call(&range("unanswered", "")).await.unwrap().count, 0);
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn the_restore_of_etcdctl_works_for_snapshots_of_etcd_and_of_synod() {
    let Some(etcd) = peer("etcd") else { return };
    for (source, count) in [(Members::of(etcd, 1), 3), (Members::of_synod(1), 1)] {
        let (source, mut members) = (source.run("").await, Members::of_synod(count));
        let client = source.client(0).await;
        fill(&client).await;
        let (revision, keys) = contents(&client).await;
        auth::enable(&client).await;
        let file = members.dir.path().join("saved.db");
        save_snapshot(&auth::log_in(&client, "root").await, &file).await;

        // etcdctl 3.4 has no such flags.
        let can_bump =
            members.etcdctl(0, "snapshot restore --help").out.contains("--bump-revision");
        let bump = if can_bump { " --bump-revision 1000 --mark-compacted" } else { "" };
        for member in 0..count {
            let restore =
                format!("snapshot restore saved.db {}{bump}", members.restore_flags(member));
            members.etcdctl(0, &restore).expect_code(0);
            members.start_one(member, "");
        }
        let expected = (revision + if can_bump { 1_000 } else { 0 }, keys);
        for member in 0..count {
            assert!(contents(&check_users(&members.healthy(member).await).await).await == expected);
        }

        let ran = members.synod("restore saved.db --data-dir direct");
        assert!(ran.out.contains("512 keys") && ran.out.contains("is enabled"), "{ran:?}");
        let bytes = fs::read(&file).unwrap();
        fs::write(&file, &bytes[..bytes.len() - 32]).unwrap();
        if count == 3 {
            for place in ["--data-dir", "--dir"] {
                let ran = members.synod(&format!("restore saved.db {place} unchecked"));
                assert!(ran.code == Some(6) && ran.err.contains("--skip-hash-check"), "{ran:?}");
            }
            let ran = members.synod("restore saved.db --data-dir unchecked --skip-hash-check");
            assert!(ran.out.contains("512 keys"), "{ran:?}");
        }
        fs::write(&file, &bytes[..bytes.len() / 2]).unwrap();
        let ran = members.synod("restore saved.db --data-dir cut --skip-hash-check");
        assert!(ran.code == Some(6) && ran.err.contains("cut short"), "{ran:?}");
        assert!(!members.dir.path().join("cut").exists());
    }
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn data_with_the_alarm_corrupt_becomes_no_backup() {
    let Some(etcd) = peer("etcd") else { return };
    let mut members = Members::of(etcd, 1).run("").await;
    let client = members.client(0).await;
    let member_id = client.call(&StatusRequest {}).await.unwrap().header.unwrap().member_id;
    let action = AlarmAction::Activate as i32;
    let alarm = AlarmType::Corrupt as i32;
    client.call(&AlarmRequest { action, member_id, alarm }).await.unwrap();
    save_snapshot(&client, &members.dir.path().join("saved.db")).await;
    members.kill();

    for command in ["backup new --from m0.etcd", "restore saved.db --data-dir new"] {
        let ran = members.synod(command);
        assert!(ran.code == Some(6) && ran.err.contains("alarm CORRUPT"), "{ran:?}");
        assert!(!members.dir.path().join("new").exists());
    }
}
