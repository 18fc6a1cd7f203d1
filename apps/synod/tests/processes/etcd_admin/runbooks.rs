//! etcd's procedures for operators, under the `etcd` command line: restore, recovery, changes of
//! members, and NOSPACE.

use std::fs::{self, File};
use std::path::Path;

use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    AlarmAction, AlarmRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthenticateRequest, CompactionRequest, DefragmentRequest, DeleteRangeRequest, Member,
    MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, SnapshotRequest, StatusRequest, WatchAction, WatchCreateRequest,
    WatchRequest,
};
use synod_kv_etcd::{Code, Status};

use super::import::{contents, fill};
use super::{Members, auth, gateway, put, range};
use crate::cluster::{Ran, run, three_ports, until};

impl Members {
    pub(super) fn peer_url(&self, member: usize) -> String {
        format!("http://127.0.0.1:{}", self.ports[member] + 1)
    }

    /// The flags with which a restore creates this member.
    pub(super) fn restore_flags(&self, member: usize) -> String {
        let all = (0..self.ports.len()).map(|other| format!("m{other}={}", self.peer_url(other)));
        format!(
            "--data-dir m{member}.etcd --name m{member} --initial-cluster {} \
             --initial-advertise-peer-urls {}",
            Vec::from_iter(all).join(","),
            self.peer_url(member)
        )
    }

    /// Starts one member as etcd's guide does after a restore: without the flags `--initial-...`.
    pub(super) fn start_one(&mut self, member: usize, flags: &str) {
        let log = File::create(self.dir.path().join(format!("m{member}.log"))).unwrap();
        let child = self.etcd(&self.plain_flags(member, flags)).stderr(log).spawn().unwrap();
        self.running.push(child);
    }

    fn plain_flags(&self, member: usize, more: &str) -> String {
        let (url, peer) = (self.url(member), self.peer_url(member));
        format!(
            "--name m{member} --listen-client-urls {url} --advertise-client-urls {url} \
             --listen-peer-urls {peer} {more}"
        )
    }

    /// Runs a member that is expected to refuse its start.
    pub(super) fn refused(&self, member: usize, flags: &str) -> Ran {
        run(&mut self.etcd(&self.plain_flags(member, flags))).expect_code(2)
    }

    /// Kills the process that was started at this position.
    pub(super) fn kill_one(&mut self, position: usize) {
        self.running[position].kill().unwrap();
        self.running[position].wait().unwrap();
    }

    /// Waits until the member is healthy, and connects to it.
    pub(super) async fn healthy(&self, member: usize) -> Client {
        self.until_healthy(member).await;
        self.client(member).await
    }
}

pub(super) async fn save_snapshot(client: &Client, file: &Path) {
    let (mut sender, mut pieces) = client.stream().await.unwrap();
    sender.send(&SnapshotRequest {}).unwrap();
    sender.finish();
    let mut bytes = Vec::new();
    while let Some(piece) = pieces.next().await.unwrap() {
        bytes.extend(piece.blob);
    }
    fs::write(file, bytes).unwrap();
}

async fn list(client: &Client) -> Vec<Member> {
    let request = MemberListRequest { linearizable: true };
    until("the members are listed", async || client.call(&request).await.ok()).await.members
}

async fn value(client: &Client, key: &'static str) -> Option<bytes::Bytes> {
    let read = until("the key is read", async || client.call(&range(key, "")).await.ok()).await;
    read.kvs.into_iter().next().map(|key| key.value)
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_snapshot_becomes_three_members_with_its_users() {
    let (source, mut members) = (Members::start(1).await, Members::of_synod(3));
    let client = source.client(0).await;
    fill(&client).await;
    let (revision, keys) = contents(&client).await;
    auth::enable(&client).await;
    save_snapshot(&auth::log_in(&client, "root").await, &members.dir.path().join("saved.db")).await;

    for member in 0..3 {
        let restore = format!("restore saved.db {}", members.restore_flags(member));
        assert!(members.synod(&restore).out.contains("authentication is enabled"));
        assert!(members.synod(&restore).err.contains("is not empty"));
        members.start_one(member, "");
    }
    for member in 0..3 {
        let anonymous = members.healthy(member).await;
        assert_eq!(anonymous.call(&range("a", "")).await.unwrap_err().code, Code::InvalidArgument);
        let restored = contents(&auth::log_in(&anonymous, "root").await).await;
        assert!(restored == (revision + 1_000_000_000, keys.clone()));
    }

    // No start may take these directories for empty ones.
    members.kill();
    assert_eq!(members.synod("restore saved.db --dir all --port 0").code, Some(0));
    for dir in ["all", "all/node1", "m0.etcd/synod"] {
        let ran = members.refused(0, &format!("--data-dir {dir}"));
        assert!(ran.err.contains("synod restore FILE --data-dir"), "{ran:?}");
    }
    fs::remove_dir_all(members.dir.path().join("m0.etcd/synod")).unwrap();
    assert!(members.refused(0, "").err.contains("is gone"));
    let file = members.read("all/node1.toml").replace("dir = \"node1\"", "dir = \"../m1.etcd\"");
    fs::write(members.dir.path().join("all/node1.toml"), file).unwrap();
    let ran = members.synod("node --check --config all/node1.toml");
    assert!(ran.code == Some(6) && ran.err.contains("under the name `etcd`"), "{ran:?}");
    assert!(members.synod("log m1.etcd").err.contains("standard error"));
    assert!(members.synod("repair m1.etcd").out.contains("Nothing is damaged"));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_survivor_gives_a_snapshot_serves_alone_and_gets_a_new_member() {
    let mut members = Members::start(3).await;
    let client = members.client(0).await;
    until("the key is written", async || client.call(&put("a", "kept")).await.ok()).await;
    members.kill_one(1);
    members.kill_one(2);
    save_snapshot(&client, &members.dir.path().join("last.db")).await;
    let ran = members.synod("backup last.db --verify");
    assert!(ran.out.contains("kv: keys 1,") && ran.err.contains("isolated"), "{ran:?}");
    members.kill();
    assert!(members.synod("backup stopped.backup --from m0.etcd").out.contains("kv: keys 1,"));
    assert_eq!(members.synod("restore stopped.backup --data-dir spare").code, Some(0));
    fs::remove_dir_all(members.dir.path().join("m2.etcd/synod")).unwrap();
    assert!(members.refused(2, "").err.contains("is gone"), "its disk may not be mounted");

    members.start_one(0, "--force-new-cluster");
    let client = members.healthy(0).await;
    assert_eq!((value(&client, "a").await.unwrap(), list(&client).await.len()), ("kept".into(), 1));

    // The lost member comes back with an empty directory, at its old URL.
    let peer_urls = vec![members.peer_url(1)];
    client.call(&MemberAddRequest { peer_urls, is_learner: false }).await.unwrap();
    fs::remove_dir_all(members.dir.path().join("m1.etcd")).unwrap();
    let all = format!("m0={},m1={}", members.peer_url(0), members.peer_url(1));
    members.start_one(1, &format!("--initial-cluster-state existing --initial-cluster {all}"));
    assert_eq!(value(&members.healthy(1).await, "a").await.unwrap(), "kept");

    // `synod recover` does the same for the member that was added.
    members.kill();
    let ran = members.synod("recover --accept-data-loss m1.etcd m0.etcd");
    assert!(ran.out.contains("Start it with its usual flags"), "{ran:?}");
    members.start_one(1, "");
    let client = members.healthy(1).await;
    assert_eq!((value(&client, "a").await.unwrap(), list(&client).await.len()), ("kept".into(), 1));
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_member_moves_to_an_updated_url_and_refusals_have_the_words_of_etcd() {
    let mut members = Members::start(2).await;
    let client = members.client(1).await;
    let update = |id, url| MemberUpdateRequest { id, peer_urls: vec![url] };
    let message = |error: Option<Status>| error.unwrap().message;
    let taken = client.call(&update(2, members.peer_url(0))).await;
    assert_eq!(message(taken.err()), "etcdserver: Peer URLs already exists");
    members.ports[1] = three_ports();
    let unknown = client.call(&update(9, members.peer_url(1))).await;
    assert_eq!(message(unknown.err()), "etcdserver: member not found");
    let request = update(2, members.peer_url(1));
    until("the URL is updated", async || client.call(&request).await.ok()).await;

    members.kill();
    members.start_one(0, "");
    members.start_one(1, "");
    members.healthy(1).await;
    let client = members.healthy(0).await;
    let has_moved = async || {
        let moved = list(&client).await.remove(1);
        (moved.client_urls == [members.url(1)]).then_some(moved.peer_urls)
    };
    assert_eq!(until("the member has published", has_moved).await, [members.peer_url(1)]);

    let peer_urls = vec![format!("http://127.0.0.1:{}", three_ports())];
    let add = MemberAddRequest { peer_urls, is_learner: true };
    let id = client.call(&add).await.unwrap().member.unwrap().id;
    let early = client.call(&MemberPromoteRequest { id }).await.unwrap_err();
    assert!(
        early.code == Code::FailedPrecondition && early.message.ends_with("in sync with leader")
    );
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_removal_that_would_lose_the_majority_is_refused_in_the_words_of_etcd() {
    let alone = Members::start(1).await;
    let refusal = alone.client(0).await.call(&MemberRemoveRequest { id: 1 }).await.unwrap_err();
    assert!(refusal.message.ends_with("not enough started members"), "{refusal}");

    let mut members = Members::start(3).await;
    members.kill_one(2);
    // Until the member notices the closed connection, it has no reason to refuse.
    until("the loss is noticed", async || {
        let (_, status) = gateway::get(members.ports[0] + 1, "/status").await?;
        let status: serde_json::Value = serde_json::from_str(&status).ok()?;
        let mut peers = status["peers"].as_array()?.iter();
        peers.all(|peer| peer["connected"] == (peer["node"] == 2)).then_some(())
    })
    .await;
    let client = members.client(0).await;
    // The call times out if the killed member was the leader and has no successor yet.
    until("the removal is refused", async || {
        let refusal = client.call(&MemberRemoveRequest { id: 2 }).await.unwrap_err();
        (refusal.message == "etcdserver: unhealthy cluster").then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_runbook_for_nospace_frees_the_snapshot_and_ends_the_alarm() {
    let members = Members::of_synod(1).run("--quota-backend-bytes 4000000").await;
    let client = members.client(0).await;
    let large = "x".repeat(1_000_000);
    for number in 0..5 {
        client.call(&put(&format!("junk/{number}"), &large)).await.ok();
    }
    let refusal =
        until("writes are refused", async || client.call(&put("a", "")).await.err()).await;
    assert_eq!(refusal, Status::NO_SPACE);
    let snapshot_bytes = || {
        let files = fs::read_dir(members.dir.path().join("m0.etcd/synod/blobs")).unwrap();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum::<u64>()
    };
    client.call(&DefragmentRequest {}).await.unwrap();
    assert!(snapshot_bytes() > 2_000_000);

    let delete =
        DeleteRangeRequest { key: "junk/".into(), range_end: "junk0".into(), prev_kv: false };
    let revision = client.call(&delete).await.unwrap().header.unwrap().revision;
    client.call(&CompactionRequest { revision, physical: true }).await.unwrap();
    client.call(&DefragmentRequest {}).await.unwrap();
    // etcdctl 3.6 divides by the size, so an empty store has one page.
    assert_eq!(client.call(&StatusRequest {}).await.unwrap().db_size, 4_096);
    until("the old snapshot is gone", async || (snapshot_bytes() < 10_000).then_some(())).await;
    for raised in client.call(&AlarmRequest::default()).await.unwrap().alarms {
        let (member_id, alarm) = (raised.member_id, raised.alarm);
        let action = AlarmAction::Deactivate as i32;
        client.call(&AlarmRequest { action, member_id, alarm }).await.unwrap();
    }
    client.call(&put("a", "")).await.unwrap();
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_bcrypt_hash_is_a_password_and_a_new_one_leaves_watches_open() {
    // In Base64: `$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW`, a hash of `U*U`.
    const HASH: &str =
        "JDJhJDA1JENDQ0NDQ0NDQ0NDQ0NDQ0NDQ0NDQy5FNVlQTzlrbXl1Ukd5aDBYb3VRWWI0WU1KS3Z5T2VX";
    let members = Members::start(1).await;
    let client = members.client(0).await;
    auth::enable(&client).await;
    let (root, ann) = (auth::log_in(&client, "root").await, auth::log_in(&client, "ann").await);
    let (mut sender, mut events) = ann.stream().await.unwrap();
    let create = WatchAction::Create(WatchCreateRequest { key: "a".into(), ..Default::default() });
    sender.send(&WatchRequest { request_union: Some(create) }).unwrap();
    assert!(!events.next().await.unwrap().unwrap().canceled);

    let (name, hashed_password) = ("ann".to_owned(), HASH.to_owned());
    let change = AuthUserChangePasswordRequest { name, hashed_password, password: String::new() };
    until("the hash is set", async || root.call(&change).await.ok()).await;
    let log_in = async |password: &str| {
        client.call(&AuthenticateRequest { name: "ann".into(), password: password.into() }).await
    };
    assert!(log_in("U*U").await.is_ok() && log_in("U*V").await.is_err());
    assert_eq!(ann.call(&range("a", "")).await.unwrap_err().code, Code::Unauthenticated);
    root.call(&put("a", "1")).await.unwrap();
    assert_eq!(events.next().await.unwrap().unwrap().events.len(), 1);

    let (name, hashed_password) = ("bo".to_owned(), "bm8gaGFzaA==".to_owned());
    let add = AuthUserAddRequest { name, hashed_password, ..Default::default() };
    assert_eq!(root.call(&add).await.unwrap_err().code, Code::InvalidArgument);
}
