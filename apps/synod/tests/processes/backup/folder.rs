//! Folders of backups, and the schedule that fills them.

use std::fs;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use synod_fs_client::Change;

use super::outside::{Both, path};
use super::{json_output, words};
use crate::cluster::{Cluster, until};
use crate::secure::Secure;
use crate::serving::get;
use crate::store::surely;

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

fn schedule(dir: &Path) -> String {
    format!("[backup]\ndir = {dir:?}\nevery = \"1s\"\nkeep = 2\n")
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn unchanged_files_and_rows_are_not_stored_again() {
    let both = Both::start(1).await;
    both.fill().await;
    let put = async |key: u32| {
        surely(async || both.store.put(key.to_string(), vec![key as u8; 1_000]).await).await;
    };
    join_all((0..500).map(&put)).await;
    let back_up = async || {
        json_output(&both.synod("backup folder --keep 1 --json").await);
        let packs = files(&both.cluster.path("folder/packs"), "pack");
        packs.iter().map(|pack| pack.metadata().unwrap().len()).sum::<u64>()
    };
    let first_bytes = back_up().await;

    put(500).await;
    surely(async || both.store.delete("7").await).await;
    let rename = Change::Rename { to: path("/moved"), replace: false };
    both.files.change(&path("/a"), rename).await.unwrap();
    let added_bytes = back_up().await - first_bytes;
    assert!(added_bytes < first_bytes / 30, "{added_bytes} after {first_bytes}");
    assert_eq!(files(&both.cluster.path("folder"), "list").len(), 1);

    let expected = (both.rows().await, both.tree().await);
    let new = both.restored("folder").await;
    assert!((new.rows().await, new.tree().await) == expected);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn both_steps_of_a_restore_read_the_same_backup_of_a_folder() {
    let mut old = Both::start(1).await;
    let dir = tempfile::tempdir().unwrap();
    let first_step = format!("restore folder --dir {} --port 0", dir.path().display());
    let succeed = async |command: &str| {
        let ran = old.synod(command).await;
        assert_eq!(ran.code, Some(0), "{command}: {ran:?}");
    };
    for command in ["fs mkdir /early", "backup folder --keep 2", &first_step] {
        succeed(command).await;
    }
    let mut cluster = Cluster::adopt(dir);
    for command in ["fs mkdir /late", "backup folder --keep 2", "backup other --keep 1"] {
        succeed(command).await;
    }
    succeed("backup late").await;
    old.cluster.kill_all();

    cluster.run_all();
    cluster.led().await;
    let second_step = async |name, flag| {
        let backup = old.cluster.path(name).display().to_string();
        let command = format!("restore {backup} --into cluster.toml --timeout-ms 60000{flag}");
        cluster.synod_aside(&words(&command)).await
    };
    let ran = second_step("other", "").await;
    assert!(ran.code == Some(6) && ran.err.contains("is not there"), "{ran:?}");
    for flag in ["", " --overwrite"] {
        let ran = second_step("late", flag).await;
        assert!(ran.code == Some(3) && ran.err.contains("from another backup"), "{ran:?}");
    }
    assert_eq!(second_step("folder", "").await.code, Some(0));
    let new = Both::of(cluster).await;
    assert_eq!(Vec::from_iter(new.tree().await.into_keys()), [path("/early")]);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn scheduled_backups_report_a_missing_volume_and_go_on_without_the_leader() {
    let outside = tempfile::tempdir().unwrap();
    let folder = outside.path().join("volume/backups");
    let mut cluster = Cluster::start_with(3, &schedule(&folder)).await;
    let reports = |address: &str, kind: &str| get(address, "/metrics").contains(kind);
    let is_reported = |kind| reports(&cluster.https[0], kind);
    until("the backup is overdue", async || {
        (is_reported("backup_failed") && is_reported("backup_overdue")).then_some(())
    })
    .await;
    let doctor = cluster.synod_with_long_timeout(&["doctor"]);
    assert!(doctor.code == Some(1) && doctor.out.contains("no complete backup"), "{doctor:?}");
    assert!(!doctor.out.contains("no node takes"), "{doctor:?}");

    fs::create_dir(outside.path().join("volume")).unwrap();
    until("a backup is there", async || files(&folder, "list").pop()).await;
    let leader = cluster.ready().await;
    cluster.kill(leader);
    assert_eq!(cluster.synod_with_long_timeout(&words("kv put later value")).code, Some(0));
    let verify = ["backup", folder.to_str().unwrap(), "--verify"];
    until("the key is saved", async || cluster.synod(&verify).out.contains("keys 1").then_some(()))
        .await;
    until("no problem is reported, and two backups are kept", async || {
        let is_healthy = !reports(&cluster.https[leader % 3], "kind=\"backup_");
        (is_healthy && files(&folder, "list").len() == 2).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_scheduled_backup_that_has_lost_its_pack_is_reported_and_taken_again() {
    let outside = tempfile::tempdir().unwrap();
    let folder = outside.path();
    let cluster = Cluster::start_with(1, &schedule(folder).replace("keep = 2", "keep = 999")).await;
    let first = until("a backup is there", async || files(folder, "list").into_iter().min()).await;
    fs::remove_file(files(&folder.join("packs"), "pack").into_iter().min().unwrap()).unwrap();
    let verify = |path: &Path| cluster.synod(&["backup", path.to_str().unwrap(), "--verify"]).code;
    assert_eq!(verify(&first), Some(6));

    let is_reported = || get(&cluster.https[0], "/metrics").contains("backup_damaged");
    until("the damage is reported", async || is_reported().then_some(())).await;
    until("the newest backup is whole", async || (verify(folder) == Some(0)).then_some(())).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_cluster_that_starts_empty_under_its_old_id_displaces_no_backup() {
    let mut cluster = Cluster::start(1).await;
    let backups = ["backup folder --keep 1", "backup saved"];
    for command in ["kv put key value"; 5].into_iter().chain(backups) {
        assert_eq!(cluster.synod_with_long_timeout(&words(command)).code, Some(0), "{command}");
    }
    cluster.kill_all();
    fs::copy(cluster.path("saved"), cluster.path("copy")).unwrap();
    let good = files(&cluster.path("folder"), "list").remove(0);
    fs::remove_dir_all(cluster.path("node1")).unwrap();
    cluster.run(1);
    cluster.ready().await;

    let [folder, file] = backups.map(|command| cluster.synod_with_long_timeout(&words(command)));
    assert_eq!(folder.code, Some(0), "{folder:?}");
    assert!(file.code == Some(0) && file.err.contains("it is now saved."), "{file:?}");

    let synod = |command| cluster.synod_with_long_timeout(&words(command));
    for _ in 0..6 {
        assert_eq!(synod("kv put other value").code, Some(0));
    }
    assert_eq!(synod(backups[0]).code, Some(0));
    assert_eq!(files(&cluster.path("folder"), "list").len(), 2);
    assert_eq!(cluster.synod(&["backup", good.to_str().unwrap(), "--verify"]).code, Some(0));
    assert!(synod("backup folder --verify").err.contains("is of an earlier cluster"));
    assert!(synod("backup copy").err.contains("it is now copy."));

    let refused = cluster.synod(&words("restore folder --dir new --port 0"));
    let is_listed = refused.err.contains(good.file_name().unwrap().to_str().unwrap());
    assert!(refused.code == Some(6) && is_listed && !cluster.path("new").exists(), "{refused:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn doctor_is_content_only_with_a_backup_of_this_founding() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(1, &format!("[backup]\ndir = {:?}", folder.path())).await;
    let backup = ["backup", folder.path().to_str().unwrap(), "--keep", "2"];
    assert_eq!(cluster.synod_with_long_timeout(&backup).code, Some(0));

    // A node reads its folder at once, and waits before it takes a backup.
    cluster.kill(1);
    cluster.run(1);
    let is_ok = async || cluster.synod(&["doctor"]).out.contains("ok       backup").then_some(());
    until("doctor knows of the backup", is_ok).await;

    crate::two_foundings::swap_volumes(&mut cluster, &[1]);
    cluster.ready().await;
    let doctor = cluster.synod_with_long_timeout(&["doctor"]);
    let has_none = doctor.out.contains("no complete backup of this cluster yet");
    assert!(has_none || files(folder.path(), "list").len() == 2, "{doctor:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_scheduled_backup_removes_the_snapshot_that_its_node_has_left() {
    let outside = tempfile::tempdir().unwrap();
    let settings = format!("services = [\"kv\", \"store\", \"fs\"]\n{}", schedule(outside.path()));
    let both = Both::of(Cluster::start_with(1, &settings).await).await;
    let left_s = synod_io::clock::now().as_secs() - 3_600;
    let [own, foreign] = [1, 2].map(|node| path(&format!("/.snapshot/backup-{left_s}-{node:08x}")));
    both.files.make_directory(&own.parent()).await.unwrap();
    for snapshot in [&foreign, &own] {
        both.files.change(&path("/"), Change::Snapshot(snapshot.clone())).await.unwrap();
    }

    let is_removed = async || both.files.find(&own).await.ok()?.is_none().then_some(());
    until("the node's snapshot is removed", is_removed).await;
    assert!(both.files.find(&foreign).await.unwrap().is_some());
}

#[test]
#[ignore = "ci: starts real processes"]
fn an_invalid_schedule_keeps_the_node_from_starting() {
    for (table, why) in [
        ("keep = 3", "full path"),
        ("dir = 'relative'", "full path"),
        ("dir = '/absent/b'\nkeep = 0", "nonzero"),
        ("dir = '/absent/b'\nevery = 'daily'", "every: expected a duration"),
        ("dir = '/absent/b'\nwithout = ['kv']", "none of store, fs"),
    ] {
        let cluster = Cluster::make(1, &format!("[backup]\n{table}"));
        for command in ["node --check --config node1.toml", "node --config node1.toml"] {
            let ran = cluster.synod(&words(command));
            assert!(ran.code == Some(2) && format!("{ran:?}").contains(why), "{table}: {ran:?}");
        }
        assert!(!cluster.path("node1").exists());
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_secure_cluster_is_saved_by_its_node_and_by_a_user_who_may_do_nothing_else() {
    let mut secure = Secure::start(1, r#""kv", "store", "fs""#).await;
    for command in [
        "fs put cluster.toml /file",
        "store put cart milk",
        "roles grant nightly admin backup",
        "users add ann --role nightly",
    ] {
        secure.done(command);
    }
    let ann = |command| secure.with(&[("SYNOD_CERT", "certs/ann.pem")], command, "");
    let ran = ann("backup saved --json");
    let copied = json_output(&ran)["copied"].take();
    assert!(
        copied["fs"]["files"] == 1 && copied["store"]["keys"] == 1 && ran.err.is_empty(),
        "{ran:?}"
    );
    for command in ["kv get a", "fs cat /file", "fs mkdir /d", "store put a b", "users list"] {
        let ran = ann(command);
        assert!(ran.err.contains("ann lacks"), "{command}: {ran:?}");
    }

    let cluster = &mut secure.0;
    cluster.kill_all();
    let config = fs::read_to_string(cluster.config(1)).unwrap();
    fs::write(cluster.config(1), config + &schedule(&cluster.path("folder"))).unwrap();
    cluster.run(1);
    let verified = until("a complete backup is there", async || {
        Some(cluster.synod(&words("backup folder --verify --json")))
            .filter(|ran| ran.code == Some(0))
    });
    assert_eq!(json_output(&verified.await)["copied"], copied);
}
