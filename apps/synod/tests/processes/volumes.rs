//! Nodes whose volumes are mounted late, replaced, or closed to them.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::cluster::{Cluster, TIMEOUT, run, synod_of, until};
use crate::conformance::namespace::is_isolated;
use crate::rejoin::{damage_log, until_rejoined};
use crate::serving::get;

const SNAPSHOTS: &str = "[log]\nsnapshot_every = 10";

/// Declares that `node` has a new disk for `volume`.
pub(crate) fn declare_replaced(cluster: &Cluster, node: usize, volume: &str) {
    cluster.synod(&["repair", &format!("node{node}"), "--replaced", volume]).expect_code(0);
}

pub(crate) fn shell(cluster: &Cluster, script: &str) -> String {
    let ran = run(Command::new("sh").current_dir(cluster.path("")).args(["-ec", script]));
    assert_eq!(ran.code, Some(0), "{script}: {ran:?}");
    ran.out
}

fn mount(cluster: &Cluster, disk: &str, at: &str) {
    shell(
        cluster,
        &format!(
            "mkdir -p {at} {disk}/lost+found; chmod 0 {disk}/lost+found; mount --bind {disk} {at}"
        ),
    );
}

fn may_mount() -> bool {
    is_isolated("mount --bind . .", "volumes need a mount namespace")
}

/// The program, without root's right to ignore permissions.
fn unprivileged(cluster: &Cluster) -> Command {
    let mut command = synod_of(Path::new("setpriv"), &cluster.path(""));
    let dropped = ["--bounding-set=-all", "--inh-caps=-all"];
    command.args(dropped.iter().filter(|_| rustix::process::geteuid().is_root()));
    command.arg(env!("CARGO_BIN_EXE_synod"));
    command
}

fn start(cluster: &mut Cluster, node: usize) {
    cluster.run_command(node, unprivileged(cluster));
}

async fn until_logged(cluster: &Cluster, node: usize, words: &str) {
    until(words, async || cluster.log(node).contains(words).then_some(())).await;
}

/// Writes until `node` has a snapshot.
async fn fill(cluster: &mut Cluster, node: usize) {
    cluster.ready().await;
    let kv = cluster.kv(TIMEOUT).await;
    until("there is a snapshot", async || {
        kv.put("key", "value").await.unwrap();
        cluster.status(node).await.filter(|report| report.log.snapshot.0 > 0)
    })
    .await;
    kv.put("key", "value").await.unwrap();
    cluster.caught_up(node).await;
}

async fn assert_serves(cluster: &mut Cluster) {
    cluster.ready().await;
    assert_eq!(cluster.synod_with_long_timeout(&["kv", "get", "key"]).out, "value\n");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_names_each_missing_volume_and_serves_when_it_is_back() {
    let mut cluster =
        Cluster::start_with(3, &format!("services = ['kv', 'fs', 'store']\n{SNAPSHOTS}")).await;
    fill(&mut cluster, 3).await;
    for name in ["log", "blobs", "chunks", "store"] {
        cluster.kill(3);
        shell(&cluster, &format!("mv node3/{name} away; mkdir node3/{name}"));
        cluster.run(3);
        until_logged(&cluster, 3, &format!("--replaced {name}`")).await;

        let words = format!("volume {name}");
        let answer = get(&cluster.https[2], "/readyz");
        assert!(answer.contains(" 503 ") && answer.contains(&words), "{answer}");
        for command in
            [&["status"][..], &["doctor"], &["node", "--check", "--config", "node3.toml"]]
        {
            until(command[0], async || cluster.synod(command).out.contains(&words).then_some(()))
                .await;
        }

        shell(&cluster, &format!("rmdir node3/{name}; mv away node3/{name}"));
        assert_serves(&mut cluster).await;
    }
    assert!(!cluster.path("node3/damaged-1").exists());
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_running_node_starts_again_when_a_volume_or_its_directory_returns() {
    let mut cluster =
        Cluster::start_with(1, &format!("services = ['kv', 'fs']\n{SNAPSHOTS}")).await;
    fill(&mut cluster, 1).await;
    for (path, starts) in ["node1/chunks", "node1/log", "node1"].into_iter().zip(2..) {
        shell(&cluster, &format!("mv {path} away"));
        until_logged(&cluster, 1, &format!("{path} is empty or gone")).await;
        shell(&cluster, &format!("test ! -e {path}; mv away {path}"));
        let has_started =
            async || (cluster.log(1).matches(" serving ").count() == starts).then_some(());
        until("the node has started again", has_started).await;
        assert_serves(&mut cluster).await;
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_data_directory_can_be_mounted_over_a_node_that_waits() {
    if !may_mount() {
        return;
    }
    let mut cluster = Cluster::make(3, &format!("services = ['kv', 'fs']\n{SNAPSHOTS}"));
    mount(&cluster, "data", "node3");
    mount(&cluster, "chunks", "node3/chunks");
    (1..=3).for_each(|node| start(&mut cluster, node));
    fill(&mut cluster, 3).await;

    // The chunk disk shows that the node has a past. It keeps waiting while all disks are away.
    cluster.kill(3);
    shell(&cluster, "umount -R node3");
    mount(&cluster, "chunks", "node3/chunks");
    start(&mut cluster, 3);
    until_logged(&cluster, 3, "identity.toml is missing").await;
    shell(&cluster, "umount -l node3/chunks");
    until_logged(&cluster, 3, "node3 is empty or gone").await;
    assert_eq!(fs::read_dir(cluster.path("node3")).unwrap().count(), 1);
    mount(&cluster, "data", "node3");
    mount(&cluster, "chunks", "node3/chunks");
    assert_serves(&mut cluster).await;

    // Without any disk the node starts as a new one, which the others keep from founding.
    cluster.kill(3);
    shell(&cluster, "umount -R node3");
    start(&mut cluster, 3);
    until("it runs", async || cluster.status(3).await).await;
    mount(&cluster, "data", "node3");
    mount(&cluster, "chunks", "node3/chunks");
    assert_serves(&mut cluster).await;
    cluster.kill_all();
    shell(&cluster, "umount -R node3; chmod 700 */lost+found");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_rejoin_a_recovery_and_a_repair_work_on_mount_points() {
    if !may_mount() {
        return;
    }
    let mut cluster = Cluster::make(3, SNAPSHOTS);
    let dir = cluster.path("node1");
    mount(&cluster, "log", "node1/log");
    mount(&cluster, "blobs", "node1/blobs");
    (1..=3).for_each(|node| start(&mut cluster, node));
    fill(&mut cluster, 1).await;

    cluster.kill(1);
    damage_log(&dir);
    start(&mut cluster, 1);
    until_rejoined(&dir, 1).await;
    assert!(dir.join("damaged-1/log/0000000000000001.wal").exists());

    cluster.kill(1);
    shell(&cluster, "umount node1/log");
    mount(&cluster, "new", "node1/log");
    start(&mut cluster, 1);
    until_logged(&cluster, 1, "--replaced log`").await;
    declare_replaced(&cluster, 1, "log");
    until_rejoined(&dir, 2).await;

    let offline = |cluster: &mut Cluster, words: &str| {
        cluster.kill_all();
        let ran = run(unprivileged(cluster).args(words.split(' ')).arg("--json")).expect_code(0);
        serde_json::from_str::<serde_json::Value>(&ran.out).unwrap()
    };
    offline(&mut cluster, "recover node1 --accept-data-loss --merge node2 node3");
    let report = offline(&mut cluster, "recover node1 --accept-data-loss");
    let id = report["cluster"].as_str().unwrap();
    shell(&cluster, &format!("sed -i s/00000000000000c1/{id}/ node1.toml cluster.toml"));
    start(&mut cluster, 1);
    assert_serves(&mut cluster).await;

    offline(&mut cluster, "repair node1 --force");
    assert!(dir.join("damaged-4/log/0000000000000001.wal").exists());
    shell(&cluster, "umount node1/log node1/blobs; rmdir node1/log node1/blobs */lost+found");
}

#[tokio::test]
#[ignore = "ci: needs root and setpriv"]
async fn a_wrong_mode_is_no_damage_and_the_advised_command_helps() {
    let mut cluster = Cluster::start_with(3, SNAPSHOTS).await;
    if !unprivileged(&cluster).arg("--version").output().is_ok_and(|ran| ran.status.success()) {
        return synod_skip::skipped("it needs setpriv");
    }
    fill(&mut cluster, 3).await;
    for (pattern, code) in [
        ("log", 8),
        ("blobs/????????????????", 6),
        ("identity.toml", 6),
        ("groups.toml", 6),
        ("lock", 6),
    ] {
        cluster.kill(3);
        shell(&cluster, &format!("chmod 0 node3/{pattern}"));
        start(&mut cluster, 3);
        assert_eq!(cluster.ended(3).await, Some(code), "{pattern}");
        let repair = run(unprivileged(&cluster).args(["repair", "node3"]));
        assert!(repair.code == Some(6) && repair.err.contains("Permission denied"), "{repair:?}");

        shell(&cluster, cluster.log(3).rsplit('`').nth(1).unwrap());
        start(&mut cluster, 3);
        assert_serves(&mut cluster).await;
    }

    // Only the node's own finding starts a rejoin.
    cluster.kill(3);
    fs::write(cluster.path("node3/damage-found"), "the finding of another node").unwrap();
    fs::set_permissions(cluster.path("node3/volumes.toml"), Permissions::from_mode(0o0)).unwrap();
    start(&mut cluster, 3);
    assert_serves(&mut cluster).await;
    assert!(!cluster.path("node3/damaged-1").exists());
}

#[tokio::test]
#[ignore = "ci: needs root and setpriv"]
async fn a_directory_on_a_disk_that_is_not_mounted_is_retried_and_advice_names_the_disk() {
    let mut cluster = Cluster::make(1, "");
    if !unprivileged(&cluster).arg("--version").output().is_ok_and(|ran| ran.status.success()) {
        return synod_skip::skipped("it needs setpriv");
    }
    for (script, words) in [
        (
            "mkdir -m 500 disk; sed -i 's|^dir = .*|dir = \"disk/node\"|' node1.toml",
            "mount its disk",
        ),
        ("chmod 700 disk; ln -s target disk/node", "mount its disk"),
        ("mkdir -m 500 disk/target", "disk/target`"),
    ] {
        shell(&cluster, script);
        start(&mut cluster, 1);
        assert_eq!(cluster.ended(1).await, Some(8), "{script}");
        assert!(cluster.log(1).lines().last().unwrap().contains(words), "{}", cluster.log(1));
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_volume_that_returns_after_it_was_declared_lost_is_never_emptied() {
    let mut cluster = Cluster::start_with(1, "services = ['kv', 'fs', 'store']").await;
    let succeed = async |cluster: &Cluster, command: &str| {
        let words = Vec::from_iter(command.split(' '));
        until(command, async || Some(cluster.synod(&words)).filter(|ran| ran.code == Some(0))).await
    };
    let until_reported = async |cluster: &Cluster| {
        until("doctor names the volume", async || {
            let doctor = cluster.synod(&["doctor"]);
            (doctor.code == Some(1) && doctor.out.contains("declared lost")).then_some(())
        })
        .await;
    };
    let contents = crate::fs::noise(1, 200 << 10);
    fs::write(cluster.path("file"), &contents).unwrap();
    succeed(&cluster, "fs put file /file").await;
    succeed(&cluster, "store put key only-copy").await;

    cluster.kill(1);
    for name in ["store", "chunks"] {
        shell(&cluster, &format!("mv node1/{name} lost-{name}; mkdir node1/{name}"));
        declare_replaced(&cluster, 1, name);
    }
    cluster.run(1);
    until("the store has gone on", async || {
        (cluster.synod(&["store", "get", "key"]).code == Some(1)).then_some(())
    })
    .await;

    cluster.kill(1);
    shell(
        &cluster,
        "for name in store chunks; do rm -r node1/$name; mv lost-$name node1/$name; done",
    );
    cluster.run(1);
    succeed(&cluster, "fs get /file back").await;
    assert!(fs::read(cluster.path("back")).unwrap() == contents);
    until_reported(&cluster).await;

    // The advice helps.
    cluster.kill(1);
    let saved = cluster.synod(&["backup", "saved", "--from", "node1"]);
    assert!(saved.code == Some(0) && saved.out.contains("keys 1"), "{saved:?}");
    cluster.run(1);
    until_reported(&cluster).await;
    shell(&cluster, "mkdir node1/store-salvage");
    succeed(&cluster, "store put other value").await;
    shell(&cluster, "grep -qr only-copy node1/store-damaged-1");
}
