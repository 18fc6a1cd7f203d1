//! The steps of `synod kv import`: check, copy and compare.

use synod_kv_etcd::messages::{DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest};
use tokio::task::spawn_blocking;

use super::import::{contents, fill};
use super::{Members, auth, peer, put, range};
use crate::cluster::{Ran, run, synod};

#[track_caller]
fn expect(ran: &Ran, code: i32, texts: &[&str]) {
    let has_all = texts.iter().all(|text| ran.out.contains(text) || ran.err.contains(text));
    assert!(ran.code == Some(code) && has_all, "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn the_check_names_each_gap_and_the_copy_needs_consent() {
    let Some(etcd) = peer("etcd") else { return };
    let flags = "--enable-v2 --max-txn-ops 500 --max-request-bytes=2000000";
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

    // The rehearsal takes synod's revision beyond etcd's.
    for _ in 0..10 {
        new.call(&put("key/3/3", "rehearsed")).await.unwrap();
    }
    new.call(&LeaseGrantRequest { ttl: 600, id: 99 }).await.unwrap();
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

    expect(&import("--delete-extra"), 0, &["compare: 511 equal"]);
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
