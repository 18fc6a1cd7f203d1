//! A member under the `etcd` command line with a low disk, a reused URL, or an interrupted move.

use synod_client::mvcc::{Configure, Write};
use synod_client::{KvClient, Options};
use synod_kv_etcd::messages::{
    AuthDisableRequest, LeaseGrantRequest, LeaseLeasesRequest, MemberAddRequest, MemberListRequest,
    MemberUpdateRequest, StatusRequest,
};
use synod_kv_etcd::{AWAITS_AUTHENTICATION, Code};
use tokio::time::timeout;

use super::ports::watch;
use super::{Members, auth, gateway, put, range};
use crate::cluster::{TIMEOUT, three_ports, until};

const LOW_DISK: &str = "--synod-limits disk_reserve_bytes=1000000000000000000";

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_follower_with_a_low_disk_serves_watches_and_sends_writers_to_the_others() {
    let mut members = Members::start(3).await;
    let other = members.client(0).await;
    until("a put", async || other.call(&put("a", "1")).await.ok()).await;

    members.kill_one(2);
    members.start_one(2, &format!("--election-timeout 2000 {LOW_DISK}"));
    let port = members.ports[2];
    let status = async |path| gateway::get(port, path).await.map(|(code, _)| code);
    until("the member is healthy", async || status("/health").await.filter(|code| *code == 200))
        .await;

    let low = members.client(2).await;
    let (_sender, mut events) = until("a watch", async || watch(&low).await.ok()).await;
    until("a put", async || other.call(&put("a", "2")).await.ok()).await;
    assert!(!timeout(TIMEOUT, events.next()).await.unwrap().unwrap().unwrap().events.is_empty());

    // Until the member has reached both peers, it knows no quorum with room, and answers NOSPACE.
    let refusal = until("the member knows a quorum with room", async || {
        let refusal = low.call(&put("a", "3")).await.unwrap_err();
        (refusal.code != Code::ResourceExhausted).then_some(refusal)
    })
    .await;
    assert!(refusal.code == Code::Unavailable && refusal.message.contains("full"), "{refusal:?}");
    assert_eq!(low.call(&range("a", "")).await.unwrap().kvs[0].value, "2");
    assert_eq!(status("/livez").await, Some(200));
    assert_eq!(low.call(&MemberListRequest::default()).await.unwrap().members.len(), 3);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_only_member_with_a_low_disk_serves_reads_and_expires_leases() {
    let mut members = Members::start(1).await;
    let client = members.client(0).await;
    client.call(&put("a", "1")).await.unwrap();
    client.call(&LeaseGrantRequest { ttl: 3, id: 0 }).await.unwrap();
    members.kill();
    members.spawn(LOW_DISK);
    let is_ready =
        async || gateway::get(members.ports[0], "/readyz").await.filter(|(code, _)| *code == 200);
    until("the member is ready", is_ready).await;

    let client = members.client(0).await;
    let refusal = client.call(&put("a", "2")).await.unwrap_err();
    assert!(refusal.code == Code::ResourceExhausted && refusal.message.contains("space exceeded"));
    assert_eq!(client.call(&range("a", "")).await.unwrap().kvs[0].value, "1");
    assert!(client.call(&StatusRequest {}).await.unwrap().errors[0].contains("NOSPACE"));
    until("the lease expires", async || {
        client.call(&LeaseLeasesRequest {}).await.ok().filter(|found| found.leases.is_empty())
    })
    .await;
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_peer_url_can_be_used_again_after_its_member_has_moved() {
    let mut members = Members::start(1).await;
    let client = members.client(0).await;
    let first_port = three_ports();
    let join = async |members: &mut Members| {
        members.ports.push(first_port);
        let member = members.ports.len() - 1;
        let add = MemberAddRequest { peer_urls: vec![members.peer_url(member)], is_learner: true };
        let id = client.call(&add).await.unwrap().member.unwrap().id;
        members.spawn("--initial-cluster-state existing");
        let has_joined = async || {
            let listed = client.call(&MemberListRequest::default()).await.ok()?.members;
            listed.iter().any(|other| other.id == id && !other.client_urls.is_empty()).then_some(id)
        };
        until("the member has joined", has_joined).await
    };

    let id = join(&mut members).await;
    members.ports[1] = three_ports();
    client.call(&MemberUpdateRequest { id, peer_urls: vec![members.peer_url(1)] }).await.unwrap();
    members.kill_one(1);
    members.running.pop();
    members.start_one(1, &format!("--initial-advertise-peer-urls {}", members.peer_url(1)));
    members.healthy(1).await;

    // Each start publishes its URL, so the first one may have undone the update until the second has.
    until("the new URL is listed", async || {
        let listed = client.call(&MemberListRequest::default()).await.ok()?.members;
        listed.iter().any(|other| other.peer_urls == [members.peer_url(1)]).then_some(())
    })
    .await;
    assert_ne!(join(&mut members).await, id);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn imported_keys_stay_closed_until_authentication_is_enabled() {
    let members = Members::start(1).await;
    let client = members.client(0).await;
    client.call(&put("a", "secret")).await.unwrap();

    // This is the state that a command leaves if it is killed right after its switch.
    let address = format!("127.0.0.1:{}", members.ports[0] + 1);
    let options = Options { timeout_ms: TIMEOUT.as_millis() as u64, ..Options::default() };
    let kv = KvClient::connect(vec![address], options).await.unwrap();
    let mark = Configure::Metadata(AWAITS_AUTHENTICATION.into(), Some("".into()));
    kv.execute(Write::Configure(mark)).await.unwrap();
    let refusal = client.call(&range("a", "")).await.unwrap_err();
    assert!(refusal.message.contains("etcdctl auth enable"), "{refusal:?}");

    auth::enable(&client).await;
    let root = auth::log_in(&client, "root").await;
    assert_eq!(root.call(&range("a", "")).await.unwrap().kvs.len(), 1);
    root.call(&AuthDisableRequest {}).await.unwrap();
    assert_eq!(client.call(&range("a", "")).await.unwrap().kvs.len(), 1);
}

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn the_founders_may_be_spelled_as_etcd_accepts_and_the_flag_names_the_member() {
    let mut members = Members::of_synod(1);
    let peer_port = members.ports[0] + 1;
    let founders = format!(
        "--data-dir d --initial-cluster m0=http://localhost:{peer_port}, \
         --initial-advertise-peer-urls http://127.0.0.1:{peer_port}"
    );
    for name in ["m0", "renamed"] {
        members.start_one(0, &format!("{founders} --name {name}"));
        let listed = members.healthy(0).await.call(&MemberListRequest::default()).await.unwrap();
        assert_eq!(listed.members[0].name, name);
        members.kill();
    }
}
