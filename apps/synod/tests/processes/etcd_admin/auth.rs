//! Authentication without TLS: tokens, permissions, and the other protocols on the same keys.

use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest,
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest, AuthenticateRequest, LeaseGrantRequest, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, LockRequest, Permission, PermissionType,
    PutRequest, Request, RequestOp, SnapshotRequest, TxnRequest, WatchAction, WatchCreateRequest,
    WatchRequest,
};
use synod_kv_etcd::{Code, Status};

use super::{Members, gateway, put, range};
use crate::cluster::{Cluster, until};

/// Adds root, and the user `ann` who may use the keys from `a` up to `c`. Each password is the
/// user's name. Then enables authentication.
pub(crate) async fn enable(client: &Client) {
    client.call(&AuthRoleAddRequest { name: "app".into() }).await.unwrap();
    for (key, range_end) in [("a", "b"), ("b", "c")] {
        let perm_type = PermissionType::ReadWrite as i32;
        let perm = Some(Permission { perm_type, key: key.into(), range_end: range_end.into() });
        client.call(&AuthRoleGrantPermissionRequest { name: "app".into(), perm }).await.unwrap();
    }
    for (user, role) in [("root", "root"), ("ann", "app")] {
        let add =
            AuthUserAddRequest { name: user.into(), password: user.into(), ..Default::default() };
        client.call(&add).await.unwrap();
        client
            .call(&AuthUserGrantRoleRequest { user: user.into(), role: role.into() })
            .await
            .unwrap();
    }
    client.call(&AuthEnableRequest {}).await.unwrap();
}

pub(super) async fn token(client: &Client, user: &str) -> String {
    client
        .call(&AuthenticateRequest { name: user.into(), password: user.into() })
        .await
        .unwrap()
        .token
}

pub(crate) async fn log_in(client: &Client, user: &str) -> Client {
    client.clone().with_metadata("token", &token(client, user).await).unwrap()
}

fn nested(request: Request) -> TxnRequest {
    let failure = |request| TxnRequest {
        failure: vec![RequestOp { request: Some(request) }],
        ..Default::default()
    };
    failure(Request::Txn(failure(request)))
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_token_works_at_every_member_and_covers_only_the_granted_keys() {
    let members = Members::start(3).await;
    // At least two of the three members are followers.
    let [first, second] = [members.client(0).await, members.client(1).await];
    enable(&first).await;
    assert_eq!(
        first.call(&put("a", "")).await.unwrap_err().message,
        "etcdserver: user name is empty"
    );
    let root = log_in(&second, "root").await;
    let token = token(&first, "ann").await;
    let ann = members.client(2).await.with_metadata("token", &token).unwrap();
    let denied = Some(Status::PERMISSION_DENIED);
    until("the third member checks users", async || ann.call(&put("c", "")).await.err()).await;

    ann.call(&put("a", "1")).await.unwrap();
    assert_eq!(ann.call(&range("a", "c")).await.unwrap().count, 1);
    assert_eq!(ann.call(&range("a", "d")).await.err(), denied);
    ann.call(&nested(Request::Put(put("b", "")))).await.unwrap();
    assert_eq!(ann.call(&nested(Request::Put(put("c", "")))).await.err(), denied);
    assert_eq!(ann.call(&AuthDisableRequest {}).await.err(), denied);
    let (mut sender, mut snapshot) = ann.stream().await.unwrap();
    sender.send(&SnapshotRequest {}).unwrap();
    assert_eq!(snapshot.next().await.err(), denied);

    let id = root.call(&LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().id;
    root.call(&PutRequest { lease: id, ..put("secret", "") }).await.unwrap();
    assert_eq!(ann.call(&LeaseRevokeRequest { id }).await.err(), denied);
    assert_eq!(ann.call(&LeaseTimeToLiveRequest { id, keys: true }).await.err(), denied);
    assert_eq!(ann.call(&PutRequest { lease: id, ..put("a", "") }).await.err(), denied);
    let lock = ann.call(&LockRequest { name: "other".into(), lease: 0 }).await.unwrap_err();
    assert_eq!(lock.message, Status::PERMISSION_DENIED.message);

    let (mut sender, mut events) = ann.stream().await.unwrap();
    for (key, is_refused) in [("secret", true), ("a", false)] {
        let create =
            WatchAction::Create(WatchCreateRequest { key: key.into(), ..Default::default() });
        sender.send(&WatchRequest { request_union: Some(create) }).unwrap();
        assert_eq!(events.next().await.unwrap().unwrap().canceled, is_refused);
    }
    root.call(&AuthUserRevokeRoleRequest { name: "ann".into(), role: "app".into() }).await.unwrap();
    assert!(events.next().await.unwrap().unwrap().cancel_reason.contains("permission denied"));

    let altered = format!("{}{}", if token.starts_with('A') { 'B' } else { 'A' }, &token[1..]);
    let altered = first.with_metadata("token", &altered).unwrap();
    assert_eq!(altered.call(&range("a", "")).await.unwrap_err().code, Code::Unauthenticated);
    let change = AuthUserChangePasswordRequest {
        name: "ann".into(),
        password: "new".into(),
        ..Default::default()
    };
    root.call(&change).await.unwrap();
    let outdated = second.with_metadata("token", &token).unwrap();
    assert_eq!(outdated.call(&range("a", "")).await.unwrap_err().code, Code::Unauthenticated);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_user_without_rights_has_leases_only_under_the_command_line_of_etcd() {
    let members = Members::start(1).await;
    let cluster = Cluster::start_with(1, "services = ['kv', 'etcd']").await;
    let own = Client::connect(&cluster.clients[0]).await.unwrap();
    for (client, expected) in
        [(members.client(0).await, None), (own, Some(Status::PERMISSION_DENIED))]
    {
        enable(&client).await;
        let (root, ann) = (log_in(&client, "root").await, log_in(&client, "ann").await);
        let id = ann.call(&LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().id;
        root.call(&AuthUserRevokeRoleRequest { name: "ann".into(), role: "app".into() })
            .await
            .unwrap();
        until("the role is gone", async || ann.call(&put("a", "")).await.err()).await;

        assert_eq!(ann.call(&LeaseGrantRequest { ttl: 600, id: 0 }).await.err(), expected);
        assert_eq!(ann.call(&LeaseTimeToLiveRequest { id, keys: false }).await.err(), expected);
        assert_eq!(ann.call(&LeaseLeasesRequest {}).await.err(), expected);
        assert_eq!(ann.call(&LeaseRevokeRequest { id }).await.err(), expected);
    }
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_token_needs_more_than_a_backup_and_survives_restarts() {
    let mut members = Members::start(2).await;
    let first = members.client(0).await;
    enable(&first).await;
    let token = token(&first, "root").await;
    let read = async |members: &Members, token: &str| {
        let client = members.client(1).await.with_metadata("token", token).unwrap();
        client.call(&range("a", "")).await.map(drop).map_err(|status| status.message)
    };
    let is_accepted = async |members: &Members| read(members, &token).await.ok();
    until("the second member accepts the token", async || is_accepted(&members).await).await;

    // The password hashes in a backup give the first 32 bytes, for any user and time. The text of a
    // token has four characters for three bytes, and ends with the time and the name.
    let signature = 43..token.len() - 16;
    let mut forged = token.clone();
    forged.replace_range(signature.clone(), &"A".repeat(signature.len()));
    assert_eq!(read(&members, &forged).await.unwrap_err(), "etcdserver: invalid auth token");

    // The issuer has another key after its restart, and publishes that at the next login.
    members.kill();
    members = members.run("").await;
    log_in(&members.client(0).await, "ann").await;
    until("the token is still accepted", async || is_accepted(&members).await).await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn strangers_lose_the_other_protocols_while_authentication_is_enabled() {
    let mut members = Members::of_synod(1);
    members.is_insecure = true;
    members = members.run("").await;
    let peer_port = members.ports[0] + 1;
    assert_eq!(members.synod("kv put a 1").code, Some(0));
    enable(&members.client(0).await).await;
    for is_restarted in [false, true] {
        if is_restarted {
            members.kill();
            members = members.run("").await;
        }
        for path in ["/kv/a", "/backup"] {
            let (code, why) = gateway::get_as_stranger(peer_port, path).await.unwrap();
            assert!(code == 403 && why.contains("the etcd API protects the keys"), "{path}: {why}");
        }
        let connections = gateway::get_as_stranger(peer_port, "/health/connections");
        assert_eq!(connections.await.unwrap().0, 403);

        // The node's own user could read its directory, and so needs no login at the peer port.
        for words in ["status", "kv get a", "kv lease grant 60s"] {
            assert_eq!(members.synod(words).code, Some(0), "{words}");
        }
        assert_eq!(gateway::get(members.ports[0], "/health/connections").await.unwrap().0, 404);
        assert_eq!(gateway::get(peer_port, "/health/connections").await.unwrap().0, 200);
    }
    log_in(&members.client(0).await, "root").await.call(&AuthDisableRequest {}).await.unwrap();
    let is_open = async || {
        gateway::get_as_stranger(peer_port, "/kv/a").await.filter(|(code, _)| *code == 200)
    };
    until("the keys are open again", is_open).await;
}

/// The answer to a stranger who asks the first node for a backup.
async fn backup_of_stranger(cluster: &Cluster) -> String {
    let port = cluster.https[0].rsplit_once(':').unwrap().1.parse().unwrap();
    gateway::get_as_stranger(port, "/backup").await.map(|(_, body)| body).unwrap_or_default()
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_node_takes_its_scheduled_backups_while_authentication_is_enabled() {
    let outside = tempfile::tempdir().unwrap();
    let folder = outside.path().join("volume/backups");
    let services = "insecure = true\nservices = ['kv', 'etcd', 'store', 'fs']";
    let settings = format!("{services}\n[backup]\ndir = {folder:?}\nevery = '1s'");
    let cluster = Cluster::start_with(1, &settings).await;
    cluster.led().await;
    let client = Client::connect(&cluster.clients[0]).await.unwrap();
    until("the API takes a key", async || client.call(&put("a", "1")).await.ok()).await;
    enable(&client).await;
    assert!(backup_of_stranger(&cluster).await.contains("protects the keys"));

    // No backup can begin before the volume exists.
    std::fs::create_dir(outside.path().join("volume")).unwrap();
    let verify = || cluster.synod(&["backup", folder.to_str().unwrap(), "--verify"]);
    let ran =
        until("a backup is complete", async || Some(verify()).filter(|ran| ran.code == Some(0)))
            .await;
    assert!(ran.out.contains("kv: keys 1,") && ran.out.contains("auth:"), "{ran:?}");
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn root_takes_a_backup_with_the_files_while_authentication_is_enabled() {
    let cluster = Cluster::start_with(1, "insecure = true\nservices = ['kv', 'etcd', 'fs']").await;
    cluster.led().await;
    let (file, saved) = (cluster.config(1), cluster.path("saved"));
    let (file, saved) = (file.to_str().unwrap(), saved.to_str().unwrap());
    assert_eq!(cluster.synod_with_long_timeout(&["fs", "put", file, "/file"]).code, Some(0));
    enable(&Client::connect(&cluster.clients[0]).await.unwrap()).await;

    let backup =
        |flags: &[&str]| cluster.synod_with_long_timeout(&[&["backup", saved], flags].concat());
    assert!(backup_of_stranger(&cluster).await.contains("--user root"));
    for (flags, why) in [
        (&["--user", "root:wrong"], "wrong user or password"),
        (&["--user", "ann:ann"], "ann lacks"),
    ] {
        let ran = backup(flags);
        assert!(ran.code == Some(3) && ran.err.contains(why), "{ran:?}");
    }
    let ran = backup(&["--user", "root:root"]);
    assert!(
        ran.code == Some(0) && ran.out.contains("files 1") && ran.out.contains("auth:"),
        "{ran:?}"
    );
}

#[tokio::test]
async fn a_member_that_restarts_without_a_majority_keeps_the_keys_closed() {
    let mut members = Members::of_synod(3);
    members.is_insecure = true;
    members = members.run("").await;
    // The first attempts to write the marker fail, because a folder has its temporary name.
    let obstacle = members.dir.path().join("m0.etcd/synod/auth-enabled.new");
    std::fs::create_dir(&obstacle).unwrap();
    enable(&members.client(0).await).await;
    let is_closed = async |members: &Members| {
        gateway::get_as_stranger(members.ports[0] + 1, "/kv/a?stale")
            .await
            .filter(|(code, _)| *code == 403)
    };
    until("the keys are closed", async || is_closed(&members).await).await;
    until("the write fails", async || {
        members.read("m0.log").contains("cannot update").then_some(())
    })
    .await;
    std::fs::remove_dir(obstacle).unwrap();
    // The member writes this file in the background, after it has closed the keys.
    let marker = members.dir.path().join("m0.etcd/synod/auth-enabled");
    until("the marker is written", async || marker.exists().then_some(())).await;
    members.kill();
    members.spawn("");
    members.running[1..].iter_mut().for_each(|other| other.kill().unwrap());
    until("the keys are closed again", async || is_closed(&members).await).await;
}
