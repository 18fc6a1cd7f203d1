//! `synod kv import --follow` and `--switch-over`.

use std::fs::File;

use synod_kv_etcd::Code;
use synod_kv_etcd::messages::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest, PutRequest,
    WatchAction, WatchCreateRequest, WatchRequest,
};

use super::import::{contents, fill};
use super::{Members, auth, gateway, peer, put, range};
use crate::cluster::{synod, until};

/// Starts to follow, and waits until the first copy is complete.
pub(super) async fn follow(target: &mut Members, import: &str) {
    let address = format!("127.0.0.1:{}", target.ports[0] + 1);
    let mut command = synod(target.dir.path());
    command.args(import.split(' ')).args(["--follow", "--cluster", &address]);
    command.stdout(File::create(target.dir.path().join("follow.log")).unwrap());
    target.running.push(command.spawn().unwrap());
    let is_following = async || target.read("follow.log").contains("following").then_some(());
    until("the store follows", is_following).await;
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn an_import_follows_its_source_until_the_switch_and_old_watches_learn_of_it() {
    let etcd = peer("etcd");
    let source = etcd.as_ref().map_or_else(|| Members::of_synod(1), |etcd| Members::of(etcd, 1));
    let (source, mut target) = (source.run("").await, Members::start(1).await);
    let (old, new) = (source.client(0).await, target.client(0).await);
    fill(&old).await;
    let import = format!("kv import --etcd {}", source.url(0));
    assert!(target.synod(&format!("{import} --switch-over")).err.contains("run --follow first"));

    follow(&mut target, &import).await;
    let refusal = new.call(&range("a", "")).await.unwrap_err();
    assert!(refusal.code == Code::Unavailable && refusal.message.contains("--switch-over"));
    assert_eq!(new.call(&put("early", "")).await.unwrap_err(), refusal);

    old.call(&LeaseGrantRequest { ttl: 600, id: 9 }).await.unwrap();
    old.call(&PutRequest { lease: 9, ..put("leased", "") }).await.unwrap();
    old.call(&LeaseRevokeRequest { id: 7 }).await.unwrap();
    let delete =
        DeleteRangeRequest { key: "key/1".into(), range_end: "key/2".into(), prev_kv: false };
    old.call(&delete).await.unwrap();
    let (revision, keys) = contents(&old).await;
    auth::enable(&old).await;
    let switch = format!("{import} --user root:root --switch-over");
    assert!(target.synod(&switch).err.contains("--users-to"));

    // The hashes of a synod cannot be copied.
    let users = if etcd.is_some() {
        format!(" --users-to {}", target.url(0))
    } else {
        " --without-users".into()
    };
    let ran = target.synod(&format!("{switch}{users}"));
    let proof = format!("both hold the same {} keys at revision {revision}\n", keys.len());
    assert!(ran.code == Some(0) && ran.out.starts_with(&proof), "{ran:?}");
    let new = if etcd.is_some() { auth::log_in(&new, "root").await } else { new };
    assert!(contents(&new).await == (revision + 1_000_000_000, keys));
    let leases = new.call(&LeaseLeasesRequest {}).await.unwrap().leases;
    assert_eq!(Vec::from_iter(leases.iter().map(|lease| lease.id)), [8, 9]);

    // This watcher has seen later revisions of the old cluster.
    new.call(&put("a", "")).await.unwrap();
    let (mut sender, mut events) = new.stream().await.unwrap();
    let create =
        WatchCreateRequest { key: "a".into(), start_revision: revision + 5, ..Default::default() };
    sender.send(&WatchRequest { request_union: Some(WatchAction::Create(create)) }).unwrap();
    assert!(events.next().await.unwrap().unwrap().created);
    assert!(events.next().await.unwrap().unwrap().compact_revision > revision);
}

#[tokio::test]
#[ignore = "ci: needs etcd"]
async fn an_import_names_a_key_that_is_too_large() {
    let Some(etcd) = peer("etcd") else { return };
    let source = Members::of(etcd, 1).run("--max-request-bytes 4000000").await;
    source.client(0).await.call(&put("huge", &"x".repeat(3_000_000))).await.unwrap();
    let ran = Members::start(1).await.synod(&format!("kv import --etcd {}", source.url(0)));
    assert!(ran.code == Some(3) && ran.out.contains("\"huge\", has 3000004 bytes"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_copy_outlasts_a_restart_a_wrong_source_and_the_loss_of_its_source() {
    let (mut source, mut target) = (Members::start(1).await, Members::start(1).await);
    source.client(0).await.call(&put("a", "1")).await.unwrap();
    let import = format!("kv import --etcd {}", source.url(0));
    follow(&mut target, &import).await;
    source.kill();
    target.kill();

    // A member that follows serves no keys, so it must not attract clients.
    target.spawn("");
    let health = async || gateway::get(target.ports[0], "/health").await;
    let follows = async || health().await.filter(|(_, text)| text.contains("--switch-over"));
    assert_eq!(until("the member reports its import", follows).await.0, 503);

    let other = Members::start(1).await;
    let ran = target.synod(&format!("kv import --etcd {} --follow", other.url(0)));
    assert!(ran.err.contains("follows another cluster"), "{ran:?}");
    assert_eq!(target.synod(&format!("{import} --switch-over")).code, Some(5));
    let ran = target.synod(&format!("{import} --switch-over --force"));
    assert!(ran.code == Some(0) && ran.err.contains("NOT checked"), "{ran:?}");
    assert_eq!(target.synod("kv get a").out, "1\n");
}
