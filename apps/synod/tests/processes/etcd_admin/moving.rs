//! The steps of `synod kv import`: check, copy and compare.

use synod_kv_etcd::messages::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
};
use tokio::task::spawn_blocking;

use super::import::{contents, fill};
use super::{Members, auth, peer, put, range};
use crate::cluster::{expect, run, synod};

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn the_check_names_each_gap_and_the_copy_needs_consent() {
    let Some(etcd) = peer("etcd") else { return };
    let flags =
        "--enable-v2 --max-txn-ops 500 --max-request-bytes=2000000 --auto-compaction-retention=8";
    let source = Members::of(etcd, 1).run(flags).await;
    let small = "--synod-limits memory_quota_bytes=4194304 --quota-backend-bytes 4000000";
    let target = Members::of_synod(1).run(small).await;
    let old = source.client(0).await;
    let import = format!("kv import --etcd {}", source.url(0));
    for key in ["large", "large 2", "large 3"] {
        old.call(&put(key, &"x".repeat(1_800_000))).await.unwrap();
    }
    super::gateway::get(source.ports[0], "/v2/keys/").await.unwrap();
    auth::enable(&old).await;

    let import = format!("{import} --user root:root");
    let gaps = [
        "gap users:",
        "gap v2-api:",
        "gap large-values:",
        "gap memory:",
        "max-txn-ops 500",
        "max-request-bytes 2000000",
        "--auto-compaction-retention 8;",
        "not checked: settings",
    ];
    expect(&target.synod(&format!("{import} --check")), 1, &gaps);
    expect(&target.synod(&import), 3, &["--accept large-values,memory,quota,users,v2-api,limits"]);
    expect(&target.synod(&format!("{import} --accept user")), 2, &["not \"user\""]);
    assert!(contents(&target.client(0).await).await == (1, Vec::new()));

    let target = Members::start(1).await;
    let import =
        format!("{import} --accept large-values,v2-api,limits --users-to {}", target.url(0));
    let ran = target.synod(&format!("{import} --check --json"));
    let report: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
    assert!(ran.code == Some(0) && report["gaps"][0]["accepted"] == true, "{ran:?}");
    expect(&target.synod(&import), 0, &["compare: 3 equal, 0 expired, 0 different"]);
    let new = target.client(0).await;
    assert!(new.call(&range("large", "")).await.is_err());
    assert_eq!(auth::log_in(&new, "root").await.call(&range("large", "")).await.unwrap().count, 1);
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn a_copy_that_has_missed_writes_stays_invisible_unless_it_is_live() {
    let Some(etcd) = peer("etcd") else { return };
    let (source, target) = (Members::of(etcd, 1).run("").await, Members::start(1).await);
    let old = source.client(0).await;
    fill(&old).await;
    let under_writes = async |flags: &[&str]| {
        let mut command = synod(target.dir.path());
        let cluster = format!("127.0.0.1:{}", target.ports[0] + 1);
        command.args(["kv", "import", "--etcd", &source.url(0), "--cluster", &cluster]).args(flags);
        let import = spawn_blocking(move || run(&mut command));
        while !import.is_finished() {
            old.call(&put("busy", "")).await.unwrap();
        }
        import.await.unwrap()
    };

    expect(&under_writes(&[]).await, 1, &["compare: different: \"busy\"", "nothing was changed"]);
    assert!(contents(&target.client(0).await).await == (1, Vec::new()));
    expect(
        &under_writes(&["--live"]).await,
        0,
        &["compare: different: \"busy\"", "imported 513 keys"],
    );
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn a_rehearsal_is_compared_and_replaced() {
    let Some(etcd) = peer("etcd") else { return };
    let (source, target) = (Members::of(etcd, 1).run("").await, Members::start(1).await);
    let (old, new) = (source.client(0).await, target.client(0).await);
    let import =
        |flags: &str| target.synod(format!("kv import --etcd {} {flags}", source.url(0)).trim());
    fill(&old).await;
    expect(&import(""), 0, &["check: no gap", "copy: 512 keys", "compare: 512 equal"]);
    old.call(&LeaseRevokeRequest { id: 7 }).await.unwrap();
    expect(&import("--compare"), 0, &["511 equal, 1 expired"]);

    // etcd does not know this lease either, but its key is no copy.
    new.call(&LeaseGrantRequest { ttl: 600, id: 98 }).await.unwrap();
    new.call(&PutRequest { lease: 98, ..put("leader", "") }).await.unwrap();
    expect(&import("--compare"), 1, &["1 expired", "only in synod: \"leader\""]);
    expect(&import("--replace"), 3, &["gap extra:"]);
    new.call(&LeaseRevokeRequest { id: 98 }).await.unwrap();
    let itself = format!("kv import --etcd {} --compare", target.url(0));
    expect(&target.synod(&itself), 3, &["synod's cluster id"]);

    // The rehearsal takes synod's revision beyond etcd's.
    for _ in 0..10 {
        new.call(&put("key/3/3", "rehearsed")).await.unwrap();
    }
    for id in 99..600 {
        new.call(&LeaseGrantRequest { ttl: 600, id }).await.unwrap();
    }
    old.call(&DeleteRangeRequest { key: "key/4/0".into(), ..Default::default() }).await.unwrap();
    old.call(&put("late", "")).await.unwrap();
    let differences =
        ["different: \"key/3/3\"", "only in the source: \"late\"", "only in synod: \"key/4/0\""];
    expect(&import("--compare"), 1, &differences);
    expect(&import("--compare --live"), 0, &differences);

    let rehearsed = contents(&new).await;
    expect(&import(""), 3, &["gap not-empty:"]);
    expect(&import("--replace"), 3, &["gap extra: only synod has 1 keys: \"key/4/0\""]);
    let own = format!("kv import --etcd {} --delete-extra", target.url(0));
    expect(&target.synod(&own), 3, &["gap same-cluster:"]);
    assert!(contents(&new).await == rehearsed);

    let syncs =
        async || target.metric(target.ports[0], "etcd_disk_wal_fsync_duration_seconds_count").await;
    let before = syncs().await;
    expect(&import("--delete-extra"), 0, &["compare: 511 equal"]);
    let added = syncs().await - before;
    assert!(added < 200.0, "the leases were revoked in {added} syncs");
    let (revision, keys) = contents(&new).await;
    assert!(revision > rehearsed.0 && keys == contents(&old).await.1);
    assert!(new.call(&LeaseRevokeRequest { id: 99 }).await.is_err());
    expect(&import("--replace"), 0, &["compare: 511 equal"]);

    // A move that follows can replace a rehearsal too.
    let mut target = target;
    let import = format!("kv import --etcd {}", source.url(0));
    super::following::follow(&mut target, &format!("{import} --replace")).await;
    old.call(&put("later", "")).await.unwrap();
    expect(&target.synod(&format!("{import} --switch-over")), 0, &["the same 512 keys"]);
    assert!(contents(&new).await.1 == contents(&old).await.1);
}

/// Runs the commands of `etcdctl` that commas separate, as `root` unless `login` is empty.
#[track_caller]
fn administer(members: &Members, login: &str, commands: &str) {
    for command in commands.split(", ") {
        expect(&members.etcdctl(0, &format!("{login}{command}")), 0, &[]);
    }
}

const AS_ROOT: &str = "--user root:root ";

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn rights_that_etcd_has_revoked_since_a_rehearsal_are_deleted_and_synods_own_are_kept() {
    let Some(etcd) = peer("etcd") else { return };
    let (source, mut target) = (Members::of(etcd, 1).run("").await, Members::start(1).await);
    administer(&target, "", "user add own:own, user grant-role own root");
    administer(
        &source,
        "",
        "put a 1, user add fired:fired, user grant-role fired root, user add demoted:demoted, \
         user grant-role demoted root, role add gone",
    );
    auth::enable(&source.client(0).await).await;
    let plain = format!("kv import --etcd {} --user root:root", source.url(0));
    let import = format!("{plain} --users-to {}", target.url(0));
    expect(&target.synod(&import), 0, &["synod's own: role \"root\" of user \"own\""]);
    expect(&target.synod(&format!("{plain} --compare")), 0, &["1 equal"]);

    administer(&target, AS_ROOT, "auth disable");
    expect(&target.synod(&format!("{import} --compare")), 0, &["1 equal"]);
    administer(
        &source,
        AS_ROOT,
        "user delete fired, user revoke-role demoted root, role delete gone, \
         role revoke-permission app a b, role grant-permission app read b c",
    );
    let extra = ["user \"fired\"", "of user \"demoted\"", "role \"gone\"", "write of \"b\"..\"c\""];
    expect(&target.synod(&format!("{import} --compare")), 1, &extra);
    expect(
        &target.synod(&format!("{import} --replace")),
        3,
        &["gap extra:", "nothing was changed"],
    );
    expect(&target.synod(&format!("{import} --delete-extra")), 0, &extra);
    let may = |user: &str, command: &str| {
        target.etcdctl(0, &format!("--user {user}:{user} {command}")).code == Some(0)
    };
    assert!(!may("fired", "get a") && !may("demoted", "get a"));
    assert!(!may("ann", "get a") && !may("ann", "put b 1") && may("ann", "get b"));
    assert!(may("own", "auth disable"));

    // A move that follows revokes them at the switch.
    administer(&source, AS_ROOT, "user delete demoted");
    super::following::follow(&mut target, &format!("{plain} --replace")).await;
    expect(&target.synod(&format!("{import} --switch-over")), 3, &["user \"demoted\""]);
    expect(&target.synod(&format!("{import} --switch-over --delete-extra")), 0, &[]);
    assert_eq!(target.etcdctl(0, "--user root:root user list").out, "ann\nown\nroot\n");
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn a_copy_of_users_that_cannot_work_costs_no_keys() {
    let Some(etcd) = peer("etcd") else { return };
    let source = Members::of(etcd, 1).run("").await;
    let (target, mut other) = (Members::start(1).await, Members::start(1).await);
    administer(&source, "", "put a 1");
    let import = format!("kv import --etcd {} --replace", source.url(0));
    expect(&target.synod(&import), 0, &[]);

    let to_other = format!("{import} --users-to {}", other.url(0));
    expect(&target.synod(&to_other), 3, &["not the cluster of --cluster", "nothing was changed"]);
    // The hashes of a synod cannot be copied, which only its snapshot shows.
    let from_other =
        format!("kv import --etcd {} --delete-extra --users-to {}", other.url(0), target.url(0));
    expect(&target.synod(&from_other), 3, &["the source is a synod", "users may have changed"]);
    other.kill();
    expect(&target.synod(&format!("{to_other} --check")), 5, &["nothing was changed"]);
    expect(&target.synod(&to_other), 5, &["nothing was changed"]);

    auth::enable(&source.client(0).await).await;
    administer(&source, AS_ROOT, "role grant-permission app read --prefix ");
    let as_ann = format!("{import} --user ann:ann --users-to {}", target.url(0));
    expect(&target.synod(&as_ann), 3, &["permission denied", "nothing was changed"]);
    assert_eq!(target.synod("kv get a").out, "1\n");
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn users_are_a_gap_only_with_authentication_also_in_etcd_3_4() {
    let Some(programs) = std::env::var_os("SYNOD_TEST_ETCD_3_4") else {
        return synod_skip::skipped("SYNOD_TEST_ETCD_3_4 does not name the directory of etcd 3.4");
    };
    let source = Members::of(std::path::Path::new(&programs).join("etcd"), 1).run("").await;
    let target = Members::start(1).await;
    administer(&source, "", "user add bo:bo");
    let check = format!("kv import --etcd {} --check", source.url(0));
    let ran = target.synod(&check);
    assert!(ran.code == Some(0) && !ran.out.contains("requires users"), "{ran:?}");
    auth::enable(&source.client(0).await).await;
    expect(&target.synod(&format!("{check} --user root:root")), 1, &["gap users:"]);
}
